"""The peer relation: databags, secrets, leadership, addresses and the list of units."""

from __future__ import annotations

import json
import pathlib
import threading
import time
import typing

import ops
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from ops import testing

from backup.catalog.signing import Keys
from cluster import leadership
from cluster.model import generation, rotation_record
from cluster.model.generation import Generation, InitialMember
from cluster.model.rotation_record import RotationStage
from cluster.model.unit_record import (
    REPORTS,
    Ahead,
    Boot,
    DiskFacts,
    Failure,
    Fault,
    RebootFailure,
    RebootObstacle,
    ReleaseOffer,
    RestartLock,
    StoredMembers,
    Unit,
)
from etcd.server import config as etcd_config
from relations.peer import app_secrets, databags, goal_state, network, schema
from relations.peer.databags import LeadershipLostError
from relations.peer.goal_state import DanglingError
from relations.peer.relation import Peers
from relations.peer.schema import PeerError
from support.any_record import replace
from support.unit_records import make_unit
from tls.ca import ClusterCAs

RECORD = Generation(
    1,
    "token",
    generation.Source.NEW,
    (InitialMember("etcd/0", "https://198.18.0.10:2380"),),
)
URLS = st.sampled_from(
    ["https://198.18.0.10:2379", "https://[fd00::1]:2380", "https://etcd-0.example.com:1"]
)
TOKENS = st.from_regex(r"[a-z0-9-]{1,32}", fullmatch=True)
NAMES = st.from_regex(r"[a-z]{1,8}/[0-9]{1,3}", fullmatch=True)
NUMBERS = st.integers(0, 2**64 - 1)
PRINTABLE = st.text(max_size=12).filter(str.isprintable)
OBSTACLES = st.sampled_from(RebootObstacle)
STRATEGIES_BY_TYPE = {
    int: NUMBERS,
    int | None: st.none() | NUMBERS,
    bool: st.booleans(),
    Fault: st.sampled_from(Fault),
    tuple[str, ...]: st.lists(NAMES, max_size=3).map(tuple),
    tuple[int, ...]: st.lists(NUMBERS, max_size=3).map(tuple),
    Failure | None: st.none() | st.builds(Failure, TOKENS, PRINTABLE),
    ReleaseOffer | None: st.none()
    | st.builds(
        ReleaseOffer, TOKENS, URLS.map("{}/snapshot.db".format), NUMBERS, st.just("0" * 64)
    ),
    DiskFacts | None: st.none() | st.builds(DiskFacts, NUMBERS, NUMBERS, NUMBERS),
    Boot: st.builds(
        Boot, st.just("") | TOKENS, st.booleans(), st.none() | OBSTACLES, st.booleans()
    ),
    RebootFailure | None: st.none() | st.builds(RebootFailure, st.just("") | TOKENS, OBSTACLES),
    Ahead | None: st.none() | st.builds(Ahead, NUMBERS, st.just("") | TOKENS, NUMBERS, NUMBERS),
    StoredMembers | None: st.none()
    | st.builds(StoredMembers, TOKENS, st.lists(st.tuples(TOKENS, TOKENS)).map(tuple)),
}
STRATEGIES_BY_FIELD = {
    "peer_url": st.none() | URLS,
    "client_url": st.none() | URLS,
    "registered_peer_url": st.just("") | URLS,
    "token": st.none() | TOKENS,
    "prepared": st.none() | TOKENS,
    "voters_of": st.just("") | TOKENS,
    "retained": st.just("") | TOKENS,
    "known_token": st.just("") | TOKENS,
    "member": st.just("") | TOKENS,
    "options": st.just("") | TOKENS,
    "zone": st.just("") | TOKENS,
    "checked_transfers": st.sampled_from(["", "2 since 1798982400"]),
    "replaced_by": st.just("") | TOKENS,
    "bundled": st.lists(TOKENS, max_size=3).map(tuple),
    **dict.fromkeys(
        ("release", "staged", "previous_release", "requested_release"), st.just("") | TOKENS
    ),
    "name": st.just("etcd/0"),
}


def any_record(kind):
    """Draw every field, so that a new field which is not stored fails the round trip."""

    def choose(name, hint):
        if name in REPORTS:
            return any_record(hint)
        return STRATEGIES_BY_FIELD.get(name, STRATEGIES_BY_TYPE.get(hint))

    fields = typing.get_type_hints(kind)
    return st.builds(kind, **{n: choose(n, hint) for n, hint in fields.items() if n != "alive"})


UNITS = any_record(Unit)
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats(allow_nan=False) | st.text(max_size=5),
    lambda inner: (
        st.lists(inner, max_size=3)
        | st.dictionaries(
            st.sampled_from(["peer_url", "token", "member_id", "failure", "facts", "x"]), inner
        )
    ),
    max_leaves=6,
)


def peer(**arguments) -> testing.PeerRelation:
    return testing.PeerRelation("cluster", **arguments)


def state(relation: testing.PeerRelation | None = None, **arguments) -> testing.State:
    return testing.State(relations=[relation] if relation else [], **arguments)


def test_peers_come_from_goal_state_if_relation_is_missing(juju):
    juju.goals = {"etcd/0": "waiting", "etcd/1": "waiting"}
    with juju.hook(state()) as charm:
        peers = Peers(charm)
        assert not peers.related
        assert peers.generation() is None
        assert [unit.name for unit in peers.units()] == ["etcd/0", "etcd/1"]
        assert peers.planned() == 2
        assert not peers.publish(make_unit("etcd/0", token="t"))
        assert not peers.set_generation(RECORD)
        assert peers.ensure_authorities() is None
        assert peers.extras("etcd/0") == {}


def test_source_addresses_cover_routes_to_peers(juju):
    """etcd rejects a peer whose certificate lacks the connection's source address."""
    juju.goals = {f"etcd/{number}": "active" for number in range(4)}
    hosts = {0: "192.0.2.1", 1: "127.0.0.5", 2: "[::1]", 3: "etcd-3.example.com"}
    bags = {
        number: {"unit": schema.encode_unit(Unit("", peer_url=f"https://{host}:2380"))}
        for number, host in hosts.items()
    }
    own = bags.pop(0)
    with juju.hook(state(peer(local_unit_data=own, peers_data=bags))) as charm:
        # The host may have no IPv6.
        assert set(Peers(charm).source_addresses()) <= {"127.0.0.1", "::1"}
        assert "127.0.0.1" in Peers(charm).source_addresses()


@settings(max_examples=200, deadline=None)
@given(unit=UNITS)
def test_unit_round_trip(unit):
    text = schema.encode_unit(unit)
    assert schema.decode_unit("etcd/0", {"unit": text}) == unit


@settings(max_examples=1000, deadline=None)
@given(value=JSON | st.text(max_size=20), raw=st.booleans())
def test_any_unit_databag_parses_or_raises(value, raw):
    text = str(value) if raw else json.dumps(value)
    try:
        unit = schema.decode_unit("etcd/1", {"unit": text})
    except PeerError as error:
        assert "etcd/1" in str(error)
        assert "\n" not in str(error)
        return
    assert unit.name == "etcd/1"


def test_publish_is_idempotent(juju):
    relation = peer()
    unit = make_unit("etcd/0", peer_url="https://a:2380", member_id=2**64 - 1, started=True)
    with juju.hook(state(relation)) as charm:
        peers = Peers(charm)
        assert peers.publish(unit)
        assert not peers.publish(unit)
        assert peers.me() == unit
        assert peers.units() == (unit,)
    assert json.loads(juju.bag(relation)["unit"])["member_id"] == "f" * 16


def test_goal_state_decides_which_units_exist(juju):
    bag = {"unit": json.dumps({"token": "t", "started": True})}
    relation = peer(peers_data={2: bag, 3: bag, 10: {}})
    juju.goals = {
        "etcd/0": "active",
        "etcd/1": "allocating",
        "etcd/2": "active",
        "etcd/10": "dying",
    }
    with juju.hook(state(relation)) as charm:
        peers = Peers(charm)
        units = {unit.name: unit for unit in peers.units()}
        assert list(units) == ["etcd/0", "etcd/1", "etcd/2", "etcd/10"]
        assert {name for name, unit in units.items() if unit.alive} == {
            "etcd/0",
            "etcd/1",
            "etcd/2",
        }
        assert units["etcd/1"] == Unit("etcd/1")
        assert units["etcd/2"].disk.token == "t"
        assert peers.planned() == 3
        assert not peers.dying
        juju.goals = {"etcd/0": "active"}
        assert len(peers.units()) == 4, "the goal state is cached for the hook"
        peers.refresh_units()
        assert [unit.name for unit in peers.units()] == ["etcd/0"]


def test_removed_unit_is_dying(juju):
    juju.goals = {"etcd/0": "dying", "etcd/1": "active"}
    with juju.hook(state(peer())) as charm:
        peers = Peers(charm)
        assert peers.dying
        assert not peers.me().alive


def test_leader_proposes_and_commits_generation(juju):
    relation = peer()
    with juju.hook(state(relation, leader=True)) as charm:
        peers = Peers(charm)
        assert peers.set_proposal(RECORD)
        assert not peers.set_proposal(RECORD)
        assert peers.proposal() == RECORD
        assert peers.generation() is None
        assert peers.set_generation(RECORD)
        assert peers.set_proposal(None)
        assert not peers.set_proposal(None)
        assert (peers.generation(), peers.proposal()) == (RECORD, None)
    assert list(juju.bag(relation, "local_app_data")) == ["generation"]


def test_confirmed_restore_is_remembered_after_later_generations(juju):
    """Later data descends from the restore, but the record of a recovery does not say so."""
    restore = replace(RECORD, source=generation.Source.BACKUP)
    confirmed = replace(restore, confirmed=True)
    recovery = replace(
        confirmed, number=2, source=generation.Source.SURVIVOR, detail=generation.Survivor()
    )
    with juju.hook(state(peer(), leader=True)) as charm:
        peers = Peers(charm)
        peers.set_generation(restore)
        assert peers.restored() is None
        for record in (confirmed, recovery, replace(restore, number=3)):
            peers.set_generation(record)
            assert (peers.generation(), peers.restored()) == (record, confirmed)


@pytest.mark.parametrize("key", ["generation", "proposal", "restored"])
@pytest.mark.parametrize(
    "text",
    [
        "{",
        "null",
        "[]",
        "[" * 99999,
        '{"number": Infinity}',
        '{"number": 1}',
        '{"number": "x"}',
        "\x00",
    ],
)
def test_corrupt_record_error_names_the_record(juju, key, text):
    with juju.hook(state(peer(local_app_data={key: text}))) as charm:
        with pytest.raises(PeerError) as raised:
            getattr(Peers(charm), key)()
        assert f"{key} record" in str(raised.value)
        assert "\n" not in str(raised.value)


def test_databags_of_unjoined_units_are_read_unless_dying(juju):
    juju.goals |= {"etcd/1": "active", "etcd/2": "active", "etcd/3": "dying"}
    bag = {"unit": json.dumps({"token": "t"})}
    juju.unjoined = {"etcd/1": bag, "etcd/3": bag}
    with juju.hook(state(peer())) as charm:
        tokens = {unit.name: unit.disk.token for unit in Peers(charm).units()}
    assert tokens == {"etcd/0": None, "etcd/1": "t", "etcd/2": None, "etcd/3": None}


URL_WITH_COMMAND = "https://a:2379'; touch /tmp/owned; '"


@pytest.mark.parametrize(
    "text",
    [
        "{",
        "3",
        "[" * 99999,
        '{"begun": Infinity}',
        '{"failure": "x"}',
        '{"facts": {"term": 1}}',
        json.dumps({"client_url": URL_WITH_COMMAND}),
        json.dumps({"client_url": "http://a:2379"}),
        json.dumps({"peer_url": "https://a:2380,etcd-9=https://b:2380"}),
        json.dumps({"token": "../../etc"}),
        json.dumps({"voters": ["\x1b[2J"]}),
        json.dumps({"started": "yes"}),
        json.dumps({"x": "y" * 100_000}),
    ],
)
def test_corrupt_peer_databag_counts_as_empty(juju, text, caplog):
    juju.goals["etcd/1"] = "active"
    relation = peer(peers_data={1: {"unit": text}})
    with juju.hook(state(relation)) as charm:
        peers = Peers(charm)
        (other,) = [unit for unit in peers.units() if unit.name == "etcd/1"]
        assert other == Unit("etcd/1")
    assert "databag of etcd/1" in caplog.text


def test_corrupt_own_databag_suggests_command(juju):
    relation = peer(local_unit_data={"unit": "{"})
    with juju.hook(state(relation)) as charm:
        peers = Peers(charm)
        for read in (peers.me, peers.units):
            with pytest.raises(PeerError, match="databag of etcd/0") as raised:
                read()
            command = f"juju exec --unit etcd/0 -- relation-set -r cluster:{relation.id} unit="
            assert f"`{command}`" in str(raised.value)


def test_extras_and_state_are_set_and_removed(juju):
    relation = peer(peers_data={1: {"extras": '{"a": "1"}'}})
    with juju.hook(state(relation, leader=True)) as charm:
        peers = Peers(charm)
        assert peers.set_extra("disk", "full")
        assert not peers.set_extra("disk", "full")
        assert peers.extras("etcd/0") == {"disk": "full"}
        assert peers.extras("etcd/1") == {"a": "1"}
        assert peers.extras("etcd/7") == {}
        assert peers.set_extra("disk", "")
        assert not peers.set_extra("never", "")
        assert peers.set_state("k", "v")
        assert peers.state() == {"k": "v"}
        assert peers.set_state("k", "")
    assert juju.bag(relation) == {}
    assert juju.bag(relation, "local_app_data") == {}


def test_non_leader_cannot_write_records(juju):
    with (
        juju.hook(state(peer(), leader=False)) as charm,
        pytest.raises((ops.ModelError, RuntimeError)),
    ):
        Peers(charm).set_generation(RECORD)


def test_end_of_overlap_is_recorded(juju):
    with juju.hook(state(peer(), leader=True)) as charm:
        peers = Peers(charm)
        assert peers.overlap(3600) == rotation_record.Overlap(3600, 0)
        assert peers.end_overlap(2000.4)
        assert peers.overlap(60) == rotation_record.Overlap(60, 2000)


def test_leader_creates_cas_once(juju):
    relation = peer()
    with juju.hook(state(relation, leader=True)) as charm:
        peers = Peers(charm)
        created = peers.ensure_authorities()
        assert created is not None
        assert peers.ensure_authorities() == created == peers.authorities()
        assert peers.authorities_fingerprint() == created.fingerprint
    assert juju.out is not None
    (secret,) = juju.out.secrets
    assert (secret.owner, secret.label) == ("app", "authorities")
    with juju.hook(replace(juju.out, leader=False)) as charm:
        assert Peers(charm).ensure_authorities() == created


def test_missing_secrets_are_not_recreated(juju):
    with juju.hook(state(peer(), leader=True)) as charm:
        peers = Peers(charm)
        peers.ensure_authorities()
        keys = peers.ensure_backup_keys(Keys())
    with juju.hook(replace(juju.out, secrets=[])) as charm:
        peers = Peers(charm)
        with pytest.raises(PeerError, match="secret 'authorities'"):
            peers.ensure_authorities()
        assert peers.ensure_backup_keys(keys) == keys
        assert not peers.ensure_backup_keys(Keys())
    assert not juju.out.secrets


def test_non_leader_reports_missing_ca_secret(juju):
    """Otherwise the unit would wait forever for the leader to create CAs that already exist."""
    with juju.hook(state(peer(), leader=True)) as charm:
        Peers(charm).ensure_authorities()
    with (
        juju.hook(replace(juju.out, leader=False, secrets=[])) as charm,
        pytest.raises(PeerError, match="secret 'authorities'"),
    ):
        Peers(charm).ensure_authorities()


def test_secret_backend_failure_raises_peer_error(juju, monkeypatch):
    """Otherwise every hook on every unit would fail, with no explanation in the status."""

    def refused(*_: object, **__: object) -> None:
        raise ops.ModelError("ERROR getting secret:\npermission denied\n")

    with juju.hook(state(peer(), leader=True)) as charm:
        peers = Peers(charm)
        monkeypatch.setattr(ops.Model, "get_secret", refused)
        for operation in (
            peers.ensure_authorities,
            lambda: peers.ensure_backup_keys(Keys()),
            lambda: peers.set_secret("db-client", {"client-cert": "a"}),
        ):
            with pytest.raises(PeerError, match=r"\(getting secret: permission denied\)"):
                operation()
        assert peers.authorities_fingerprint() == ""
    assert not juju.out.secrets


def test_rotation_stage_reaches_every_unit(juju):
    with juju.hook(state(peer(), leader=True)) as charm:
        peers = Peers(charm)
        before = peers.ensure_authorities()
        peers.rotate("client")
        (started_rotation,) = peers.rotations()
        assert (started_rotation.domain, started_rotation.stage) == ("client", RotationStage.TRUST)
        assert peers.authorities_fingerprint() != before.fingerprint
    assert juju.out is not None
    with juju.hook(juju.out) as charm:
        peers = Peers(charm)
        peers.rotate("client", RotationStage.PRESENT)  # a late request from a previous leader
        assert peers.rotations() == (started_rotation,)
        peers.rotate("client", RotationStage.TRUST)
    with juju.hook(replace(juju.out, leader=False)) as charm:
        peers = Peers(charm)
        (advanced,) = peers.rotations()
        assert advanced.stage is RotationStage.MIGRATE_CLIENTS
        assert peers.authorities().rotations == (advanced,)


def test_malformed_rotation_is_rejected(juju):
    bag = {"state": json.dumps({"rotations": "[5]"})}
    with (
        juju.hook(state(peer(local_app_data=bag))) as charm,
        pytest.raises(PeerError, match="record of CA rotations"),
    ):
        Peers(charm).rotations()


def test_non_leader_waits_for_cas(juju):
    with juju.hook(state(peer(), leader=False)) as charm:
        peers = Peers(charm)
        assert peers.ensure_authorities() is None
        assert peers.authorities_fingerprint() == ""


def test_leadership_gained_mid_hook_is_ignored(juju, monkeypatch):
    reported = [False]
    with juju.hook(state(peer(), leader=True)) as charm:
        monkeypatch.setattr(ops.Unit, "is_leader", lambda _: reported[0])
        late, early = Peers(charm), Peers(charm)
        assert (late.generation(), early.is_leader()) == (None, False)
        reported[0] = True
        assert not late.is_leader()
        assert late.ensure_authorities() is None  # Another leader may have created them.
        assert Peers(charm).is_leader()
        led = Peers(charm)
        assert (led.generation(), led.is_leader()) == (None, True)
        reported[0] = False
        assert led.is_leader(), "the result is cached for part of the lease"
        later = time.monotonic() + leadership.LEASE
        monkeypatch.setattr(goal_state, "is_leader", lambda: reported[0])
        monkeypatch.setattr(databags.time, "monotonic", lambda: later)
        assert not led.is_leader()


@pytest.mark.parametrize(
    ("stalled_for", "lost_leadership"), [(29.0, False), (31.0, False), (29.0, True)]
)
def test_stalled_hook_fails_if_leadership_lapsed(
    juju, monkeypatch, stalled_for: float, lost_leadership: bool
):
    now, leads = [100.0], [True]
    with juju.hook(state(peer(), leader=True)) as charm:
        monkeypatch.setattr(ops.Unit, "is_leader", lambda _: True)
        monkeypatch.setattr(goal_state, "is_leader", lambda: leads[0])
        monkeypatch.setattr(databags.time, "monotonic", lambda: now[0])
        peers = Peers(charm)
        peers.check_leadership()  # nothing is written
        assert peers.generation() is None
        assert peers.set_restart_lock(RestartLock("etcd/0", 1))
        now[0], leads[0] = now[0] + stalled_for, not lost_leadership
        if stalled_for < leadership.LEASE and not lost_leadership:
            peers.check_leadership()
        else:
            with pytest.raises(LeadershipLostError):
                peers.check_leadership()


@pytest.mark.parametrize(
    "write",
    [
        lambda peers: peers.set_revoked("text"),
        lambda peers: peers.set_issued({"etcd/9": "text"}),
        lambda peers: peers.record_client_certificates("text"),
        lambda peers: peers.rotate("client"),
    ],
    ids=["revoked", "issued", "handed-out", "rotated"],
)
def test_stalled_hook_cannot_change_trusted_cas_or_revocations(juju, monkeypatch, write):
    """The write could undo another leader's revocation, or delete that leader's new CA."""
    now = [100.0]
    with juju.hook(state(peer(), leader=True)) as charm:
        monkeypatch.setattr(goal_state, "is_leader", lambda: True)
        monkeypatch.setattr(databags.time, "monotonic", lambda: now[0])
        peers = Peers(charm)
        peers.ensure_authorities()
        peers.check_leadership()
        write(peers)
        now[0] += leadership.LEASE + 1
        with pytest.raises(LeadershipLostError):
            peers.check_leadership()


def test_leadership_tracking_keeps_leadership_during_slow_step(juju, monkeypatch):
    now, lease_exceeded = [100.0], threading.Event()

    def is_leader() -> bool:
        now[0] += leadership.LEASE / 2
        if now[0] > 100 + 3 * leadership.LEASE:
            lease_exceeded.set()
        return True

    monkeypatch.setattr(leadership, "LEASE", 0.3)
    monkeypatch.setattr(goal_state, "is_leader", is_leader)
    monkeypatch.setattr(databags.time, "monotonic", lambda: now[0])
    with juju.hook(state(peer(), leader=True)) as charm:
        peers = Peers(charm)
        assert peers.is_leader()
        now[0] += leadership.LEASE / 2
        with peers.tracking_leadership():
            assert peers.set_restart_lock(RestartLock("etcd/0", 1))
            assert lease_exceeded.wait(60)
        peers.check_leadership()


def test_replaced_cas_reach_every_unit(juju):
    first = ClusterCAs.create("etcd")
    second = ClusterCAs.create("etcd")
    secret = testing.Secret(first.to_secret(), owner="app", label="authorities")
    with juju.hook(state(peer(), leader=True, secrets=[secret])) as charm:
        peers = Peers(charm)
        assert peers.set_secret(app_secrets.AUTHORITIES, second.to_secret())
        assert peers.ensure_authorities() == second
        assert peers.authorities_fingerprint() == second.fingerprint
    assert juju.out is not None
    with juju.hook(replace(juju.out, leader=False)) as charm:
        assert Peers(charm).authorities() == second


def test_malformed_ca_secret_is_rejected(juju):
    secret = testing.Secret({"foo": "bar"}, owner="app", label="authorities")
    with (
        juju.hook(state(peer(), secrets=[secret])) as charm,
        pytest.raises(PeerError, match="peer-ca-cert"),
    ):
        Peers(charm).authorities()


def test_set_secret_is_idempotent(juju):
    with juju.hook(state(peer(), leader=True)) as charm:
        peers = Peers(charm)
        assert peers.secret("db-client") is None
        assert peers.set_secret("db-client", {"client-cert": "a"})
        assert not peers.set_secret("db-client", {"client-cert": "a"})
    assert juju.out is not None
    with juju.hook(juju.out) as charm:
        peers = Peers(charm)
        assert not peers.set_secret("db-client", {"client-cert": "a"})
        assert peers.set_secret("db-client", {"client-cert": "b"})
        assert peers.secret("db-client") == {"client-cert": "b"}


def test_leader_creates_backup_keys_once(juju):
    with juju.hook(state(peer(), leader=True)) as charm:
        created = Peers(charm).ensure_backup_keys(Keys())
        assert created and Peers(charm).ensure_backup_keys(created) == created
    assert juju.out is not None
    (secret,) = juju.out.secrets
    assert (secret.owner, secret.label) == ("app", "backup-keys")
    with juju.hook(juju.out) as charm:
        assert Peers(charm).ensure_backup_keys(Keys()) == created
        assert Peers(charm).ensure_backup_keys(Keys().rotated(0.0)) == created


def test_non_leader_waits_for_backup_keys(juju):
    with juju.hook(state(peer())) as charm:
        assert not Peers(charm).ensure_backup_keys(Keys())


def test_leader_rotates_old_backup_keys(juju):
    old = Keys().rotated(1_600_000_000.0)
    secret = testing.Secret({"keys": old.to_json()}, owner="app", label="backup-keys")
    with juju.hook(state(peer(), leader=True, secrets=[secret])) as charm:
        created = Peers(charm).ensure_backup_keys(Keys())
        assert created.keys[1:] == old.keys and len(created.keys) == 2
        assert Peers(charm).secret("backup-keys") == {"keys": created.to_json()}


def test_each_endpoint_has_its_own_addresses(juju):
    networks = [
        testing.Network(
            "cluster",
            ingress_addresses=["198.18.0.10"],
            bind_addresses=[bind("198.18.0.10", "2001:db8::10")],
        ),
        testing.Network(
            "db", ingress_addresses=["198.19.0.1"], bind_addresses=[bind("198.18.9.9")]
        ),
    ]
    with juju.hook(state(peer(), networks=networks)) as charm:
        found = Peers(charm).addresses()
    assert (found.peer, found.client) == ("198.18.0.10", "198.19.0.1")
    assert (found.peer_bind, found.client_bind) == ("198.18.0.10", "198.18.9.9")
    assert found.peer_sans == ("127.0.0.1", "198.18.0.10", "2001:db8::10", "::1", "localhost")
    assert found.client_sans == ("127.0.0.1", "198.18.9.9", "198.19.0.1", "::1", "localhost")


def test_missing_address_raises_peer_error(juju):
    networks = [testing.Network("cluster", ingress_addresses=[], bind_addresses=[])]
    with (
        juju.hook(state(peer(), networks=networks)) as charm,
        pytest.raises(PeerError, match="no address for this unit on endpoint cluster"),
    ):
        Peers(charm).addresses()


def test_missing_space_suggests_show_machine(juju, monkeypatch):
    def refuse(*_: object, **__: object) -> None:
        raise ops.ModelError('ERROR no network config found for binding "cluster"\n')

    with juju.hook(state(peer())) as charm:
        monkeypatch.setattr(charm.model._backend, "network_get", refuse)
        with pytest.raises(PeerError, match="juju show-machine"):
            Peers(charm).addresses()


@pytest.mark.parametrize(
    ("ingress", "bound", "reached", "listening"),
    [
        ("etcd-0.example", ["198.18.0.1"], "etcd-0.example", "198.18.0.1"),
        ("203.0.113.9", ["198.18.0.1"], "203.0.113.9", "198.18.0.1"),
        ("203.0.113.9", ["2001:db8::1", "198.18.0.1"], "203.0.113.9", "198.18.0.1"),
        ("2001:db8:9::9", ["198.18.0.1", "2001:db8::1"], "2001:db8:9::9", "2001:db8::1"),
        ("198.18.0.2", ["198.18.0.1", "198.18.0.2"], "198.18.0.2", "198.18.0.2"),
    ],
)
def test_bind_address_is_local_behind_nat_or_dns(juju, ingress, bound, reached, listening):
    network = testing.Network(
        "cluster", ingress_addresses=[ingress], bind_addresses=[bind(*bound)]
    )
    with juju.hook(state(peer(), networks=[network])) as charm:
        found = Peers(charm).addresses()
    assert (found.peer, found.peer_bind) == (reached, listening)
    assert {reached, *bound} <= set(found.peer_sans)


@pytest.mark.parametrize("subnet", ["198.18.0.0/24", "198.18.0.90/32"])
def test_floating_address_is_not_advertised(juju, subnet):
    """Juju lists keepalived's virtual IP among the addresses of the machine that holds it."""
    own = testing.Address("198.18.0.90", cidr=subnet)
    floating = testing.Address("198.18.0.80", cidr="198.18.0.80/32")
    network = testing.Network(
        "cluster",
        ingress_addresses=["198.18.0.80", "198.18.0.90"],
        bind_addresses=[testing.BindAddress([floating, own])],
    )
    with juju.hook(state(peer(), networks=[network])) as charm:
        found = Peers(charm).addresses()
    # If both subnets are /32, the floating address cannot be recognized.
    expected = "198.18.0.90" if subnet.endswith("24") else "198.18.0.80"
    assert (found.peer, found.peer_bind) == (expected, expected)
    assert {"198.18.0.80", "198.18.0.90"} <= set(found.peer_sans)


@pytest.mark.parametrize("still_present", [True, False])
def test_published_address_is_kept_while_present(juju, monkeypatch, still_present):
    """Juju may list a new address first, such as after IPv6 or another interface is added."""
    new, old = addresses = ["2001:db8::1", "198.18.0.1"]
    monkeypatch.setattr(
        network, "source_address", lambda host: old if still_present and host == old else new
    )
    reported = Unit("etcd/0", peer_url=f"https://{old}:2380", client_url=f"https://{old}:2379")
    networks = [
        testing.Network(name, ingress_addresses=addresses, bind_addresses=[bind(*addresses)])
        for name in ("cluster", "db")
    ]
    relation = peer(local_unit_data={"unit": schema.encode_unit(reported)})
    with juju.hook(state(relation, networks=networks)) as charm:
        found = Peers(charm).addresses()
    expected = old if still_present else new
    assert {found.peer, found.peer_bind, found.client, found.client_bind} == {expected}


def test_host_name_without_address_is_rejected(juju):
    network = testing.Network("cluster", ingress_addresses=["etcd-0.example"], bind_addresses=[])
    with (
        juju.hook(state(peer(), networks=[network])) as charm,
        pytest.raises(PeerError, match="juju show-machine"),
    ):
        Peers(charm).addresses()


def bind(*addresses: str) -> testing.BindAddress:
    return testing.BindAddress([testing.Address(each) for each in addresses])


@pytest.mark.parametrize(
    ("host", "text"),
    [
        ("198.18.0.10", "https://198.18.0.10:2379"),
        ("2001:db8::1", "https://[2001:db8::1]:2379"),
        ("host.example", "https://host.example:2379"),
    ],
)
def test_url_puts_ipv6_in_brackets(host, text):
    assert etcd_config.url(host, 2379) == text


def fake_hook_tool(
    at: pathlib.Path, monkeypatch: pytest.MonkeyPatch, script: str, name: str = "goal-state"
) -> None:
    path = at / name
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    monkeypatch.setenv("PATH", str(at), prepend=":")


def test_goal_state_lists_units_and_status(tmp_path, monkeypatch):
    output = {"units": {"etcd/0": {"status": "active", "since": "x"}}, "relations": {}}
    fake_hook_tool(tmp_path, monkeypatch, f"echo '{json.dumps(output)}'")
    assert goal_state.goal_state() == {"etcd/0": "active"}


@pytest.mark.parametrize(
    ("script", "bag"),
    [('echo "{\\"$4\\": \\"$5\\"}"', {"-": "etcd/1"}), ("echo ERROR >&2; exit 1", {})],
)
def test_unjoined_databag_is_empty_on_failure(tmp_path, monkeypatch, script, bag):
    fake_hook_tool(tmp_path, monkeypatch, script, "relation-get")
    assert goal_state.read_unjoined_databag(7, "etcd/1") == bag


@pytest.mark.parametrize(
    "script", ["exit 1", "echo nonsense", "echo 3", 'echo \'{"units": {"a": 1}}\'']
)
def test_failing_goal_state_raises_peer_error(tmp_path, monkeypatch, script):
    fake_hook_tool(tmp_path, monkeypatch, script)
    with pytest.raises(PeerError, match="Juju cannot list the application's units"):
        goal_state.goal_state()


def test_deeply_nested_unit_lists_count_as_malformed(tmp_path, monkeypatch):
    (output := tmp_path / "output").write_text('{"application-status": {"x": ' + "[" * 10**6)
    for name in ("goal-state", "status-get"):
        fake_hook_tool(tmp_path, monkeypatch, f"cat {output}", name)
    assert goal_state.units_from_status() == frozenset()
    with pytest.raises(PeerError, match="Juju cannot list the application's units"):
        goal_state.goal_state()


def test_half_removed_application_makes_unit_list_use_fallback(juju, tmp_path, monkeypatch):
    """On Juju 3.6, a half-removed remote application breaks `goal-state` (juju#23212)."""

    def dangling() -> dict[str, str]:
        raise DanglingError("saas application not found")

    monkeypatch.setattr(goal_state, "goal_state", dangling)
    issued = {"issued": json.dumps({"etcd/2": "{}"})}
    relation = peer(local_app_data=issued, peers_data={1: {}})
    fake_hook_tool(tmp_path, monkeypatch, "echo ERROR not the leader >&2; exit 1", "status-get")
    with juju.hook(state(relation)) as charm:
        peers = Peers(charm)
        assert peers.goals() == dict.fromkeys(["etcd/0", "etcd/1", "etcd/2"], True)
        assert not peers.dying
        for name, value in (
            ("JUJU_DEPARTING_UNIT", "etcd/0"),
            ("JUJU_DISPATCH_PATH", "hooks/data-storage-detaching"),
        ):
            with monkeypatch.context() as patched:
                patched.setenv(name, value)
                peers.refresh_units()
                assert peers.dying, name
    units = {"application-status": {"units": {"etcd/0": {}, "etcd/3": {}}}}
    fake_hook_tool(tmp_path, monkeypatch, f"echo '{json.dumps(units)}'", "status-get")
    with juju.hook(state(relation, leader=True)) as charm:
        assert set(Peers(charm).goals()) == {"etcd/0", "etcd/3"}


def test_half_removed_application_raises_its_own_error_type(tmp_path, monkeypatch):
    message = 'ERROR saas application "remote-ae5b" not found'
    fake_hook_tool(tmp_path, monkeypatch, f"echo '{message}' >&2; exit 1")
    with pytest.raises(DanglingError, match="remote-ae5b"):
        goal_state.goal_state()


def test_hanging_hook_tool_times_out(tmp_path, monkeypatch):
    monkeypatch.setattr(goal_state, "_GOAL_STATE_TIMEOUT", 0.2)
    fake_hook_tool(tmp_path, monkeypatch, "exec sleep 5")
    with pytest.raises(PeerError):
        goal_state.goal_state()
