"""`usage since=` with a real etcd, and its archive, backups and users."""

import time

import archive_site
import pytest

from commands.diagnostics import usage
from commands.diagnostics.usage_growth import Sources
from errors import BackupError
from etcd.server import config as etcd_config
from etcd.usage import scan, trend


@pytest.fixture
def site(tmp_path, authority, local, monkeypatch):
    made = archive_site.Site(tmp_path, authority, local)
    path = tmp_path / "rendered.yaml"
    path.write_text(etcd_config.render(made.member.config))
    monkeypatch.setattr(etcd_config, "CONFIG", path)
    yield made
    made.close()


def run(site, since, **parameters):
    data_dir = site.member.config.data_dir
    revision = site.online.revision()
    archive_site.wait_until(lambda: revision in scan.read_history(data_dir))
    sources = Sources(lambda: site.operations, site.folder / "sizes")
    request = usage.UsageRequest(sample="0", since=str(since), **parameters)
    return usage.run(site.member.client, data_dir, sources, request)


def gains(result) -> list[tuple[str, int, int, int]]:
    """Return each prefix, with the keys, the live kilobytes and all kilobytes that it gained."""
    return [
        (
            each["prefix"],
            each["gained-keys"],
            round(each["gained-live-bytes"] / 10_000) * 10,
            round(each["gained-bytes"] / 10_000) * 10,
        )
        for each in result.data["prefixes"]
    ]


def write_old(client) -> int:
    client.put("/large/a", b"x" * 500_000, client.grant(600))
    client.put("/hot/a", b"x" * 10_000)
    return client.put("/gone/a", b"x" * 20_000)


def write_new(client) -> int:
    for number in range(3):
        client.put(f"/grown/{number}", b"x" * 10_000)
    for _ in range(5):
        client.put("/hot/a", b"y" * 10_000)
    client.delete("/gone/a")
    return client.revision()


IN_HISTORY = [("/hot/", 0, 0, 50), ("/grown/", 3, 30, 30), ("/gone/", -1, -20, 0)]
COMPACTED = [("/grown/", 3, 30, 30), ("/gone/", -1, -20, -20)]


def test_prefixes_are_ranked_by_what_they_gained_since_a_revision(site):
    since = write_old(site.online)
    write_new(site.online)
    result = run(site, since)
    assert gains(result) == IN_HISTORY and result.results["since-revision"] == str(since)
    assert "etcd does not record which client wrote a key" in result.text
    assert "WRITABLE" not in result.text
    assert gains(run(site, since, sort="keys"))[0][0] == "/grown/"
    assert gains(run(site, since, prefix="/hot/")) == [("/hot/a", 0, 0, 50)]
    assert gains(run(site, site.online.revision())) == []


@pytest.mark.parametrize(
    ("since", "message"), [(0, "is a revision"), (1797620400, "is a revision"), ("soon", "soon")]
)
def test_since_that_names_no_point_is_rejected(site, since, message):
    with pytest.raises(BackupError, match=message):
        run(site, since)


def test_time_without_an_archive_uses_the_nearest_reading_of_the_keeper(site):
    with pytest.raises(BackupError, match="since=1"):
        run(site, "1h")
    cluster_id, path = site.online.status().cluster_id, site.folder / "sizes"
    trend.record(cluster_id, 1, time.time() - 3500, path, revision=write_old(site.online))
    trend.record(cluster_id, 1, time.time() - 60, path, revision=write_new(site.online))
    result = run(site, "1h")
    assert gains(result) == IN_HISTORY and "nearest" in result.text


@pytest.mark.slow
@pytest.mark.parametrize("archived", [False, True])
def test_compacted_state_comes_from_the_archive_or_the_nearest_backup(site, archived):
    if archived:
        site.start_archiver(site.back_up())
        site.wait_archived(since := write_old(site.online))
        time.sleep(2)  # The archiver polls the revision every second.
    else:
        since = write_old(site.online)
        site.back_up()
    then = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()) if archived else "1h"
    write_new(site.online)
    newest = site.online.put("/grown/0", b"y" * 10_000)
    if archived:
        site.wait_archived(newest)
    site.online.compact(newest, physical=True)
    site.online.defragment(site.member.endpoint)
    result = run(site, then)
    assert gains(result) == COMPACTED and result.data["since-revision"] == since


def test_users_that_may_write_to_a_prefix_are_named(site):
    since = write_old(site.online)
    write_new(site.online)
    permissions = {
        "app": ("readwrite", "/grown/", "--prefix"),
        "one": ("write", "/hot/a"),
        "rest": ("write", "/h", "--from-key"),
        "before": ("write", "/a", "/gone/"),
        "reader": ("read", "/", "--prefix"),
    }
    for name, words in permissions.items():
        site.etcdctl("role", "add", name)
        site.etcdctl("role", "grant-permission", name, *words)
    for name in ("root", *permissions):
        site.etcdctl("user", "add", name, "--no-password")
        site.etcdctl("user", "grant-role", name, name)
    site.etcdctl("auth", "enable")
    result = run(site, since)
    assert {each["prefix"]: each["writable-by"] for each in result.data["prefixes"]} == {
        "/hot/": ["one", "rest", "root"],
        "/grown/": ["app", "root"],
        "/gone/": ["root"],
    }
    assert "app, root" in result.text
