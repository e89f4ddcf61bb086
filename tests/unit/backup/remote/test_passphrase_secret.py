"""The secret `backup-passphrase`, and the remotes that it applies to."""

from __future__ import annotations

import base64
import random

import pytest

from backup.remote import encryption, selection, settings
from backup.remote.error_map import RemoteError
from backup.remote.selection import Choice, RemoteState
from support.any_record import replace

TEXT = "correct horse battery"
SECRET = {"passphrase": TEXT}
CONFIG = "[far]\ntype = sftp\n[own]\ntype = crypt\nremote = far:hidden\npassword = x\n"
RELATED = Choice(RemoteState.READY, settings.from_s3(settings.S3Settings("bucket", "a", "s")))


def choose(path: str) -> Choice:
    return selection.choose(selection.OFF, path, CONFIG)


def test_stored_names_are_a_format():
    key = encryption.read_secret(SECRET).current
    assert encryption.stored_name("a/b.json", key) == "a/encrypted-043af1ff/b.json.bin"
    for name in ("b.json", "a/b.bin", "encrypted-00000000/snapshots/b.json"):
        for each in ("", key):
            assert encryption.read_stored_name(encryption.stored_name(name, each)) == (name, each)


@pytest.mark.parametrize("typed", [f"{TEXT}\n", f"\ufeff{TEXT}\r\n\r\n", f"  {TEXT} "])
def test_file_as_people_save_it_gives_the_same_passphrase(typed):
    expected = encryption.read_secret(SECRET)
    assert encryption.read_secret({"passphrase": typed, "previous": typed}) == expected


def test_off_keeps_the_previous_passphrases():
    found = encryption.read_secret({"passphrase": "off", "previous": TEXT})
    assert (found.current, found.texts) == ("", encryption.read_secret(SECRET).texts)


@pytest.mark.parametrize(
    "fields",
    [
        {"previous": TEXT},
        {"passphrase": TEXT, "earlier": TEXT},
        {"passphrase": f"{TEXT}\n{TEXT} staple"},
        {"passphrase": "horse"},
        {"passphrase": "horse" * 300},
        {"passphrase": TEXT, "previous": "\n".join(f"{TEXT} {n}" for n in range(25))},
    ],
)
def test_unusable_secret_is_rejected_without_quoting_it(fields):
    with pytest.raises(RemoteError, match="backup-passphrase") as caught:
        encryption.read_secret(fields)
    assert "horse" not in str(caught.value)


@pytest.mark.parametrize(
    "typed",
    [
        *("passphrase.txt", "'passphrase.txt'", "My Secrets/etcd.KEY", "secrets/passphrase"),
        *("/home/Ana/passphrase", "~/Vault/etcd-2", "./the-Passphrase", r"C:\Users\ana\etcd"),
        *("$(cat passphrase)", "`cat passphrase`", "${ETCD_PASSPHRASE}", "$ETCD_PASSPHRASE"),
        *("$HOME/Passphrase", "{{ etcd_passphrase }}", "secret:cvh7kruupa1s46bqvuig"),
    ],
)
def test_slip_is_recognised(typed):
    assert encryption.Passphrases("key", (("key", typed),)).slip


def test_real_passphrase_is_no_slip():
    generator = random.Random(1)
    made = (base64.b64encode(generator.randbytes(24)).decode() for _ in range(20_000))
    for text in (TEXT, "$Tr0ng-and-long", "either/or, and 3.14", *made):
        assert not encryption.Passphrases("key", (("key", text),)).slip, text


def test_relation_and_second_remote_are_encrypted():
    for chosen in selection.encrypt((RELATED, choose("far:copies")), SECRET):
        stored = settings.RemoteSettings.from_json(chosen.settings.to_json())
        assert stored == chosen.settings and stored.key and TEXT in stored.secrets
        assert TEXT not in repr(stored) + repr(stored.passphrases) + stored.description


@pytest.mark.parametrize(
    ("secret", "state"), [({}, RemoteState.UNREADABLE), ({"x": "y"}, RemoteState.INVALID)]
)
def test_nothing_is_stored_in_clear_text_instead(secret, state):
    first, second = selection.encrypt((RELATED, selection.OFF), secret)
    assert (first.state, first.settings, second) == (state, None, selection.OFF)


def test_own_crypt_remote_is_never_copied_in_clear_text():
    remotes = (choose("own:backups"), choose("far:copies"))
    refused = selection.choose_copy(*remotes)
    assert refused.settings is None and "clear text" in refused.message
    assert selection.choose_copy(*selection.encrypt(remotes, SECRET)).settings.key
    assert selection.choose_copy(remotes[0], choose("own:copies")).settings
    assert selection.choose_copy(*reversed(remotes)).settings


def test_no_copy_in_clear_text_while_the_keeper_lacks_the_new_passphrase():
    _, copy = selection.encrypt((RELATED, choose("far:copies")), SECRET)
    assert selection.match_encryption(RELATED.settings, copy.settings) is None


def test_stored_key_is_not_derived_again(monkeypatch):
    first, _ = selection.encrypt((RELATED, selection.OFF), SECRET)
    monkeypatch.setattr(encryption, "_derive_key", lambda _: "new-key")
    changed = {"passphrase": f"{TEXT}!", "previous": TEXT}
    second, _ = selection.encrypt((RELATED, selection.OFF), changed, first.settings)
    assert second.settings.passphrases.keys == ["new-key", first.settings.key]


def test_fingerprint_changes_with_each_passphrase():
    secrets = (SECRET, {"passphrase": "off", "previous": TEXT}, {"passphrase": f"{TEXT}!"})
    changed = (replace(RELATED.settings, passphrases=encryption.read_secret(s)) for s in secrets)
    assert len({each.fingerprint for each in (RELATED.settings, *changed)}) == 4
