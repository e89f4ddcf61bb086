"""Run rclone with a timeout, or for as long as a transfer makes progress.

rclone gets a clean environment, and reads its configuration from an inherited in-memory file.
"""

from __future__ import annotations

import contextlib
import functools
import os
import pathlib
import re
import selectors
import subprocess
import time
from collections.abc import Callable, Generator, Mapping
from typing import Any

from backup.remote import cloud_roles, config_text, encryption, error_map
from backup.remote.config_text import Sections
from backup.remote.error_map import RemoteError
from backup.remote.settings import RemoteSettings
from machine import processes
from machine.memory_file import memory_file

REQUEST_TIMEOUT = 90.0  # seconds for a request of at most a few kilobytes
STALL_TIMEOUT = 300.0  # seconds without progress after which a transfer is aborted
_CONNECT_TIMEOUT = "15s"
_IDLE_TIMEOUT = "60s"
MAX_OUTPUT = 1 << 20  # bytes
_MAX_STDERR = 64 * 1024  # bytes to keep from the end of rclone's standard error
_GOOGLE_S3_SINCE = (1, 63)  # the first rclone whose signatures Google's S3 API accepts
_TRUST_ADVICE = (
    "Put the store's CA in the field ca-cert of rclone-config, or in tls-ca-chain of the "
    "s3 relation"
)
_obscured: dict[str, str] = {}
"""The results of `rclone obscure`, which is the only form in which rclone takes a passphrase."""
# The default upload buffers of these backends would use too much memory.
_SMALL_BUFFERS = {
    "RCLONE_S3_CHUNK_SIZE": "5Mi",
    "RCLONE_S3_UPLOAD_CONCURRENCY": "2",
    "RCLONE_S3_UPLOAD_CUTOFF": "32Mi",
    "RCLONE_B2_CHUNK_SIZE": "8Mi",
    "RCLONE_B2_UPLOAD_CONCURRENCY": "2",
    "RCLONE_AZUREBLOB_UPLOAD_CONCURRENCY": "4",
    "RCLONE_DROPBOX_CHUNK_SIZE": "8Mi",
    "RCLONE_GOOGLEPHOTOS_BATCH_SIZE": "1",
}
_DEFAULTS = {
    # After an upload, rclone sends `HEAD ?versionId=`. Cloudflare R2 responds with 501, and a
    # versioned bucket with 403 unless its policy grants s3:GetObjectVersion. The charm needs no
    # such check: it compares sizes in the listing, and verifies the SHA-256 of what it reads.
    # Before an upload, rclone tries to create the bucket, and fails if that is denied.
    # To store the MD5 of a large file, rclone would read and encrypt it twice.
    "s3": {"no_head": "true", "no_check_bucket": "true", "disable_checksum": "true"},
    # rclone detects the server's shell and hash commands, then tries to save them to its
    # configuration. Ours is a file in memory, so each save fails after seconds of retries.
    "sftp": {"shell_type": "none", "disable_hashcheck": "true"},
}
_GOOGLE = ("google cloud storage", "googlecloudstorage", "gcs")


class Process:
    """Runs rclone for one remote, isolated from the machine's own rclone configuration."""

    def __init__(
        self,
        settings: RemoteSettings,
        binary: pathlib.Path | None = None,
        client: tuple[pathlib.Path, pathlib.Path] | None = None,
    ) -> None:
        """Store the settings without contacting the remote.

        By default, `binary` is the rclone on the PATH. `client` holds certificate and key files,
        for a server that requires mutual TLS.
        """
        self.settings = settings
        self._binary = binary
        self._client = client

    def __repr__(self) -> str:
        """Return a representation without secrets."""
        return f"Remote({self.location})"

    @property
    def location(self) -> str:
        """The remote's path. It contains no secret, so it can be used in messages."""
        return self.settings.path

    def _run(
        self,
        arguments: list[str],
        data: bytes = b"",
        timeout: float = REQUEST_TIMEOUT,
        limit: int = MAX_OUTPUT,
        check: Callable[[], int] | None = None,
        descriptors: tuple[int, ...] = (),
        on_stderr: Callable[[str], object] | None = None,
        on_line: Callable[[bytes], object] | None = None,
        on_stats: Callable[[int], object] | None = None,
        stdout: int = processes.PIPE,
        key: str = "",
        target: str = "",
    ) -> bytes:
        """Run rclone until it exits, and return its standard output.

        Args:
            arguments: the subcommand and its arguments.
            data: its standard input.
            timeout: in seconds.
            limit: more bytes of output than this are an error.
            check: called several times a second. The timeout restarts whenever its result changes.
                If it raises, rclone is killed.
            descriptors: further file descriptors for rclone to inherit.
            on_stderr: called with the standard error of a successful run.
            on_line: called with each line of output, which is then not returned. `limit` applies
                to a single line.
            on_stats: called once a second with the bytes that rclone has transferred.
            stdout: a file descriptor that receives the output, which is then not returned.
            key: the key of the passphrase for the paths from `_root`.
            target: the rclone path at which `encryption.WRITER` starts, if not this folder.
        """
        if on_stats:
            arguments = [*arguments, "--stats", "1s", "--stats-log-level", "NOTICE"]
        with self._prepared(arguments, descriptors, key, target) as prepared:
            with memory_file("input", data) as stdin:
                os.lseek(stdin, 0, os.SEEK_SET)
                process = self._start(*prepared, stdin=stdin, stdout=stdout)
            try:
                out, stderr = self._read(process, timeout, limit, check, on_line, on_stats)
                code = process.wait(timeout=30)
            except TimeoutError as error:
                raise RemoteError(
                    error_map.Kind.TIMEOUT,
                    f"{self.location} did not respond within {timeout:.0f} s",
                ) from error
            finally:
                kill_process(process)
        if code:
            listed = bool(out.strip(b"[]\n"))
            raise self._to_error(code, stderr.decode(errors="replace"), listed=listed)
        if on_stderr:
            on_stderr(stderr.decode(errors="replace"))
        return out

    def _start(
        self,
        command: list[str],
        inherited: tuple[int, ...],
        environment: dict[str, str],
        *,
        stdin: int = processes.DEVNULL,
        stdout: int = processes.PIPE,
        stderr: int = processes.PIPE,
    ) -> subprocess.Popen[bytes]:
        """Start rclone with the values that `_prepared` yields."""
        try:
            return processes.start(
                command,
                stdin=stdin,
                stdout=stdout,
                stderr=stderr,
                environment=environment,
                descriptors=inherited,
                unprivileged=self._runs_unprivileged,
            )
        except OSError as error:
            raise RemoteError(
                error_map.Kind.TOOL, f"cannot run rclone on this unit: {error.strerror}"
            ) from error

    def _read(
        self,
        process: subprocess.Popen[bytes],
        timeout: float,
        limit: int,
        check: Callable[[], int] | None,
        on_line: Callable[[bytes], object] | None,
        on_stats: Callable[[int], object] | None,
    ) -> tuple[bytes, bytes]:
        """Read until the pipes close. Return standard output and the end of standard error."""
        out = bytearray()
        stderr = b""
        pending = b""
        deadline = time.monotonic() + timeout
        seen = 0
        with selectors.DefaultSelector() as selector:
            for stream in filter(None, (process.stdout, process.stderr)):
                selector.register(stream, selectors.EVENT_READ)
            while selector.get_map():
                for key, _ in selector.select(timeout=0.2):
                    chunk = os.read(key.fd, 65536)
                    if not chunk:
                        selector.unregister(key.fileobj)
                    elif key.fileobj is process.stderr:
                        *logged, pending = (pending[-_MAX_STDERR:] + chunk).split(b"\n")
                        stderr = (stderr + _without_stats(logged, on_stats))[-_MAX_STDERR:]
                    else:
                        out += chunk
                if on_line:
                    *lines, out = out.split(b"\n")
                    for line in lines:
                        on_line(bytes(line))
                if len(out) > limit:
                    raise RemoteError(
                        error_map.Kind.CORRUPT,
                        f"{self.location} sent a response of more than {limit} bytes",
                    )
                if check and (now := check()) != seen:
                    deadline = time.monotonic() + timeout
                    seen = now
                if time.monotonic() > deadline:
                    raise TimeoutError
        return bytes(out), stderr + pending

    def _transfer(self, arguments: list[str], check: Callable[[], int], **options: Any) -> None:
        """Run a transfer like `_run`, and abort it if it makes no progress for `STALL_TIMEOUT`."""
        try:
            self._run(arguments, timeout=STALL_TIMEOUT, check=check, **options)
        except RemoteError as error:
            if error.kind is not error_map.Kind.TIMEOUT:
                raise
            raise RemoteError(
                error_map.Kind.LOST,
                f"{self.location} transferred no data for {STALL_TIMEOUT:.0f} s, so the transfer "
                "was aborted",
            ) from error

    @contextlib.contextmanager
    def _prepared(
        self, arguments: list[str], more: tuple[int, ...], key: str = "", target: str = ""
    ) -> Generator[tuple[list[str], tuple[int, ...], dict[str, str]]]:
        """Yield rclone's command line, the descriptors that it inherits, and its environment."""
        settings = self.settings
        if arguments != ["version"]:
            self._check_token_destination()
        with contextlib.ExitStack() as stack:
            sections = with_defaults(settings.sections, settings.environment)
            if key:
                is_s3 = settings.store_options.get("type") == "s3"
                added = encryption.crypt_sections(
                    settings.path, target or settings.path, self._obscure(key), is_s3=is_s3
                )
                sections = {**sections, **added}
            text = config_text.write(sections)
            config = stack.enter_context(memory_file("rclone", text.encode()))
            descriptors = [config, *more]
            command = [str(self._binary or find_binary()), "--config", fd_path(config)]
            # rclone never writes to its cache here, so the directory need not exist.
            command += ["--cache-dir", "/nonexistent/rclone", "--use-json-log"]
            command += ["--contimeout", _CONNECT_TIMEOUT, "--timeout", _IDLE_TIMEOUT]
            command += ["--retries", "1", "--low-level-retries", "3"]
            command += ["--transfers", "1", "--checkers", "2", "--buffer-size", "1Mi"]
            command += ["--multi-thread-streams", "0", "--ask-password=false"]
            if settings.bandwidth:
                command += ["--bwlimit", settings.bandwidth]
            command += [f"--header-upload={k}: {v}" for k, v in settings.upload_headers]
            if settings.ca:
                ca = stack.enter_context(memory_file("ca", settings.ca.encode() + b"\n"))
                descriptors.append(ca)
                command += ["--ca-cert", fd_path(ca)]
            environment = _environment(settings)
            if arguments[:1] == ["lsjson"]:
                # A listing makes much garbage and holds no buffers. GOMEMLIMIT still bounds it.
                environment["GOGC"] = "200"
            if settings.extra_ca:
                # Go reads this file in addition to /etc/ssl/certs. `--ca-cert` would replace the
                # system's CAs, which the secret's other remotes may need.
                ca = stack.enter_context(memory_file("ca", settings.extra_ca.encode()))
                descriptors.append(ca)
                environment["SSL_CERT_FILE"] = fd_path(ca)
            for option, path in zip(("cert", "key"), self._client or (), strict=False):
                held = stack.enter_context(memory_file(option, path.read_bytes()))
                descriptors.append(held)
                command += [f"--client-{option}", fd_path(held)]
            yield command + arguments, tuple(descriptors), environment

    def _root(self, key: str, crypt: str) -> str:
        """Return the rclone path of this folder, through the remote `crypt` if there is a key."""
        return f"{crypt}:" if key else self.settings.path

    def _obscure(self, key: str) -> str:
        text = dict(self.settings.passphrases.texts)[key]
        if text not in _obscured:
            _obscured[text] = self._run(["obscure", "-"], f"{text}\n".encode()).decode().strip()
        return _obscured[text]

    def _check_token_destination(self) -> None:
        """Raise RemoteError if rclone would send a web identity token to the wrong service."""
        options = self.settings.store_options
        variables = dict(self.settings.environment)
        if cloud_roles.needs_separate_sts(options, variables) and (
            version := self._version_below(cloud_roles.SEPARATE_STS_SINCE)
        ):
            raise RemoteError(
                error_map.Kind.CONFIG,
                f"rclone {version} would send the web identity token to the endpoint of "
                f"{self.location} instead of STS, so nothing was sent. In rclone-config, use an "
                "access key or, for AWS, set region instead of endpoint",
            )

    def _version_below(self, needed: tuple[int, int]) -> str:
        """Return rclone's version, such as `1.60`, if it is older than `needed`, or else ""."""
        match = re.match(r"rclone v([0-9]+)\.([0-9]+)", self._version_text)
        older = match and (int(match[1]), int(match[2])) < needed
        return f"{match[1]}.{match[2]}" if match and older else ""

    @functools.cached_property
    def _version_text(self) -> str:
        return self._run(["version"]).decode(errors="replace")

    @functools.cached_property
    def _runs_unprivileged(self) -> bool:
        """Whether rclone can run as an unprivileged user, because it needs no local files."""
        return not self.settings.local_folders and not self.settings.local_files

    def describe_missing_files(self) -> str:
        """Return a message that names the files which the remote needs and lacks here, or ""."""
        missing = ", ".join(filter(_is_missing, self.settings.needed_files))
        return missing and (
            f"{self.location} needs {missing}, which this machine lacks. Copy it to every unit"
        )

    def _to_error(self, code: int, stderr: str, *, listed: bool = False) -> RemoteError:
        # Older versions of rclone include the Accept-Encoding header in a request's signature.
        # Google rewrites that header, so the signature no longer matches.
        rejected = "SignatureDoesNotMatch" in stderr and self.settings.uses_google_s3
        if rejected and (version := self._version_below(_GOOGLE_S3_SINCE)):
            return RemoteError(
                error_map.Kind.TOOL,
                f"Google's S3 API needs rclone 1.63 or later, but this unit has rclone {version}. "
                "In rclone-config, define a remote of type `google cloud storage` with a service "
                "account, and point backup-remote at that remote",
            )
        secrets = [*self.settings.secrets, *_obscured.values()]
        error = error_map.to_error(self.location, code, stderr, secrets, listed=listed)
        # rclone does not always name the file. It may only say that it has no credentials.
        is_setup = error.kind in (error_map.Kind.CONFIG, error_map.Kind.CREDENTIALS)
        if is_setup and (missing := self.describe_missing_files()):
            return RemoteError(error.kind, missing)
        if "unknown authority" in stderr and not self.settings.ca:
            error.args = (f"{error}. {_TRUST_ADVICE}",)
        return error


def _without_stats(lines: list[bytes], on_stats: Callable[[int], object] | None) -> bytes:
    """Pass the statistics in rclone's log lines to `on_stats`, and return the other lines."""
    others = b""
    for line in lines:
        moved = error_map.parse_log_line(line.decode(errors="replace"))[0] if on_stats else None
        if on_stats and moved is not None:
            on_stats(moved)
        else:
            others += line + b"\n"
    return others


def find_binary() -> pathlib.Path:
    """Return the path of rclone.

    Raises:
        RemoteError: rclone is not installed.
    """
    found = processes.which("rclone")
    if not found:
        raise RemoteError(error_map.Kind.TOOL, "rclone is not installed on this unit")
    return found


def fd_path(descriptor: int) -> str:
    """Return the path by which a child process opens a descriptor that it inherits."""
    return f"/proc/self/fd/{descriptor}"


def kill_process(process: subprocess.Popen[bytes]) -> None:
    """Kill a process if it is still running, and close its pipes."""
    if process.poll() is None:
        process.kill()
        process.wait()
    for stream in (process.stdout, process.stderr):
        if stream:
            stream.close()


def _environment(settings: RemoteSettings) -> dict[str, str]:
    """Return rclone's environment: credential variables, proxies and memory limits."""
    environment = {"GOMEMLIMIT": "64MiB", "GOGC": "50", **dict(settings.environment)}
    # rclone 1.60 rejects every S3 remote if this is set, as it may be in stored settings.
    environment.pop("AWS_CA_BUNDLE", None)
    environment.update((k, v) for k, v in settings.proxies if k in processes.PROXIES)
    if settings.proxies:
        direct = (environment.get("NO_PROXY"), *cloud_roles.METADATA_HOSTS)
        environment["NO_PROXY"] = ",".join(filter(None, direct))
    environment["RCLONE_S3_USE_MULTIPART_ETAG"] = "false"
    names = {name for options in settings.sections.values() for name in options}
    if names.isdisjoint(("chunk_size", "upload_concurrency")):
        environment.update(_SMALL_BUFFERS)
    return environment


def with_defaults(sections: Sections, variables: tuple[tuple[str, str], ...] = ()) -> Sections:
    """Return an rclone configuration with the charm's defaults and `cloud_roles` applied.

    The defaults are added to the configuration each time rclone starts, except where the operator
    has set the option. Environment variables would be simpler, but they would override the
    operator's configuration.

    `variables` is `RemoteSettings.environment`.
    """
    return {name: _complete(options, dict(variables)) for name, options in sections.items()}


def _complete(options: Mapping[str, str], variables: Mapping[str, str]) -> dict[str, str]:
    defaults = _DEFAULTS.get(options.get("type", ""), {})
    if options.get("type") in _GOOGLE and not any(map(options.get, ("object_acl", "bucket_acl"))):
        # rclone would set an ACL on each object, which a bucket with uniform access rejects.
        defaults = {"bucket_policy_only": "true"}
    changes = cloud_roles.translate(options, variables)
    merged = {**defaults, **options, **changes}
    return {name: value for name, value in merged.items() if changes.get(name) != ""}


def _is_missing(path: str) -> bool:
    """Return whether a file does not exist. A file that this process may not see may exist."""
    try:
        pathlib.Path(path).stat()
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False
