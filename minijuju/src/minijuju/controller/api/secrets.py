"""API methods for user secrets."""

from minijuju.controller.api.base import ApiBase
from minijuju.model import errors, records
from minijuju.model.rules import secrets
lazy from minijuju.model import store


class SecretApi(ApiBase):
    """The secret methods of `controller.Controller`."""

    def _find_user_secret(self, state: store.ModelState, name: str) -> records.Secret:
        found = next((s for s in state.secrets if not s.owner and s.label == name), None)
        if found is None and name.rsplit("/", 1)[-1].startswith(("secret:", "c", "d")):
            try:
                found = state.secrets.get(secrets.parse_id(name))
            except errors.JujuError:
                found = None
        if found is None or found.owner:
            raise errors.JujuError(f'secret "{name}" not found')
        return found

    def add_secret(self, model: str, name: str, data: dict[str, str], info: str = "") -> str:
        """Create a user secret, and return its URI. Keys can end in `#base64`."""
        state = self.state(model)
        with self.store.transaction():
            if any(not other.owner and other.label == name for other in state.secrets):
                raise errors.JujuError(f'secret with name "{name}" already exists')
            secret = records.Secret(secrets.new_id(), "", name, info)
            secrets.add_revision(secret, secrets.decode_content(data))
            state.secrets.add(secret.id, secret)
        return f"secret:{secret.id}"

    def update_secret(
        self,
        model: str,
        secret: str,
        data: dict[str, str] | None = None,
        info: str | None = None,
        name: str = "",
        auto_prune: bool | None = None,
    ) -> None:
        """Change the user secret with this name or URI."""
        state = self.state(model)
        with self.store.transaction():
            found = self._find_user_secret(state, secret)
            if data:
                secrets.add_revision(found, secrets.decode_content(data))
            found.description = found.description if info is None else info
            found.label = name or found.label
            found.auto_prune = found.auto_prune if auto_prune is None else auto_prune
            secrets.prune(state)

    def grant_secret(self, model: str, secret: str, applications: list[str]) -> None:
        """Let applications read a user secret."""
        state = self.state(model)
        with self.store.transaction():
            found = self._find_user_secret(state, secret)
            for name in applications:
                grant = records.Grant(state.application(name).name)
                if grant not in found.grants:
                    found.grants.append(grant)

    def revoke_secret(self, model: str, secret: str, applications: list[str]) -> None:
        """Revoke the access of applications to a user secret."""
        state = self.state(model)
        with self.store.transaction():
            found = self._find_user_secret(state, secret)
            found.grants = [grant for grant in found.grants if grant.target not in applications]

    def remove_secret(self, model: str, secret: str, revision: int | None = None) -> None:
        """Remove a user secret or one revision of it."""
        state = self.state(model)
        with self.store.transaction():
            secrets.remove_revision(state, self._find_user_secret(state, secret), revision)

    def fail_reveal(self, model: str, fails: bool) -> None:
        """Make `show-secret --reveal` print an error instead of the content, or undo that."""
        state = self.state(model)
        with self.store.transaction(quiet=True):
            state.model.fails_reveal = fails
