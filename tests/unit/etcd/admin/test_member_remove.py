"""`member-remove` judges quorum as the planner does."""

from __future__ import annotations

from unittest import mock

import pytest

from cluster.analysis import absence
from cluster.model.view import Member
from etcd.admin import membership


def client_with_lag(lag):
    client = mock.Mock()
    client.observe().members = [
        Member(n, f"old{n}", (), healthy=True, raft_index=10**6 - lag * (n == 2))
        for n in (1, 2, 3)
    ]
    return client


def test_lagging_member_does_not_count_for_quorum():
    client = client_with_lag(absence.CATCH_UP + 1)
    with pytest.raises(membership.OperatorError):
        membership.remove(client, "old3", ())
    client.remove.assert_not_called()
    assert membership.remove(client, "old2", ()).id == 2
    assert membership.remove(client_with_lag(absence.CATCH_UP), "old3", ()).id == 3
