"""API methods for storage."""

from minijuju.controller.api.base import ApiBase
from minijuju.model.rules import storage as storages


class StorageApi(ApiBase):
    """The storage methods of `controller.Controller`."""

    def add_storage(self, model: str, unit: str, storage: dict[str, str]) -> list[str]:
        """Add storage to a unit, and return the new storage IDs.

        Each storage name comes with a directive of the form `[pool,][count,][size]`.
        """
        state = self.state(model)
        with self.store.transaction():
            record = state.unit(unit)
            return [
                storage_id
                for name, directive in storage.items()
                for storage_id in storages.add(state, record, name, directive, self.home)
            ]

    def attach_storage(self, model: str, unit: str, storage: list[str]) -> None:
        """Attach detached storage instances to a unit."""
        state = self.state(model)
        with self.store.transaction():
            for instance in storages.find_detached(state, storage):
                storages.attach(state, state.unit(unit), instance)

    def detach_storage(self, model: str, storage: list[str], force: bool = False) -> None:
        """Detach storage instances from their units."""
        state = self.state(model)
        with self.store.transaction():
            for storage_id in storage:
                storages.detach(state, storages.find_instance(state, storage_id), force=force)

    def remove_storage(
        self, model: str, storage: list[str], force: bool = False, destroy: bool = True
    ) -> None:
        """Remove storage instances. An attached instance needs `force`."""
        state = self.state(model)
        with self.store.transaction():
            for storage_id in storage:
                storages.remove(state, storages.find_instance(state, storage_id), force=force)
