"""The format of `owner.json`, which names the application that owns a folder of backups."""

from __future__ import annotations

import dataclasses
import json

from machine import codec, untrusted

FILE = "owner.json"
FORMAT = 1
_MAX_BYTES = 64 * 1024  # bytes


@dataclasses.dataclass(frozen=True)
class Owner:
    """The application that may write to a folder.

    Attributes:
        application: its Juju name.
        model: the model's name.
        model_uuid: the model's UUID.
        cluster_id: etcd's cluster ID, in hexadecimal.
        token: the cluster's `--initial-cluster-token`.
    """

    application: str
    model: str
    model_uuid: str
    cluster_id: str
    token: str

    def to_json(self) -> str:
        """Return the document as it is stored on the remote."""
        raw = {"format": FORMAT, **_OWNER.to_object(self)}
        return json.dumps(raw, indent=2, sort_keys=True) + "\n"

    @classmethod
    def from_json(cls, text: str) -> Owner:
        """Parse the document.

        Raises:
            ValueError: it is malformed, or has an unknown format.
        """
        raw = untrusted.json_object(text, _MAX_BYTES, depth=4)
        if raw.get("format") != FORMAT:
            raise ValueError("its format is not supported")
        return _OWNER.read(raw)

    @property
    def description(self) -> str:
        """The application and its model, for messages."""
        return f"application {self.application} of model {self.model} ({self.model_uuid[:8]})"


_OWNER = codec.Codec(Owner, otherwise=codec.Form(max_length=256))
