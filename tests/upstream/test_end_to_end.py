"""etcd's own end-to-end tests, unchanged, against the programs that the charm carries."""

import pytest

from support.host_lock import use_host
from upstream import go_tests, left_out

ALONE = (
    "TestWatchDelay",  # A watch event may take 150 ms, under a full load of reads.
    "TestCtlV3AuthCertCNWithWithConcurrentOperation",  # 100 passwords are hashed in 40 seconds.
    "TestEtcdHealthyWithTinySnapshotCatchupEntries",  # etcdctl runs 1,000 times in 30 seconds.
)
"""The beginnings of the names of the tests that need the host's cores to themselves."""
TESTS = sorted(go_tests.list_tests(), key=lambda test: not test.name.startswith(ALONE))
LEFT_OUT = left_out.read()


def test_left_out_tests_exist():
    listed = {go_tests.GoTest(entry.minor, entry.package, entry.test) for entry in LEFT_OUT}
    assert not listed - set(TESTS)


@pytest.mark.parametrize("test", TESTS, ids=str)
def test_etcd(test):
    entries = [e for e in LEFT_OUT if go_tests.GoTest(e.minor, e.package, e.test) == test]
    for entry in entries:
        if not entry.skips_itself:
            pytest.skip(entry.reason)
    with use_host(alone=test.name.startswith(ALONE)):
        run = go_tests.run(test)
    print(run.output)
    assert run.succeeded, run.select("FAIL") or f"The program exited with {run.code}"
    skipped = run.select("SKIP")
    unlisted = [name for name in skipped if not any(entry.matches(name) for entry in entries)]
    assert not unlisted, f"Make these run, or give the reason in {left_out.FILE}"
    stale = [entry.pattern for entry in entries if not any(map(entry.matches, skipped))]
    assert not stale, f"These ran, so remove them from {left_out.FILE}"
    if not run.has_passed_leaf():
        assert entries, "The program did not run the test"
        pytest.skip(entries[0].reason)
