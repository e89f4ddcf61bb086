"""Checks that etcd can start with a configuration, and caches the ones that passed."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import errors
from etcd.datadir import inspection
from etcd.server import config as etcd_config
from etcd.server import config_check
from machine import files, state_file
from machine.state_file import StateFile

if TYPE_CHECKING:
    from etcd.datadir.root import DataRoot

VALIDATED_FILE = StateFile(
    files.MEMORY / "tried",
    state_file.TEXT,
    about="The digests of the latest configurations with which etcd could start.",
    if_lost="A configuration is tested again.",
    default="",
)
_CACHE_SIZE = 4  # digests to keep


def validate_config(config: etcd_config.EtcdConfig, root: DataRoot, *, usual: bool) -> None:
    """Test-start etcd with a configuration, unless it is known to work.

    The test start gets a temporary folder in `root`. If the options have their default values
    (`usual`), etcd's first start needs no check.

    Raises:
        errors.EtcdError: the check could not run.
        errors.OptionsError: etcd cannot use the configuration.
    """
    if problem := etcd_config.unsupported_reason(config):
        raise errors.OptionsError(problem)
    if etcd_config.matches_file(config) or (usual and not etcd_config.CONFIG.exists()):
        return
    if problem := _quota_problem(config):
        raise errors.OptionsError(problem)
    if etcd_config.digest(config) in VALIDATED_FILE.read().split():
        return

    # The test start runs as the etcd user, which must be able to enter the data root. Installing
    # or updating the distribution's package resets the owner and mode of that directory.
    with contextlib.suppress(OSError):  # the test start reports a directory that it cannot use
        root.path.mkdir(parents=True, exist_ok=True)
        root.reclaim_ownership()
    if problem := config_check.find_problem(config, root.path / "trial"):
        raise errors.OptionsError(problem)


def _quota_problem(config: etcd_config.EtcdConfig) -> str:
    """Return why the database quota cannot be lowered to the value in `config`, or "" if it can.

    If one member's database exceeds its quota, the whole cluster rejects writes. A quota that is
    not being lowered is accepted even if the database is already full, because it makes nothing
    worse.
    """
    size = inspection.database_size(config.data_dir)
    if size < config.quota_bytes or etcd_config.quota() <= config.quota_bytes:
        return ""
    return (
        f"the database already has {size} bytes, which reaches the new quota, so etcd would "
        "reject all writes until the database is compacted and defragmented"
    )


def record_valid(config: etcd_config.EtcdConfig) -> None:
    """Record that etcd starts with a configuration, so that it is not checked again."""
    digest = etcd_config.digest(config)
    known = [each for each in VALIDATED_FILE.read().split() if each != digest]
    VALIDATED_FILE.write("\n".join([*known[1 - _CACHE_SIZE :], digest]))
