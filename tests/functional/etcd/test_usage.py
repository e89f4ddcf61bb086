"""`usage` on the database of a real member."""

import contextlib
import json
import threading
import time

import pytest

import errors
from cluster.model.view import Alarm
from commands.diagnostics import usage
from etcd.server import config as etcd_config
from etcd.storage import bbolt, bbolt_live
from etcd.usage import scan, tally, trend
from keeper import service
from machine import files
from support import keeper_config


@pytest.fixture
def member(cluster, monkeypatch):
    """A single member, whose configuration file the command reads."""
    cluster.bootstrap(1)
    (node,) = cluster.nodes
    path = node.folder / "rendered.yaml"
    path.write_text(etcd_config.render(node.config))
    monkeypatch.setattr(etcd_config, "CONFIG", path)
    return node


def await_commit(cluster) -> None:
    """Wait until etcd has written its latest revision to the file."""
    path, revision = cluster.nodes[0].data_dir / "member/snap/db", cluster.client().revision()
    while bbolt_live.read(path, bbolt.revision) < revision:
        time.sleep(0.02)


def run(cluster, **parameters):
    request = usage.UsageRequest(**{"sample": "0", **parameters})
    return usage.run(
        cluster.client, cluster.nodes[0].data_dir, usage.Sources(pytest.fail), request
    )


def by_prefix(result) -> dict[str, dict]:
    return {each["prefix"]: each for each in result.data["prefixes"]}


@contextlib.contextmanager
def writing(cluster, write):
    """Call `write` with a client and a counter, in a thread, until the block exits."""
    stop, client = threading.Event(), cluster.client()

    def loop() -> None:
        for number in range(20_000):
            if stop.is_set():
                return
            write(client, number)

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def test_usage_separates_keys_history_and_leases(cluster, member):
    client = cluster.client()
    leases = [client.grant(600) for _ in range(2)]
    for number in range(10):
        client.put(f"/registry/pods/default/{number}", b"p" * 10_000)
        client.put("/registry/leases/node", b"l" * 20_000)
        client.put(f"/registry/events/{number}", b"e", leases[number % 2])
        client.put(f"user:{number}", b"u")
    client.delete("user:0")
    await_commit(cluster)

    result = run(cluster)
    found = by_prefix(result)
    assert list(found) == ["/registry/leases/", "/registry/pods/", "/registry/events/", "user:"]
    assert [each["keys"] for each in found.values()] == [1, 10, 10, 9]
    assert [each["old-versions"] for each in found.values()] == [9, 0, 0, 2]
    assert [each["leases"] for each in found.values()] == [0, 0, 2, 0]
    assert found["/registry/events/"]["leased-keys"] == 10
    assert found["/registry/pods/"]["live-bytes"] == pytest.approx(100_000, rel=0.01)
    assert found["/registry/leases/"]["history-bytes"] == pytest.approx(180_000, rel=0.01)
    assert (result.data["keys"], result.data["revision"]) == (client.count(), client.revision())
    assert result.results["quota"] == str(8 << 30)

    first = run(cluster, depth=1, top=1)
    assert list(by_prefix(first)) == ["/registry/"] and first.data["truncated"]
    below = run(cluster, prefix="/registry/pods/")
    assert list(by_prefix(below)) == ["/registry/pods/default/"]
    assert below.data["total"]["keys"] == 10
    assert next(iter(by_prefix(run(cluster, sort="leases")))) == "/registry/events/"
    assert run(cluster, prefix="/absent/").data["prefixes"] == []

    client.compact(client.put("user:1", "v"), physical=True)
    client.defragment(member.client_url)
    compacted = run(cluster).data
    assert (compacted["keys"], compacted["history-bytes"], compacted["exact"]) == (30, 0, True)


def test_usage_measures_write_rate(cluster, member):
    cluster.client().put("/quiet/a/b", "v")
    await_commit(cluster)
    with writing(cluster, lambda client, number: client.put(f"/busy/{number}", b"x" * 10_000)):
        result = run(cluster, sample="1", sort="writes")
    busy, quiet = result.data["prefixes"]
    assert (busy["prefix"], quiet["writes-per-second"]) == ("/busy/", 0)
    assert busy["bytes-per-second"] == pytest.approx(busy["writes-per-second"] * 10_000, rel=0.01)
    at_that_rate = result.data["room"] / busy["bytes-per-second"]
    assert at_that_rate / 3.1 < int(result.results["seconds-to-quota"]) <= at_that_rate


def test_usage_forecasts_the_limit_of_a_small_disk(cluster, member, monkeypatch):
    monkeypatch.setattr(files, "free_bytes", lambda _: 800 << 20)
    with writing(cluster, lambda client, _: client.put("hot", b"x" * 10_000)):
        found = run(cluster, sample="1").data
    assert found["seconds-to-quota"] * found["total"]["bytes-per-second"] < 400 << 20
    assert found["room"] < found["disk-free"] < found["quota"]


def test_usage_works_when_database_is_full_or_etcd_is_stopped(cluster, member):
    client = cluster.client()
    client.put(b"/odd\x1b[2J\xff/key", "v")
    client.arm(Alarm(client.status().member_id, "NOSPACE"))
    await_commit(cluster)
    full = run(cluster)
    assert (full.results["keys"], full.results["seconds-to-quota"]) == ("1", "0")
    assert "\x1b" not in full.text
    assert json.loads(full.as_results("json")["usage"])["keys"] == 1
    member.stop()
    assert run(cluster).results["keys"] == "1"


def test_scan_is_exact_while_etcd_writes(cluster, member, monkeypatch):
    monkeypatch.setattr(bbolt_live, "_BATCH_SIZE", 1)
    client = cluster.client()

    def churn(writer, number: int) -> None:
        writer.put(f"/churn/{number}", b"x" * 3000)
        if number % 3 == 0:
            writer.delete(f"/churn/{number // 2}")
        if number % 100 == 50:
            writer.defragment(member.client_url)

    with writing(cluster, churn):
        revision = 0
        while revision < 400:
            with scan.scan(member.data_dir) as found:
                total, revision = found.tally.total(), found.revision
            assert total.keys == client.count(revision)
            assert total.keys + total.old_versions == revision - 1


def test_scan_reports_missing_or_damaged_file(tmp_path):
    with pytest.raises(errors.DataError), scan.scan(tmp_path):
        pass
    (tmp_path / "member/snap").mkdir(parents=True)
    (tmp_path / "member/snap/db").write_bytes(b"x" * 10_000)
    with pytest.raises(errors.DataError), scan.scan(tmp_path):
        pass


def test_largest_prefixes_are_reported_at_a_useful_depth(cluster, member):
    client = cluster.client()
    for number in range(20):
        client.put(f"/registry/events/namespace-{number}/e", b"e" * 5000)
        client.put(f"/sessions/{number}/data", b"s" * 3000)
        client.put(f"blob-{number}", b"b" * 1000)
    client.put("/registry/pods/default/web", "p")
    client.arm(Alarm(client.status().member_id, "NOSPACE"))
    prefixes, total = tally.find_largest(client)
    assert [each.label for each in prefixes] == ["/registry/events/", "/sessions/", "blob-"]
    assert total == pytest.approx(180_000, rel=0.01)


def test_recorded_sizes_give_a_trend(cluster, member, tmp_path):
    status, path = cluster.client().status(), tmp_path / "sizes"
    trend.record(status.cluster_id, 0, time.time() - 7200, path)
    config = keeper_config.build(local=member.client_url, tls=cluster.tls)
    service.record_size(keeper_config.inputs(config), path)
    found = trend.estimate(status.cluster_id, time.time(), path)
    assert found and found.rate > 0 and found.seconds == pytest.approx(7200, abs=60)
    ((revision, _),) = trend.read_revisions(status.cluster_id, time.time(), path)
    assert revision == cluster.client().revision()
