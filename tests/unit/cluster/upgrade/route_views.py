"""Build views of a cluster that must choose among the bundled releases."""

from __future__ import annotations

from cluster.model import upgrade_record
from cluster.model.view import Policy, Releases, View
from unit.cluster import views

V34, EARLY, V35, V36, V37 = "3.4.30-p", "3.5.16-p", "3.5.37-b", "3.6.18-b", "3.7.5-r"
LATEST = "3.7.5-b"
USUAL = (V35, V36)
BUNDLED = (*USUAL, LATEST)


def cluster(runs: str, offered: str = "", policy: str = "patch") -> View:
    """Return three healthy units. Without `offered`, they run the distribution's package."""
    here = Releases(runs, offered or runs, bundled=BUNDLED, packaged=not offered)
    units = tuple(
        views.unit(n, release=runs, staged=here.staged, bundled=BUNDLED, member_id=100 + n)
        for n in range(3)
    )
    members = (views.member(n, version=upgrade_record.version_of(runs)) for n in range(3))
    etcd = views.etcd(0, *members)
    return views.view(0, units=units, etcd=etcd, releases=here, policy=Policy(upgrades=policy))
