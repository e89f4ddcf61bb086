"""One export gives a new application its remotes, passphrases and options."""

from __future__ import annotations

import json
import pathlib
import random
import re
import subprocess
import types

import msgspec
import ops
import pytest
import yaml

from backup import keeper_files
from backup.catalog import signing
from backup.remote import selection, settings
from backup.remote.selection import Choice, RemoteState
from backup.standby import updates
from backup.standby.status import StandbyStatus
from cluster.model import advisory
from cluster.model.advisory import Advisory, Topic
from cluster.model.generation import Generation, Source
from cluster.model.role_record import RoleRecord
from commands.framework.action_base import ActionError
from commands.roles import export_credentials
from hook import advisories
from hook.backups import remotes
from hook.backups.manager import Backups
from hook.backups.remotes import Remotes
from hook.context import config_rollout, inheritance
from hook.reconcile import fast_path
from hook.standby import export as exports
from hook.standby import export_updates, inheriting, kept_export, publishing
from hook.standby import unit as standby_unit
from hook.standby.export import Export
from support import kept_text, standby_app, state_files
from support.any_record import replace
from tls.ca import CA

CONFIG = pathlib.Path(__file__).parents[3] / "config.yaml"
DECLARED = yaml.safe_load(CONFIG.read_text())["options"]
DEFAULTS = {name: each["default"] for name, each in DECLARED.items() if "default" in each}
STORE = "[store]\ntype = s3\naccess_key_id = KEY\nsecret_access_key = {}\n"
FAR = "[far]\ntype = sftp\nhost = far\n"
PASSPHRASE = "the first passphrase"
STORE_CA = CA.create("store").ca.decode()
PRODUCTION = {
    "backup-remote": "store:bucket/etcd",
    "backup-copy-remote": "far:copies",
    "cluster-name": "production",
    "quota-backend-bytes": 1 << 34,
    "authentication": True,
    "client-address": "etcd.example.com",
    "rclone-config": {"rclone-conf": STORE.format("first-secret") + FAR, "ca-cert": STORE_CA},
    "backup-passphrase": {"passphrase": PASSPHRASE},
}
RELATED = Choice(RemoteState.READY, settings.from_s3(settings.S3Settings("b", "a", "related")))


class Site(standby_app.Application):
    """An application with options. A dictionary stands for the content of a secret."""

    def configure(self, options: dict, related: Choice = selection.OFF) -> Site:
        """Do what a hook does with the options."""
        secrets = {name: value for name, value in options.items() if isinstance(value, dict)}
        self.model.get_secret = lambda **by: types.SimpleNamespace(
            get_content=lambda **_: secrets[by["id"]]
        )
        self.given = DEFAULTS | options | {name: name for name in secrets}
        self.node.inherited = inheritance.select_applicable(
            inheritance.read(self.peers.state()),
            self.given,
            has_relation=related is RELATED,
            is_drill=self.peers.role_record().drill,
        )
        self.node.options = {**self.given, **self.node.inherited}
        self.node.state.settings = config_rollout.read_settings(
            self.node.options, self.peers, "etcd"
        )
        remotes.record_encryption(self.model, self.node)
        self.first, self.second = remotes.choose(self.model, self.node, related)
        return self

    @property
    def remotes(self) -> Remotes:
        return Remotes.from_settings(self.first.settings, self.second.settings)

    def save(self) -> Export:
        current = self.current()
        contents = kept_export.ExportContents.from_export(current, self.remotes)
        self.saved = kept_export.record(self.peers, contents)
        assert kept_export.record_saved(self.peers, contents, self.saved)
        return Export.from_text(replace(current, remotes=self.remotes).bounded().to_text())

    def advice(self) -> str:
        keeper_files.update(keeper_files.SECRETS, remote=self.first.settings)
        if self.peers.state().get(kept_export.CONTENTS_KEY):
            publishing.check_export(self.model, self.node, standby_app.FOLDER, self.remotes)
        return kept_export.advise(self.node).message

    def show_fingerprint(self) -> str:
        """Return the fingerprint that `health` shows after the next hook."""
        self.advice()
        kept_export.store_fingerprint(self.node)
        return kept_export.FINGERPRINT.read()

    def list_inherited_advice(self) -> list[Advisory]:
        keeper_files.update(keeper_files.SECRETS, remote=self.first.settings)
        return list(advisories.check_inherited(self.node))


@pytest.fixture
def primary(tmp_path, monkeypatch) -> Site:
    state_files.redirect(monkeypatch, tmp_path, keeper_files.SECRETS)
    site = Site(tmp_path / "first")
    site.peers.generation = lambda: Generation(1, "token", Source.NEW, (), confirmed=True)
    return site.configure(PRODUCTION)


@pytest.fixture
def heir(tmp_path):
    def deploy(export: Export, *, is_drill: bool = False) -> Site:
        site = Site(tmp_path / "second")
        inheriting.inherit(site.peers, export, is_drill=is_drill)
        site.peers.set_role_record(RoleRecord(drill=is_drill))
        return site.configure({})

    return deploy


def test_export_alone_gives_the_remotes_and_options(primary, heir):
    new = heir(primary.save())
    assert (new.first, new.second) == (primary.first, primary.second)
    assert new.first.settings.key and new.first.settings.extra_ca
    assert (new.node.settings.quota_bytes, new.node.settings.authentication) == (1 << 34, True)
    assert new.node.settings.cluster_name.startswith(f"{standby_app.FOLDER}-")
    assert not new.node.settings.problems


def test_refused_value_falls_back_to_the_inherited_value(primary, heir):
    new = heir(primary.save()).configure({"quota-backend-bytes": -1})
    settings = new.node.settings
    assert settings.quota_bytes == 1 << 34 and settings.list_problems("quota-backend-bytes")
    stored = inheritance.read(new.peers.state())
    assert inheritance.select_to_keep(stored, new.node.inherited, settings) == stored
    new.configure({"quota-backend-bytes": 1 << 35})
    kept = inheritance.select_to_keep(stored, new.node.inherited, new.node.settings)
    assert stored.keys() - kept.keys() == {"quota-backend-bytes"}


@pytest.mark.parametrize(
    ("found", "is_advised"),
    [
        (StandbyStatus(remote_error="no connection"), True),
        (StandbyStatus(shortfall="the folder has no backup"), True),
        (StandbyStatus(remote_error="no connection", backup="mirrored"), False),
        (StandbyStatus(), False),
    ],
)
def test_second_remote_is_suggested_only_without_a_backup(primary, heir, found, is_advised):
    new = heir(primary.save())
    copy = primary.second.settings.path
    assert (f"backup-remote={copy}`" in standby_unit.suggest_copy(new.node, found)) == is_advised
    assert not standby_unit.suggest_copy(new.configure({"backup-remote": copy}).node, found)


def test_refused_new_remote_does_not_fall_back_to_the_inherited_remote(primary, heir):
    new = heir(primary.save()).configure({"backup-remote": "far:new", "cluster-name": "a b?"})
    assert new.node.settings.problems and not new.node.settings.backup_remote


@pytest.mark.parametrize("option", ["rclone-config", "backup-passphrase"])
def test_secret_that_was_not_granted_comes_with_the_command_that_grants_it(primary, option):
    primary.configure(PRODUCTION | {option: {}})
    grant = f"`juju grant-secret {option} {primary.node.application}`"
    assert primary.first.settings is None and primary.first.message.endswith(grant)


def test_defaults_are_not_exported(primary):
    assert primary.configure({"paused": True}).current().options == {}


def test_export_with_a_private_ca_fits_a_small_secret(primary):
    assert len(primary.save().to_text()) <= exports.MAX_LENGTH


def test_remote_of_a_relation_is_inherited_until_one_is_related(primary, heir):
    primary.configure({"backup-passphrase": {"passphrase": PASSPHRASE}}, RELATED)
    new = heir(primary.save())
    assert new.first == primary.first
    assert new.configure({}, RELATED).first == primary.first
    assert "backup-remote" not in new.node.inherited


def test_operator_overrules_the_export(primary, heir):
    new = heir(primary.save()).configure(
        {
            "quota-backend-bytes": 1 << 35,
            "rclone-config": {"rclone-conf": STORE.format("second-secret")},
            "backup-passphrase": {"passphrase": "the second passphrase"},
        }
    )
    before, remote = primary.first.settings, new.first.settings
    assert new.node.settings.quota_bytes == 1 << 35
    assert "first-secret" not in remote.config and remote.extra_ca == before.extra_ca
    assert remote.passphrases.keys == [remote.key, before.key] and remote.key != before.key
    assert new.second.settings.path == "far:copies" and new.second.settings.key == remote.key


def test_second_remote_can_replace_the_first(primary, heir):
    new = heir(primary.save()).configure({"backup-remote": "far:copies"})
    assert (new.first, new.second) == (primary.second, selection.OFF)


def test_drill_takes_no_backups(primary, heir):
    drill = heir(primary.save(), is_drill=True)
    assert (drill.node.settings.backup_interval, drill.second) == (0, selection.OFF)


@pytest.mark.parametrize("option", [True, False])
def test_no_option_makes_a_drill_take_backups(primary, heir, option):
    drill = heir(primary.save(), is_drill=True)
    options = {"backup-interval": "30min", "cluster-name": "production", "drill": option}
    assert not drill.configure(options).node.settings.backup_interval


def test_real_cluster_says_that_the_option_drill_has_no_effect(primary, heir):
    new = heir(primary.save())
    new.peers.generation = primary.peers.generation
    new.peers.set_role_record(RoleRecord(primary=standby_app.FOLDER))
    new.configure({"drill": True, "standby-of": "secret:a"})
    assert new.node.settings.backup_interval and not new.node.mode.drill
    assert Topic.NO_EFFECT in {each.topic for each in new.list_inherited_advice()}


def test_cluster_says_that_its_export_has_turned_backups_off(primary, heir):
    new = heir(primary.configure(PRODUCTION | {"backup-interval": "off"}).save())
    new.peers.generation = primary.peers.generation
    (advice,) = new.configure({}).list_inherited_advice()
    name, value = advice.detail.rstrip("`").split()[-1].split("=")
    assert new.configure({name: value}).node.settings.backup_interval == 3600


@pytest.mark.parametrize(
    ("own", "is_replaced"),
    [(PASSPHRASE, True), ("the second passphrase", False), ("a passphrase of its own", False)],
)
def test_passphrase_that_the_primary_has_replaced_is_reported(primary, heir, own, is_replaced):
    secret = {"passphrase": "the second passphrase", "previous": PASSPHRASE}
    standby = heir(primary.configure(PRODUCTION | {"backup-passphrase": secret}).save())
    found = standby.configure({"backup-passphrase": {"passphrase": own}}).list_inherited_advice()
    assert any(each.topic is Topic.WEAK_PASSPHRASE for each in found) == is_replaced


def test_export_of_an_earlier_release_is_reported_without_a_passphrase(primary):
    primary.configure(PRODUCTION | {"backup-passphrase": {"passphrase": "off"}})
    assert primary.advice() == ""
    primary.current()  # An earlier release recorded only this.
    assert "earlier release" in primary.advice()
    primary.save()
    assert primary.advice() == ""


def test_export_of_an_earlier_release_changes_no_option(primary, heir):
    new = heir(replace(primary.save(), options={}, remotes=None))
    assert (new.node.inherited, new.first) == ({}, selection.OFF)


def test_lacking_options_include_changes_since_the_export(primary, heir):
    export = primary.save()
    new = heir(export).configure({"log-level": "warn"})
    primary.configure(PRODUCTION | {"quota-backend-bytes": 1 << 35, "log-level": "debug"})
    newest = export_updates.apply_update(export, primary.update())
    lacking = inheriting.list_lacking(new.node, new.given, newest, has_relation=False)
    assert inheritance.format_command("etcd", lacking) == (
        "juju config etcd client-address=etcd.example.com quota-backend-bytes=34359738368"
    )


def test_secrets_stay_out_of_updates_and_databags(primary, heir):
    export = primary.save()
    inner = updates.decrypt(
        export.client_ca["client-ca-key"], export_updates.to_update(export).clients
    )
    states = (repr(site.peers.state()) for site in (primary, heir(export)))
    for text in (inner.decode(), repr(export), *states):
        assert PASSPHRASE not in text and "first-secret" not in text


@pytest.mark.parametrize(
    ("changes", "named"),
    [
        ({"backup-passphrase": {"passphrase": "a new passphrase"}}, "passphrase"),
        ({"backup-remote": "store:other"}, "remote or folder"),
        ({"quota-backend-bytes": DEFAULTS["quota-backend-bytes"]}, "value of quota"),
        ({"rclone-config": {"rclone-conf": STORE.format("new") + FAR}}, "credentials"),
    ],
)
def test_outdated_export_is_reported_until_the_next(primary, changes, named):
    assert "no export" in primary.advice()
    primary.save()
    assert (primary.advice(), primary.show_fingerprint()) == ("", primary.saved)
    assert f"lacks the new {named}" in primary.configure(PRODUCTION | changes).advice()
    assert (current := primary.show_fingerprint()) not in ("", primary.saved)
    primary.save()
    assert (primary.advice(), primary.show_fingerprint(), primary.saved) == ("", current, current)


def test_new_client_ca_outdates_the_export(primary, tmp_path):
    primary.save()
    primary.peers.replace_authorities(Site(tmp_path / "other").peers.authorities())
    assert "client CA" in primary.advice() and primary.show_fingerprint() != primary.saved


def test_ordinary_changes_need_no_export(primary):
    primary.save()
    primary.issue("shop")
    changes = {"backup-bandwidth": 100, "quota-backend-bytes": 1 << 35, "client-address": ""}
    assert primary.configure(PRODUCTION | changes).advice() == ""


def test_fingerprint_stays_while_the_export_lacks_nothing(primary):
    secret = {"passphrase": PASSPHRASE, "previous": "an earlier passphrase"}
    primary.configure(PRODUCTION | {"backup-passphrase": secret}).save()
    first = primary.saved
    primary.issue("shop")
    assert primary.configure(PRODUCTION | {"log-level": "debug"}).show_fingerprint() == first
    primary.save()
    assert primary.saved == first


def test_fingerprint_of_an_outdated_export_never_returns(primary):
    """The second export has the first one's fingerprint, but would bring an option back."""
    primary.save()
    primary.configure(PRODUCTION | {"log-level": "debug"}).save()
    assert primary.configure(PRODUCTION).show_fingerprint() != primary.saved


def test_other_cluster_has_another_fingerprint(primary, tmp_path):
    other = Site(tmp_path / "other").configure(PRODUCTION)
    primary.save(), other.save()
    assert primary.saved != other.saved


def test_fingerprint_is_hidden_without_a_remote(primary):
    primary.save()
    assert primary.show_fingerprint()
    keeper_files.update(keeper_files.SECRETS, remote=None)
    kept_export.store_fingerprint(primary.node)
    assert not kept_export.FINGERPRINT.read()


def test_export_of_release_2_1_counts_as_saved(primary):
    contents = kept_export.ExportContents.from_export(primary.current(), primary.remotes)
    stored = msgspec.to_builtins(contents)
    del stored["fingerprint"]
    primary.peers.set_state(kept_export.CONTENTS_KEY, json.dumps(stored))
    assert (primary.advice(), primary.show_fingerprint()) == ("", "")
    assert not kept_export.record_saved(primary.peers, contents, "-")


def test_slow_disk_does_not_hide_an_outdated_export(primary):
    primary.advice()
    found = [Advisory(Topic.SLOW_DISK, "slow disk"), kept_export.advise(primary.node)]
    assert "save the file" in advisory.add_to_status("Healthy", found, "etcd/0", active=True)


def test_only_off_stops_encrypting(tmp_path):
    site = Site(tmp_path).configure({"backup-passphrase": {"passphrase": PASSPHRASE}})
    remote = {name: PRODUCTION[name] for name in ("backup-remote", "rclone-config")}
    assert site.configure(remote | {"backup-passphrase": ""}).first.state is RemoteState.INVALID
    site.configure(remote | {"backup-passphrase": {"passphrase": "off"}})
    assert not site.configure(remote).first.settings.is_encrypted


@pytest.fixture
def run_action(primary, monkeypatch):
    """Return a function that runs `export-credentials`, and returns its results."""
    monkeypatch.setattr(fast_path, "reconcile_soon", lambda _: None)

    def run(juju: str = "3.6.14", **params: str) -> dict:
        backups = Backups(primary.node, primary.first, standby_app.FOLDER, primary.second)
        info = types.SimpleNamespace(id="secret:abc")
        model = types.SimpleNamespace(
            juju_version=ops.JujuVersion(juju),
            get_secret=lambda **_: types.SimpleNamespace(get_info=lambda: info),
        )
        charm = types.SimpleNamespace(model=model, build_backups=lambda _: backups)
        host = types.SimpleNamespace(require_leader=lambda: None, node=primary.node, charm=charm)
        return export_credentials._export_credentials(host, **params)

    return run


def test_advisory_lasts_until_the_export_is_saved(primary, run_action):
    first = run_action()["fingerprint"]
    assert run_action()["fingerprint"] == first and "not saved" in primary.advice()
    run_action(saved=f" {first.upper().replace('-', ' ')}\r")
    run_action()
    assert primary.advice() == ""

    primary.configure(PRODUCTION | {"backup-passphrase": {"passphrase": "a new passphrase"}})
    for typed in (first, primary.show_fingerprint()):  # No file can have the second one yet.
        with pytest.raises(ActionError):
            run_action(saved=typed)
    second = run_action()["fingerprint"]
    with pytest.raises(ActionError):
        run_action(saved=first)
    assert "not saved" in primary.advice()
    run_action(saved=second)
    assert primary.advice() == ""


def test_head_says_what_the_export_is(primary, run_action):
    results = run_action()
    head = primary.secrets[exports.SECRET]["export"].partition("\n\n")[0]
    fields = dict(line.split(": ") for line in head.splitlines()[1:])
    assert fields["Cluster"] == "etcd in the model prod" and fields["Date"].startswith("20")
    assert fields["Fingerprint"] == results["fingerprint"] == primary.show_fingerprint()
    assert "warning" not in results


def test_files_of_the_remotes_must_be_kept_too(primary, run_action):
    unused = "[unused]\ntype = sftp\nkey_file = /root/unused\n"
    config = f"{STORE.format('a')}{FAR}key_file = /root/far\nmd5sum_command = /bin/md5\n{unused}"
    primary.configure(PRODUCTION | {"rclone-config": {"rclone-conf": config}})
    for text in (run_action()["warning"], primary.secrets[exports.SECRET]["export"]):
        assert re.findall(r"the file (/[\w/]+)", text) == ["/root/far"]


def test_export_without_signing_keys_is_refused(primary, run_action):
    run_action()
    good = primary.secrets[exports.SECRET]
    del primary.secrets[signing.SECRET]
    with pytest.raises(ActionError):
        run_action()
    assert primary.secrets[exports.SECRET] is good


def read_saving_commands(page: str) -> str:
    blocks = re.findall(r"(?s)```bash\n(.*?)```", (CONFIG.parent / "docs" / page).read_text())
    return next(each for each in blocks if "export-credentials" in each)


@pytest.mark.parametrize("page", ["", "how-to/backups.md", "how-to/standby.md"])
@pytest.mark.parametrize("answer", ["whole", "backend error", "cut off", "failure"])
def test_only_a_whole_export_replaces_the_file(primary, run_action, tmp_path, page, answer):
    """The page "" stands for the commands in the action's result."""
    results = run_action()
    text = primary.secrets[exports.SECRET]["export"]
    shown = {
        "whole": kept_text.show_secret(text),
        "backend error": "abc:\n  revision: 2\n  error: vault is sealed\n",
        "cut off": kept_text.show_secret(text)[:-200],
        "failure": "",
    }[answer]
    (tmp_path / "shown").write_text(shown)
    juju = """juju() {
      case "$*" in
        show-secret*) cat shown; test -s shown;;
        *saved=*) echo "$*";;
        *) printf 'secret-id: abc\\nwarning: a file\\n';;
      esac
    }
    """
    kept = tmp_path / exports.FILE
    kept.write_text(before := "Fingerprint: earlier\n")
    commands = read_saving_commands(page) if page else results["copy"]["cmd"]
    done = subprocess.run(
        ["sh", "-c", juju + commands], cwd=tmp_path, text=True, capture_output=True, check=True
    )
    assert not page or "warning: a file" in done.stderr
    if answer == "whole":
        assert (kept.read_text(), kept.stat().st_mode & 0o777) == (text, 0o600)
        assert done.stdout.endswith(f"saved={results['fingerprint']}\n")
    else:
        assert kept.read_text() == before and done.stdout.endswith("saved=earlier\n")


def test_recipe_of_the_manual_reads_an_export(primary, run_action, tmp_path):
    run_action()
    text = (CONFIG.parent / "docs/how-to/encrypt-backups.md").read_text()
    (recipe,) = re.findall(r"(?m)^.*b32decode.*$", text)
    (tmp_path / exports.FILE).write_text(primary.secrets[exports.SECRET]["export"], newline="\r\n")
    printed = json.loads(subprocess.check_output(["sh", "-c", recipe], cwd=tmp_path))
    assert printed["remotes"]["passphrases"]["texts"][0][1] == PASSPHRASE


def test_secret_of_an_earlier_release_gains_no_remotes(primary, run_action):
    primary.secrets[exports.OLD_SECRET] = {"export": primary.export().to_text()}
    primary.issue("shop")
    assert PASSPHRASE not in repr(run_action())
    labels = exports.OLD_SECRET, exports.SECRET
    old, new = (Export.from_text(primary.secrets[each]["export"]) for each in labels)
    assert (old.remotes, new.remotes) == (None, primary.remotes) and "shop" in old.issued


@pytest.mark.parametrize(("juju", "count"), [("3.6.8", 0), ("3.6.9", 2)])
def test_large_remotes_need_a_later_juju(primary, run_action, juju, count):
    token = f"token = {random.Random(1).randbytes(6000).hex()}\n"
    primary.configure(
        PRODUCTION | {"rclone-config": {"rclone-conf": STORE.format("a") + FAR + token}}
    )
    assert ("warning" in run_action(juju)) == (not count)
    found = Export.from_text(primary.secrets[exports.SECRET]["export"]).remotes
    assert len(found.settings) == count and found.passphrases.current


def test_stored_records_stay_readable(primary):
    stored = (
        '{"settings":[{"config":"","path":"/srv","extra_ca":"CA"}],'
        '"passphrases":{"current":"0123abcd","texts":[["0123abcd","text"]]}}'
    )
    primary.secrets[remotes.INHERITED] = {"remotes": stored}
    primary.peers.set_state(remotes.INHERITED, "fingerprint")
    found = remotes.read_inherited(primary.peers)
    assert (found.settings[0].extra_ca, found.passphrases.keys) == ("CA", ["0123abcd"])
    contents = '{"passphrases":[],"places":"a","access":"b","ca_keys":[]}'
    primary.peers.set_state(kept_export.CONTENTS_KEY, contents)
    assert "lacks" in primary.advice()
