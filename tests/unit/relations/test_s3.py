"""The `s3-credentials` relation with data from s3-integrator, in both schema versions."""

from __future__ import annotations

import base64
import json

import ops
import ops.testing
import pytest

from backup.remote import selection
from backup.remote import settings as remote_settings
from backup.remote.selection import Choice
from backup.remote.settings import RemoteSettings
from relations import s3
from support.any_record import replace
from tls.ca import CA

# The library reads Juju's version through a deprecated function of ops.
pytestmark = pytest.mark.filterwarnings("ignore:JujuVersion.from_environ:DeprecationWarning")

PEM = CA.create("s3").cert.decode().strip()
META = {"name": "etcd", "requires": {"s3-credentials": {"interface": "s3"}}}


class Charm(ops.CharmBase):
    def __init__(self, framework: ops.Framework):
        super().__init__(framework)
        self.s3 = s3.S3(self)
        self.seen = None
        for event in (self.on.update_status, self.on["s3-credentials"].relation_changed):
            framework.observe(event, self._record_choice)

    def _record_choice(self, _: ops.EventBase) -> None:
        self.seen = self.s3.choice()


def read_choice(relation=None, event="update_status", leader=True, secrets=()) -> Choice:
    context = ops.testing.Context(Charm, meta=META, juju_version="3.6.1")
    state = ops.testing.State(
        leader=leader, relations=[relation] if relation else [], secrets=list(secrets)
    )
    what = (
        context.on.relation_changed(relation) if event == "changed" else context.on.update_status()
    )
    with context(what, state) as manager:
        manager.run()
        assert manager.charm.seen is not None
        return manager.charm.seen


def relation(**data) -> ops.testing.Relation:
    return ops.testing.Relation(
        "s3-credentials", remote_app_name="s3-integrator", remote_app_data=data
    )


V0 = {"access-key": "123e4", "secret-key": "s", "bucket": "b", "endpoint": "https://s3.example"}


def test_no_relation_turns_backups_off():
    assert read_choice() == selection.OFF


def test_unit_waits_if_databag_is_empty():
    assert read_choice(relation()).state is selection.RemoteState.WAITING


@pytest.mark.parametrize("leader", [True, False])
@pytest.mark.parametrize("event", ["update_status", "changed"])
def test_schema_0_values_are_kept_verbatim(leader, event):
    chain = json.dumps([PEM])
    found = read_choice(relation(**V0, **{"tls-ca-chain": chain, "region": "1"}), event, leader)
    assert found.state is selection.RemoteState.READY, found.message
    assert "access_key_id = 123e4" in found.settings.config
    assert "region = 1" in found.settings.config
    assert found.settings.ca == PEM


@pytest.mark.parametrize("leader", [True, False])
def test_schema_1_keys_come_from_the_secret(leader):
    secret = ops.testing.Secret(
        {"access-key": "AK", "secret-key": "SK"}, owner=None, label="provider"
    )
    data = {"version": "1", "secret-extra": secret.id, "bucket": "b", "s3-uri-style": "host"}
    found = read_choice(relation(**data), leader=leader, secrets=[secret])
    assert found.state is selection.RemoteState.READY, found.message
    assert "secret_access_key = SK" in found.settings.config
    assert "force_path_style = false" in found.settings.config


@pytest.mark.parametrize("event", ["update_status", "changed"])
def test_schema_1_waits_until_secret_is_granted(event):
    data = {"version": "1", "secret-extra": "secret:nothing", "bucket": "b"}
    assert read_choice(relation(**data), event).state is selection.RemoteState.WAITING


@pytest.mark.parametrize("change", [{"version": "one"}, {"path": "[" * 100_000}])
def test_malformed_data_does_not_fail_the_hook(change):
    found = read_choice(relation(**V0, **change), "changed", leader=False)
    assert found.state is not selection.RemoteState.WAITING


@pytest.mark.parametrize(
    "change",
    [
        {"bucket": ""},
        {"s3-uri-style": "dns"},
        {"tls-ca-chain": "["},
        {"tls-ca-chain": '["nonsense"]'},
        {"secret-key": "a\nb"},
    ],
)
def test_invalid_settings_name_the_provider(change):
    found = s3.read({**V0, **change}, "s3-integrator")
    assert found.state is selection.RemoteState.INVALID
    assert "s3-integrator" in found.message and "\n" not in found.message


@pytest.mark.parametrize("end", ["\x85", "\u2028", "\u2029"])
def test_unicode_line_break_cannot_add_options(end):
    """`s3-encryption` rewrites the lines, so an injected `ssh` option would run a command."""
    hidden = end.join(("eu", "type = sftp", "ssh = reboot"))
    found = s3.read({**V0, "region": hidden}, "s3-integrator")
    if found.settings:
        assert remote_settings.with_encryption(found.settings, "AES256").type == "s3"
    assert found.state is selection.RemoteState.INVALID


def test_base64_ca_chain_is_decoded():
    encoded = base64.b64encode(PEM.encode()).decode()
    found = s3.read({**V0, "tls-ca-chain": json.dumps([encoded])}, "s3-integrator")
    assert found.settings.ca == PEM


def test_relation_and_remote_exclude_each_other():
    related = s3.read(V0, "s3-integrator")
    assert (
        selection.choose(related, "x:y", "[x]\ntype = local\n").state
        is selection.RemoteState.INVALID
    )
    assert selection.choose(related, "", None, 512).settings.bandwidth == "512K"
    assert selection.choose(selection.OFF, "", None) == selection.OFF
    assert selection.choose(selection.OFF, "x:y", "").state is selection.RemoteState.UNREADABLE
    assert (
        selection.choose(selection.OFF, "x:y", "[z]\ntype = local\n").state
        is selection.RemoteState.INVALID
    )
    ready = selection.choose(selection.OFF, "x:y", "[x]\ntype = local\n")
    assert ready.state is selection.RemoteState.READY and ready.settings.path == "x:y"


@pytest.mark.parametrize("separator", [": ", "=", ":"])
def test_encryption_headers_configure_rclone(separator):
    names = ("X-Amz-Server-Side-Encryption", "x-amz-server-side-encryption-aws-kms-key-id")
    listed = [f"{names[0]}{separator}aws:kms", f"{names[1]}{separator}k-1", "x-other: y"]
    found = s3.read({**V0, "attributes": json.dumps(listed)}, "s3-integrator")
    assert found.settings is not None
    assert "server_side_encryption = aws:kms\n" in found.settings.config
    assert "sse_kms_key_id = k-1\n" in found.settings.config


def settings_with(**databag: str) -> RemoteSettings:
    """Return the settings for a provider that sends these keys, with `_` for `-`."""
    more = {key.replace("_", "-"): value for key, value in databag.items()}
    found = s3.read({**V0, **more}, "s3-integrator")
    assert found.settings is not None, found.message
    assert RemoteSettings.from_json(found.settings.to_json()) == found.settings
    return found.settings


@pytest.mark.parametrize(
    "text",
    [
        '["x-amz-server-side-encryption=AES256", "X-Amz-Meta-Team: db"]',
        "x-amz-server-side-encryption=AES256,x-amz-meta-team=db",
        " X-Amz-Server-Side-Encryption: aes256 , X-Amz-Meta-Team: db, ",
    ],
)
def test_attributes_are_read_as_list_or_string(text):
    settings = settings_with(attributes=text)
    assert "server_side_encryption = AES256" in settings.config.splitlines()
    assert (settings.upload_headers, settings.warnings) == ((("x-amz-meta-team", "db"),), ())


def test_kms_key_implies_kms_encryption():
    settings = settings_with(attributes="x-amz-server-side-encryption-aws-kms-key-id=arn:aws:k/1")
    lines = set(settings.config.splitlines())
    assert {"server_side_encryption = aws:kms", "sse_kms_key_id = arn:aws:k/1"} <= lines


@pytest.mark.parametrize(
    "databag",
    [
        {"attributes": "{"},
        {"attributes": "5"},
        {"attributes": "[5"},
        {"attributes": '["x-amz-acl=private\\ntype = sftp"]'},
        {"attributes": '["x-amz-meta-a=b\\r\\nHost: c"]'},
        {"attributes": "content-encoding=gzip"},
        {"attributes": "x-amz-server-side-encryption-bucket-key-enabled=hunter22"},
        {"s3_api_version": "3"},
        {"delete_older_than_days": "30"},
    ],
)
def test_unapplied_setting_warns_and_changes_nothing_else(databag):
    settings = settings_with(**databag)
    (warning,) = settings.warnings
    assert warning.isprintable() and "hunter22" not in warning
    assert replace(settings, warnings=()) == settings_with()


@pytest.mark.parametrize("rest", [": rot13", "-customer-key=hunter22", " AES256"])
def test_encryption_that_cannot_be_applied_stops_uploads(rest):
    given = {"bucket": "b", "access-key": "a", "secret-key": "s"}
    found = s3.read(given | {"attributes": f"x-amz-server-side-encryption{rest}"}, "s3")
    assert found.settings is None and "encryption" in found.message
    assert "hunter22" not in found.message


def test_unapplied_setting_is_logged_when_the_relation_changes(caplog):
    found = read_choice(relation(**V0, **{"delete-older-than-days": "30"}), "changed")
    assert found.settings.warnings[0] in caplog.messages


@pytest.mark.parametrize(
    ("version", "v2"), [("2", True), ("S3v2", True), ("4", False), ("", False)]
)
def test_api_version_selects_the_signature(version, v2):
    settings = settings_with(s3_api_version=version)
    assert ("v2_auth = true" in settings.config, settings.warnings) == (v2, ())


@pytest.mark.parametrize("endpoint", ["", "https://s3.eu-west-1.amazonaws.com"])
@pytest.mark.parametrize(("style", "provider"), [("", "AWS"), ("host", "AWS"), ("Path", "Other")])
def test_explicit_path_style_does_not_use_aws_provider(endpoint, style, provider):
    settings = settings_with(endpoint=endpoint, s3_uri_style=style)
    assert f"provider = {provider}" in settings.config.splitlines()


@pytest.mark.parametrize(
    "databag", [{"storage-class": "GLACIER"}, {"attributes": "x-amz-storage-class=DEEP_ARCHIVE"}]
)
def test_archive_storage_class_is_rejected_at_aws(databag):
    assert s3.read({**V0, **databag, "endpoint": ""}, "s3").state is selection.RemoteState.INVALID
    assert settings_with(endpoint="", storage_class="GLACIER_IR")


def test_ca_chain_is_kept_despite_unparsable_certificate():
    odd = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----"
    assert PEM in settings_with(tls_ca_chain=json.dumps([odd, PEM])).ca


@pytest.mark.parametrize(
    "remote_data, wanted",
    [({}, {"version": "1"}), ({"data": "{}"}, {"bucket": "relation-7"})],
)
def test_later_leader_requests_credentials(remote_data, wanted):
    related = ops.testing.Relation("s3-credentials", id=7, remote_app_data=remote_data)
    context = ops.testing.Context(Charm, meta=META, juju_version="3.6.1")

    def after(event, leader):
        state = ops.testing.State(leader=leader, relations=[related])
        return context.run(event, state).get_relation(7)

    for event in (context.on.relation_created, context.on.relation_joined):
        related = after(event(related), leader=False)
    related = after(context.on.relation_changed(related), leader=False)
    related = after(context.on.update_status(), leader=True)
    request = related.local_app_data
    assert json.loads(request["requested-secrets"]) == ["access-key", "secret-key"]
    assert wanted.items() <= request.items()
