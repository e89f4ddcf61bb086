"""Compare the data hash of this unit's member with the other members', and print the verdict.

This runs as a child of the keeper, which kills it if it takes too long. The output is a `Fault`
value or `unknown`, followed by the seconds that hashing took. A keeper of an earlier charm
revision may read it during a refresh.
"""

from __future__ import annotations

import pathlib
import sys
import time

import errors
from backup import keeper_files
from cluster.model.view import Fault
from etcd.client.api import Client
from etcd.faults import consistency


def check(config: keeper_files.Config) -> tuple[Fault | None, float]:
    """Compare this unit's data hash with the other members'. Return (fault, seconds taken).

    The fault is `Fault.NONE` if the hash is confirmed, and None if there is no verdict.
    """
    with Client([config.local], config.tls) as online:
        try:
            here = online.status(config.local)
            membership = online.observe(here)
        except errors.EtcdError:
            return None, 0.0
        if membership.comparison is None:
            return None, 0.0
        began = time.monotonic()
        result = consistency.compare_hashes(
            online, membership.comparison, membership.leader, here.member_id
        )
        seconds = time.monotonic() - began
    if here.member_id in result.diverged:
        return Fault.DIVERGED, seconds
    if result.hash_confirmed(here.member_id):
        return Fault.NONE, seconds
    return (Fault.DISPUTED if result.disputed else None), seconds


if __name__ == "__main__":
    fault, taken = check(keeper_files.Config.read(pathlib.Path(sys.argv[1])))
    sys.stdout.write(f"{fault.value if fault else 'unknown'} {taken:.3f}\n")
