"""What happens to a text while people keep it, and until a hook reads it from a Juju secret."""

from __future__ import annotations

import csv
import email.message
import html
import io
import json
import re
import subprocess
import textwrap
from collections.abc import Callable

import yaml


def through_juju(saved: bytes) -> str:
    """Return a file's content as `secret-get` gives it. Juju stores bytes, and prints JSON."""
    return saved.decode(errors="replace")


def show_secret(text: str) -> str:
    """Return the output of `juju show-secret --reveal`, with its widest indentation."""
    return (
        "d5r0qhvmp25c77nhb4rg:\n  revision: 12\n"
        f"  checksum: {'0123456789abcdef' * 4}\n"
        "  owner: etcd\n  label: export\n"
        "  created: 2027-01-10T10:45:39Z\n  updated: 2027-01-10T10:45:39Z\n"
        f"  content:\n    export: |\n{textwrap.indent(text, ' ' * 6)}"
    )


def mail(text: str, encoding: str, *, with_html: bool = False) -> str:
    """Return the source of a mail with this text."""
    message = email.message.EmailMessage()
    message["Subject"] = "etcd-export-2027.txt"
    message.set_content(f"Grüße, here it is:\n\n{text}\n-- \nAda", cte=encoding)
    if with_html:
        message.add_alternative(_to_html(text), subtype="html", cte=encoding)
    return message.as_bytes().decode()


def _to_html(text: str) -> str:
    lines = (html.escape(line).replace(" ", "&nbsp;") for line in text.splitlines())
    return f'<DIV class="A2">{"<BR>".join(lines)}</DIV>'


def _pipe(text: str, *command: str) -> str:
    return subprocess.check_output(command, input=text, text=True, timeout=10)


def _to_csv(text: str) -> str:
    out = io.StringIO()
    csv.writer(out).writerows([("NAME", "NOTES", "URL"), ("etcd", text, "HTTPS")])
    return out.getvalue()


def _fold(text: str) -> str:
    return _pipe(text, "fold", "-w", "37")


def _quote(text: str) -> str:
    return "On Monday, Ada wrote:\n" + textwrap.indent(text, "> ")


def _save_as(encoding: str) -> Callable[[str], str]:
    return lambda text: through_juju(text.replace("\n", "\r\n").encode(encoding))


CHANGES: dict[str, Callable[[str], str]] = {
    "unchanged": str,
    "show-secret": show_secret,
    "JSON": lambda text: json.dumps({"content": {"export": text}}),
    "JSON of a quoted mail": lambda text: json.dumps(_quote(_fold(text))).replace(">", r"\u003e"),
    "folded YAML": lambda text: yaml.safe_dump({"export": text}, default_style='"', width=40),
    "CRLF": _save_as("utf-8"),
    "CR": lambda text: f"Keys\n===\n{text}".replace("\n", "\r"),
    "BOM": _save_as("utf-8-sig"),
    "UTF-16": _save_as("utf-16"),
    "UTF-16 of JSON": lambda text: _save_as("utf-16")(json.dumps(text)),
    "UTF-16BE": _save_as("utf-16-be"),
    "Windows-1252": lambda text: _save_as("cp1252")(f"Grüße\n{textwrap.indent(text, chr(160))}"),
    "fold": _fold,
    "fmt": lambda text: _pipe(_fold(text), "fmt", "-w", "100"),
    "broken at hyphens": lambda text: textwrap.fill(f"The file is {text}", 20),
    "line numbers": lambda text: _pipe(_fold(text), "cat", "-n"),
    "visible CR": lambda text: _pipe(_fold(text).replace("\n", "\r\n"), "cat", "-v"),
    "colours": lambda text: _fold(text).replace("\n", "\x1b[32m\x1b[K\n"),
    "quoted twice": lambda text: _quote(_fold(_quote(text))),
    "quoted-printable": lambda text: mail(show_secret(text), "quoted-printable"),
    "mail with HTML": lambda text: mail(text, "quoted-printable", with_html=True),
    "Markdown escapes": lambda text: re.sub(r"[_*-]", r"\\\g<0>", text),
    "Markdown block": lambda text: f"# Keys\n\n```text\n{text}\n```\n",
    "HTML": _to_html,
    "RTF": lambda text: "{\\rtf1\\ansi " + _fold(text).replace("\n", "\\\n") + "}",
    "zero-width spaces": lambda text: _fold(text).replace("\n", "\u200b"),
    "lines joined": lambda text: text.replace("\n", ""),
    "lines joined by spaces": lambda text: text.replace("\n", " "),
    "CSV": _to_csv,
    "pasted twice": lambda text: text * 2,
}
"""The changes that lose nothing, by name."""
