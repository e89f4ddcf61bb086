"""What Juju keeps as secrets for the application, and what the peers are told of it."""

from __future__ import annotations

import contextlib
import json
import time
from typing import TYPE_CHECKING

import ops

from backup.catalog import signing
from backup.catalog.signing import Keys
from cluster.model.rotation_record import Rotation, Stage
from relations.peer import schema
from relations.peer.databags import PeerBag
from relations.peer.schema import PeerError
from tls import ca
from tls.ca import Authorities

if TYPE_CHECKING:
    from collections.abc import Generator


AUTHORITIES = "authorities"
"""Label of the secret with the cluster's certificate authorities."""
_MARK = "authorities-mark"
_ROTATIONS = "rotations"
_KEYS_MARK = "backup-keys-mark"


class PeerSecrets(PeerBag):
    """The application's authorities and keys; the leader makes them."""

    def state(self) -> dict[str, str]:
        """The application's free keys.

        Raises:
            PeerError: they cannot be read.
        """
        text = self._app_bag().get("state", "")
        return schema.decode_strings(text, "the application's state") if text else {}

    def set_state(self, key: str, value: str) -> bool:
        """Set a free key of the application, "" removes it; leader only."""
        return self._set_app("state", updated(self.state(), key, value))

    def authorities(self) -> Authorities | None:
        """The cluster's certificate authorities, None until the leader has made them.

        Raises:
            PeerError: as for `secret`, or it does not hold authorities.
        """
        content = self.secret(AUTHORITIES)
        if content is None:
            return None
        try:
            return Authorities.from_secret(content)
        except ValueError as error:
            raise PeerError(str(error)) from error

    def ensure_authorities(self) -> Authorities | None:
        """The authorities; the leader makes them where there are none, and announces them.

        Raises:
            PeerError: Juju does not find those that units use: with others in their place, no
                member would believe another.
        """
        leads = self.is_leader()
        present = self.authorities()
        if present is None and self.authorities_fingerprint():
            raise PeerError(
                f"Juju does not find the secret {AUTHORITIES!r}, which the cluster's certificates "
                "hang on; nothing was changed: see `juju secrets`"
            )
        if not leads:
            return present
        if present is None:
            present = Authorities.create(self._charm.app.name)
            self.set_secret(AUTHORITIES, present.to_secret())
        self._announce(present)
        return present

    def _announce(self, authorities: Authorities) -> None:
        """Tell what all may know of them; leader only."""
        self.set_state(_MARK, authorities.fingerprint)
        self.set_state(_ROTATIONS, ca.encode_rotations(authorities.rotations))

    def rotations(self) -> tuple[Rotation, ...]:
        """Authorities that are being replaced, as the leader has announced it.

        Raises:
            PeerError: it cannot be read.
        """
        try:
            return ca.decode_rotations(self.state().get(_ROTATIONS, ""))
        except ValueError as error:
            raise PeerError(f"how far authorities are replaced: {error}") from error

    def rotate(self, domain: str, done: Stage | None = None, *, again: bool = False) -> None:
        """Write that the rotation of an authority begins, or that a stage is over; leader only.

        Args:
            domain: `peer` or `client`.
            done: the stage that is over, None to begin; where it is not the present one, nothing
                changes.
            again: that stage is not over, and begins again now.
        """
        present = self.authorities()
        if present is not None:
            now, application = time.time(), self._charm.app.name
            after = present.rotated(domain, done, application, now, again=again)
            self._recorded = self.set_secret(AUTHORITIES, after.to_secret()) or self._recorded
            self._announce(after)

    def ensure_backup_keys(self, known: Keys) -> Keys:
        """The application's keys for manifests; the leader makes and renews them.

        Args:
            known: those that this unit has, which spare it the secret while they are the present.

        Raises:
            PeerError: as for `secret`, or it does not hold keys.
        """
        mark, keys = self.state().get(_KEYS_MARK, ""), known
        leader = self.is_leader()
        if not mark and not leader:
            return Keys()  # there are none yet
        if not mark or known.fingerprint != mark:
            content = self.secret(signing.SECRET)
            if mark and content is None:
                return known  # Juju does not find it now: with other keys, no backup was ours
            try:
                keys = Keys.from_json((content or {}).get("keys", "[]"))
            except ValueError as error:
                raise PeerError(str(error)) from error
        if leader:
            before, keys = keys, keys.rotated(time.time())
            if keys is not before:
                self.set_secret(signing.SECRET, {"keys": keys.to_json()})
            self.set_state(_KEYS_MARK, keys.fingerprint)
        return keys

    def authorities_fingerprint(self) -> str:
        """`Authorities.mark` of the present ones, "" before there are any.

        Cheaper than the secret: read that only when this differs from what was used last.
        """
        return self.state().get(_MARK, "")

    def secret(self, label: str) -> dict[str, str] | None:
        """Newest content of the application's secret, None while there is none.

        Raises:
            PeerError: there may be one, and Juju does not hand it out now.
        """
        try:
            with _handed_out(label):
                found = self._charm.model.get_secret(label=label)
                return dict(found.get_content(refresh=True))
        except ops.SecretNotFoundError:
            return None

    def set_secret(self, label: str, content: dict[str, str]) -> bool:
        """Make or change a secret of the application; leader only.

        Args:
            label: unique in the application.
            content: keys of lower-case letters, digits and dashes, three characters at least.

        Raises:
            PeerError: Juju does not take it now, or does not hand out what it holds.
        """
        with _handed_out(label):
            try:
                found = self._charm.model.get_secret(label=label)
                if found.get_content(refresh=True) == content:
                    return False
            except ops.SecretNotFoundError:
                self._charm.app.add_secret(content, label=label)
                return True
            found.set_content(content)
            return True


@contextlib.contextmanager
def _handed_out(label: str) -> Generator[None]:
    """Tell in one sentence that Juju refuses a secret: what keeps secrets for it may be away."""
    try:
        yield
    except ops.SecretNotFoundError:
        raise
    except ops.ModelError as error:
        why = " ".join(str(error).split()).removeprefix("ERROR ")
        raise PeerError(
            f"Juju does not hand out the secret {label!r} ({why}); nothing was changed, and it is "
            "asked for again: see `juju secrets`"
        ) from error


def updated(present: dict[str, str], key: str, value: str) -> str:
    """Free keys, as JSON, after one was set; "" removes it."""
    new = {**present, key: value}
    if not value:
        del new[key]
    return json.dumps(new, sort_keys=True) if new else ""
