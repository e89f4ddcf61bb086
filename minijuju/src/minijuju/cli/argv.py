"""Parse command lines as Juju does.

Flags and positional arguments can be mixed, `--x y` equals `--x=y`, and `--` ends the flags.

A command declares its flags in one short string, so that starting the program imports and builds
almost nothing. For example, `"format= num-units,n= config=* force"` declares `--format VALUE`,
`--num-units VALUE` with the alias `-n`, a repeatable `--config VALUE`, and the boolean `--force`.
"""

COMMON = "debug show-log logging-config= verbose quiet,q help,h"

_TRUE = {"1", "t", "T", "true", "TRUE", "True"}
_FALSE = {"0", "f", "F", "false", "FALSE", "False"}


class UsageError(Exception):
    """The command line is invalid. Juju exits with 2 in this case."""


class Flags:
    """A parsed command line.

    Attributes:
        positionals: the arguments that are not flags, in order.
    """

    def __init__(self) -> None:
        self._values: dict[str, str | bool | list[str]] = {}
        self.positionals: list[str] = []

    def text(self, name: str, default: str = "") -> str:
        """Return the value of a flag, or `default` if it was not given."""
        value = self._values.get(name, default)
        return value if isinstance(value, str) else default

    def given(self, name: str) -> bool:
        """Return whether a flag was given."""
        return name in self._values

    def enabled(self, name: str) -> bool:
        """Return whether a boolean flag is true."""
        return self._values.get(name) is True

    def all(self, name: str) -> list[str]:
        """Return the values of a repeatable flag, in order."""
        value = self._values.get(name, [])
        return list(value) if isinstance(value, list) else []

    def csv(self, name: str) -> list[str]:
        """Return the items of a flag whose value is a comma-separated list."""
        return [item.strip() for item in self.text(name).split(",") if item.strip()]

    def integer(self, name: str, default: int) -> int:
        """Return the value of an integer flag.

        Raises:
            UsageError: the value is not an integer.
        """
        text = self.text(name)
        if not text:
            return default
        try:
            return int(text)
        except ValueError:
            raise UsageError(f'invalid value "{text}" for option --{name}: parse error') from None

    def seconds(self, name: str, default: float) -> float:
        """Return the value of a Go duration flag in seconds."""
        text = self.text(name)
        return parse_duration(text) if text else default

    def _store(self, name: str, kind: str, value: str | bool) -> None:
        if kind == "=*":
            bucket = self._values.setdefault(name, [])
            if isinstance(bucket, list):
                bucket.append(str(value))
        else:
            self._values[name] = value


def parse_duration(text: str) -> float:
    """Convert a Go duration such as `90s`, `1m30s`, `500ms` or `60.0s` to seconds.

    Raises:
        UsageError: `text` is not a duration.
    """
    units = {"h": 3600.0, "m": 60.0, "s": 1.0, "ms": 1e-3, "us": 1e-6, "ns": 1e-9}
    total, rest = 0.0, text
    if text == "0":
        return 0.0
    while rest:
        number = _leading(rest, "0123456789.")
        rest = rest[len(number) :]
        unit = _leading(rest, "hmsun")
        if unit not in units and unit[:1] in units:
            unit = unit[:1]
        rest = rest[len(unit) :]
        if not number or unit not in units or number.count(".") > 1 or number == ".":
            raise UsageError(f'time: invalid duration "{text}"')
        total += float(number) * units[unit]
    if not text:
        raise UsageError('time: invalid duration ""')
    return total


def parse_boolean(text: str) -> bool:
    """Parse a boolean as Go does.

    Raises:
        UsageError: `text` is not a boolean.
    """
    if text in _TRUE:
        return True
    if text in _FALSE:
        return False
    raise UsageError(f'strconv.ParseBool: parsing "{text}": invalid syntax')


def parse_pairs(items: list[str]) -> dict[str, str]:
    """Convert `key=value` arguments to a dictionary. For a repeated key, the last value wins.

    Raises:
        UsageError: an argument has no `=`, or an empty key.
    """
    result: dict[str, str] = {}
    for item in items:
        key, equals, value = item.partition("=")
        if not equals or not key:
            raise UsageError(f'expected "key=value", got "{item}"')
        result[key] = value
    return result


def parse(spec: str, words: list[str], *, mixed: bool = True) -> Flags:
    """Parse the arguments of a command.

    Args:
        spec: the command's flags, in the format that the module's docstring describes.
        words: the arguments after the command's name.
        mixed: whether flags can follow positional arguments. They cannot for `ssh` and `scp`.

    Raises:
        UsageError: a flag is unknown, lacks its value, or has an invalid boolean value.
    """
    known = _parse_spec(f"{spec} {COMMON}")
    flags = Flags()
    index = 0
    while index < len(words):
        word = words[index]
        index += 1
        if word == "--":
            flags.positionals.extend(words[index:])
            break
        if not word.startswith("-") or word == "-":
            flags.positionals.append(word)
            if not mixed:
                flags.positionals.extend(words[index:])
                break
            continue
        name, equals, value = _split(word, known)
        if name not in known:
            raise UsageError(f"option provided but not defined: {word.partition('=')[0]}")
        canonical, kind = known[name]
        if not kind:
            flags._store(canonical, kind, _parse_switch(word, value) if equals else True)
            continue
        if not equals:
            if index >= len(words):
                raise UsageError(f"option needs an argument: {word}")
            value = words[index]
            index += 1
        flags._store(canonical, kind, value)
    return flags


def _leading(text: str, allowed: str) -> str:
    end = 0
    while end < len(text) and text[end] in allowed:
        end += 1
    return text[:end]


def _parse_spec(spec: str) -> dict[str, tuple[str, str]]:
    """Map each flag and alias in `spec` to the flag's canonical name and kind.

    The kind is '' for a boolean flag, '=' for a flag with a value, or '=*' for a repeatable flag.
    """
    known: dict[str, tuple[str, str]] = {}
    for word in spec.split():
        names, equals, star = word.partition("=")
        aliases = names.split(",")
        for alias in aliases:
            known[alias] = (aliases[0], equals + star)
    return known


def _split(word: str, known: dict[str, tuple[str, str]]) -> tuple[str, str, str]:
    name, equals, value = word.lstrip("-").partition("=")
    if not word.startswith("--") and name not in known and known.get(name[:1], ("", ""))[1]:
        return name[:1], "=", word[2:]  # A short flag with an attached value, such as -n3.
    return name, equals, value


def _parse_switch(word: str, value: str) -> bool:
    try:
        return parse_boolean(value)
    except UsageError:
        name = word.partition("=")[0]
        raise UsageError(f'invalid boolean value "{value}" for {name}: invalid syntax') from None
