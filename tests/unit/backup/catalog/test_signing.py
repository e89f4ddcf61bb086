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
    return Keys().rotated(now)


def test_signature_survives_reformatting():
    ours = keys()
    sealed = ours.sign("manifest", DOCUMENT, NOW)
    for text in (json.dumps(sealed, indent=2), json.dumps(dict(reversed(sealed.items())))):
        assert ours.verify("manifest", json.loads(text))


@hypothesis.given(st.sampled_from(sorted(DOCUMENT)), st.none() | st.floats(0, 1e9) | st.text())
def test_changed_value_fails_signature_check(name, value):
    ours = keys()
    sealed = ours.sign("manifest", DOCUMENT, NOW)
    hypothesis.assume(sealed[name] != value)
    assert not ours.verify("manifest", {**sealed, name: value})
    assert not ours.verify("manifest", {**sealed, "more": value})


def test_other_document_kind_or_key_fails_signature_check():
    ours = keys()
    sealed = ours.sign("manifest", DOCUMENT, NOW)
    assert not ours.verify("owner", sealed)
    assert not keys().verify("manifest", sealed)
    assert not Keys().verify("manifest", sealed)


@pytest.mark.parametrize("code", [None, 5, "", "é", ["x"], {"x": 1}])
def test_malformed_signature_fails_signature_check(code):
    ours = keys()
    sealed = ours.sign("manifest", DOCUMENT, NOW)
    assert not ours.verify("manifest", {**sealed, "hmac_sha256": code})
    assert not ours.verify("manifest", {**sealed, "hmac_key": code})


def test_signing_without_keys_leaves_document_unchanged():
    assert Keys().sign("manifest", DOCUMENT, NOW) == DOCUMENT


def test_new_key_signs_only_after_a_delay():
    old = keys()
    assert old.rotated(NOW + 300 * DAY) is old
    both = old.rotated(then := NOW + 366 * DAY)
    assert len(both.keys) == 2 and both.fingerprint != old.fingerprint
    young = both.sign("manifest", DOCUMENT, then + 30 * DAY)
    assert old.verify("manifest", young), "a unit without the new key must accept it"
    late = both.sign("manifest", DOCUMENT, then + 36 * DAY)
    assert not old.verify("manifest", late) and both.verify("manifest", late)
    assert both.verify("manifest", old.sign("manifest", DOCUMENT, NOW)), (
        "old signatures stay valid"
    )


def test_keys_round_trip_and_stay_out_of_repr():
    both = keys().rotated(NOW + 366 * DAY)
    assert Keys.from_json(both.to_json()) == both
    assert all(key.value not in repr(both) for key in both.keys)


@pytest.mark.parametrize("text", ["", "{}", "[5]", '[{"name": "a"}]', "nonsense"])
def test_malformed_keys_are_rejected(text):
    with pytest.raises(ValueError, match="cannot be read"):
        Keys.from_json(text)
