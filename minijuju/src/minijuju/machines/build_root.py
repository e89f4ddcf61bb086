"""Run commands in a chroot of the machine image, to build the image or to pack a charm."""

import contextlib
import dataclasses
import json
import os
import pathlib
import shlex
import shutil
import subprocess
import tempfile
from typing import Any
lazy from collections.abc import Generator, Mapping, Sequence

from minijuju.machines import image_recipe, package_sources, system

UNMOUNT_MACHINES = """\
while read -r source point type _; do
    [ "$source $type" = "minijuju overlay" ] || continue
    point=$(printf %b "$(printf %s "$point" | sed 's/\\\\/&0/g')")
    umount --lazy "$point" && umount --lazy "${point%/root}/disk" || true
done < /proc/self/mounts"""
"""A script that unmounts the machines' disks in a newly created mount namespace.

The namespace inherits these mounts, and would otherwise keep the disks in use.
"""


def isolate(script: str = 'exec "$@"') -> list[str]:
    """Return a command prefix that runs a command in its own mount and process namespaces.

    Args:
        script: the shell commands that start the command, which is in `"$@"`.
    """
    return [
        "unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
        "--propagation", "private", "--", "sh", "-ec", f"{UNMOUNT_MACHINES}\n{script}", "sh",
    ]  # fmt: skip


def chroot(
    root: pathlib.Path,
    *,
    lower: pathlib.Path | None = None,
    work: pathlib.Path | None = None,
    binds: Mapping[str, str] | None = None,
    cwd: str = "/",
) -> list[str]:
    """Return a command prefix that runs a command inside a root directory.

    The command gets its own mount namespace, and its child processes are killed when it exits.

    Args:
        root: the root directory. With `lower`, it is the upper layer of an overlay.
        lower: the read-only lower layer of the overlay.
        work: an empty work directory for overlayfs, next to `root`. Only used with `lower`.
        binds: maps paths inside the root to the host's files or directories to mount there.
        cwd: the working directory inside the root.
    """
    lines: list[str] = []
    top = str(root)
    if lower:
        top = f"{root}.view"
        layers = f"lowerdir={lower},upperdir={root},workdir={work}"
        lines += [f"mkdir -p {shlex.quote(top)}"]
        lines += [f"mount -t overlay minijuju -o {shlex.quote(layers)} {shlex.quote(top)}"]
    quoted = shlex.quote(top)
    lines += [
        f"mount -t proc proc {quoted}/proc",
        f"mount -t tmpfs -o mode=1777 tmpfs {quoted}/run",
        f"mount --rbind /dev {quoted}/dev",
    ]
    for inside, outside in (binds or {}).items():
        target = shlex.quote(f"{top}/{inside.lstrip('/')}")
        source = shlex.quote(outside)
        lines.append(
            f'if [ -d {source} ]; then mkdir -p {target}; else mkdir -p "$(dirname {target})"; '
            f"[ -e {target} ] || : > {target}; fi; mount --rbind {source} {target}"
        )
    lines.append(f'exec chroot {quoted} sh -c \'cd "$0" && exec "$@"\' {shlex.quote(cwd)} "$@"')
    return isolate("\n".join(lines))


@dataclasses.dataclass(frozen=True)
class BuildRoot:
    """A writable overlay on an image, with the host's network access."""

    image: pathlib.Path
    directory: pathlib.Path

    @property
    def upper(self) -> pathlib.Path:
        """The host directory that holds everything written to the overlay."""
        return self.directory / "upper"

    def run(
        self,
        argv: Sequence[str],
        *,
        binds: Mapping[str, str | os.PathLike[str]] | None = None,
        env: Mapping[str, str] | None = None,
        cwd: str = "/root",
        timeout: float = 1800,
        **options: Any,
    ) -> subprocess.CompletedProcess[Any]:
        """Run a command as root in the overlay, and wait for it.

        Args:
            argv: the command and its arguments.
            binds: maps paths inside the root to the host's files or directories to mount there.
            env: variables to add to `environment()`.
            cwd: the working directory inside the root.
            timeout: the timeout in seconds.
            options: passed to `subprocess.run`, such as `check` or `capture_output`.
        """
        prefix = chroot(
            self.upper,
            lower=self.image,
            work=self.directory / "work",
            binds={inside: os.fspath(outside) for inside, outside in (binds or {}).items()},
            cwd=cwd,
        )
        options.setdefault("check", False)
        inside = {**self.environment(), **(env or {})}
        return subprocess.run([*prefix, *argv], env=inside, timeout=timeout, **options)

    def environment(self) -> dict[str, str]:
        """Return a basic environment for root, plus the host's proxy, TLS and PyPI settings."""
        kept = ("PIP_", "UV_", "SSL_", "REQUESTS_", "CURL_", "NO_PROXY", "no_proxy")
        env = {name: value for name, value in os.environ.items() if name.startswith(kept)}
        proxies = ("http_proxy", "https_proxy", "all_proxy")
        env.update((name, v) for name, v in os.environ.items() if name.lower() in proxies)
        for name in [name for name in env if name.startswith(("UV_PYTHON", "UV_PROJECT"))]:
            del env[name]
        env.update(
            HOME="/root",
            LANG="C.UTF-8",
            LC_ALL="C.UTF-8",
            USER="root",
            LOGNAME="root",
            DEBIAN_FRONTEND="noninteractive",
            PATH="/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        )
        return env


@contextlib.contextmanager
def writable(
    image: pathlib.Path, *, directory: pathlib.Path | None = None
) -> Generator[BuildRoot]:
    """Yield a writable overlay on an image, with the host's network, CA bundle and mirrors.

    Args:
        image: a root directory from `image.ensure()`.
        directory: where to keep the written files for later use. By default they are deleted.
    """
    system.require()
    with contextlib.ExitStack() as stack:
        if directory is None:
            parent = image_recipe.cache() / "builds"
            parent.mkdir(parents=True, exist_ok=True)
            scratch = tempfile.TemporaryDirectory(dir=parent, ignore_cleanup_errors=True)
            directory = pathlib.Path(stack.enter_context(scratch))
        fresh = not (directory / "upper").is_dir()
        for name in ("upper", "work"):
            (directory / name).mkdir(parents=True, exist_ok=True)
        upper = directory / "upper"
        if fresh:
            upper.chmod(0o755)
            fields: dict[str, Any] = json.loads((image.parent / "recipe.json").read_text())
            fields = {name: tuple(v) if isinstance(v, list) else v for name, v in fields.items()}
            package_sources.connect(upper, image_recipe.Recipe(**fields))
            system.write(upper, "etc/hosts", "127.0.0.1 localhost\n")
            bundle = pathlib.Path("/etc/ssl/certs/ca-certificates.crt")
            if bundle.exists():
                inside = upper / "etc/ssl/certs"
                inside.mkdir(parents=True, exist_ok=True)
                shutil.copyfile(bundle, inside / bundle.name)
        yield BuildRoot(image, directory)
