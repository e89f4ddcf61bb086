"""Checks that a new application restores at least what `health` has promised.

The new application has only what the manual says to keep: the folder's name, and the remote
and the passphrases of an export. It has none of the old application's files or records. It lacks
the signing keys too, as it does if the operator has kept the store's key instead of an export.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from backup import archiver_status
from backup.admin import current_status
from backup.continuity.promise import Promise, Reading
from cluster.model.generation import Generation, Source
from hook.backups.remotes import Remotes
from simulation.backups import juju
from simulation.backups.store import Store
from simulation.backups.world import CLOCK, Application, Machine, Violation, require

if TYPE_CHECKING:
    from collections.abc import Callable, Generator

    from backup.remote.settings import RemoteSettings
    from simulation.backups.world import Snapshot, World

_SLACK = 0.01  # seconds; a segment's name has milliseconds


def check_promise(world: World, *, alone: bool = False) -> None:
    """Run `health` on the running machine, lose every machine, and restore elsewhere.

    With `alone`, the operator has only the newest passphrase. That is enough once the keeper has
    had time for a backup.
    """
    machine = world.machine
    if (promised := _ask_health(world)) is None:
        return
    claims = {"health": promised.until}
    if machine.archiver and not world.tampered_at:  # A loss shows only after the next check.
        archiver = archiver_status.FILE.read()
        at_risk = archiver_status.seconds_at_risk(machine.keeper.status, archiver, CLOCK.time())
        claims["the metrics"] = max(CLOCK.time() - at_risk, 0.0)
    kept = Remotes.from_settings(machine.config.storage.root().settings, None)
    if alone:
        remote = juju.add_passphrases(kept.settings[0], {"passphrase": world.secret["passphrase"]})
    else:
        remote = juju.add_passphrases(kept.settings[0], None, kept.passphrases)
    with _new_application(world, remote):
        restored = _restore()
    _check_data(world, restored, promised.revision, claims)


def check_standby(world: World, standby: Machine, poll: Callable[[], Snapshot | None]) -> None:
    """Check that a standby has what `health` has promised, unless it reports a problem."""
    follows = (
        standby.config.storage.folder == world.machine.config.storage.folder
        and not world.tampered_at
    )
    promised = _ask_health(world) if follows else None
    data = poll()
    require(data or not (promised and world.is_calm), "a standby lacks what health promised")
    if promised and data:
        _check_data(world, data, promised.revision, {"health": promised.until})


def _ask_health(world: World) -> Promise | None:
    """Return the running machine's promise, or None if it has none that can be checked."""
    machine = world.machine
    config, cluster = machine.config, machine.app.cluster
    if config.off or cluster.blocked or machine.keeper is None or not _is_decidable(world):
        return None
    readings = [Reading(cluster.head.revision, CLOCK.time())] * world.random.randrange(2)
    promised = current_status.read(
        config, machine.keeper.status, cluster.id, readings, store=Store()
    ).promise
    if promised is None:
        require(world.buckets["primary"].down or world.corrupted, "health cannot check the store")
    return promised if promised and promised.revision else None


def _is_decidable(world: World) -> bool:
    """Return whether the folder's newest data is the running application's, beyond doubt.

    Without signing keys, only clocks order the clusters in a folder. `health` downloads no backup,
    so it cannot see damage to one that leaves its size alone.
    """
    app, bucket = world.machine.app, world.buckets["primary"]
    unseen = any(
        name.endswith(".db") and len(bucket.objects.get(name, (b"",))[0]) == len(original)
        for name, original in bucket.originals.items()
    )
    status = world.machine.keeper.status
    shared = world.other or app is not world.app or status.folder.write_denial
    return not (unseen or shared or world.reverted or world.skewed)


@contextlib.contextmanager
def _new_application(world: World, remote: RemoteSettings) -> Generator[None]:
    """Run the block on an empty machine of an application whose backups are off, as in a drill."""
    before, number = world.machine, world.next_number()
    options = before.app.options | {"interval": 0.0, "copy": False}
    generation = Generation(1, f"token-{number}", Source.NEW, (), confirmed=True)
    app = Application(
        number, f"{number:08x}", world.start_cluster(1), options, generation, frozenset({number})
    )
    world.machine = machine = Machine("etcd/0", app, world.root / str(number))
    app.machines, app.remote = [machine], remote
    machine.data_root.mkdir(parents=True)
    try:
        juju.configure_keeper()
        yield
    finally:
        world.machine = before


def _restore() -> Snapshot:
    """Restore `time=latest`. If that stops, accept the newest sound data that it offers."""
    try:
        chosen = juju.choose_source(time="latest")
    except juju.REFUSALS as error:
        params = juju.find_anyway(str(error))
        if not params:
            raise Violation(f"a new application cannot restore: {error}") from error
        chosen = juju.choose_source(**params)
    return juju.prepare(chosen.source)


def _check_data(world: World, data: Snapshot, revision: int, claims: dict[str, float]) -> None:
    head = world.machine.app.cluster.head
    require(data.state.revision >= revision, "a restore falls short of health", data.state)
    is_real = head.at(data.state.revision) is data.state
    require(is_real, "a restore has other data than health promised", data.state)
    for lost in head.since(data.state.revision)[:1]:
        for who, until in claims.items():
            require(lost.written_at >= until - _SLACK, f"a restore breaks the word of {who}", lost)
