"""Store the connection details from the databag of one random etcd unit, as Kubernetes does."""

import json
import os
import pathlib
import random
import subprocess

FOLDER = pathlib.Path("/var/lib/consumer")
FILES = {"ca.pem": "client_ca", "cert.pem": "client_cert", "key.pem": "client_key"}


def ask(*argv: str):
    """Run a hook tool, and return its parsed JSON output."""
    done = subprocess.run([*argv, "--format=json"], capture_output=True, check=True, timeout=60)
    return json.loads(done.stdout)


def main() -> None:
    """Read one unit's databag, and replace all stored files atomically."""
    units = ask("relation-list")
    if not units:
        return
    unit = random.choice(units)
    bag = ask("relation-get", "-", unit)
    if not all(bag.get(key) for key in (*FILES.values(), "connection_string")):
        return
    new = FOLDER / f"settings-{os.getpid()}"
    new.mkdir(parents=True, mode=0o700)
    for name, key in FILES.items():
        (new / name).write_text(bag[key])
    (new / "endpoints").write_text(bag["connection_string"])
    link = FOLDER / "settings.new"
    link.unlink(missing_ok=True)
    link.symlink_to(new)
    link.replace(FOLDER / "settings")
    subprocess.run(
        ["status-set", "active", f"Using the settings of {unit}"], check=True, timeout=60
    )


if __name__ == "__main__":
    main()
