"""Compare the data hash of this unit's member with the other members', and print the verdict.

Keepers of earlier charm revisions start this module during a refresh. The output is a `Fault`
value or `unknown`, followed by the seconds that hashing took.
"""

from __future__ import annotations

import pathlib
import sys
import time

from backup import keeper_files
from etcd.client.api import Client
from etcd.faults import consistency

if __name__ == "__main__":
    config = keeper_files.CONFIG.at(pathlib.Path(sys.argv[1])).load()
    began = time.monotonic()
    with Client([config.local], config.tls) as client:
        fault = consistency.check_member(client, config.local).fault
    sys.stdout.write(f"{fault.value if fault else 'unknown'} {time.monotonic() - began:.3f}\n")
