"""Which configurations etcd may be told: those that it has tried, each of them once."""

from __future__ import annotations

import contextlib

import errors
from etcd.datadir import inspection
from etcd.datadir.root import Root
from etcd.server import config as etcd_config
from etcd.server import config_check
from machine import files

TRIED = files.MEMORY / "tried"  # digests of the last configurations that etcd could start with
_KNOWN = 4  # of these


def check(config: etcd_config.Config, root: Root, *, usual: bool) -> None:
    """Have etcd try a configuration, unless it is known to start with it.

    Args:
        config: what it would be told.
        root: the data root, in which the test start gets a temporary folder.
        usual: the options are such that a first start needs no trial.

    Raises:
        errors.EtcdError: it could not be tried.
        errors.OptionsError: etcd cannot have it.
    """
    if problem := etcd_config.unknown(config):
        raise errors.OptionsError(problem)
    if etcd_config.in_place(config) or (usual and not etcd_config.CONFIG.exists()):
        return
    if problem := _shuts_writers_out(config):
        raise errors.OptionsError(problem)
    if etcd_config.digest(config) in _tried():
        return

    # The test start runs as the etcd user, which must be able to enter the data root. Installing
    # or updating the distribution's package resets the owner and mode of that directory.
    with contextlib.suppress(OSError):  # the test start reports a directory that it cannot use
        root.path.mkdir(parents=True, exist_ok=True)
        root.guard()
    if problem := config_check.why_not(config, root.path / "trial"):
        raise errors.OptionsError(problem)


def _shuts_writers_out(config: etcd_config.Config) -> str:
    """Why a quota cannot be lowered so far, "" where it can: one full member stops all writes.

    What is not lowered changes nothing for a database that is full already.
    """
    size = inspection.database_size(config.data_dir)
    if size < config.quota_bytes or etcd_config.quota() <= config.quota_bytes:
        return ""
    return (
        f"the database has {size} bytes already, so that nobody could write until it is "
        "compacted and defragmented"
    )


def note(config: etcd_config.Config) -> None:
    """Remember that etcd starts with a configuration: it need not try that again."""
    digest = etcd_config.digest(config)
    known = [each for each in _tried() if each != digest]
    files.write(TRIED, "\n".join([*known[1 - _KNOWN :], digest]))


def _tried() -> list[str]:
    try:
        return TRIED.read_text().split()
    except OSError:
        return []
