"""The rows of docs/reference/limits.md, with every figure taken from the code.

`reference.py` renders them. If you rename or move a constant that is used here, update this file.
"""

from typing import TYPE_CHECKING

from backup import schedule, verify
from backup.admin import current_status
from backup.catalog import pins
from backup.continuity import promise
from backup.pitr import journal, pruning
from backup.remote import process as rclone_process
from backup.remote import settings as remote_settings
from backup.restore import unpacker
from cluster.access import admission, cutoff
from cluster.analysis import data_gate, queries
from cluster.maintenance import blocking, room
from cluster.maintenance import policy as maintenance
from cluster.model import versions
from cluster.model.view import Policy
from cluster.rules import restore, stalls
from cluster.takeover import preconditions
from cluster.upgrade import rollout
from commands.diagnostics import check_machine, usage
from commands.framework import action_base, parameters
from etcd.changelog import events, leases
from etcd.release import dry_run
from etcd.server import config_check
from hook.backups import last_writes, related_remote
from hook.context import settings
from hook.reconcile import reboot
from hook.standby import orders
from keeper.archiver import poller, spool, start
from keeper.backups import verifier
from machine import files
from relations import etcd_client, etcd_client_schema, fields
from tls import certificate, client_archive, issued, pinning, revocation, scrapers
from values import addresses, etcd_options, extra_settings, lengths, sans
from values.durations import DAY, HOUR

if TYPE_CHECKING:
    from collections.abc import Iterable

type Rows = list[tuple[str, str]]

GIB = 1 << 30
EXAMPLE_SIZE = 8 * GIB
"""The database size for which the page works out the timeouts that depend on the size."""
POLICY = Policy()


def size(count: float) -> str:
    """Return a number of bytes in GiB or MiB."""
    return f"{count / GIB:g} GiB" if count >= GIB else f"{count / 2**20:g} MiB"


def duration(seconds: float) -> str:
    """Return a duration in a unit that suits its length, rounded to one decimal place."""
    units = ((2 * DAY, DAY, "day"), (HOUR, HOUR, "hour"), (120, 60, "minute"), (0, 1, "second"))
    length, name = next((length, name) for least, length, name in units if seconds >= least)
    count = round(seconds / length, 1)
    return f"{count:g} {name}{'' if count == 1 else 's'}"


def scaled(base: float, rate: float) -> str:
    """Return a timeout of `base` seconds that grows by one second for each `rate` bytes."""
    total = duration(base + EXAMPLE_SIZE / rate)
    return f"{duration(base)}, plus 1 s per {rate / 1e6:g} MB ({total} at {size(EXAMPLE_SIZE)})"


def platform() -> Rows:
    """Return the limits of etcd itself."""
    minors = [versions.dotted(minor) for minor in sorted(versions.MINORS)]
    quota = etcd_options.OPTIONS["quota_bytes"].limits
    assert quota
    return [
        ("Versions", f"{minors[0]} to {minors[-1]}"),
        (
            "Database size (`quota-backend-bytes`)",
            f"{size(quota[0])} to {size(quota[1])}. etcd recommends at most 8 GiB.",
        ),
    ]


def inputs() -> Rows:
    """Return the limits on options, parameters and the data of other applications."""
    declared = settings.BY_NAME.values()
    lists = sorted(each.name for each in declared if each.max_length == lengths.LIST)
    schemas = [
        each for name in parameters.declarations() for each in parameters.schemas(name).items()
    ]
    arrays = sorted({name for name, schema in schemas if "array" in parameters.types(schema)})
    ranges = {
        name: f"{schema['minimum']:,} to {schema['maximum']:,}"
        for name, schema in sorted(schemas, key=lambda each: each[0])
        if "maximum" in schema and name != "count"
    }

    def join(names: Iterable[str]) -> str:
        return ", ".join(f"`{name}`" for name in names)

    return [
        (
            "Any option, parameter or field of relation data that is not listed here",
            f"{lengths.VALUE:,} characters, or a number up to {parameters.MAX_NUMBER:,}",
        ),
        (f"The options {join(lists)}", f"{lengths.LIST:,} characters"),
        ("Entries in `certificate-extra-sans`", str(sans.MAX_ENTRIES)),
        ("Entries in `client-address` or `take-over`", str(addresses.MAX_ENTRIES)),
        ("Entries in `extra-settings`", str(extra_settings.MAX_SETTINGS)),
        ("The secret in `rclone-config`", f"{remote_settings._MAX_CONFIG:,} characters"),
        (
            "Certificates in one field of `take-over-credentials`",
            f"{certificate.MAX_PEM_BYTES:,} bytes",
        ),
        (f"The parameters {join(arrays)}", f"{lengths.LIST:,} characters for all patterns"),
        *((f"The parameter `{name}`", limits) for name, limits in ranges.items()),
        ("The parameter `count`", f"Up to {parameters.schemas('history')['count']['maximum']:,}"),
        ("`duration` of `check-machine`", duration(check_machine.MAX_SECONDS)),
        ("`sample` of `usage`", duration(usage.MAX_SAMPLE)),
        ("`label` of `pin-backup`", f"{pins.MAX_LABEL} characters"),
        (
            "A packed snapshot",
            f"{unpacker.MAX_ENTRIES:,} entries, in {unpacker.MAX_DEPTH} nested formats",
        ),
        *(
            (f"The relation fields {join(names)}", f"{limit:,} characters")
            for limit, names in fields.LIMITS.items()
        ),
        ("One result of an action", f"{action_base._MAX_RESULT_BYTES:,} bytes"),
    ]


def disk_space() -> Rows:
    """Return the free disk space that each operation needs."""
    margin = size(files.SPACE_MARGIN)
    upgrade_margin = size(dry_run.SPACE_MARGIN)
    return [
        (
            "A member, to avoid `low disk space`",
            f"One copy of the database. The write-ahead log must also be able to grow to "
            f"{size(room.WAL_RESERVE)}.",
        ),
        (
            "A backup",
            f"The database, plus {size(2 * files.SPACE_MARGIN)}. It is compressed or compacted "
            "only if a second copy fits.",
        ),
        ("A verification or `diff-backup`", "Twice the database"),
        (
            "A backup and a verification at the same time",
            f"{verifier._COPIES} times the database, plus {margin}. With less, the verification "
            "gives way.",
        ),
        (
            "`undelete`",
            "The size of the deleted keys, plus twice the database if etcd has compacted the "
            "revision",
        ),
        (
            "A restore",
            f"Twice the restored database, plus {margin}. A file to restore is not included.",
        ),
        ("`recover`", "Twice the surviving member's data directory"),
        (
            "A takeover",
            f"{preconditions.DISK_COPIES} times the database, plus room for the write-ahead log",
        ),
        (
            "A standby",
            "Three times the database, plus the changes since the last backup. A promotion needs "
            "one more copy than a restore.",
        ),
        (
            "An upgrade",
            f"Twice the database, plus the write-ahead log, plus {upgrade_margin}",
        ),
        (
            "A defragmentation",
            f"The part of the database that is in use, plus {size(maintenance.disk_needed(0))}",
        ),
        ("The test of a new etcd configuration", size(config_check._REQUIRED_BYTES)),
        (
            "The archive",
            f"{size(spool._MIN_FREE)} on the disk of `/var/lib/etcd-keeper`. With less, the "
            f"archiver stops. It also stops when {size(spool._MAX_SIZE)} of changes are waiting "
            "to be uploaded.",
        ),
    ]


def backups() -> Rows:
    """Return the limits of backups and of the archive."""
    rates = schedule.rate_limits(0, 0)
    segments = pruning.MAX_SEGMENTS
    return [
        (
            "Speed of a scheduled backup",
            f"Read at {size(rates.read)}/s and uploaded at {size(rates.transfer)}/s, or faster "
            f"to finish in {schedule._SHARE:.0%} of `backup-interval`. `backup-bandwidth` "
            "replaces the upload limit, and is the only limit of `create-backup`.",
        ),
        (
            "Speed of a backup after a hole or a doubt",
            f"Read and uploaded at {size(schedule.URGENT_RATE)}/s, or as above if that is faster",
        ),
        (
            "Disk writes of the keeper, to compress or verify a snapshot",
            f"About {size(rates.write)}/s, or faster for a large database with a short interval. "
            "Actions such as `verify-backup` have no limit.",
        ),
        (
            "The keeper's check of the archive",
            f"Up to 1,000 segments are listed every {duration(journal.CHECK_INTERVAL)}. A larger "
            f"archive is probed every {duration(journal.PROBE_INTERVAL)}, and listed less often: "
            f"every {duration(journal.check_interval(60_000))} for a busy week. While the newest "
            "backup has every write, listings are half as frequent.",
        ),
        (
            "`health`'s check of the remote",
            f"{duration(current_status.TIMEOUT)} for the backups, and "
            f"{duration(current_status.ARCHIVE_TIMEOUT)} for the archive. It downloads the "
            f"segments since the newest backup, up to {promise.MAX_READ_SEGMENTS:,} or "
            f"{size(promise.MAX_READ_BYTES)}.",
        ),
        (
            "Stalled transfer",
            f"Aborted after {duration(rclone_process.STALL_TIMEOUT)} without data",
        ),
        (
            "Memory of a verification",
            f"{size(verify.VerificationLimits().memory)} for the temporary etcd, "
            "which the kernel kills first",
        ),
        (
            "Segments kept in the archive",
            f"{segments:,}. With constant writes, that is {duration(10 * segments)} at "
            f"`archive-interval=10s`, or {duration(segments)} at `1s`.",
        ),
        (
            "Largest archived revision",
            f"{size(events.MAX_REVISION_SIZE)} of changes, or roughly a million keys in one "
            "delete. Beyond that, the charm takes a backup instead, and `undelete` still works.",
        ),
        (
            "Lease without a recorded TTL",
            f"After a restore it expires in {duration(leases.UNKNOWN_TTL)}, or in "
            f"{duration(leases.ENDED_TTL)} if it had already ended when its key was archived.",
        ),
        (
            "Archiver lag",
            f"If the archiver falls {start.MAX_LAG_REVISIONS:,} revisions, "
            f"{size(blocking.SMALL_DATABASE)} of changes or {duration(poller._MAX_LAG)} behind "
            "etcd, it skips those changes and requests a backup.",
        ),
    ]


def timeouts() -> Rows:
    """Return how long the charm waits for each event."""
    disk = queries.DISK_READ_RATE
    verification = verify.VerificationLimits.of(0).seconds
    return [
        (
            "For all units, before a bootstrap without the rest",
            duration(POLICY.bootstrap_wait),
        ),
        (
            "For a removed application's connections to close, before a restart",
            duration(cutoff.GRACE),
        ),
        (
            "For a quorum, before it counts as lost",
            f"{duration(POLICY.quorum_wait)}, or three times `election-timeout` if that is longer",
        ),
        ("For apt or a needed backup, before the reboots end", duration(POLICY.reboot_delay)),
        (
            "For a reboot that Juju has accepted, before etcd starts again",
            duration(reboot.RESUME_AFTER),
        ),
        ("From the next hook, before the reboots end", duration(POLICY.reboot_start)),
        ("For a machine that reboots, before it counts as overdue", duration(POLICY.reboot_wait)),
        (
            "For a stuck learner, before it is added again",
            scaled(POLICY.learner_deadline, queries.TRANSFER_RATE),
        ),
        (
            "For saving the last writes before a removal",
            duration(last_writes.TIME_LIMIT),
        ),
        (
            "For a removal that still saves its last writes through a removed `s3-credentials` "
            "relation",
            duration(related_remote.GRACE),
        ),
        (
            "With a standby: for the remote, before etcd starts anyway",
            f"{duration(orders.LOOKUP_TIMEOUT)}. A new unit with a reattached volume keeps trying "
            f"for at least {duration(data_gate.ORDER_WAIT)}, unless the cluster has quorum.",
        ),
        (
            "For all units to prepare a restore",
            f"{scaled(POLICY.prepare_deadline, restore._SLOWEST_DOWNLOAD)}, or less once the "
            "first unit is ready",
        ),
        ("For a restored cluster to become healthy", scaled(POLICY.confirm_deadline, disk)),
        ("For the verification of a backup", scaled(verification, disk / verify._PASSES)),
        (
            "For all units to test a new etcd release",
            scaled(rollout.DRY_RUN_TIMEOUT, disk / rollout._PASSES),
        ),
        ("For a new etcd release to start", scaled(rollout.START_TIMEOUT, disk)),
    ]


def repairs() -> Rows:
    """Return how often the charm repeats each automatic repair on one member."""
    return [
        ("Failed attempts to join the cluster", f"{POLICY.join_limit} times an hour"),
        ("Replacing a member's data", f"{POLICY.join_limit} times an hour"),
        ("Restarting a hung member", f"{stalls.RESTART_LIMIT} times an hour"),
        (
            "Freeing space in a full database",
            f"{maintenance.RECOVERY_LIMIT} times in {duration(maintenance.RECOVERY_PERIOD)}",
        ),
        ("A planned defragmentation", f"Once in {duration(maintenance.DEFRAG_GAP)}"),
    ]


def certificates() -> Rows:
    """Return the limits on what clients may ask for."""
    return [
        ("`common-name` of a client certificate", f"{client_archive.MAX_NAME_BYTES} bytes"),
        ("Valid client certificates", f"{issued.MAX_VALID}, and one renewal for each user"),
        ("Valid certificates for metrics", str(scrapers.MAX_CERTIFICATES)),
        (
            "Revocations that are kept after the certificate expires",
            f"{revocation._MAX_REVOKED:,}",
        ),
        ("Key prefix of a client certificate", f"{client_archive.MAX_PREFIX_BYTES} bytes"),
        ("Key prefix of an `etcd-client` request", f"{admission.MAX_PREFIX_BYTES} bytes"),
        (
            "Certificate of an `etcd-client` request",
            f"{pinning.MAX_LEAF_BYTES:,} bytes, or {pinning.MAX_CHAIN_BYTES:,} with its chain",
        ),
        ("Requests on one `etcd-client` relation", str(etcd_client_schema.MAX_REQUESTS)),
        (
            "Suspended or removed cross-model `etcd-client` relations that keep their secrets",
            str(etcd_client.MAX_RESUMABLE),
        ),
    ]


SECTIONS = (
    ("etcd", ("Subject", "Limit"), platform),
    ("Input", ("Subject", "Limit"), inputs),
    ("Disk space", ("Operation", "Free space needed on the unit"), disk_space),
    ("Backups and the archive", ("Subject", "Limit"), backups),
    ("Timeouts", ("Wait", "Time"), timeouts),
    ("Automatic repairs", ("Repair", "At most, for each member"), repairs),
    ("Certificates and clients", ("Subject", "Limit"), certificates),
)
"""Each section's heading, its column titles, and the function that returns its rows."""
