"""On the leader, updates etcd's users and answers the requests of client applications.

Each reconcile observes the current client access, plans the changes, applies them to etcd, and
publishes the answers on the relations.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

import msgspec
from msgspec import structs

import errors
from cluster.access import accounts, admission, ownership
from cluster.access import plan as access_plan
from cluster.access.accounts import AuthOperation
from cluster.access.model import DB_USER, AccessView, AuthStore
from cluster.model import versions
from cluster.model.mode import RESTORES
from cluster.model.repair import Repair
from cluster.model.rotation_record import describe_unconfirmed
from etcd.client import auth
from etcd.offline import trust_check
from etcd.server import service
from hook.access import operator_users, record, requests
from hook.backups.manager import AUTH_KEY, BackupProblem
from hook.certificates import cutoffs, operator_clients
from hook.context import client_endpoints, repair_log
from machine.untrusted import InputError
from relations.etcd_client_schema import Answer
from values import juju_run

if TYPE_CHECKING:
    from collections.abc import Sequence

    from cluster.access.model import AccessRecord, AccessRequest, OperatorClient, Rejection
    from cluster.access.plan import AccessPlan
    from hook.context.unit import ObservedNode
    from relations.etcd_client import ClientRelation, EtcdClients
    from relations.etcd_client_schema import RawRequest

log = logging.getLogger(__name__)

REASON = "client-access"
_RETRY = 10.0  # seconds before a failed change is tried again


class AccessStatus(msgspec.Struct, frozen=True):
    """What the leader's status should say about client access.

    Attributes:
        problem: something that the operator must fix, or None.
        notice: work in progress, or "". While there is any, `update-status` must not be skipped.
    """

    problem: BackupProblem | None = None
    notice: str = ""


def reconcile(node: ObservedNode, endpoint: EtcdClients, *, db_related: bool) -> AccessStatus:
    """On the leader, update etcd's users, the pinned certificates and the relations' answers.

    Raises:
        PeerError: the peer relation or one of the application's secrets cannot be read.
    """
    # A unit that is being removed, or a new unit, may not see all of the application's relations.
    # If it acted, it would delete users that are still needed.
    if not node.peers.is_leader() or node.peers.dying or not node.state.me.disk.token:
        return AccessStatus()
    if not node.runs("manage_users"):  # The old cluster must not get any user of ours.
        needs_user = db_related and bool(node.peers.state().get(AUTH_KEY))
        wanted = needs_user or endpoint.related or node.settings.authentication is not None
        return AccessStatus(notice="etcd's users change only after the takeover" if wanted else "")
    with node.peers.tracking_leadership():
        return _Reconcile(node, endpoint, db_related=db_related).run()


class _Reconcile:
    """One run of `reconcile`."""

    def __init__(self, node: ObservedNode, endpoint: EtcdClients, *, db_related: bool):
        self._node = node
        self._endpoint = endpoint
        self._db_related = db_related
        self._stored = record.read_record(node.peers)
        self._relations = endpoint.relations()
        self._raw: dict[int, list[RawRequest]] = {}
        self._malformed: dict[int, Rejection] = {}
        self._passwords: dict[str, str] = {}
        self._error = ""

    def run(self) -> AccessStatus:
        node = self._node
        view = self._observe()
        try:
            view, plan = self._plan_with_loadable_pins(self._with_occupied(view))
            self._apply(view, plan)
        except errors.EtcdError as error:
            self._defer(error)
            view = structs.replace(view, etcd=None)
            plan = access_plan.plan_access(view)
        self._publish(plan)
        unconfirmed = self._unconfirmed(plan.record)
        confirmations_changed = node.peers.set_unconfirmed_clients(unconfirmed)
        if plan.record.passwords != self._stored.passwords:
            self._forget_passwords()
        if confirmations_changed or plan.record.trust.version != self._stored.trust.version:
            node.schedule_reconcile_exactly(0)  # Juju sends the leader no event for its own write.
        elif plan.recheck_at is not None:
            # Keep the delay short, because this call replaces any reconcile that the planner has
            # scheduled.
            node.schedule_reconcile(max(plan.recheck_at - time.time(), 1.0), within=_RETRY)
        return AccessStatus(self._problem(view, plan), self._notice(view, plan, unconfirmed))

    # Observing

    def _observe(self) -> AccessView:
        node = self._node
        stored = self._stored
        clients = operator_users.valid_clients(node)
        view = AccessView(
            application=node.application,
            now=time.time(),
            option=node.settings.authentication,
            record=stored,
            clients=clients,
            password_fingerprints=self._password_fingerprints(clients),
            db_related=self._db_related,
            unrecorded_clients=record.may_have_unrecorded(node),
            other_client_ca=bool(node.peers.old_cas()[0]),
            was_enabled=bool(node.peers.state().get(AUTH_KEY)),
            related=self._endpoint.related,
            requests=tuple(self._read_requests()),
            unreadable=frozenset(self._malformed),
            loaded_version=min(record.loaded_versions(node), default=0),
            overlap=node.peers.overlap(node.settings.authority_overlap),
            shared_prefixes=node.settings.shared_prefixes,
            prefix_leak=versions.describe_prefix_leak(m.version for m in node.members or ()),
        )
        overlap = structs.replace(view.overlap, unconfirmed=self._unconfirmed(stored))
        return structs.replace(view, etcd=self._read_store(view), overlap=overlap)

    def _unconfirmed(self, granted: AccessRecord) -> tuple[int, ...]:
        """Return the cross-model relations whose application may not know its current answers."""
        return tuple(
            relation.id
            for relation in sorted(self._relations, key=lambda relation: relation.id)
            if relation.cross_model
            and any(grant.relation == relation.id for grant in granted.grants)
            and (
                (answers := self._answers(relation, granted)) is None
                or not relation.has_confirmed(answers)
            )
        )

    def _read_requests(self) -> list[AccessRequest]:
        reader = requests.RequestReader(self._node, self._stored.trust)
        found: list[AccessRequest] = []
        for relation in self._relations:
            try:
                self._raw[relation.id] = relation.requests()
            except InputError as error:
                self._malformed[relation.id] = requests.malformed_rejection(error)
            found += [
                structs.replace(reader.read(relation, raw), application=relation.application)
                for raw in self._raw.get(relation.id, ())
            ]
        return found

    def _password_fingerprints(self, clients: Sequence[OperatorClient]) -> dict[str, str]:
        needed = {client.user for client in clients if client.gateway}
        if needed:
            known = record.read_passwords(self._node.peers)
            self._passwords = {user: known[user] for user in needed & known.keys()}
        token = self._node.state.me.disk.token or ""
        fingerprints = {
            user: record.fingerprint_passwords(self._passwords.get(user, ""), token)
            for user in (DB_USER, *(client.user for client in clients))
        }
        # If a user's password is missing from the Juju secret, keep its recorded fingerprint, so
        # that the password in etcd is not changed.
        lost = needed - self._passwords.keys()
        return fingerprints | {u: old for u, old in self._stored.passwords.items() if u in lost}

    def _read_store(self, view: AccessView) -> AuthStore | None:
        """Return etcd's users and roles, or None during an upgrade or if etcd cannot be read.

        Reading users and roles is costly, because each read goes through the raft log. So if
        authentication is off and the charm needs no user, they are not read, and an empty store is
        returned.

        During a restore, a store with authentication off counts as unreadable. It may be that of
        the old data, and would erase the decision of `restores.manage_users_if_turned_on`.
        """
        members = self._node.members
        minors = {member.version.rpartition(".")[0] for member in members or () if member.version}
        # Wait during an upgrade: etcd's minor versions encode changes to users differently.
        if members is None or len(minors) > 1:
            return None
        in_use = view.wants_authentication or self._stored.passwords or self._stored.grants
        in_use = in_use or any(client.limited or client.gateway for client in view.clients)
        try:
            with self._node.client() as client:
                if client.auth_enabled():
                    return auth.read_store(client)
                if self._node.mode.has(*RESTORES):
                    return None
                return auth.read_store(client) if in_use else AuthStore()
        except errors.EtcdError as error:
            self._defer(error)
            return None

    def _with_occupied(self, view: AccessView) -> AccessView:
        """Return the view with the requests whose prefix holds another's keys.

        Raises:
            errors.EtcdError: etcd does not respond.
        """
        ranges = {each.key: ownership.list_foreign_ranges(view, each) for each in view.requests}
        if not any(ranges.values()):
            return view
        with self._node.client() as client:
            occupied = (key for key in ranges if any(client.has_keys(*r) for r in ranges[key]))
            return structs.replace(view, occupied=frozenset(occupied))

    # Acting

    def _plan_with_loadable_pins(self, view: AccessView) -> tuple[AccessView, AccessPlan]:
        """Plan client access, and reject new client certificates that etcd cannot parse.

        A pinned certificate, which is one that etcd trusts individually, would stop etcd from
        starting if it could not be parsed. Return the view with any rejections added, and its
        plan.
        """
        checked = set(self._stored.trust.pins)
        while True:
            plan = access_plan.plan_access(view)
            new = {
                key: pin.pem for key, pin in plan.record.trust.pins.items() if key not in checked
            }
            checked |= new.keys()
            if not new or self._can_load("".join(new.values())):
                return view, plan
            bad = {key for key, pem in new.items() if not self._can_load(pem)}
            rejection = requests.certificate_rejection("etcd cannot parse the client certificate")
            judged = (
                structs.replace(request, certificate=None, rejection=rejection)
                if request.certificate and request.certificate.fingerprint in bad
                else request
                for request in view.requests
            )
            view = structs.replace(view, requests=tuple(judged))

    def _can_load(self, pem: str) -> bool:
        node = self._node
        with node.client() as client:
            endpoint = client.status().endpoint
        etcdctl = service.binary("etcdctl")
        return trust_check.can_load(pem.encode(), etcdctl, endpoint, node.current_admin_tls())

    def _apply(self, view: AccessView, plan: AccessPlan) -> None:
        if not plan.changes:
            return
        with self._node.client() as client:
            auth.apply_changes(client, plan.changes, self._passwords)
        for relation in plan.cut_off:
            cutoffs.request(self._node, relation)
        enabled = any(change.operation is AuthOperation.ENABLE for change in plan.changes)
        if enabled and view.was_enabled:
            cause = "an administrator ran `auth disable`, so every client could use every key"
            summary = "turned authentication on again"
            repair_log.update(self._node, Repair(int(view.now), "authentication", summary, cause))

    def _defer(self, error: errors.EtcdError) -> None:
        log.warning("Cannot update etcd's users, will retry: %s", error)
        self._error = str(error)
        self._node.schedule_reconcile(_RETRY)

    def _forget_passwords(self) -> None:
        """Delete the stored passwords that no renewal would keep."""
        needed = operator_users.renewable_gateway_users(self._node)
        known = record.read_passwords(self._node.peers)
        if known.keys() - needed:
            kept = {user: known[user] for user in known.keys() & needed}
            record.write_passwords(self._node.peers, kept)

    def _publish(self, plan: AccessPlan) -> None:
        """Publish the answers and rejections on every relation, and store the new record."""
        known = dict.fromkeys(self._stored.secrets, "") | self._stored.digests
        digests: dict[str, str] = {}
        for relation in self._relations:
            answers = self._answers(relation, plan.record)
            digests |= relation.publish(answers, self._rejections(relation, plan), known)
        kept = (*sorted(digests), *self._endpoint.resumable_secrets(self._stored.secrets))
        self._endpoint.remove_secrets(known.keys() - kept)
        updated = structs.replace(plan.record, secrets=kept, digests=digests)
        record.write_record(self._node.peers, updated)

    def _answers(
        self, relation: ClientRelation, granted: AccessRecord
    ) -> list[tuple[RawRequest, Answer]] | None:
        """Return the answers to a relation's accepted requests, or None if they are unknown."""
        node = self._node
        urls = client_endpoints.client_urls(node, relation.id, relation.published_urls())
        ca = operator_clients.server_ca(node).decode()
        version = min((m.version for m in node.members or () if m.version), default="")
        version = version or relation.published_version()
        if relation.id in self._malformed or not (urls and ca and version):
            return None
        grants = {g.request: g for g in granted.grants if g.relation == relation.id}
        return [
            (raw, Answer(grant.prefix, current.user, current.fingerprint, urls, ca, version))
            for raw in self._raw[relation.id]
            if (grant := grants.get(raw.id)) and (current := grant.current)
        ]

    def _rejections(self, relation: ClientRelation, plan: AccessPlan) -> list[Rejection]:
        if relation.id in self._malformed:
            return [self._malformed[relation.id]]
        found = (plan.rejections.get((relation.id, raw.id)) for raw in self._raw[relation.id])
        return [rejection for rejection in found if rejection]

    # The status

    def _problem(self, view: AccessView, plan: AccessPlan) -> BackupProblem | None:
        if view.option is False and plan.record.grants:
            return BackupProblem(
                "Authentication is off, so applications on etcd-client can use every key. Run "
                f"`juju config {view.application} authentication=true`",
                reason=REASON,
            )
        limited = [client.user for client in view.clients if client.limited and not client.gateway]
        if limited and _stays_off(view):
            return BackupProblem(
                f"Authentication is off, so the limited certificate of {limited[0]} can use every "
                f"key. {accounts.describe_enabling(view.application)}. Or revoke the certificate",
                reason=REASON,
            )
        if unlisted := admission.unlisted_shared_prefixes(view, plan.record.grants):
            return BackupProblem(
                f"The prefix {unlisted[0]!r} is still shared, but is not in shared-prefixes. The "
                "applications on etcd-client keep their access. Add the prefix again, or remove "
                "the relations that share it",
                reason=REASON,
            )
        rejected = [
            (relation.application, rejection)
            for relation in self._relations
            for rejection in self._rejections(relation, plan)
        ]
        if not rejected:
            return None
        application, first = rejected[0]
        more = f" (and {len(rejected) - 1} more)" if len(rejected) > 1 else ""
        message = f"Rejected a request of {application}{more}: {first.message}. {first.resolution}"
        return BackupProblem(message, reason=REASON)

    def _notice(self, view: AccessView, plan: AccessPlan, unconfirmed: Sequence[int]) -> str:
        if self._error:
            return f"cannot update etcd's users, retrying: {self._error}"
        if plan.enables_next:
            return "turning authentication on"
        if _is_trust_changing(plan.record, view.loaded_version):
            return "updating the trusted client certificates"
        renewed = {grant.relation for grant in plan.record.grants if grant.previous}
        if awaited := [each for each in unconfirmed if each in renewed]:
            finish = juju_run.quoted(view.application, "finish-rotation")
            return describe_unconfirmed(awaited, "its renewed certificate", finish)
        return ""


def _is_trust_changing(stored: AccessRecord, loaded_version: int) -> bool:
    return bool(stored.trust.queued) or loaded_version < stored.trust.version


def _stays_off(view: AccessView) -> bool:
    """Return whether authentication is off after this hook, and the charm will not turn it on."""
    if view.option is None:
        return view.etcd is not None and not (view.etcd.enabled or view.wants_authentication)
    return not view.option
