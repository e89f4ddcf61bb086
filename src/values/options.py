"""Declares a charm option as a field of a Struct, together with the way to parse it.

Each function returns a Struct field. Its `default` argument is the default in `config.yaml`,
and a test checks that the two agree.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import msgspec

from values import durations, lengths
from values.invalid import InvalidValueError, quote

type Value = bool | int | float | str
type Raw = Mapping[str, Value]
"""Options by their names in `config.yaml`, as `config-get` prints them."""


class Option(msgspec.Struct, frozen=True):
    """One option in `config.yaml`.

    Attributes:
        default: its default, or None if it is unset by default.
        parse: turns a value in canonical spelling into the field's value, or raises
            InvalidValueError. Such values are stored, so their meaning must never change.
        normalize: validates what the operator typed, given the options that were accepted so far,
            and returns its canonical spelling. A later release may make this stricter.
        limits: the lowest and highest value of an integer.
        fallback: the text to use if the option is empty.
        max_length: the most characters in a text.
    """

    name: str
    default: Value | None
    parse: Callable[[Any], Any]
    normalize: Callable[[str, Raw], str] | None = None
    limits: tuple[int, int] | None = None
    fallback: str = ""
    max_length: int = lengths.VALUE

    def text(self, raw: Raw) -> str:
        """Return the option's value as a text without surrounding space."""
        return str(raw.get(self.name, self.default)).strip() or self.fallback

    def accept(self, raw: Raw) -> Value | None:
        """Return the canonical spelling of the operator's value.

        Raises:
            InvalidValueError: the value is refused. The message names the option.
        """
        value = raw.get(self.name, self.default)
        if isinstance(self.default, str) and self.parse is not _unchanged:
            value = self.text(raw)
        if normalize := self.normalize:
            value = self.check(value, lambda text: normalize(text, raw))
        if value is not None:
            self.check(value, self.parse)
        return value

    def read(self, accepted: Raw) -> Any:
        """Return the field's value, from options in canonical spelling."""
        value = accepted.get(self.name, self.default)
        if isinstance(value, str) and self.parse is not _unchanged:
            value = self.text(accepted)
        return None if value is None else self.parse(value)

    def check[T](self, value: Any, parser: Callable[[Any], T]) -> T:
        """Return `parser(value)`, and add the option's name and value to an InvalidValueError.

        Every option passes through here, so a text that is too long reaches no parser.
        """
        try:
            if isinstance(value, str):
                lengths.check(value, self.max_length)
                if "-----BEGIN " in value:  # A parser might quote a line of a private key.
                    raise InvalidValueError("It holds PEM, which belongs in a Juju secret")
            return parser(value)
        except InvalidValueError as error:
            shown = quote(value) if isinstance(value, str) else value
            raise type(error)(f"Invalid {self.name}={shown}. {error}") from error


class Group(msgspec.Struct, frozen=True):
    """Options that make sense only together. If one is refused, all keep their earlier values.

    Attributes:
        check: raises InvalidValueError if valid values cannot be combined. It gets the accepted
            options, and the options as the operator gave them.
        safe: what applies in place of a default that could do harm, if the group has no earlier
            values. An ambiguous value gets the default, because the feature is clearly wanted.
        meanwhile: what happens while the group is refused. `{values}` says which values apply.
        waits: the work that waits if the group has no earlier values, and no value is harmless.
    """

    names: tuple[str, ...]
    check: Callable[[Raw, Raw], None] | None = None
    safe: Raw = msgspec.field(default_factory=dict[str, Value])
    meanwhile: str = "{values}"
    waits: str = ""


def plain[T](name: str, default: T) -> T:
    """Declare a boolean, or a text that is used exactly as it is."""
    return _field(Option(name, default, _unchanged))  # pyright: ignore[reportArgumentType]


def integer(name: str, default: int, low: int, high: int, *, off: bool = False) -> int:
    """Declare an integer with its limits. With `off`, the value 0 is accepted too."""

    def parse(value: object) -> int:
        if type(value) is int and (low <= value <= high or (off and value == 0)):
            return value
        zero = ", or 0 to turn it off" if off else ""
        raise InvalidValueError(f"Use a whole number from {low} to {high}{zero}")

    return _field(Option(name, default, parse, limits=(low, high)))


def choice(
    name: str, default: str, words: Mapping[str, Sequence[str]], *, may_be_empty: bool = False
) -> str:
    """Declare one of a few words, in any case. `words` maps each word to its aliases."""
    return text(
        name, default, str, lambda typed, _: parse_choice(typed, words), may_be_empty=may_be_empty
    )


def text[T](
    name: str,
    default: str,
    parse: Callable[[str], T],
    normalize: Callable[[str, Raw], str] | None = None,
    *,
    may_be_empty: bool = False,
    max_length: int = lengths.VALUE,
) -> T:
    """Declare a text with its parser. With `may_be_empty`, an empty text means the default."""
    fallback = default if may_be_empty else ""
    return _field(
        Option(name, default, parse, normalize, fallback=fallback, max_length=max_length)
    )


def declared(cls: type[msgspec.Struct]) -> dict[str, Option]:
    """Return the options of a Struct, each by the name of its field."""
    # `structs.fields` would evaluate every annotation. Defaults belong to the last fields.
    defaults = zip(
        reversed(cls.__struct_fields__), reversed(cls.__struct_defaults__), strict=False
    )
    factories = {name: getattr(default, "factory", None) for name, default in defaults}
    return {
        name: factory.option
        for name in cls.__struct_fields__
        if isinstance(factory := factories.get(name), _Default)
    }


class _Default:
    """The default factory of a field, which also links the field to its option."""

    def __init__(self, option: Option):
        self.option = option
        self._value = option.read({})

    def __call__(self) -> Any:
        return self._value


def _unchanged[T](value: T) -> T:
    return value


def _field(option: Option) -> Any:
    return msgspec.field(default_factory=_Default(option))


def parse_choice(text: str, choices: Mapping[str, Sequence[str]]) -> str:
    """Return the canonical spelling of a choice. Letter case and spaces are ignored.

    `choices` maps each canonical spelling to its aliases. `off` stands for every word that turns
    a feature off.
    """
    wanted = "".join(text.split()).lower()
    for choice, aliases in choices.items():
        spellings = [spelling.lower() for spelling in (choice, *aliases)]
        if wanted in spellings or ("off" in spellings and durations.is_off(wanted)):
            return choice
    *others, last = (choice or "an empty value" for choice in choices)
    raise InvalidValueError(f"Use {', '.join(others)} or {last}")
