"""Build and validate the settings of a remote: its path, rclone configuration and credentials."""

from __future__ import annotations

import contextlib
import functools
import hashlib
import itertools
import re
from collections.abc import Mapping

from msgspec import structs

import records
from backup.remote import config_text, credentials, encryption, error_map, paths, slips
from backup.remote.encryption import Passphrases
from backup.remote.error_map import Kind, RemoteError
from machine import codec, untrusted
from machine.untrusted import InputError
from tls import certificate
from values import shell_words
from values.invalid import quote

_MAX_CONFIG = 1_000_000  # characters; the most that a Juju secret can hold
_MAX_LISTED = 5  # sections that a message names
_AWS_ARCHIVE_CLASSES = ("GLACIER", "DEEP_ARCHIVE")
_ENCRYPTIONS = ("AES256", "aws:kms")  # values of x-amz-server-side-encryption
_KMS_KEY = re.compile(r"[A-Za-z0-9:/_.+=@-]{1,2048}")
_FILE_OPTION = re.compile(
    r"file|path|socket|cert|ccache|command|credentials$|^ssh$", re.IGNORECASE
)
"""Matches the names of options whose value is a path to a file or program.

The value alone is not enough to tell, because a secret key may also start with a slash.
"""
_NOT_KEPT_OPTION = re.compile(r"command|override|socket|^ssh$", re.IGNORECASE)
"""Matches those of them that name a program, a socket, or a path on the server."""
_VARIABLE = re.compile(r"(?:AWS|AZURE|GOOGLE|OS)_[A-Z0-9_]+")
"""Matches the variables that rclone's backends read."""
_VARIABLE_FORM = "NAME=value, where NAME starts with AWS_, AZURE_, GOOGLE_ or OS_"
_ASSIGNMENT = re.compile(rf"(export\s+)?({_VARIABLE.pattern})\s*=(.*)")
_NEXT_ASSIGNMENT = re.compile(r"(?<=\s)(?:export\s+)?[A-Z]+_[A-Z0-9_]+=")
_NEEDS_SHELL = "needs a shell, which the charm does not run. Write the value in single quotes"


class RemoteSettings(records.Redacted, frozen=True):
    """Everything needed to reach a remote. It holds credentials: store it only in 0600 files.

    Attributes:
        config: an rclone configuration, as INI text.
        path: an rclone path (`name:folder`), or an absolute local path.
        ca: PEM certificates to trust instead of the system's CAs, or "".
        bandwidth: rclone's `--bwlimit` in bytes per second, such as `10M`, or "" for no limit.
        environment: variables for rclone, such as a cloud role or the path of a token file.
        proxies: the model's proxy variables. They apply only to this remote, so other units are
            still reached directly.
        upload_headers: HTTP headers for each upload, as pairs of name and value.
        warnings: a message for each setting that was requested but is not applied.
        extra_ca: PEM certificates to trust in addition to the system's CAs, or "".
        passphrases: from the option `backup-passphrase`.
    """

    REDACTED = (
        "config",
        "passphrases",
        "ca",
        "extra_ca",
        "environment",
        "proxies",
        "upload_headers",
        "warnings",
    )

    config: str
    path: str
    ca: str = ""
    bandwidth: str = ""
    environment: tuple[tuple[str, str], ...] = ()
    proxies: tuple[tuple[str, str], ...] = ()
    upload_headers: tuple[tuple[str, str], ...] = ()
    warnings: tuple[str, ...] = ()
    extra_ca: str = ""
    passphrases: Passphrases = encryption.NONE

    def __post_init__(self) -> None:
        """Normalise the path, and reject settings that cannot work or would expose a secret.

        Raises:
            RemoteError: of kind CONFIG.
        """
        # Normalise here rather than in `from_config`, so that it also applies to stored settings:
        # earlier charm revisions stored the path exactly as the operator typed it.
        _check_readable(self.config)
        structs.force_setattr(self, "path", paths.normalise(self.path, self.type))
        if problem := _problem(self):
            raise RemoteError(error_map.Kind.CONFIG, problem)

    @property
    def fingerprint(self) -> str:
        """A hash that changes with any setting and reveals none of them."""
        # Hash only the keys of the passphrases, because SHA-256 would make guessing them cheap.
        keys = self.passphrases.current, self.passphrases.keys
        others = structs.replace(self, passphrases=encryption.NONE).to_json()
        return hashlib.sha256(f"{others}{keys}".encode()).hexdigest()[:16]

    @property
    def is_from_relation(self) -> bool:
        """Whether these settings have the name and the option that `from_s3` always writes.

        A field that said so would change the `fingerprint` of stored settings.
        """
        return self.path.startswith("s3:") and "disable_checksum" in self.store_options

    @property
    def sections(self) -> config_text.Sections:
        """The options of each remote in `config`."""
        return _read_sections(self.config)

    @property
    def secrets(self) -> list[str]:
        """The texts that no error, status or report may repeat."""
        passphrases = (("passphrase", text) for _, text in self.passphrases.texts)
        return list(credentials.find((*self._named_values, *passphrases)))

    @property
    def _named_values(self) -> list[tuple[str, str]]:
        options = (each.items() for each in self.sections.values())
        return list(itertools.chain(self.environment, *options))

    @property
    def type(self) -> str:
        """The rclone backend, such as `s3`, or "" for a local folder."""
        return self.sections.get(self.path.partition(":")[0], {}).get("type", "")

    @property
    def remote_names(self) -> list[str]:
        """The name of the remote in `path`, followed by those that it wraps, as `crypt` does."""
        remotes = self.sections
        name = self.path.partition(":")[0]
        names: list[str] = []
        while name in remotes and name not in names:
            names.append(name)
            name = paths.remote_name(remotes[name].get("remote", ""))
        return names

    @property
    def store_options(self) -> Mapping[str, str]:
        """The options of the remote that holds the objects, behind any wrapper like `crypt`."""
        names = self.remote_names
        options: Mapping[str, str] = self.sections[names[-1]] if names else {}
        return {} if options.get("remote") else options

    @property
    def crypt_remote(self) -> str:
        """The operator's own `crypt` section through which the objects pass, or ""."""
        for name in self.remote_names:
            options = self.sections[name]
            skips_data = options.get("no_data_encryption", "").lower() in ("true", "t", "1")
            if options.get("type") == "crypt" and not skips_data:
                return name
        return ""

    @property
    def key(self) -> str:
        """The key of the passphrase for new objects (see `encryption`), or "".

        The operator's own `crypt` is not wrapped in a second one, which crashes rclone 1.60.
        """
        return "" if self.crypt_remote else self.passphrases.current

    @property
    def is_encrypted(self) -> bool:
        """Whether new objects are encrypted before they leave the unit."""
        return bool(self.passphrases.current or self.crypt_remote)

    @property
    def description(self) -> str:
        """The remote's path and whether it is encrypted, for the operator."""
        if self.key:
            return f"{self.path}, encrypted with {encryption.OPTION}"
        if self.crypt_remote:
            return f"{self.path}, encrypted by its crypt remote"
        return f"{self.path}, not encrypted"

    @property
    def uses_google_s3(self) -> bool:
        """Whether the remote uses Google's S3 API."""
        store = self.store_options
        google = store.get("provider") == "GCS" or "googleapis.com" in store.get("endpoint", "")
        return google and store.get("type") == "s3"

    @property
    def local_folders(self) -> tuple[str, ...]:
        """The local folders that rclone may write to, directly or through other remotes."""
        remotes = self.sections
        wrapped = (each for options in remotes.values() for each in paths.find_wrapped(options))
        values = [self.path, *wrapped]
        found: list[str] = []
        for value in values:
            name, _, path = value.partition(":")
            if value.startswith("/"):
                found.append(value)
            elif "local" in (name, remotes.get(name, {}).get("type")):
                found.append("/" + path.lstrip("/"))
        return tuple(dict.fromkeys(found))

    @property
    def local_files(self) -> tuple[str, ...]:
        """The local files that rclone must read, such as a token file."""
        named = self._named_values
        return tuple(v for name, v in named if v.startswith("/") and _FILE_OPTION.search(name))

    @property
    def needed_files(self) -> tuple[str, ...]:
        """The `local_files` that the operator must put on each machine, such as an SSH key.

        Files of sections that `path` does not lead to are left out.
        """
        remotes = self.sections
        names = [paths.remote_name(self.path)]
        named = list(self.environment)
        for name in names:  # The list grows by the remotes that each one wraps.
            options = remotes.get(name, {})
            named += options.items()
            names += sorted(set(map(paths.remote_name, paths.find_wrapped(options))) - set(names))
        values = {value for name, value in named if not _NOT_KEPT_OPTION.search(name)}
        return tuple(dict.fromkeys(path for path in self.local_files if path in values))

    def to_json(self) -> str:
        """Return the settings as JSON, including credentials."""
        return _SETTINGS.to_json(self)

    @classmethod
    def from_json(cls, text: str) -> RemoteSettings:
        """Parse the output of `to_json`.

        Raises:
            RemoteError: of kind CONFIG.
        """
        try:
            return _SETTINGS.read_json(text, 8 * _MAX_CONFIG)
        except InputError as error:
            raise RemoteError(
                error_map.Kind.CONFIG, "the remote settings stored on this unit are malformed"
            ) from error


_read_sections = functools.lru_cache(8)(config_text.read)
_SETTINGS = codec.Codec(
    RemoteSettings, otherwise=codec.Form(any_text=True, max_length=untrusted.MAX_BYTES)
)


class S3Settings(records.Redacted, frozen=True):
    """The settings that the `s3` interface provides.

    Attributes:
        access_key: access key ID. If it is empty, credentials come from the environment.
        endpoint: a URL, or "" for AWS.
        region: "" for the endpoint's default.
        path: a folder in the bucket, or "" for its root.
        uri_style: `path` or `host`; "" for host style at AWS and path style elsewhere.
        storage_class: "" for the bucket's default.
        encryption: server-side encryption, `AES256` or `aws:kms`; "" for the bucket's default.
        kms_key: the key for `aws:kms`, or "" for the store's default key.
        ca_chain: PEM certificates of the endpoint's CA. If empty, the system's CAs are used.
        signature_v2: sign requests with version 2 of the signature instead of version 4.
        acl: the canned ACL of new objects, "" for rclone's default.
        upload_headers: as in `RemoteSettings`.
        warnings: as in `RemoteSettings`.
    """

    REDACTED = ("access_key", "secret_key", "ca_chain")

    bucket: str
    access_key: str
    secret_key: str
    endpoint: str = ""
    region: str = ""
    path: str = ""
    uri_style: str = ""
    storage_class: str = ""
    encryption: str = ""
    kms_key: str = ""
    ca_chain: tuple[str, ...] = ()
    signature_v2: bool = False
    acl: str = ""
    upload_headers: tuple[tuple[str, str], ...] = ()
    warnings: tuple[str, ...] = ()


def from_s3(s3: S3Settings) -> RemoteSettings:
    """Return the settings for a bucket that the s3 relation provides.

    Raises:
        RemoteError: of kind CONFIG.
    """
    if not s3.bucket:
        raise RemoteError(error_map.Kind.CONFIG, "the s3 relation provides no bucket")
    if s3.uri_style not in ("", "path", "host"):
        raise RemoteError(
            error_map.Kind.CONFIG,
            f"the s3 relation's URI style must be path or host, not {s3.uri_style!r}",
        )
    if problem := encryption_problem(s3.encryption, s3.kms_key):
        raise RemoteError(error_map.Kind.CONFIG, problem)
    if s3.bucket in s3.endpoint.rpartition("://")[2].split("/")[1:]:
        raise RemoteError(
            error_map.Kind.CONFIG,
            "the s3 relation's endpoint includes the bucket. Give only the server there",
        )
    amazon = not s3.endpoint or "amazonaws.com" in s3.endpoint
    google = "googleapis.com" in s3.endpoint
    # Reject archive storage classes by name only for AWS. Other stores use the same names for
    # classes that can be read directly, so `Remote.check` tests those stores instead.
    if amazon and s3.storage_class.upper() in _AWS_ARCHIVE_CLASSES:
        raise RemoteError(
            error_map.Kind.CONFIG,
            f"backups in the storage class {s3.storage_class} cannot be read back. Choose a class "
            "such as STANDARD, STANDARD_IA or GLACIER_IR",
        )
    # With the provider AWS, rclone ignores force_path_style.
    aws_path_style = amazon and s3.uri_style == "path"
    options = {
        "type": "s3",
        # Unless the provider is GCS, rclone signs a header that Google rewrites, so requests fail.
        "provider": "GCS" if google else "AWS" if amazon and not aws_path_style else "Other",
        "list_version": "2" if aws_path_style else "",
        "v2_auth": "true" if s3.signature_v2 else "",
        "acl": s3.acl,
        "access_key_id": s3.access_key,
        "secret_access_key": s3.secret_key,
        "env_auth": "false" if s3.access_key else "true",
        "endpoint": s3.endpoint.rstrip("/"),
        "region": s3.region or "us-east-1",
        "force_path_style": "false" if s3.uri_style == "host" else "true",
        "storage_class": s3.storage_class,
        "server_side_encryption": s3.encryption,
        "sse_kms_key_id": s3.kms_key,
        # Checking the bucket on each upload needs permissions that a minimal policy lacks.
        "no_check_bucket": "true",
        # rclone need not compute an MD5 of the whole file. The manifest has the file's SHA-256,
        # and each part of a multipart upload is still checked with its own MD5.
        "disable_checksum": "true",
    }
    for key, value in options.items():
        if _is_unsafe_value(value):
            raise RemoteError(
                error_map.Kind.CONFIG, f"the s3 relation's {key} contains invalid characters"
            )
    folder = s3.path.strip("/")
    return RemoteSettings(
        config=config_text.write({"s3": {key: value for key, value in options.items() if value}}),
        path=f"s3:{s3.bucket}" + (f"/{folder}" if folder else ""),
        ca="\n".join(part.strip() for part in s3.ca_chain if part.strip()),
        upload_headers=s3.upload_headers,
        warnings=s3.warnings,
    )


def encryption_problem(encryption: str, kms_key: str) -> str:
    """Return why these S3 encryption settings are invalid, or "" if they are valid.

    `encryption` is `AES256`, `aws:kms`, or "" for the bucket's default. `kms_key` is an ID, an ARN
    or "".
    """
    if encryption and encryption not in _ENCRYPTIONS:
        return (
            f"the server-side encryption must be one of {', '.join(_ENCRYPTIONS)}, not "
            f"{encryption[:40]!r}"
        )
    if kms_key and encryption != "aws:kms":
        return "a KMS key can be used only if the server-side encryption is aws:kms"
    if kms_key and not _KMS_KEY.fullmatch(kms_key):
        return "the KMS key contains invalid characters"
    return ""


def with_encryption(
    settings: RemoteSettings, encryption: str, kms_key: str = ""
) -> RemoteSettings:
    """Return settings from `from_s3` with another server-side encryption.

    Validate the arguments with `encryption_problem` first.
    """
    options = {**settings.store_options, "server_side_encryption": encryption}
    options["sse_kms_key_id"] = kms_key
    config = config_text.write({"s3": {key: value for key, value in options.items() if value}})
    return structs.replace(settings, config=config)


def from_config(path: str, config: str, environment: str = "", ca: str = "") -> RemoteSettings:
    """Return the settings for any rclone remote, with its slips corrected (see `slips`).

    `path` is the `backup-remote` option. `config`, `environment` and `ca` are the fields of the
    `rclone-config` secret.

    Raises:
        RemoteError: of kind CONFIG.
    """
    _check_readable(config)
    options = slips.correct(config_text.read_options(config))
    assigned = _parse_variables(environment)
    if "AWS_CA_BUNDLE" in dict(assigned):
        raise RemoteError(
            error_map.Kind.CONFIG,
            "rclone cannot use AWS_CA_BUNDLE. Remove it from rclone-config, and put the CA's "
            "certificate in the secret's field ca-cert",
        )
    if problem := next(slips.find_problems(options, path.strip(), dict(assigned)), ""):
        raise RemoteError(error_map.Kind.CONFIG, problem)
    return RemoteSettings(
        config=config_text.write(config_text.group(options)),
        path=path.strip(),
        environment=assigned,
        extra_ca=_read_ca(ca) if ca.strip() else "",
    )


def _read_ca(text: str) -> str:
    """Return the certificates in the field `ca-cert`, and nothing else that it contains."""
    pem = "\n".join(line.strip() for line in text.splitlines())  # rclone skips an indented block
    with contextlib.suppress(certificate.CertificateError):
        if found := certificate.bundle(pem.encode(errors="replace")):
            return found.decode()
    raise RemoteError(
        error_map.Kind.CONFIG,
        "the field ca-cert of rclone-config holds no PEM certificate. Use ca-cert#file=FILE",
    )


def _check_readable(config: str) -> None:
    """Raise RemoteError for a configuration that must not be parsed."""
    if len(config) > _MAX_CONFIG:
        raise RemoteError(
            error_map.Kind.CONFIG,
            f"rclone-config is longer than {_MAX_CONFIG} characters. Remove unused remotes",
        )
    if "RCLONE_ENCRYPT_V0" in config:
        raise RemoteError(
            error_map.Kind.CONFIG,
            "rclone-config is encrypted. Provide it as plain text, which is safe in a Juju secret",
        )


def _problem(settings: RemoteSettings) -> str:
    """Return why the settings are invalid, or "" if they are valid."""
    path = settings.path
    if re.search(r'[\x00-\x1f\x7f]|^["`]|%\(', path) or path != path.strip():
        return "backup-remote contains invalid characters"
    if settings.bandwidth and not re.fullmatch(
        r"off|\d+(\.\d+)?[bkmgtpBKMGTP]?", settings.bandwidth
    ):
        return f"the bandwidth limit {settings.bandwidth!r} must be a number with B, K, M or G"
    if not all(_VARIABLE.fullmatch(name) and value for name, value in settings.environment):
        return f"each line in the environment field of rclone-config must be {_VARIABLE_FORM}"
    return "" if path.startswith("/") else _path_problem(path, settings.sections)


def _path_problem(path: str, sections: config_text.Sections) -> str:
    """Return why the path does not name a usable remote, or "" if it does."""
    remotes = {name: options.get("type", "") for name, options in sections.items()}
    if problem := paths.url_problem(path, remotes):
        return problem
    name, colon, below = path.partition(":")
    if not colon:
        return f"backup-remote {quote(path)} must have the form name:path, or be an absolute path"
    if not name or "," in name:
        return "backup-remote must not contain rclone options. Put them in rclone-config"
    if name not in remotes:
        name = untrusted.printable(name, 40)
        known = ", ".join(f"[{each[:40]}]" for each in list(remotes)[:_MAX_LISTED])
        problem = (
            f"backup-remote uses the remote {name}, but rclone-config has no section [{name}]"
        )
        return f"{problem}. It has {known}" if known else problem
    if remotes[name] in paths.BUCKET_TYPES and not below.strip("/"):
        form = f"{name}:BUCKET or {name}:BUCKET/FOLDER"
        return f"backup-remote {quote(path)} has no bucket. Write {form}"
    return ""


def _is_unsafe_value(value: str) -> bool:
    """Return whether a value has line breaks, quotes or substitutions that INI would interpret."""
    control = re.search(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]", value)
    return bool(control) or value[:1] in ('"', "`") or "%(" in value


def _parse_variables(text: str) -> tuple[tuple[str, str], ...]:
    """Return the name and the value of each variable.

    It may be written like a shell file, with `export`, quotes and comments. Nothing is executed or
    expanded. Without `export` or quotes, characters such as `$` are part of the value. So are
    spaces, unless another variable follows them.

    Raises:
        RemoteError: of kind CONFIG. It never quotes the line, which may hold a password.
    """
    found: list[tuple[str, str]] = []
    for number, text_line in enumerate(text.splitlines(), 1):
        # Files that were joined can have a byte order mark on any line.
        line = text_line.removeprefix("\ufeff").strip()
        if not line or line.startswith("#"):
            continue
        try:
            exported = line.startswith("export")
            found += [
                _read_assignment(each, exported=exported) for each in _split_assignments(line)
            ]
        except ValueError as error:
            raise RemoteError(
                Kind.CONFIG, f"line {number} of the environment field of rclone-config {error}"
            ) from error
    return tuple(found)


def _split_assignments(line: str) -> list[str]:
    """Return the assignments in a line, without a comment. It is never split inside quotes."""
    parts: list[str] = []
    start = end = 0
    for word in shell_words.scan(line):
        if _NEXT_ASSIGNMENT.match(line, word.start()) and line[start:end] != "export":
            parts.append(re.sub("[;,]$", "", line[start:end]))
            start = word.start()
        end = word.end()
    return [*parts, line[start:end]]


def _read_assignment(text: str, *, exported: bool) -> tuple[str, str]:
    """Return the name and the value. Raise ValueError with the end of a sentence."""
    match = _ASSIGNMENT.fullmatch(text)
    if not match or "\0" in text:
        raise ValueError(f"must be {_VARIABLE_FORM}")
    value = match[3].strip()
    if exported or match[1] or shell_words.is_quoted(value):
        if shell_words.needs_shell(value):
            raise ValueError(_NEEDS_SHELL)
        value = shell_words.unquote(value)
    if not value:
        raise ValueError(f"gives {match[2]} an empty value. Set a value, or remove the variable")
    return match[2], value
