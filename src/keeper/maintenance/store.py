"""The files of automatic maintenance: the charm's instructions, and what the keeper has done."""

from __future__ import annotations

import contextlib
import logging
import pathlib

import msgspec

from backup import keeper_files
from cluster.maintenance.model import Hold, Options, Report
from cluster.maintenance.retention import Timeline
from machine import codec, files

log = logging.getLogger("etcd-keeper")


class Instructions(msgspec.Struct, frozen=True):
    """The charm's instructions for automatic maintenance.

    `options` holds the operator's settings. `hold` names the charm operation, if any, that
    maintenance must wait for. `paused` is only reported: during a pause, `options` turns all
    maintenance off.
    """

    options: Options
    hold: Hold = Hold.NONE
    paused: bool = False


_INSTRUCTIONS = codec.Codec(Instructions)
_REPORT = codec.Codec(Report, {"error": codec.Form(sanitize=True)})
_TIMELINE = codec.Codec(Timeline, {"samples": codec.Form(max_items=10_000)})


def write_instructions(instructions: Instructions, path: pathlib.Path) -> None:
    """Write the instructions, if they have changed."""
    files.write(path, _INSTRUCTIONS.to_json(instructions, indent=1))


def read_instructions(path: pathlib.Path) -> Instructions | None:
    """Return the instructions, or None if there are none. Maintenance then does nothing."""
    with contextlib.suppress(OSError, ValueError):
        return _INSTRUCTIONS.read_json(path.read_text())
    return None


def write_report(report: Report, path: pathlib.Path) -> None:
    """Write the keeper's report. Only root may read it, because it can name key prefixes."""
    _write(path, _REPORT.to_json(report, indent=1))


def read_report(path: pathlib.Path = keeper_files.MAINTENANCE_REPORT) -> Report:
    """Return the keeper's report, or an empty report if there is none."""
    return _REPORT.read_file(path)


def write_timeline(timeline: Timeline, path: pathlib.Path) -> None:
    """Write the timeline, which records when the cluster reached each sampled revision."""
    _write(path, _TIMELINE.to_json(timeline))


def read_timeline(path: pathlib.Path) -> Timeline:
    """Return the timeline of revisions, or an empty timeline if there is none."""
    return _TIMELINE.read_file(path)


def _write(path: pathlib.Path, text: str) -> None:
    """Write a file if possible. A full root disk must not stop the keeper from freeing space."""
    try:
        files.write(path, text, 0o600)
    except OSError as error:
        log.warning("Cannot write %s: %s", path, error.strerror)
