"""The keeper's configuration and the unit's status as the selected remote changes."""

import pathlib

import pytest

from backup import keeper_files, keeper_status
from backup.catalog.owner import FolderOwner
from backup.catalog.repository import Catalog
from backup.catalog.signing import Keys
from backup.remote import error_map, rclone, selection
from backup.remote import settings as remote_settings
from backup.remote.error_map import RemoteError
from backup.remote.selection import Choice
from backup.remote.settings import RemoteSettings
from cluster.model.unit_record import Unit
from hook.backups import related_remote
from hook.backups.manager import BackupProblem, Backups
from hook.context.settings import Settings
from keeper import reporting, systemd_unit
from support import fake_unit
from support.any_record import replace


class FakeUnit:
    """A unit that records the endpoints and remotes configured for its keeper."""

    def __init__(self, folder: pathlib.Path) -> None:
        self.endpoints = ("https://198.18.0.1:2379",)
        self.config: keeper_files.Config | None = None
        self.remote: RemoteSettings | None = None
        self.chosen: RemoteSettings | None = None
        self.copy: RemoteSettings | None = None
        peers = fake_unit.Peers(published=Unit("etcd/0", peer_url="https://198.18.0.1:2380"))
        self.node = fake_unit.create(folder, peers)
        self.node.unit_endpoints = lambda: self.endpoints  # type: ignore[method-assign]

    def ensure(
        self,
        _: pathlib.Path,
        config: keeper_files.Config,
        remote: RemoteSettings | None,
        chosen: RemoteSettings | None,
        _keys: Keys,
        copy: RemoteSettings | None = None,
    ) -> bool:
        self.config, self.remote, self.chosen, self.copy = config, remote, chosen, copy
        if remote:
            keeper_files.update(keeper_files.SECRETS, remote=remote)
        else:
            keeper_files.SECRETS.remove()
        return True

    def configure(self, chosen: Choice) -> BackupProblem | None:
        return next(iter(Backups(self.node, chosen, "here").configure_keeper()), None)


@pytest.fixture
def unit(tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> FakeUnit:
    made = FakeUnit(tmp_path)
    monkeypatch.setattr(related_remote.FILE, "path", tmp_path / "related")
    monkeypatch.setattr(systemd_unit, "ensure", made.ensure)
    monkeypatch.setattr(keeper_status.FILE, "path", tmp_path / "status.json")
    return made


@pytest.fixture
def works(local: rclone.Remote) -> Choice:
    return Choice(selection.RemoteState.READY, local.settings)


@pytest.fixture
def fails(tmp_path: pathlib.Path) -> Choice:
    (tmp_path / "file").touch()
    return Choice(
        selection.RemoteState.READY, remote_settings.from_config(str(tmp_path / "file"), "")
    )


WAITING = Choice(selection.RemoteState.WAITING, message="Waiting for s3 to provide S3 credentials")


def test_secondary_remote_is_configured_or_its_problem_is_reported(unit, works):
    backups = Backups(unit.node, works, "here", works)
    assert backups.configure_keeper() == [] and unit.copy == works.settings
    wrong = Choice(selection.RemoteState.INVALID, message="Backups are not copied: why")
    (problem,) = Backups(unit.node, works, "here", wrong).configure_keeper()
    assert problem is not None and problem.message == wrong.message
    assert unit.remote == works.settings and unit.copy is None


def test_working_remote_is_configured_for_keeper(unit, works):
    assert unit.configure(works) is None
    assert unit.remote == works.settings


def test_keeper_endpoints_are_updated_even_if_new_remote_fails(unit, works, fails):
    unit.configure(works)
    unit.endpoints = (*unit.endpoints, "https://198.18.0.2:2379")
    problem = unit.configure(fails)
    assert problem is not None and not problem.waiting
    assert problem.message.endswith("Backups still go to the previous remote")
    assert unit.remote == unit.chosen == works.settings
    assert unit.config.connection.endpoints == unit.endpoints


def test_commands_use_a_new_remote_that_has_backups_but_takes_no_upload(
    unit, works, tmp_path, monkeypatch
):
    """That is a restore with a key that may only read."""
    unit.configure(works)
    (tmp_path / "other").mkdir()
    other = remote_settings.from_config(str(tmp_path / "other"), "")
    Catalog(rclone.Remote(other), "here").write_owner(
        FolderOwner("etcd", "lost", "uuid", "1a2b", "token")
    )

    def deny(_) -> None:
        raise RemoteError(error_map.Kind.CREDENTIALS, "access denied")

    monkeypatch.setattr(rclone.Remote, "check", deny)
    backups = Backups(unit.node, Choice(selection.RemoteState.READY, other), "here")
    assert backups.configure_keeper()
    assert unit.remote == works.settings
    assert backups.remote().settings == unit.chosen == other


def test_status_admits_that_the_previous_remote_fails_too(unit, works, fails, monkeypatch):
    unit.configure(works)
    monkeypatch.setattr(reporting, "backup_problem", lambda _: "Backups fail: the key is disabled")
    new, previous = Backups(unit.node, fails, "here").configure_keeper()
    assert "still go" not in new.message and "disabled" in previous.message


def test_failing_first_remote_is_not_used(unit, fails):
    problem = unit.configure(fails)
    assert problem is not None and problem.message.startswith("Backups are not running: ")
    assert unit.remote is None and unit.config.connection.endpoints == unit.endpoints


def test_remote_is_awaited_only_while_a_configured_one_cannot_be_used(unit, works, fails):
    steps = ((selection.OFF, False), (selection.NO_PASSPHRASE, True), (fails, True))
    for chosen, is_awaited in (*steps, (works, False), (selection.NO_PASSPHRASE, False)):
        unit.configure(chosen)
        assert keeper_files.INPUTS.read().awaits_remote is is_awaited


def test_refused_passphrase_is_not_called_a_new_remote(unit, works):
    def encrypt(passphrase):
        return selection.encrypt((works, selection.OFF), {"passphrase": passphrase})[0]

    assert unit.configure(encrypt("the first passphrase")) is None
    Catalog(rclone.Remote(unit.remote), "here").write_owner(FolderOwner("a", "m", "u", "1", "t"))
    message = unit.configure(encrypt("the second passphrase")).message
    assert message.startswith("The new passphrase failed")
    assert message.endswith("Backups still use the previous passphrase")


def test_current_remote_is_kept_after_a_failed_check(unit, fails):
    keeper_files.update(keeper_files.SECRETS, remote=fails.settings)
    problem = unit.configure(fails)
    assert problem is not None and problem.message.startswith("Backups are not running: ")
    assert unit.remote == fails.settings


def test_unit_waits_for_missing_credentials(unit):
    problem = unit.configure(WAITING)
    assert problem == BackupProblem(WAITING.message, waiting=True)
    assert unit.remote is None and unit.config.connection.endpoints == unit.endpoints


def test_backups_continue_when_secret_is_unreadable(unit, works):
    unit.configure(works)
    unread = selection.choose(selection.OFF, "x:y", "")
    problem = unit.configure(unread)
    assert problem is not None and not problem.waiting and "cannot be read" in problem.message
    assert unit.remote == works.settings


def test_previous_remote_is_kept_when_two_remotes_conflict(unit, works):
    unit.configure(works)
    wrong = Choice(selection.RemoteState.INVALID, message="Two places for backups")
    words = "Two places for backups. Backups still go to the previous remote"
    assert unit.configure(wrong) == BackupProblem(words)
    assert unit.remote == works.settings


def test_bandwidth_change_reaches_the_keeper(unit, works):
    unit.configure(works)
    limited = replace(works.settings, bandwidth="512K")
    assert unit.configure(Choice(selection.RemoteState.READY, limited)) is None
    assert unit.remote == limited


@pytest.mark.parametrize("option", ["", "disk:backups"])
def test_only_the_remote_of_a_relation_outlasts_its_removal(unit, local, option):
    unit.node.state.settings = Settings(backup_remote=option)
    unit.configure(Choice(selection.RemoteState.READY, local.settings))
    unit.node.state.settings = Settings()
    unit.configure(selection.OFF)
    target = related_remote.read_just_removed()
    assert unit.remote is None
    assert (target and target.settings) == (None if option else local.settings)
