"""The rows of docs/reference/lifetimes.md, with every figure taken from the code."""

from limits import duration

from backup.catalog import listing, signing
from hook.certificates import db_clients
from tls import ca, renewal, revocation

COLUMNS = ("Subject", "Lifetime or growth", "What happens")
_DUE = f"with {renewal.FRACTION:.0%} of its lifetime left"

ROWS = (
    (
        "The peer CA and the client CA",
        f"{ca.CA_DAYS:,} days",
        f"Renewed {ca.CA_RENEW_DAYS} days early, with the same key and name. The members "
        "restart one at a time. A pause, a takeover or a loss of quorum delays this.",
    ),
    (
        "A client's copy of the client CA",
        "Until that CA's former expiry",
        "Announced. Restart the clients that have not loaded the CA since its renewal. A "
        "client that is not related needs a new tarball first.",
    ),
    (
        "A unit's certificates",
        f"{ca.LEAF_DAYS} days",
        f"Each is renewed {_DUE}, even during a pause. Nothing restarts.",
    ),
    (
        "A server certificate from an external CA",
        "Set by that CA",
        f"Renewed {_DUE}. For EasyRSA, the request gets an extra name, `renewal-TIME.invalid`.",
    ),
    (
        "An external CA, or the CA of a cluster that was taken over",
        "Set by their owner",
        f"Announced. {duration(renewal.EXPIRY_MARGIN)} before the expiry, the members fall "
        "back on server certificates from the client CA.",
    ),
    (
        "A certificate on `db`",
        f"{db_clients.DAYS} days",
        f"Renewed {db_clients.RENEW_BELOW} days early. A unit that is down keeps publishing "
        "the old one, so start or remove that unit within this time.",
    ),
    (
        "A certificate from `generate-client-certificates`",
        "`validity-days`",
        "Announced until you revoke it, or issue another with the same name "
        "during the announcement.",
    ),
    (
        "An application's own certificate on `etcd-client`",
        "Set by the application",
        "Announced if the application does not renew it, unless it is from a CA that "
        "`trust-client-authority` covers.",
    ),
    (
        "EasyRSA's client certificate",
        "Set by EasyRSA",
        "Announced while `trust-client-authority` is on, until you "
        "[request another](../how-to/kubernetes.md#renew-the-client-certificate).",
    ),
    (
        "A client certificate from before a takeover, or from a replaced primary's relation",
        "Set by its issuer",
        "Not announced, because the charm has no record of it. Replace it when you move the "
        "client.",
    ),
    (
        "A revocation",
        f"Until {revocation._CLOCK_ALLOWANCE // 86400} days after the certificate expires",
        "Dropped. etcd ignores the CRL's own dates.",
    ),
    (
        "The key that signs backups",
        f"{signing.ROTATION_AGE / 86400:.0f} days",
        f"Renewed. The first and the last {signing._MAX_KEYS} keys still verify.",
    ),
    (
        "The export",
        "Does not expire",
        "Renewed through the remote. After a new passphrase, remote, key or client CA, the "
        "status [asks for a new one](../how-to/backups.md#5-save-the-export).",
    ),
    (
        "Backups",
        "One for each `backup-interval`",
        "Bounded by `backup-retention`, except those that you pin. Unfinished uploads are "
        f"deleted after {duration(listing.LEFTOVER_AGE)}.",
    ),
    (
        "Retained data",
        "A copy for each restore or rejoin",
        "Announced by size: in the status once several copies take more space than is free, "
        "and by `EtcdDiskNearlyFull`. Only you delete it, as with files that actions save.",
    ),
    (
        "Logs",
        "Grow steadily",
        "Bounded by journald and Juju",
    ),
)
