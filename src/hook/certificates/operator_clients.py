"""Client certificates that people are handed, and what clients verify the members by."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING

from cluster.model import rotation_record
from hook.context.unit import Node
from tls import ca, certificate, client_archive, inventory, issued, revocation
from tls.ca import Authority, KeyType, Usage
from tls.issued import Handed

if TYPE_CHECKING:
    import pathlib


def hand_out(
    node: Node,
    common_name: object,
    days: object,
    key_type: str = "ec",
    *,
    classic: bool = False,
) -> tuple[pathlib.Path, Handed]:
    """Issue a client certificate and pack it; return the tarball's path and the certificate.

    Args:
        node: this unit.
        common_name: etcd's user, with authentication on.
        days: how long it is valid.
        key_type: `ec` or `rsa`.
        classic: use the path and the layout of the classic charm's tarball.

    Raises:
        client_archive.BundleError: the name or the number of days cannot be used, or this unit has
            no certificates yet.
        databag.PeerError: this unit's databag cannot be read.
    """
    if isinstance(common_name, bool | int | float):
        raise client_archive.BundleError(
            f"Juju read common-name as {json.dumps(common_name)}, not as a text; nothing was made:"
            f" run `juju run {node.unit} generate-client-certificates 'common-name=\"NAME\"'"
            f" validity-days={days} key-type={key_type}`"
        )
    name = client_archive.check_common_name(common_name)
    signer = _authority(node)
    lifetime = client_archive.check_days(days)
    kind = KeyType(key_type)
    pair = signer.sign(name, (), Usage.CLIENT, lifetime, key_type=kind)
    urls = [u.client_url for u in node.peers.units() if u.alive and u.client_url]
    if not (ca := server_ca(node)):
        raise client_archive.BundleError(
            f"{node.unit} has no certificates yet: wait until it is healthy"
        )
    node.peers.extras(node.unit)  # it is noted there: one that is not could not be revoked
    target = client_archive.CLASSIC_PATH if classic else client_archive.PATH
    path = client_archive.write(pair, ca, urls, target, classic=classic)
    facts = certificate.parse(pair.cert, signer.ca)
    made = Handed(
        facts.serial,
        name,
        int(time.time()),
        int(facts.not_after),
        node.unit,
        rotation_record.mark(signer.fingerprint),
    )
    known = [each for each in handed(node) if each.unit == node.unit]
    node.peers.tell_handed_out(issued.to_text(issued.added(known, made)))
    return path, made


def handed(node: Node) -> tuple[Handed, ...]:
    """The client certificates that people were handed and that have not ended, newest first."""
    return issued.known(node.peers.handed_out(), time.time())


def remember(node: Node) -> None:
    """Leader: keep what units tell of certificates that they handed out: units go."""
    node.peers.remember_handed_out(issued.to_text(handed(node)))


def refused(node: Node) -> dict[str, int]:
    """What members refuse, or will once they have heard: serial number to its end."""
    return revocation.of_all(node.peers.revoked())


def states(node: Node) -> list[tuple[Handed, str]]:
    """Each client certificate that people were handed, and whether members believe it.

    `believed`, `revoked`, or `replaced` where its authority was.
    """
    known, given_up, authorities = handed(node), refused(node), node.peers.authorities()
    if authorities is None:
        return []
    ours = inventory.details(authorities.client.ca)
    marks = {rotation_record.mark(each.fingerprint) for each in ours}
    first = min(each.not_before for each in ours) + ca.SKEW.total_seconds()

    def state(one: Handed) -> str:
        if one.serial in given_up:
            return "revoked"
        # Before signers were noted, no authority had been replaced.
        there = one.signer in marks if one.signer else one.made >= first
        return "believed" if there else "replaced"

    return [(one, state(one)) for one in known]


def take_back(node: Node, serial: str, name: str) -> tuple[Handed, ...]:
    """Leader: have all members refuse client certificates; answers with them.

    A member refuses them at the next connection, once its unit has heard.

    Args:
        node: this unit.
        serial: of the one, hexadecimal, "" to go by the name.
        name: the common name of all that are meant, "" to go by the number.

    Raises:
        client_archive.BundleError: none is meant, or none is there.
    """
    if bool(serial) == bool(name):
        raise client_archive.BundleError("give serial or common-name; nothing was revoked")
    known = refused(node)
    wanted = serial.lower().replace(":", "").lstrip("0")
    issued = handed(node)
    # Earlier revisions put a name such as `CN=alice` into the certificate as it was typed.
    names = {name}
    try:
        names.add(client_archive.parse_common_name(name))
    except client_archive.BundleError:
        if all(one.name != name for one in issued):
            raise
    found = [
        one
        for one in issued
        if (one.serial == wanted if serial else one.name in names) and one.serial not in known
    ]
    if not found:
        which = f"the serial {serial!r}" if serial else f"the common name {name!r}"
        raise client_archive.BundleError(
            f"no client certificate with {which} is believed; nothing was revoked: "
            "list-client-certificates shows those there are"
        )
    listed = {**known, **{one.serial: one.until for one in found}}
    node.peers.set_revoked(revocation.to_text(revocation.latest(listed, now=time.time())))
    return tuple(found)


def server_ca(node: Node) -> bytes:
    """What a client must believe to verify every member, b"" before there are certificates."""
    try:
        return node.tls().ca.read_bytes()
    except FileNotFoundError:
        return b""


def _authority(node: Node) -> Authority:
    authorities = node.peers.authorities()
    if authorities is None:
        raise client_archive.BundleError(
            "the cluster has no client authority yet: wait until it is healthy"
        )
    return authorities.client.for_clients
