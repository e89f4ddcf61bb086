"""A class name means one class in all of src/, so that a search for it finds that class."""

from __future__ import annotations

import collections
import pathlib
import re

SOURCES = pathlib.Path(__file__).resolve().parents[2] / "src"
PUBLIC_CLASS = re.compile(r"^class ([A-Z]\w*)", re.MULTILINE)


def test_no_two_public_classes_share_a_name():
    files = collections.defaultdict(list)
    for path in SOURCES.rglob("*.py"):
        for name in PUBLIC_CLASS.findall(path.read_text()):
            files[name].append(str(path.relative_to(SOURCES)))
    assert files["View"] == ["cluster/model/view.py"]
    assert {name: paths for name, paths in files.items() if len(paths) > 1} == {}
