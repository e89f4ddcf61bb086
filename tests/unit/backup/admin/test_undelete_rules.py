"""Which keys `undelete` selects, in which order it writes them, and where a deletion began."""

from __future__ import annotations

import json
import types

import hypothesis
import pytest
from hypothesis import strategies as st

from backup.admin.undelete import kubernetes, ordering
from backup.admin.undelete.ordering import StoredObject
from backup.admin.undelete.selection import Selection, is_lock
from backup.pitr.history import SegmentChanges
from errors import BackupError
from etcd.changelog.events import KeyChange
from etcd.protowire import bytes_field, int_field

DELETED_AT = 1797620400  # 2026-12-18T19:00:00Z
ALIVE = json.dumps({"apiVersion": "v1", "metadata": {"uid": "a"}}).encode()
TERMINATING = ALIVE.replace(b'"uid"', b'"deletionTimestamp": "2026-12-18T19:00:00Z", "uid"')


@pytest.mark.parametrize(
    ("spec", "addresses"),
    [
        ({"clusterIP": "None", "ports": [{"port": 80}]}, set()),
        ({"clusterIPs": ["10.0.0.1", "fd::1"]}, {"cluster IP 10.0.0.1", "cluster IP fd::1"}),
        ({"ports": [{"nodePort": 1}], "healthCheckNodePort": 2}, {"node port 1", "node port 2"}),
        ("malformed", set()),
    ],
)
def test_service_addresses_are_read_from_json(spec, addresses):
    assert kubernetes.service_addresses(json.dumps({"spec": spec}).encode()) == addresses


@pytest.mark.parametrize("typed", ["shop", " Shop ", "namespace/shop", "ns/shop"])
def test_namespace_accepts_usual_spellings(typed):
    assert Selection.parse(namespace=typed).namespace_key == b"/registry/namespaces/shop"


@pytest.mark.parametrize(
    "given",
    [
        {},
        {"exclude": ["*"]},
        {"include": [" , "]},
        *({"prefix": "/", "namespace": n} for n in (" ", "a,b", "*")),
    ],
)
def test_invalid_selection_is_rejected(given):
    with pytest.raises(BackupError):
        Selection.parse(**given)


@pytest.mark.parametrize(
    ("given", "key", "selected"),
    [
        ({"include": ["/a/*.conf, /b/"]}, "/a/x/y.conf", True),
        ({"include": ["/a/*.conf, /b/"]}, "/b/x", True),
        ({"include": ["/a/*.conf, /b/"]}, "/a/x", False),
        ({"include": ["*.conf"], "prefix": "/a/"}, "/b/x.conf", False),
        ({"namespace": "shop", "prefix": "/registry/secrets/"}, "/registry/pods/shop/a", False),
        ({"namespace": "shop", "include": ["*/secrets/*"]}, "/registry/namespaces/shop", True),
        ({"namespace": "shop", "prefix": "/kubernetes.io"}, "/kubernetes.io/pods/shop/a", True),
        ({"namespace": "shop", "prefix": "/kubernetes.io"}, "/registry/pods/shop/a", False),
        ({"namespace": "specs"}, "/registry/services/specs/shop/a", False),
    ],
)
def test_selected_keys_meet_all_given_conditions(given, key, selected):
    assert Selection.parse(**given).selects(key.encode()) is selected


@pytest.mark.parametrize(
    ("given", "left_out"),
    [
        ({"prefix": "/"}, True),
        ({"prefix": "/registry/events/"}, False),
        ({"include": ["*/events/*"]}, False),
        ({"include": ["/registry/leases/"]}, True),
    ],
)
def test_kubernetes_events_are_skipped_unless_selected_explicitly(given, left_out):
    selection = Selection.parse(**given)
    assert selection.is_transient(b"/registry/events/shop/a") is left_out
    assert selection.is_transient(b"/registry/leases/shop/a")
    assert selection.is_transient(b"/etcd-charm/keeper")


@pytest.mark.parametrize(
    ("key", "lease", "expected"),
    [
        ("/app/job/694d", 0x694D, True),
        ("/app/job/-5", -5, True),
        ("/service/pg/leader", 7, True),
        ("/locks/job", 7, True),
        ("/app/job.lock", 7, True),
        ("/app/job/write/1797620400123456789", 7, True),
        ("/app/job/read/1797620400123456789", 7, True),
        ("/app/job/write/1797620400123456789", 0, False),
        ("/app/quota/write/100", 7, False),
        ("/app/job/694d", 7, False),
        ("/app/job/0", 0, False),
        ("/app/leader", 0, False),
        ("/app/blocks/clock", 7, False),
        ("/service/pg/members/pg1", 7, False),
    ],
)
def test_lock_is_recognised_by_its_name_and_lease(key, lease, expected):
    assert is_lock(key.encode(), lease) is expected


def test_metadata_is_read_from_protobuf():
    fields = bytes_field(5, b"pod") + bytes_field(9, int_field(1, 1030)) + int_field(10, 30)
    fields += bytes_field(13, bytes_field(4, b"owner"))
    value = b"k8s\0" + bytes_field(2, bytes_field(1, fields))
    assert kubernetes.read_metadata(value) == ("pod", ("owner",), 1000)


@hypothesis.given(st.sampled_from([b"k8s\0", b'{"apiVersion": 1, "metadata": ']), st.binary())
@hypothesis.example(b'{"apiVersion": 1, "metadata": ', b"[]}")
def test_reading_deletion_time_from_malformed_value_does_not_raise(start, rest):
    assert kubernetes.deleted_at(start + rest) >= 0


def written(**objects: StoredObject) -> list[tuple[str, int]]:
    """Return the names in the order of writing, each with the number of pauses before it."""
    placed = sorted(zip(ordering.assign_positions([*objects.values()]), objects, strict=True))
    waves = sorted({position.wave for position, _ in placed})
    return [(name, waves.index(position.wave)) for position, name in placed]


def inside(created: int, uid: str = "", *owners: str) -> StoredObject:
    return StoredObject(created, uid, owners, b"shop")


NAMESPACE = StoredObject(1, "ns", defines=b"shop")


def test_namespace_is_written_after_its_contents_and_owners_before_dependents():
    order = written(
        ns=NAMESPACE, app=inside(2, "d"), rs=inside(3, "r", "d"), pod=inside(4, "p", "r"),
        encrypted=inside(5), owned=inside(6, "o", "unreadable"), service=inside(7, "s"),
    )  # fmt: skip
    assert order == [
        ("app", 0), ("service", 0), ("rs", 1), ("pod", 2), ("encrypted", 3), ("owned", 3),
        ("ns", 4),
    ]  # fmt: skip


def test_adopted_object_is_written_after_its_owner():
    order = written(pod=inside(2, "p", "r"), rs=inside(3, "r", "d"), app=inside(9, "d"))
    assert order == [("app", 0), ("rs", 0), ("pod", 0)]


def test_namespace_that_owns_objects_is_written_first():
    assert written(role=inside(2, "r", "ns"), ns=NAMESPACE) == [("ns", 0), ("role", 0)]


def test_objects_that_own_each_other_can_still_be_ordered():
    order = written(ns=NAMESPACE, a=inside(2, "a", "b"), b=inside(3, "b", "a"))
    assert [name for name, _ in order] == ["a", "b", "ns"]


def segment(ended, versions):
    """Return a segment with these revisions and values of one key, given newest first."""
    changes = [
        KeyChange(revision, value is None, b"k", bytes_field(5, value or b""))
        for revision, value in reversed(versions)
    ]
    return SegmentChanges(types.SimpleNamespace(ended=ended), changes)


@pytest.mark.parametrize(
    ("versions", "began"),
    [
        ([(9, None), (8, TERMINATING), (5, TERMINATING), (2, ALIVE)], 5),
        ([(12, ALIVE), (9, None), (8, TERMINATING), (4, ALIVE), (3, None)], 8),
        ([(9, None), (2, ALIVE)], 9),
        ([(2, ALIVE)], 0),
    ],
)
def test_archive_search_finds_start_of_deletion(versions, began):
    assert kubernetes.find_in_archive(segment(DELETED_AT, [each]) for each in versions) == began


def test_archive_search_stops_at_segments_older_than_the_deletion_request():
    segments = iter(
        [
            segment(DELETED_AT, [(9, None), (8, TERMINATING)]),
            *[segment(DELETED_AT - 3600, [])] * 2,
        ]
    )
    assert kubernetes.find_in_archive(segments) == 8 and list(segments)
