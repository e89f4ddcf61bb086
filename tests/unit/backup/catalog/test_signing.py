"""HMAC signatures of documents on a remote, and key rotation."""

from __future__ import annotations

import json

import hypothesis
import hypothesis.strategies as st
import pytest

from backup.catalog.signing import Keys

NOW = 1_795_000_000.0
DAY = 86400.0
DOCUMENT = {"id": "a", "proven_at": None, "duration": 0.1, "members": ["etcd-0", "é"]}


def keys(now: float = NOW) -> Keys:
    return Keys().renewed(now)


def test_signature_survives_reformatting():
    ours = keys()
    sealed = ours.sealed("manifest", DOCUMENT, NOW)
    for text in (json.dumps(sealed, indent=2), json.dumps(dict(reversed(sealed.items())))):
        assert ours.holds("manifest", json.loads(text))


@hypothesis.given(st.sampled_from(sorted(DOCUMENT)), st.none() | st.floats(0, 1e9) | st.text())
def test_changed_value_fails_verification(name, value):
    ours = keys()
    sealed = ours.sealed("manifest", DOCUMENT, NOW)
    hypothesis.assume(sealed[name] != value)
    assert not ours.holds("manifest", {**sealed, name: value})
    assert not ours.holds("manifest", {**sealed, "more": value})


def test_other_kind_or_key_fails_verification():
    ours = keys()
    sealed = ours.sealed("manifest", DOCUMENT, NOW)
    assert not ours.holds("owner", sealed)
    assert not keys().holds("manifest", sealed)
    assert not Keys().holds("manifest", sealed)


@pytest.mark.parametrize("code", [None, 5, "", "é", ["x"], {"x": 1}])
def test_malformed_signature_fails_verification(code):
    ours = keys()
    sealed = ours.sealed("manifest", DOCUMENT, NOW)
    assert not ours.holds("manifest", {**sealed, "hmac_sha256": code})
    assert not ours.holds("manifest", {**sealed, "hmac_key": code})


def test_document_is_unchanged_without_keys():
    assert Keys().sealed("manifest", DOCUMENT, NOW) == DOCUMENT


def test_new_key_signs_only_after_a_delay():
    old = keys()
    assert old.renewed(NOW + 300 * DAY) is old
    both = old.renewed(then := NOW + 366 * DAY)
    assert len(both.keys) == 2 and both.mark != old.mark
    young = both.sealed("manifest", DOCUMENT, then + 60)
    assert old.holds("manifest", young), "a unit that has not heard of the new key believes it"
    late = both.sealed("manifest", DOCUMENT, then + 2 * DAY)
    assert not old.holds("manifest", late) and both.holds("manifest", late)
    assert both.holds("manifest", old.sealed("manifest", DOCUMENT, NOW)), "old backups stay"


def test_keys_round_trip_and_stay_out_of_repr():
    both = keys().renewed(NOW + 366 * DAY)
    assert Keys.from_json(both.to_json()) == both
    assert all(key.value not in repr(both) for key in both.keys)


@pytest.mark.parametrize("text", ["", "{}", "[5]", '[{"name": "a"}]', "nonsense"])
def test_malformed_keys_are_rejected(text):
    with pytest.raises(ValueError, match="cannot be read"):
        Keys.from_json(text)
