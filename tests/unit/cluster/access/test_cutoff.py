"""Which connections may be those of a client that has lost access."""

import pytest

from cluster.access import cutoff
from cluster.access.cutoff import ClientConnection, Cutoff, Trace

MEMBER = frozenset(("10.0.0.1", "127.0.0.1"))
NEIGHBOUR = frozenset(("10.0.0.2", "192.168.0.2"))  # a unit of another related application
HOSTS = ("127.0.0.1", "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.9")
OPEN = [ClientConnection(host, number) for number, host in enumerate(HOSTS)]
ENDED = Trace(complete=True)


@pytest.mark.parametrize(
    ("trace", "expected"),
    [
        (ENDED.with_unit(frozenset(["10.0.0.3"])), HOSTS[3:]),
        (ENDED, HOSTS[3:]),
        (ENDED.with_unit(frozenset(["10.0.0.1"])), (*HOSTS[:2], *HOSTS[3:])),
        (ENDED.with_unit(frozenset(["192.168.0.2"])), HOSTS[2:]),
        (ENDED.with_unit(frozenset()).with_unit(frozenset(["10.0.0.3"])), HOSTS),
        (Trace().with_unit(frozenset(["10.0.0.3"])), HOSTS),
        (Trace(older=tuple(OPEN[1:])), HOSTS[:1]),
        (Trace(older=(ClientConnection("127.0.0.1", 99),)), HOSTS),
    ],
    ids=[
        "own machine",
        "another model",
        "on the member's machine",
        "on the neighbour's machine",
        "a unit with an unknown address",
        "a relation that vanished",
        "older connections",
        "a later connection from the same host",
    ],
)
def test_only_connections_of_others_are_cleared(trace: Trace, expected: tuple[str, ...]):
    found = cutoff.find_suspects(OPEN, trace, [MEMBER, NEIGHBOUR])
    assert {each.host for each in found} == set(expected)


@pytest.mark.parametrize(("last", "expected"), [("", "ab"), ("a", "b"), ("b", ""), ("x", "ab")])
def test_no_cutoff_is_missed(last: str, expected: str):
    found = cutoff.list_after([Cutoff("a", 1), Cutoff("b", None)], last)
    assert "".join(each.id for each in found) == expected


def test_cutoff_that_has_left_the_list_counts_as_an_unknown_client():
    listed = [Cutoff(str(number), number) for number in range(cutoff.MAX_CUTOFFS)]
    assert None in {each.relation for each in cutoff.list_after(listed, "earlier")}
    assert None not in {each.relation for each in cutoff.list_after(listed, "0")}
