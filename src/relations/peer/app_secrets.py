"""Read and write the Juju secrets that the application owns."""

from __future__ import annotations

import contextlib
from collections.abc import Generator

import ops

from relations.peer.schema import PeerError

AUTHORITIES = "authorities"
"""The label of the secret that holds the cluster's CAs."""


class AppSecrets:
    """The application's secrets during one hook.

    Each read is two hook tools and a call to the secret backend, so a secret that exists is read
    once. Like the databags that hold its fingerprint, it then stays the same until the hook ends.
    """

    def __init__(self, charm: ops.CharmBase):
        self._charm = charm
        self._known: dict[str, tuple[ops.Secret, dict[str, str]]] = {}

    def read(self, label: str) -> dict[str, str] | None:
        """Return the newest content of a secret, or None if it does not exist.

        Raises:
            PeerError: the secret may exist, but Juju cannot provide it now.
        """
        if label not in self._known:
            try:
                with _backend_errors(label):
                    secret = self._charm.model.get_secret(label=label)
                    self._known[label] = (secret, secret.get_content(refresh=True))
            except ops.SecretNotFoundError:
                return None
        return dict(self._known[label][1])

    def write(self, label: str, content: dict[str, str]) -> bool:
        """Create or update a secret, and return whether it changed. Leader only.

        `label` must be unique within the application. Each key of `content` has at least three
        lower-case letters, digits or dashes.

        Raises:
            PeerError: Juju cannot read or write the secret now.
        """
        stored = self.read(label)
        if stored == content:
            return False
        with _backend_errors(label):
            if stored is None:
                secret = self._charm.app.add_secret(content, label=label)
            else:
                secret = self._known[label][0]
                secret.set_content(content)
        self._known[label] = (secret, dict(content))
        return True


@contextlib.contextmanager
def _backend_errors(label: str) -> Generator[None]:
    """Convert Juju's errors to `PeerError`. Juju's secret backend can be down for a while."""
    try:
        yield
    except ops.SecretNotFoundError:
        raise
    except ops.ModelError as error:
        reason = " ".join(str(error).split()).removeprefix("ERROR ")
        raise PeerError(
            f"Juju cannot access the secret {label!r} ({reason}). Nothing was changed, and the "
            "charm will retry. See `juju secrets`"
        ) from error
