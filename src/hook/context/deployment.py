"""Defaults that a cluster keeps from the charm revision that it was deployed with.

The first release trusted client certificates from the CA on the `certificates` relation, and
named generated client certificates `client`. Later releases do neither. The first release did not
record its version, so it is recognised by its CAs: the names of its peer CA and client CA end in
the same random suffix.

The leader records the result once, because a CA rotation replaces that evidence. Until it has
done so, the other units derive the same result from the same data.
"""

from __future__ import annotations

import logging
import time

from hook.context import config_rollout
from hook.context import settings as charm_settings
from relations.peer import app_secrets
from relations.peer.relation import Peers
from relations.peer.schema import PeerError
from tls import certificate
from tls import issued as tls_issued

log = logging.getLogger(__name__)

TRUST_OPTION = "trust-client-authority"
COMMON_NAME = "operator"
LEGACY_COMMON_NAME = "client"

# Keys in the application's state. `_TRUSTED_RELATION` is set only while the cluster keeps the
# first release's default of trusting client certificates from the related CA.
_DEFAULT_COMMON_NAME = "default-common-name"
_TRUSTED_RELATION = "inherited-client-trust"


def effective_config(
    config: charm_settings.Raw, cluster: Peers, relation_id: int | None
) -> charm_settings.Raw:
    """Return Juju's options, with `trust-client-authority` on where the cluster inherited it.

    On the leader, also record the inherited defaults. Call this before any reconcile. Unset
    options are absent from `config`. `relation_id` is that of `certificates`, or None.

    Raises:
        databag.PeerError: the peer relation or the CA secret cannot be read.
    """
    inherited = inherits_client_trust(config, cluster, relation_id)
    # A leader that is being removed records nothing, because it may no longer see the
    # `certificates` relation although the application still has it.
    if cluster.is_leader() and not cluster.dying:
        cluster.set_state(_DEFAULT_COMMON_NAME, default_common_name(cluster))
        if relation_id is None and TRUST_OPTION not in config:
            return config  # Keep the record: a suspended relation resumes under the same ID.
        changed = cluster.set_state(_TRUSTED_RELATION, str(relation_id) if inherited else "")
        if changed and inherited:
            log.warning(
                "After the refresh, etcd still trusts every client certificate signed by the CA "
                "on the certificates relation. To stop trusting them, set %s=false.",
                TRUST_OPTION,
            )
    return {**config, TRUST_OPTION: True} if inherited else config


def inherits_client_trust(
    config: charm_settings.Raw, cluster: Peers, relation_id: int | None
) -> bool:
    """Return whether the cluster trusts the external CA's client certificates by default.

    A cluster inherits this default from the charm's first release, while `trust-client-authority`
    is unset. It applies only to the `certificates` relation that existed when the charm was
    refreshed, and ends permanently once the operator sets the option. The arguments are those of
    `effective_config`.
    """
    if TRUST_OPTION in config or relation_id is None:
        return False
    state = cluster.state()
    if _DEFAULT_COMMON_NAME in state:
        return state.get(_TRUSTED_RELATION) == str(relation_id)
    # If `AGREED` is recorded, a charm version after the first release has already restarted every
    # member without trusting the related CA's clients. Do not start trusting them again.
    return config_rollout.AGREED not in state and _is_from_first_release(cluster)


def default_common_name(cluster: Peers) -> str:
    """Return the common name of a client certificate for which the operator gave none.

    Raises:
        databag.PeerError: the peer relation or the CA secret cannot be read.
    """
    if recorded := cluster.state().get(_DEFAULT_COMMON_NAME):
        return recorded
    if not _is_from_first_release(cluster):
        return COMMON_NAME
    # The first release deployed this cluster. Still, if unexpired certificates already have the
    # newer default name, keep that name, because people rely on it.
    issued = tls_issued.unexpired(cluster.client_certificates(), time.time())
    in_use = any(each.name == COMMON_NAME for each in issued)
    return COMMON_NAME if in_use else LEGACY_COMMON_NAME


def set_default_common_name(cluster: Peers, name: str) -> None:
    """Record the default common name. Leader only."""
    cluster.set_state(_DEFAULT_COMMON_NAME, name)


def _is_from_first_release(cluster: Peers) -> bool:
    if not cluster.authorities_fingerprint():
        return False  # a new deployment, which has no CAs yet
    authorities = cluster.authorities()
    if authorities is None:
        raise PeerError(
            f"Juju cannot find the secret {app_secrets.AUTHORITIES!r}, which holds the cluster's "
            "CAs. Nothing was changed. Check `juju secrets`."
        )
    return _name_suffix(authorities.peer.cert) == _name_suffix(authorities.client.cert)


def _name_suffix(ca: bytes) -> str:
    subject = certificate.load_all(ca, "the cluster's CA")[0].subject
    return certificate.common_name_of(subject).rpartition(" ")[2]
