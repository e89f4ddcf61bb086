"""Install Azurite and fake-gcs-server, the local stores of `make clouds`."""

import pathlib
import shutil
import subprocess
import sys

import go_toolchain
import releases

_AZURITE_VERSION = "3.38.0"
_GCS_VERSION = "v1.56.1"
_FOLDER = pathlib.Path(__file__).resolve().parents[1] / "build" / "cloud-emulators"
_AZURITE_FOLDER = _FOLDER / f"azurite-{_AZURITE_VERSION}"
AZURITE = _AZURITE_FOLDER / "node_modules" / ".bin" / "azurite-blob"
FAKE_GCS = _FOLDER / f"gcs-{_GCS_VERSION}" / "fake-gcs-server"


def _install_azurite(folder: pathlib.Path) -> None:
    print("Installing Azurite", flush=True)
    options = ["--ignore-scripts", "--no-audit", "--no-fund", "--no-update-notifier"]
    command = ["npm", "install", f"--prefix={folder}", "--loglevel=error", *options]
    subprocess.run([*command, f"azurite@{_AZURITE_VERSION}"], check=True, timeout=1800)


def _build_fake_gcs(folder: pathlib.Path) -> None:
    print("Building fake-gcs-server", flush=True)
    go = releases.toolchain(releases.PINS / releases.DEFAULT, releases.host_cache())
    go.run(["install", f"github.com/fsouza/fake-gcs-server@{_GCS_VERSION}"], folder)
    shutil.move(go.cache / "bin" / FAKE_GCS.name, folder)


def main() -> None:
    """Install the servers that are missing."""
    if not shutil.which("npm"):
        sys.exit("ERROR Azurite needs Node.js and npm. Run `apt install npm`.")
    try:
        go_toolchain.create_once(_AZURITE_FOLDER, _install_azurite)
        go_toolchain.create_once(FAKE_GCS.parent, _build_fake_gcs)
    except (go_toolchain.BuildError, subprocess.SubprocessError) as error:
        sys.exit(f"ERROR {error}")


if __name__ == "__main__":
    main()
