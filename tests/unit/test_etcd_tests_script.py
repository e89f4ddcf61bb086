"""The pins of etcd's own tests follow those of the releases. `make etcd-version` writes both."""

from __future__ import annotations

import pathlib

import etcd_tests
import pytest
import releases


def read_lines(file: pathlib.Path) -> set[str]:
    return {line.removesuffix("// indirect").strip() for line in file.read_text().splitlines()}


def test_each_release_has_its_tests():
    assert sorted(path.name for path in etcd_tests.PINS.iterdir()) == releases.pinned_minors()


@pytest.mark.parametrize("minor", releases.BUNDLED)
def test_tests_are_of_the_pinned_release(minor: str):
    required = read_lines(etcd_tests.PINS / minor / "go.mod")
    assert f"{etcd_tests.MODULE} v{releases.pinned(minor)}" in required


@pytest.mark.parametrize("minor", releases.BUNDLED)
@pytest.mark.parametrize("file", ["go.mod", "go.sum"])
def test_tests_use_the_go_version_and_modules_of_the_release(minor: str, file: str):
    missing = read_lines(releases.PINS / minor / file) - read_lines(etcd_tests.PINS / minor / file)
    assert not missing, f"Run: make etcd-version VERSION={releases.pinned(minor)}"
