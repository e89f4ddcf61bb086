"""The access policy, run hook after hook against an imitation of etcd's users and roles."""

from __future__ import annotations

import pytest

from cluster.access import accounts, admission, plan, trust
from cluster.access.accounts import AuthChange, AuthOperation
from cluster.access.model import (
    ROLE_PREFIX,
    AccessRecord,
    AccessRequest,
    AccessView,
    AuthStore,
    ClientCertificate,
    OperatorClient,
    Permission,
    Refusal,
    Rejection,
)
from cluster.model.rotation_record import Overlap
from support.any_record import replace

OVERLAP = 3600.0


class FakeEtcd:
    """Users and roles. Like etcd, it fails on a change that does not fit its state."""

    def __init__(self):
        self.enabled = False
        self.users: dict[str, set[str]] = {}
        self.roles: dict[str, set[Permission]] = {}

    def apply(self, change: AuthChange) -> None:
        operation, user, role, permission = change
        if operation is AuthOperation.ADD_ROLE:
            assert role not in self.roles
            self.roles[role] = set()
        elif operation is AuthOperation.DELETE_ROLE:
            del self.roles[role]
            self.users = {name: held - {role} for name, held in self.users.items()}
        elif operation is AuthOperation.GRANT_PERMISSION:
            self.roles[role].add(permission)
        elif operation is AuthOperation.REVOKE_PERMISSION:
            self.roles[role].remove(permission)
        elif operation in (AuthOperation.ADD_USER, AuthOperation.ADD_USER_WITH_PASSWORD):
            assert user not in self.users
            self.users[user] = set()
        elif operation is AuthOperation.DELETE_USER:
            del self.users[user]
        elif operation is AuthOperation.GRANT_ROLE:
            assert role == "root" or role in self.roles
            self.users[user].add(role)
        elif operation is AuthOperation.REVOKE_ROLE:
            self.users[user].remove(role)
        elif operation is AuthOperation.SET_PASSWORD:
            assert user in self.users
        else:
            assert "root" in self.users["root"]
            self.enabled = operation is AuthOperation.ENABLE

    def read(self) -> AuthStore:
        permissions = {
            role.removeprefix(ROLE_PREFIX): frozenset(granted)
            for role, granted in self.roles.items()
            if role.startswith(ROLE_PREFIX)
        }
        held = {user: frozenset(roles) for user, roles in self.users.items()}
        return AuthStore(
            self.enabled, frozenset(self.users), frozenset(self.roles), held, permissions
        )

    def prefixes(self, user: str) -> set[str]:
        """Return the prefixes that a user may access. "" stands for the role `root`."""
        roles = self.users.get(user, set())
        if "root" in roles:
            return {""}
        return {each.key.decode() for role in roles for each in self.roles[role]}


class Leader:
    """Runs the policy as the leader's hooks do. Members restart only when `restart` is called."""

    def __init__(self):
        self.etcd = FakeEtcd()
        self.view = AccessView("etcd", 1000.0, overlap=Overlap(OVERLAP))

    @property
    def record(self) -> AccessRecord:
        return self.view.record

    def change(self, **fields) -> None:
        self.view = replace(self.view, **fields)

    def ask(self, *requests: AccessRequest) -> None:
        self.change(requests=requests, related=bool(requests))

    def plan(self) -> plan.AccessPlan:
        return plan.plan_access(replace(self.view, etcd=self.etcd.read()))

    def hook(self, after: float = 1.0) -> plan.AccessPlan:
        self.change(now=self.view.now + after)
        planned = self.plan()
        for change in planned.changes:
            self.etcd.apply(change)
        self.change(record=planned.record)
        return planned

    def restart(self) -> None:
        self.change(loaded_version=self.record.trust.version)

    def settle(self) -> plan.AccessPlan:
        for _ in range(6):
            planned = self.hook(30.0)
            self.restart()
        assert not planned.changes and planned.recheck_at is None
        return planned

    def answered(self) -> dict[int, str]:
        """Return the fingerprint of the certificate in each relation's answer."""
        return {g.relation: g.current.fingerprint for g in self.record.grants if g.current}

    def trusted(self) -> set[str]:
        return {key for key, pin in self.record.trust.pins.items() if pin.listed}


def request(relation: int, user: str, prefix: str = "", name: str = "", **fields) -> AccessRequest:
    """Return a request. `name` is its certificate's fingerprint, by default the user's name."""
    fields = {"trust_pem": "PEM", **fields}
    certificate = ClientCertificate(user, name or user, **fields)
    return AccessRequest(relation, "", prefix or f"/{user}/", certificate)


def codes(planned: plan.AccessPlan) -> dict[int, Refusal]:
    return {relation: each.code for (relation, _), each in planned.rejections.items()}


@pytest.fixture
def leader() -> Leader:
    return Leader()


@pytest.fixture
def serving(leader) -> Leader:
    """A leader that has answered the request of `app` on relation 1."""
    leader.ask(request(1, "app"))
    leader.settle()
    return leader


# Turning authentication on


def test_default_settings_create_no_users_and_leave_auth_off(leader):
    leader.change(db_related=True, clients=(OperatorClient("alice"),))
    leader.settle()
    assert (leader.etcd.users, leader.record) == ({}, AccessRecord())


def test_existing_clients_get_users_before_auth(leader):
    leader.change(option=True, db_related=True, clients=(OperatorClient("alice"),))
    assert leader.hook().enables_next
    assert leader.etcd.prefixes("alice") == leader.etcd.prefixes("client") == {""}
    assert not leader.etcd.enabled


@pytest.mark.parametrize(
    ("others", "at_risk"),
    [
        ({"clients": (OperatorClient("patroni"),)}, True),
        ({"db_related": True}, True),
        ({"unrecorded_clients": True}, True),
        ({"other_client_ca": True}, True),
        ({"clients": (OperatorClient("patroni", gateway=True),)}, False),
    ],
)
def test_relation_turns_auth_on_only_if_no_client_is_at_risk(leader, others, at_risk):
    leader.change(**others)
    leader.ask(request(1, "app"))
    assert codes(leader.settle()) == ({1: Refusal.AUTHENTICATION_OFF} if at_risk else {})
    assert leader.etcd.enabled is not at_risk
    leader.change(option=True)
    assert codes(leader.settle()) == {} and leader.answered() == {1: "app"}


def test_disabled_auth_is_enabled_in_the_same_hook_for_a_relation(serving):
    serving.change(db_related=True, was_enabled=True)
    serving.change(record=replace(serving.record, managed_since=0.0))
    serving.etcd.enabled = False
    serving.hook()
    assert serving.etcd.enabled


def test_auth_is_recorded_one_hook_before_it_is_enabled(leader):
    leader.change(option=True)
    leader.hook()
    assert leader.record.managed_since and not leader.etcd.enabled
    leader.hook(0)
    assert leader.etcd.enabled


def test_auth_stays_on_after_last_relation_is_removed(serving):
    serving.ask()
    serving.settle()
    assert serving.etcd.enabled and set(serving.etcd.users) == {"root"}


def test_turning_auth_option_off_rejects_only_new_requests(serving):
    serving.change(option=False)
    serving.ask(request(1, "app"), request(2, "other"))
    assert codes(serving.settle()) == {2: Refusal.AUTHENTICATION_OFF}
    assert not serving.etcd.enabled and serving.answered() == {1: "app"}


def test_manually_enabled_auth_gets_only_the_needed_users(leader):
    leader.etcd.enabled, leader.etcd.users["root"] = True, {"root"}
    clients = (OperatorClient("locked-out"), OperatorClient("limited", prefix="/l/"))
    leader.change(db_related=True, clients=clients)
    leader.ask(request(1, "app"))
    leader.settle()
    assert set(leader.etcd.users) == {"root", "client", "limited", "app"}


# Trust


def test_no_client_is_trusted_before_auth_is_on(leader):
    leader.change(option=True, db_related=True)
    leader.ask(request(1, "app"))
    while not leader.etcd.enabled:
        assert not leader.trusted() and not leader.answered()
        leader.hook(trust.SETTLE)


def test_answer_waits_until_every_member_trusts_the_certificate(leader):
    leader.ask(request(1, "app"))
    for _ in range(5):
        leader.hook(trust.SETTLE)
    assert leader.trusted() == {"app"} and not leader.answered()
    leader.restart()
    leader.hook()
    assert leader.answered() == {1: "app"} and leader.etcd.prefixes("app") == {"/app/"}


def test_certificate_from_trusted_ca_needs_no_restart(leader):
    leader.ask(request(1, "app", trust_pem=""))
    leader.settle()
    assert (leader.answered(), leader.record.trust.version) == ({1: "app"}, 0)


def test_requests_in_quick_succession_share_one_restart(serving):
    for count in range(2, 6):
        serving.ask(request(1, "app"), *(request(n, f"app{n}") for n in range(2, count + 1)))
        serving.hook(trust.SETTLE - 1)
    serving.settle()
    assert (len(serving.answered()), serving.record.trust.version) == (5, 2)


def test_continuous_requests_cannot_delay_restart_forever(serving):
    began, requests = serving.view.now, [request(1, "app")]
    while serving.record.trust.version == 1:
        requests.append(request(len(requests) + 1, f"app{len(requests)}"))
        serving.ask(*requests)
        serving.hook(10)
        assert serving.view.now <= began + trust.MAX_DELAY + 10


def test_pinned_certificates_are_limited_by_handshake_size(leader):
    size = admission.MAX_NAME_BYTES // 2
    leader.ask(*(request(n, f"app{n}", name_bytes=size) for n in (1, 2, 3)))
    assert codes(leader.settle()) == {3: Refusal.TOO_MANY}


# Rejections


@pytest.mark.parametrize(
    "user", ["root", "client", "etcd-3", "etcd-3-0a1b", "app", "by-hand", "issued"]
)
def test_user_name_already_in_use_is_rejected(serving, user):
    serving.etcd.users["by-hand"] = set()
    serving.change(clients=(OperatorClient("issued"),))
    serving.ask(request(1, "app"), request(2, user, "/free/", "second"))
    assert codes(serving.settle()) == {2: Refusal.USER_TAKEN}
    assert serving.trusted() == {"app"} and "/free/" not in serving.etcd.prefixes(user)


@pytest.mark.parametrize(
    "prefix",
    ["", "/", "/app", "/app/in/", "/etcd-charm/x", "/registry/", "/w/x", "/a\n", "/" + "x" * 512],
)
def test_invalid_or_already_used_prefix_is_rejected(serving, prefix):
    serving.change(clients=(OperatorClient("writer", prefix="/w/"),))
    serving.ask(request(1, "app"), replace(request(2, "other"), prefix=prefix))
    assert codes(serving.settle()) == {2: Refusal.PREFIX}
    assert "other" not in serving.etcd.users


def test_existing_grant_wins_over_request_with_lower_relation_id(leader):
    leader.ask(request(2, "app"))
    leader.settle()
    leader.ask(request(1, "other", "/app/"), request(2, "app"))
    assert codes(leader.settle()) == {1: Refusal.PREFIX}


def test_invalid_renewal_keeps_existing_access(serving):
    serving.ask(
        AccessRequest(1, "", "/app/", None, Rejection(Refusal.CERTIFICATE, "expired", "Renew"))
    )
    assert codes(serving.settle()) == {1: Refusal.CERTIFICATE}
    assert serving.answered() == {1: "app"} and serving.etcd.prefixes("app") == {"/app/"}


def test_malformed_databag_keeps_access(serving):
    serving.change(requests=(), unreadable=frozenset({1}))
    serving.settle()
    assert serving.trusted() == {"app"} and serving.etcd.prefixes("app") == {"/app/"}


def test_no_access_is_granted_while_etcd_is_unavailable(serving):
    serving.ask(request(1, "app"), request(2, "other"))
    planned = plan.plan_access(serving.view)
    assert (planned.changes, planned.record) == ((), serving.record)


# Renewal and removal


@pytest.mark.parametrize("request_id", ["", "another"], ids=["updated", "replaced"])
@pytest.mark.parametrize("user", ["app", "renamed"])
def test_renewal_keeps_old_certificate_working(serving, user, request_id):
    serving.ask(replace(request(1, user, "/app/", "renewed"), id=request_id))
    for _ in range(4):
        serving.hook(trust.SETTLE)
        assert "app" in serving.trusted() and serving.etcd.prefixes("app") == {"/app/"}
        serving.restart()
    assert serving.answered() == {1: "renewed"}
    serving.hook(OVERLAP)
    serving.settle()
    assert (serving.trusted(), set(serving.etcd.users)) == ({"renewed"}, {"root", user})


def test_frequent_renewals_keep_few_pinned_certificates(serving):
    for number in range(5):
        serving.ask(request(1, "app", name=f"renewal{number}"))
        serving.settle()
    assert serving.trusted() == {"renewal2", "renewal3", "renewal4"}


def test_new_prefix_replaces_the_old_one(serving):
    serving.ask(request(1, "app", "/moved/"))
    serving.hook()
    assert serving.etcd.prefixes("app") == {"/moved/"}


def test_removal_deletes_user_before_restart(serving):
    serving.ask()
    serving.hook()
    assert (set(serving.etcd.users), set(serving.etcd.roles)) == ({"root"}, {"root"})
    serving.settle()
    assert not serving.record.trust.pins


def test_reused_user_name_waits_until_old_certificate_is_untrusted(serving):
    serving.ask(request(2, "app", "/second/", "second"))
    for _ in range(4):
        serving.hook(trust.SETTLE)
        assert "app" not in serving.etcd.users
    serving.settle()
    assert serving.trusted() == {"second"} and serving.etcd.prefixes("app") == {"/second/"}


def test_issued_certificate_never_gains_full_access(leader):
    leader.change(clients=(OperatorClient("app", issued_at=1.0),))
    leader.ask(request(1, "app", trust_pem="", issued_by_operator=True))
    leader.settle()
    assert leader.etcd.prefixes("app") == {"/app/"}
    leader.ask()
    leader.settle()
    assert "app" not in leader.etcd.users


# Restores and interrupted hooks


def test_users_and_auth_are_set_up_again_after_restore(serving):
    serving.etcd = FakeEtcd()
    serving.settle()
    assert serving.etcd.enabled and serving.etcd.prefixes("app") == {"/app/"}


def test_restored_user_that_charm_did_not_create_is_not_given_to_a_client(serving):
    serving.etcd.users["app"] = {"root"}
    assert codes(serving.settle()) == {1: Refusal.USER_TAKEN}
    assert not serving.trusted() and serving.etcd.users["app"] == {"root"}


def test_interrupted_changes_are_completed():
    def prepared() -> Leader:
        leader = Leader()
        leader.ask(request(1, "gone"), request(2, "moved"))
        leader.settle()
        leader.change(db_related=True)
        leader.ask(request(2, "moved", "/elsewhere/"), request(3, "added"))
        return leader

    whole = prepared()
    changes = whole.plan().changes
    whole.settle()
    assert len(changes) > 10
    for done in range(len(changes) + 1):
        leader = prepared()
        for change in changes[:done]:
            leader.etcd.apply(change)
        leader.settle()
        assert leader.etcd.read() == whole.etcd.read()


def test_user_gets_permissions_of_its_most_restricted_certificate():
    clients = [OperatorClient("app"), OperatorClient("app", prefix="/app/", read_only=True)]
    account = accounts.operator_account(clients, managed=True)
    assert not account.admin and account.permissions == {Permission(b"/app/", b"/app0", 0)}


def test_unconfirmed_renewals_keep_the_first_certificate(serving):
    serving.change(overlap=Overlap(0.0, unconfirmed=(1,)))
    for number in range(trust.MAX_PREVIOUS + 2):
        serving.ask(request(1, "app", name=f"renewed-{number}"))
        serving.settle()
    assert "app" in serving.trusted()
    serving.change(overlap=Overlap(0.0))
    serving.settle()
    assert serving.trusted() == set(serving.answered().values())


def test_old_certificate_stays_trusted_until_new_request_is_answered(serving):
    serving.change(overlap=Overlap(0.0))
    serving.ask(replace(request(1, "app", name="renewed"), id="next"))
    for _ in range(3):
        serving.hook(trust.SETTLE)
    assert not serving.answered() and serving.trusted() == {"app", "renewed"}


# Shared prefixes


@pytest.mark.parametrize(
    ("listed", "prefix", "missing"),
    [
        ("/app/", "/app/", None),
        ("/app/", "/app/inner/", None),
        ("/", "/", None),
        ("", "/app/", "/app/"),
        ("/", "/app/", "/app/"),
        ("/app/", "/", "/"),
        ("/app/inner/", "/app/inner/", "/app/"),
    ],
)
def test_overlapping_prefixes_need_the_shorter_one_listed_as_shared(
    serving, listed, prefix, missing
):
    serving.change(shared_prefixes=(listed,), db_related=True)
    serving.ask(request(1, "app"), request(2, "other", prefix))
    rejection = serving.settle().rejections.get((2, ""))
    assert (2 in serving.answered()) is (missing is None)
    if missing:
        assert f"add {missing!r} to etcd's option shared-prefixes" in rejection.resolution


def test_charm_prefix_cannot_be_shared(leader):
    leader.change(shared_prefixes=("/", "/etcd-charm/"))
    leader.ask(request(1, "app", "/etcd-charm/"))
    assert codes(leader.settle()) == {1: Refusal.PREFIX}


def test_prefix_removed_from_shared_list_keeps_existing_access(serving):
    serving.change(shared_prefixes=("/app/",))
    serving.ask(request(1, "app"), request(2, "other", "/app/"))
    serving.settle()
    serving.change(shared_prefixes=())
    renewed, third = request(2, "other", "/app/", "renewed"), request(3, "third", "/app/")
    serving.ask(request(1, "app"), renewed, third)
    assert codes(serving.settle()) == {3: Refusal.PREFIX}
    assert serving.answered() == {1: "app", 2: "renewed"}
    assert admission.unlisted_shared_prefixes(serving.view, serving.record.grants) == ["/app/"]

    serving.ask(renewed)
    serving.settle()
    assert (serving.etcd.prefixes("app"), serving.etcd.prefixes("other")) == (set(), {"/app/"})
    assert not admission.unlisted_shared_prefixes(serving.view, serving.record.grants)


def test_inherited_user_stays_until_a_relation_claims_and_releases_it():
    leader = Leader()
    leader.ask(request(1, "shop"))
    leader.settle()
    leader.ask()
    leader.change(option=True, record=AccessRecord(managed_since=1.0, inherited=("shop",)))
    leader.settle()
    assert "/shop/" in leader.etcd.prefixes("shop")

    leader.ask(request(7, "shop"))
    leader.settle()
    assert leader.answered() == {7: "shop"}
    leader.ask()
    leader.settle()
    assert "shop" not in leader.etcd.users


def test_etcd_that_leaks_reads_keeps_grants_but_adds_none(serving):
    serving.change(prefix_leak="etcd 3.5.16 leaks")
    serving.ask(request(1, "app", name="renewed"), request(2, "other"))
    assert codes(serving.settle()) == {2: Refusal.OUTDATED_ETCD}
    assert serving.answered() == {1: "renewed"}
    serving.change(prefix_leak="")
    assert codes(serving.settle()) == {}
