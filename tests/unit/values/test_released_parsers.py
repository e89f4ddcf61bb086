"""Every value that a released commit accepted is still accepted, with the same meaning.

The released parsers are imported from git, so these tests need a clone with history.
"""

from __future__ import annotations

import datetime
import importlib
import io
import pathlib
import re
import subprocess
import sys
import types
import unittest.mock
import zipfile

import pytest
import yaml
from hypothesis import assume, example, given, settings
from hypothesis import strategies as st

from backup import schedule
from backup.pitr import history
from backup.pitr.recovery_points import RecoveryPointError
from cluster.model import view
from etcd.admin import membership
from etcd.server import config as etcd_config
from hook.context import settings as charm_settings
from support.any_record import as_dict
from values import durations

ROOT = pathlib.Path(__file__).parents[3]
OPTIONS = yaml.safe_load((ROOT / "config.yaml").read_text())["options"]
DEFAULTS = {key: option["default"] for key, option in OPTIONS.items() if "default" in option}
NOW = 1_800_000_000.0
MODULES = {
    "1175b61": {"config": "settings", "membership": "etcd.membership"},
    "efea249": {
        "config": "hook.config",
        "membership": "etcd.membership",
        "recorded": "backup.recorded",
        "renderer": "etcd.config",
    },
    "d4dee071": {
        "config": "hook.context.settings",
        "membership": "etcd.admin.membership",
        "history": "backup.pitr.history",
        "renderer": "etcd.server.config",
    },
}
MODULES["68350faf"] = MODULES["d4dee071"]


def load(commit: str, folder: pathlib.Path) -> types.SimpleNamespace:
    """Import the parsers of a commit, and leave today's modules in `sys.modules`."""
    command = [
        "git",
        "-C",
        str(ROOT),
        "archive",
        "--format=zip",
        "-0",
        commit,
        "src",
        "config.yaml",
    ]
    archive = subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout
    zipfile.ZipFile(io.BytesIO(archive)).extractall(folder)
    names = {path.stem for path in (folder / "src").iterdir()}

    def unload() -> dict[str, types.ModuleType]:
        ours = [name for name in sys.modules if name.partition(".")[0] in names]
        return {name: sys.modules.pop(name) for name in ours}

    current = unload()
    try:
        with unittest.mock.patch.object(sys, "path", [str(folder / "src"), *sys.path]):
            wanted = {"schedule": "backup.schedule", **MODULES[commit]}
            modules = {key: importlib.import_module(name) for key, name in wanted.items()}
    finally:
        unload()
        sys.modules.update(current)
    assert all(str(module.__file__).startswith(str(folder)) for module in modules.values())
    options = yaml.safe_load((folder / "config.yaml").read_text())["options"]
    defaults = {key: option["default"] for key, option in options.items() if "default" in option}
    return types.SimpleNamespace(**modules, defaults=defaults)


@pytest.fixture(scope="module")
def releases(tmp_path_factory) -> dict[str, types.SimpleNamespace]:
    return {commit: load(commit, tmp_path_factory.mktemp(commit)) for commit in MODULES}


def joined(*parts: st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    return st.tuples(*parts).map("".join)


def one_of(*texts: str) -> st.SearchStrategy[str]:
    return st.sampled_from(texts)


SPACE = one_of("", "", "", " ", "\t", "\n")
NUMBER = st.one_of(
    st.integers(0, 400).map(str),
    st.integers(0, 10**6).map(str),
    st.integers(0, 10**20).map(str),
    one_of("007", "0" * 20 + "5", "\u0664\u0662"),
)
DURATION = joined(SPACE, NUMBER, SPACE, one_of("", *"smhdwSMHDW"), SPACE)
GO_DURATION = NUMBER | st.lists(joined(NUMBER, one_of(*"hms")), min_size=1, max_size=3).map(
    "".join
)
RULE = joined(one_of("last=", "count=", "hourly=", "daily=", "weekly=", "monthly="), NUMBER) | (
    joined(one_of("age="), NUMBER, one_of("", *"hdw"))
)
RETENTION = joined(
    SPACE, st.lists(joined(RULE, one_of(" ", ",", " ,\n")), max_size=4).map("".join)
)
SAN = one_of(
    *("etcd.Example.com", "{unit}.lb", "{hostname}", "*.lan", "a_b", "dns", "ip", "ip.dns"),
    *("10.0.0.1", "[10.0.0.2", "10.0.0.3]", "fd00::1", "[FD00::2]", "::1", "::ffff:10.0.0.1"),
)
STRINGS = {
    "backup-interval": DURATION,
    "backup-retention": RETENTION,
    "archive-interval": DURATION | one_of(""),
    "archive-retention": DURATION | one_of(""),
    "authority-overlap": DURATION | one_of(""),
    "auto-compaction-retention": GO_DURATION,
    "watch-progress-notify-interval": GO_DURATION,
    "certificate-extra-sans": st.lists(joined(SAN, one_of(" ", ",", "\n"))).map("".join),
    "cluster-name": one_of("", "a", "Prod/etcd-1", "a.b_c"),
    "log-level": one_of("debug", "info", "warn"),
    "tls-min-version": one_of("TLS1.2", "TLS1.3"),
    "upgrade-policy": one_of("patch", "minor", "none"),
    "s3-encryption": one_of("", "AES256", " aws:kms "),
}
INTEGERS = dict.fromkeys(
    (
        *("port", "peer-port", "metrics-port", "heartbeat-interval", "election-timeout"),
        *("quota-backend-bytes", "max-request-bytes", "max-txn-ops", "snapshot-count"),
        "backup-bandwidth",
    ),
    st.integers(0, 70_000) | st.integers(0, 2**37),
)
"""The integer options of efea249."""

LOOSE_DURATION = one_of(
    *("off", "0", "never", "1.5h", "90 minutes", "1h30m", "2 Days", "1h 30m", "500ms", "PT1H")
)
D4DEE071 = {
    **STRINGS,
    **INTEGERS,
    **{
        key: STRINGS[key] | LOOSE_DURATION
        for key in (
            *("archive-interval", "archive-retention", "authority-overlap"),
            *("auto-compaction-retention", "watch-progress-notify-interval"),
        )
    },
    **dict.fromkeys(
        (
            *("archive", "authentication", "auto-defrag", "auto-defrag-single-member"),
            *("backup-compact", "lease-checkpoints", "recover-nospace", "recover-quorum-loss"),
            *("recover-total-loss", "trust-client-authority"),
        ),
        st.booleans(),
    ),
    "backup-interval": DURATION | LOOSE_DURATION | one_of("0 3 * * *", "*/15 * * * 1-5", "@daily"),
    "auto-compaction-mode": one_of("periodic", "revision", " Revision "),
    "auto-defrag-free-percent": st.integers(0, 100),
    "auto-defrag-free-bytes": st.integers(0, 2**37),
    "auto-defrag-window": one_of(
        *("02:00-04:00", " 22:00-2:00 ", "Sat,Sun 01:00-05:00", "mon-fri  23:00-24:00", "sun"),
        *("2-4", "02:00-04:00 UTC", "02:00-04:00, 14:00-15:00", "02:00-04:00 Europe/Berlin"),
    ),
    "backup-remote": one_of("backup:etcd", " backup: "),
    "backup-copy-remote": one_of("copy:etcd", " copy: "),
    "certificate-key-type": one_of("", "rsa", "EC", "ecdsa"),
    "client-address": one_of(
        *("lb.example", "https://LB.example:443", "10.0.0.1, 10.0.0.2:1", "fd00::1", "[fd00::1]:2")
    ),
    "log-level": one_of("debug", " INFO", "warn", "warning"),
    "s3-encryption": one_of("", "aes-256", "AES256", " aws:kms "),
    "s3-kms-key-id": one_of("", " "),
    "tls-min-version": one_of("TLS1.2", "tlsv1.3", "1.3", "TLS12", "VersionTLS13"),
    "upgrade-policy": one_of("patch", "Minor", "none", "off"),
}
"""Every option of d4dee071 that has a value to parse, with the spellings that it added."""


def meaning(parsed, retention_class) -> dict:
    """Return the settings in a form that does not depend on spelling."""
    found = as_dict(parsed)
    if hasattr(parsed, "maintenance"):  # a field in d4dee071, and now a property
        found["maintenance"] = as_dict(parsed.maintenance)
    found = {name.removeprefix("auto_"): value for name, value in found.items()}
    retention = as_dict(retention_class.parse(parsed.backup_retention))
    found["backup_retention"] = {
        rule: min(value, durations.MAX_SECONDS) for rule, value in retention.items() if value
    }
    found["backup_interval"] = min(parsed.backup_interval, durations.MAX_SECONDS)
    found["extra_sans"] = {san.strip("[]").lower() for san in found.get("extra_sans", ())}
    return found


def etcd_could_use(found: dict) -> bool:
    """Return whether etcd reads the retention correctly. It needs ASCII digits and 64 bits."""
    text = found["compaction_retention"]
    if not text.isascii():
        return False
    if found["compaction_mode"] == "revision":
        return int(text) < 2**63
    units = {"": 3600, "h": 3600, "m": 60, "s": 1}
    seconds = sum(int(n) * units[unit] for n, unit in re.findall("([0-9]+)([hms]?)", text))
    return seconds * 10**9 < 2**63


def compare(release: types.SimpleNamespace, change: dict) -> bool:
    """Assert that a refresh keeps the options' meaning. Return whether the release took them."""
    raw = {**DEFAULTS, **change}
    try:
        before = release.config.Settings.parse({**release.defaults, **change})
    except release.config.SettingsError:
        return False
    old = meaning(before, release.schedule.Retention)
    if not etcd_could_use(old):
        return False
    agreed = getattr(before, "raw", {})  # 1175b61 recorded no options
    after = charm_settings.resolve(raw, agreed, {}, "etcd")
    assert after.problem == ""
    new = meaning(after, schedule.Retention)
    if "maintenance" in old:
        new["maintenance"] = {name: new["maintenance"][name] for name in old["maintenance"]}
    assert {name: new[name] for name in old} == old
    if agreed:
        assert after.fingerprint == before.fingerprint, "a refresh would restart etcd"
    return True


FIRST_OPTIONS = (
    *("port", "peer-port", "metrics-port", "heartbeat-interval", "election-timeout"),
    *("quota-backend-bytes", "auto-compaction-retention", "backup-interval", "backup-retention"),
    *("backup-bandwidth", "cluster-name"),
)


@pytest.mark.parametrize(
    ("commit", "key"),
    [("1175b61", key) for key in FIRST_OPTIONS]
    + [("efea249", key) for key in (*STRINGS, *INTEGERS)]
    + [(commit, key) for commit in ("d4dee071", "68350faf") for key in D4DEE071],
)
def test_option_keeps_meaning(releases, commit, key):
    accepted = []

    @settings(max_examples=100 if key in STRINGS else 20)
    @given(({**STRINGS, **INTEGERS} if commit in ("1175b61", "efea249") else D4DEE071)[key])
    @example(DEFAULTS.get(key, False))
    def check(value):
        accepted.append(compare(releases[commit], {key: value}))

    check()
    assert any(accepted)


@pytest.mark.parametrize("lease_checkpoints", [False, True])
@pytest.mark.parametrize("commit", ["d4dee071", "68350faf"])
def test_non_default_options_keep_fingerprint_of_released_commit(
    releases, commit, lease_checkpoints
):
    change = {
        "port": 12379, "peer-port": 12380, "heartbeat-interval": 200, "election-timeout": 3000,
        "quota-backend-bytes": 1 << 30, "auto-compaction-retention": "2 days", "max-txn-ops": 7,
        "max-request-bytes": 1 << 20, "snapshot-count": 9, "log-level": "Warning",
        "watch-progress-notify-interval": "1 min", "tls-min-version": "1.3",
        "lease-checkpoints": lease_checkpoints, "s3-encryption": "aws:kms", "s3-kms-key-id": " k ",
    }  # fmt: skip
    assert compare(releases[commit], change)


@pytest.mark.parametrize("commit", MODULES)
@given(text=NUMBER)
def test_revision_retention_keeps_meaning(releases, commit, text):
    change = {"auto-compaction-mode": "revision", "auto-compaction-retention": text}
    assume(compare(releases[commit], change))


@pytest.mark.parametrize(
    "change",
    [
        *({"backup-interval": text} for text in ("1H", "15M", "1 h", "10s", "29", "400d")),
        {"backup-retention": "last=9999999999"},
        {"auto-compaction-retention": "100000h"},
        {"auto-compaction-mode": "revision", "auto-compaction-retention": "9" * 18},
        {"metrics-port": 900},
        {"port": 443},
    ],
    ids=str,
)
def test_value_that_only_the_first_release_accepted_works_again(releases, change):
    assert compare(releases["1175b61"], change)
    assert not compare(releases["efea249"], change)


ISO = st.builds(
    lambda at, date, separator, clock, zone: at.strftime(date + separator + clock) + zone,
    st.datetimes(datetime.datetime(1960, 1, 1), datetime.datetime(2027, 1, 1)),
    one_of("%Y-%m-%d", "%Y%m%d", "%G-W%V-%u"),
    one_of("T", "t", " ", "_", "-", "."),
    one_of("%H", "%H:%M", "%H%M", "%H:%M:%S", "%H%M%S", "%H:%M:%S.%f", "%H%M%S,%f123"),
    one_of("Z", "z", "+00:00", "-0330", "+09", "+05:45:30", " +01:00"),
)


@settings(max_examples=400)
@given(text=ISO | joined(SPACE, NUMBER, SPACE, one_of(*"smhd"), one_of("", " ago", "\t ago ")))
def test_time_keeps_meaning(releases, text):
    old = releases["efea249"].recorded
    try:
        before = old.time_of(text, NOW)
    except old.moments.MomentError:
        return
    assert history.parse_time(text, NOW) == before


@pytest.mark.parametrize("commit", ["d4dee071", "68350faf"])
@given(text=ISO | DURATION | joined(LOOSE_DURATION, one_of("", " ago")))
def test_time_keeps_meaning_of_later_release(releases, commit, text):
    old = releases[commit].history
    try:
        before = old.parse_time(text, NOW)
    except old.RecoveryPointError:
        return
    assert history.parse_time(text, NOW) == before


def test_time_with_a_dot_for_a_colon_is_no_longer_misread():
    with pytest.raises(RecoveryPointError):
        history.parse_time("2026-12-27T12.30Z", NOW)


@pytest.mark.parametrize("commit", MODULES)
@given(ids=st.lists(st.integers(1, 40), min_size=1, max_size=5, unique=True), data=st.data())
def test_member_keeps_meaning(releases, commit, ids, data):
    """The IDs are small, so that one member's hexadecimal ID is often another's decimal ID."""
    members = [view.Member(id=each, name=f"etcd-{each}", peer_urls=()) for each in ids]
    form = data.draw(one_of("{:x}", "0x{:x}", "etcd-{}"))
    text = form.format(data.draw(st.sampled_from(ids)))
    assert membership.find(members, text) is releases[commit].membership.find(members, text)


@pytest.mark.parametrize("version", [(3, 4, 30), (3, 5, 16), (3, 6, 5)], ids=str)
@pytest.mark.parametrize("changed", [False, True])
@pytest.mark.parametrize("commit", ["efea249", "d4dee071", "68350faf"])
def test_rendered_file_is_unchanged(releases, commit, version, changed):
    """Any difference would restart every member at a refresh."""
    urls = [(f"https://10.0.0.1:{port}",) for port in range(2379, 2383)]
    values = {
        "heartbeat_ms": 200, "election_ms": 3000, "quota_bytes": 1 << 30,
        "auto_compaction_mode": "revision", "auto_compaction_retention": "50",
        "max_request_bytes": 1 << 20, "max_txn_ops": 7, "snapshot_count": 9, "watch_progress": 60,
        "log_level": "warn", "tls_min_version": "TLS1.3",
    }  # fmt: skip
    if commit != "efea249":
        values["lease_checkpoints"] = True
    before, after = (
        render(config("etcd-0", pathlib.Path("/d"), version, *urls, **values if changed else {}))
        for render, config in (
            (releases[commit].renderer.render, releases[commit].renderer.Config),
            (etcd_config.render, etcd_config.EtcdConfig),
        )
    )
    # `service.needs_restart` accepts these differences.
    assert before == (after if commit == "68350faf" else etcd_config.with_earlier_defaults(after))
