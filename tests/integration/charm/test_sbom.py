"""The packed charm's SBOM is valid CycloneDX, and lists exactly what the charm contains."""

import fnmatch
import hashlib
import json
import re
import tarfile
import zipfile

import pytest
import releases
import sbom
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator


@pytest.fixture(scope="module")
def packed(etcd_charm):
    with zipfile.ZipFile(etcd_charm) as archive:
        yield archive


def test_sbom_matches_the_schema(packed):
    validator, text = JsonStrictValidator(SchemaVersion.V1_6), packed.read(sbom.FILE).decode()
    assert validator.validate_str(text) is None
    assert validator.validate_str(text.replace("SHA-256", "SHA-255")) is not None


def test_sbom_lists_the_shipped_python_packages(packed):
    components = json.loads(packed.read(sbom.FILE))["components"]
    listed = {(c["name"], c["version"]) for c in components if "pkg:pypi/" in c["bom-ref"]}
    shipped = re.findall(r"/([\w.]+)-([\w.]+)\.dist-info/METADATA", " ".join(packed.namelist()))
    assert listed == {(re.sub("[_.]", "-", name.lower()), version) for name, version in shipped}
    assert "ops" in dict(listed)
    assert "netaddr" not in dict(listed), "it is pinned, but removed from the charm"
    nested = {link["url"] for each in components for link in each.get("externalReferences", ())}
    assert nested and nested <= set(packed.namelist())


@pytest.mark.parametrize("minor", releases.BUNDLED)
def test_sbom_lists_the_modules_of_each_program(packed, minor: str):
    document, version = json.loads(packed.read(sbom.FILE)), releases.pinned(minor)
    components = {each["bom-ref"]: each for each in document["components"]}
    contents = {each["ref"]: each["dependsOn"] for each in document["dependencies"]}
    (name,) = fnmatch.filter(packed.namelist(), f"releases/etcd-{version}-*.tar.gz")
    with packed.open(name) as file, tarfile.open(fileobj=file) as tarball:
        programs = {entry.name: tarball.extractfile(entry).read() for entry in tarball}
    assert programs.keys() == releases.MODULES.keys()
    for name, program in programs.items():
        ref = f"{name}-{version}"
        assert components[ref]["hashes"][0]["content"] == hashlib.sha256(program).hexdigest()
        listed = {components[each]["name"]: components[each]["version"] for each in contents[ref]}
        assert f"go{listed.pop('stdlib')}".encode() in program
        linked = re.findall(rb"\n(?:mod|dep)\t(\S+)\t(\S+)\th1:", program)
        assert listed == {path.decode(): release.decode() for path, release in linked}
