"""Give tests SSH access to a model's machines. A new model in Juju 4 has no SSH keys."""

import contextlib
import os
import pathlib

import jubilant

ANY = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIDvHn0r3lLfPHEv0K9k8q0l5p1m1UqfUeXyTn6c0RrTt tests"
"""A dummy SSH key. minijuju needs none, but requires one in the model when it imitates Juju 4."""


def public_keys() -> list[str]:
    """Return the current user's public keys for ssh and for juju."""
    data = os.environ.get("JUJU_DATA", pathlib.Path.home() / ".local/share/juju")
    folders = [pathlib.Path(data) / "ssh", pathlib.Path.home() / ".ssh"]
    return [file.read_text().strip() for folder in folders for file in folder.glob("*.pub")]


def admit(juju: jubilant.Juju, on_minijuju: bool) -> None:
    """Add SSH keys to a model on Juju 4 or later, where that does not happen automatically."""
    if int(juju.status().model.version.partition(".")[0]) >= 4:
        for key in [ANY] if on_minijuju else public_keys():
            with contextlib.suppress(jubilant.CLIError):  # The model already has this key.
                juju.add_ssh_key(key)
