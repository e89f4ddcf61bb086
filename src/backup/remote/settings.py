"""Where backups go and how to enter there: an rclone configuration, checked before it is used."""

from __future__ import annotations

import dataclasses
import hashlib
import re
from typing import TYPE_CHECKING

from backup.remote import error_map, paths
from backup.remote.error_map import RemoteError
from machine import codec, untrusted
from machine.untrusted import OutsideError

if TYPE_CHECKING:
    import configparser

_LARGEST = 1_000_000  # characters of an rclone configuration: the most that a Juju secret holds
_AWS_ARCHIVE_CLASSES = ("GLACIER", "DEEP_ARCHIVE")
_ENCRYPTIONS = ("AES256", "aws:kms")  # as S3's x-amz-server-side-encryption has them
_KMS_KEY = re.compile(r"[A-Za-z0-9:/_.+=@-]{1,2048}")
_OF_FILES = re.compile(r"file|path|socket|cert|ccache|command|credentials$|^ssh$", re.IGNORECASE)
"""Options and variables that name files or programs; a key that begins with a slash is no path."""
PASSED = ("AWS_", "AZURE_", "GOOGLE_", "OS_")  # of variables that rclone's backends read


@dataclasses.dataclass(frozen=True)
class Settings:
    """What reaching a remote takes. Holds credentials: write it to 0600 files only.

    Attributes:
        config: an rclone configuration, INI text.
        path: an rclone path, `name:folder`, or an absolute local folder.
        ca: PEM certificates to trust instead of the system's, "" for the system's.
        bandwidth: rclone's `--bwlimit`, bytes per second with a suffix (`10M`), "" for no limit.
        environment: variables for rclone, as a role or the file of a token takes them.
        proxies: the model's proxies, as variables: the way to a remote. Whatever is reached
            without settings of a remote, as other units are, is reached directly.
        upload_headers: HTTP headers for each upload, as pairs of name and value.
        warnings: a sentence for each setting that was requested but is not applied.
    """

    config: str = dataclasses.field(repr=False)
    path: str
    ca: str = dataclasses.field(default="", repr=False)
    bandwidth: str = ""
    environment: tuple[tuple[str, str], ...] = dataclasses.field(default=(), repr=False)
    proxies: tuple[tuple[str, str], ...] = dataclasses.field(default=(), repr=False)
    upload_headers: tuple[tuple[str, str], ...] = dataclasses.field(default=(), repr=False)
    warnings: tuple[str, ...] = dataclasses.field(default=(), repr=False)

    def __post_init__(self) -> None:
        """Normalise the path, and reject settings that cannot work or would expose a secret.

        Raises:
            RemoteError: of kind CONFIG.
        """
        # Here rather than in `from_config`, because earlier revisions stored paths as typed.
        if len(self.config) <= _LARGEST:
            object.__setattr__(self, "path", paths.normalise(self.path, self.type))
        problem = _problem(self)
        if problem:
            raise RemoteError(error_map.Kind.CONFIG, problem)

    @property
    def fingerprint(self) -> str:
        """Changes whenever anything here does, and tells nothing about it."""
        return hashlib.sha256(self.to_json().encode()).hexdigest()[:16]

    @property
    def type(self) -> str:
        """The kind of remote in rclone's words, such as `s3`; "" for a local folder."""
        parser = _parsed(self.config)
        name = self.path.partition(":")[0]
        return (parser.get(name, "type", fallback="") or "") if parser else ""

    @property
    def uses_google_s3(self) -> bool:
        """Whether this is Google's S3 API, directly or below a remote such as `crypt`."""
        parser, name = _parsed(self.config), self.path.partition(":")[0]
        visited: set[str] = set()
        while parser and parser.has_section(name) and name not in visited:
            visited.add(name)
            section = parser[name]
            if section.get("type") == "s3":
                endpoint = section.get("endpoint") or ""
                return section.get("provider") == "GCS" or "googleapis.com" in endpoint
            name = (section.get("remote") or "").partition(":")[0]
        return False

    @property
    def folders(self) -> tuple[str, ...]:
        """Folders of this machine that rclone may write to, also through other remotes."""
        parser = _parsed(self.config)
        sections = list(parser.values()) if parser else []
        values = [self.path, *(s.get("remote") or "" for s in sections)]
        # Each of several may have a name before it, and a mode behind it.
        several = " ".join(s.get("upstreams") or "" for s in sections).split()
        values += [re.sub(r"^[^/:=]*=|:(ro|nc|writeback)$", "", each) for each in several]
        found: list[str] = []
        for value in values:
            name, _, path = value.partition(":")
            if value.startswith("/"):
                found.append(value)
            elif name == "local" or (parser and parser.get(name, "type", fallback="") == "local"):
                found.append("/" + path.lstrip("/"))
        return tuple(dict.fromkeys(found))

    @property
    def files(self) -> tuple[str, ...]:
        """Paths of this machine that it names for rclone to read, such as the file of a token."""
        parser = _parsed(self.config)
        named = list(self.environment)
        if parser:
            named += [
                (key, v or "") for name in parser.sections() for key, v in parser.items(name)
            ]
        return tuple(v for name, v in named if v.startswith("/") and _OF_FILES.search(name))

    def to_json(self) -> str:
        """All of it, credentials included."""
        return _SETTINGS.to_json(self)

    @classmethod
    def from_json(cls, text: str) -> Settings:
        """Read what `to_json` wrote.

        Raises:
            RemoteError: of kind CONFIG.
        """
        try:
            return _SETTINGS.read_json(text, 8 * _LARGEST)
        except OutsideError as error:
            raise RemoteError(
                error_map.Kind.CONFIG, "the remote's settings on this unit cannot be read"
            ) from error


_SETTINGS = codec.Codec(Settings, otherwise=codec.Form(free=True, longest=untrusted.LARGEST))


@dataclasses.dataclass(frozen=True)
class S3:
    """What the `s3` interface tells, typed.

    Attributes:
        bucket: its name.
        access_key: access key ID; "" with `secret_key` "" takes a role from the environment.
        secret_key: secret access key.
        endpoint: URL, "" for AWS.
        region: "" for the endpoint's default.
        path: folder in the bucket, "" for its root.
        uri_style: `path` or `host`; "" for host style at AWS and path style elsewhere.
        storage_class: "" for the bucket's default.
        encryption: how the store encrypts, `AES256` or `aws:kms`; "" for the bucket's default.
        kms_key: the key for `aws:kms`, "" for the store's own.
        ca_chain: PEM certificates of the endpoint's authority, empty for the system's.
        signature_v2: sign requests with version 2 of the signature instead of version 4.
        acl: the canned ACL of new objects, "" for rclone's default.
        upload_headers: as in `Settings`.
        warnings: as in `Settings`.
    """

    bucket: str
    access_key: str = dataclasses.field(repr=False)
    secret_key: str = dataclasses.field(repr=False)
    endpoint: str = ""
    region: str = ""
    path: str = ""
    uri_style: str = ""
    storage_class: str = ""
    encryption: str = ""
    kms_key: str = ""
    ca_chain: tuple[str, ...] = dataclasses.field(default=(), repr=False)
    signature_v2: bool = False
    acl: str = ""
    upload_headers: tuple[tuple[str, str], ...] = ()
    warnings: tuple[str, ...] = ()


def from_s3(s3: S3) -> Settings:
    """Settings for a bucket that a relation describes.

    Raises:
        RemoteError: of kind CONFIG.
    """
    if not s3.bucket:
        raise RemoteError(error_map.Kind.CONFIG, "the s3 relation names no bucket")
    if s3.uri_style not in ("", "path", "host"):
        raise RemoteError(
            error_map.Kind.CONFIG,
            f"the s3 relation asks for uri style {s3.uri_style!r}: not path or host",
        )
    if problem := encryption_problem(s3.encryption, s3.kms_key):
        raise RemoteError(error_map.Kind.CONFIG, problem)
    amazon = not s3.endpoint or "amazonaws.com" in s3.endpoint
    google = "googleapis.com" in s3.endpoint
    # Other stores use these names for classes that can be read, so there `Remote.check` decides.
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
        # Google alters a header that rclone signs for all others.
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
        # Asking for the bucket on every upload needs rights that a good policy does not give.
        "no_check_bucket": "true",
        # The manifest's SHA-256 guards the whole; each part still carries its own MD5.
        "disable_checksum": "true",
    }
    lines = ["[s3]"]
    for key, value in options.items():
        if _unwritable(value):
            raise RemoteError(
                error_map.Kind.CONFIG, f"the s3 relation's {key} has characters not allowed"
            )
        if value:
            lines.append(f"{key} = {value}")
    folder = s3.path.strip("/")
    return Settings(
        config="\n".join(lines) + "\n",
        path=f"s3:{s3.bucket}" + (f"/{folder}" if folder else ""),
        ca="\n".join(part.strip() for part in s3.ca_chain if part.strip()),
        upload_headers=s3.upload_headers,
        warnings=s3.warnings,
    )


def encryption_problem(encryption: str, kms_key: str) -> str:
    """Why S3's encryption cannot be asked for like this, "" when it can.

    Args:
        encryption: `AES256`, `aws:kms`, or "" for the bucket's default.
        kms_key: the key's id or ARN, "" for none.
    """
    if encryption and encryption not in _ENCRYPTIONS:
        return f"the encryption {encryption[:40]!r} is not one of {', '.join(_ENCRYPTIONS)}"
    if kms_key and encryption != "aws:kms":
        return "a KMS key goes with the encryption aws:kms only"
    if kms_key and not _KMS_KEY.fullmatch(kms_key):
        return "the KMS key has characters not allowed"
    return ""


def encrypted(settings: Settings, encryption: str, kms_key: str = "") -> Settings:
    """Settings made by `from_s3` that ask the store for this encryption instead.

    Args:
        settings: where backups go.
        encryption: as for `encryption_problem`.
        kms_key: likewise.
    """
    replaced = ("server_side_encryption =", "sse_kms_key_id =")
    lines = [x for x in settings.config.splitlines() if not x.startswith(replaced)]
    lines += [f"server_side_encryption = {encryption}"]
    lines += [f"sse_kms_key_id = {kms_key}"] if kms_key else []
    return dataclasses.replace(settings, config="\n".join(lines) + "\n")


def from_config(
    path: str,
    config: str,
    bandwidth: str = "",
    environment: str = "",
) -> Settings:
    """Settings for any rclone remote: `backup-remote` and `rclone-config` as configured.

    Args:
        path: an rclone path.
        config: an rclone configuration.
        bandwidth: as in `Settings`.
        environment: lines of `NAME=value`.

    Raises:
        RemoteError: of kind CONFIG.
    """
    lines = [line.strip() for line in environment.splitlines() if line.strip()]
    return Settings(
        config=config.replace("\r\n", "\n"),
        path=path.strip(),
        bandwidth=bandwidth.strip(),
        environment=tuple((k.strip(), v.strip()) for k, _, v in (x.partition("=") for x in lines)),
    )


def _problem(settings: Settings) -> str:
    """Why settings cannot be used, "" when nothing speaks against them."""
    path, config = settings.path, settings.config
    if len(config) > _LARGEST:
        return f"rclone-config is longer than {_LARGEST} characters: remove the unused remotes"
    if "RCLONE_ENCRYPT_V0" in config:
        return "rclone-config is encrypted: give it in plain text, a Juju secret protects it"
    if re.search(r'[\x00-\x1f\x7f]|^["`]|%\(', path) or path != path.strip():
        return "backup-remote has characters not allowed"
    if settings.bandwidth and not re.fullmatch(
        r"off|\d+(\.\d+)?[bkmgtpBKMGTP]?", settings.bandwidth
    ):
        return f"the bandwidth limit {settings.bandwidth!r} is not a number with B, K, M or G"
    for variable, value in settings.environment:
        if not re.fullmatch(rf"({'|'.join(PASSED)})[A-Z0-9_]+", variable) or not value:
            return (
                "rclone-config's field environment has a line that is none of AWS_...=, "
                "AZURE_...=, GOOGLE_...=, OS_...= with a value"
            )
    return "" if path.startswith("/") else _path_problem(settings)


def _path_problem(settings: Settings) -> str:
    """Why no remote can be reached by this path, "" when nothing speaks against it."""
    path, config = settings.path, settings.config
    if path.startswith(":"):
        return "backup-remote names options in its path: put them in rclone-config instead"
    remotes = _remote_types(config)
    if problem := paths.url_problem(path, remotes or {}):
        return problem
    name, colon, below = path.partition(":")
    if not colon or not name:
        return f"backup-remote {path!r} is not of the form name:path"
    if "," in name:
        return "backup-remote names options in its path: put them in rclone-config instead"
    if remotes is None:
        return "rclone-config is not an rclone configuration: it has no [section] with options"
    if name not in remotes:
        return f"rclone-config has no section [{name}], which backup-remote names"
    if remotes[name] in paths.BUCKET_TYPES and not below.strip("/"):
        return (
            f"backup-remote {path!r} names no bucket: write {name}:BUCKET, or {name}:BUCKET/FOLDER"
        )
    return ""


def _remote_types(config: str) -> dict[str, str] | None:
    """Return the type of each remote by name, or None if `config` cannot be parsed."""
    parser = _parsed(config)
    if parser is None:
        return None
    return {name: parser.get(name, "type", fallback="") or "" for name in parser.sections()}


def _parsed(config: str) -> configparser.RawConfigParser | None:
    import configparser  # costly, and most remotes come by the relation

    parser = configparser.RawConfigParser(strict=False, delimiters=("=",), allow_no_value=True)
    try:
        # The parser's time grows with the square of the white space in a line.
        parser.read_string(re.sub(r"[^\S\n]{64,}", " ", config))
    except (configparser.Error, AttributeError):  # of a name without a value, gone on with
        return None
    return parser


def _unwritable(value: str) -> bool:
    """Could not stand in rclone's configuration as it is: what ends a line for Python neither."""
    control = re.search(r"[\x00-\x1f\x7f-\x9f\u2028\u2029]", value)
    return bool(control) or value[:1] in ('"', "`") or "%(" in value
