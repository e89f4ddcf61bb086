"""The tarball of client credentials, and the checks of its parameters."""

from __future__ import annotations

import os
import pathlib
import shlex
import subprocess
import tarfile

import pytest
import yaml
from hypothesis import given, seed, settings
from hypothesis import strategies as st

from tls import certificate, client_archive
from tls.ca import CA, Usage

SIGNER = CA.create("ca")
PAIR = SIGNER.sign("reader", usage=Usage.CLIENT)
URLS = ["https://198.18.0.10:2379", "https://[2001:db8::1]:2379"]


def write(path: pathlib.Path) -> pathlib.Path:
    return client_archive.write(PAIR, SIGNER.ca, URLS, path, owner=None)


def unpacked(path: pathlib.Path, folder: pathlib.Path) -> pathlib.Path:
    folder.mkdir(exist_ok=True)
    subprocess.run(["tar", "xzf", path], cwd=folder, check=True)
    return folder


def test_tarball_has_everything_a_client_needs(tmp_path):
    path = write(tmp_path / "c.tar.gz")
    assert path.stat().st_mode & 0o777 == 0o600
    out = unpacked(path, tmp_path / "out")
    assert {each.name for each in out.iterdir()} == {
        "ca.crt",
        "client.crt",
        "client.key",
        "env",
        "README",
    }
    assert (out / "client.key").stat().st_mode & 0o777 == 0o600
    cert, ca = (out / "client.crt").read_bytes(), (out / "ca.crt").read_bytes()
    assert certificate.parse(cert, ca).common_name == "reader"
    result = subprocess.run(
        ["sh", "-c", '. ./env; echo "$ETCDCTL_ENDPOINTS $ETCDCTL_KEY"'],
        cwd=out,
        capture_output=True,
        text=True,
        check=True,
        timeout=10,
    )
    assert result.stdout.split() == [",".join(URLS), f"{out}/client.key"]


@pytest.mark.parametrize(
    "evil", ["https://a:1;touch owned", "$(touch owned)", "`touch owned`", "a'; touch owned; '"]
)
def test_env_file_quotes_its_urls(tmp_path, evil):
    client_archive.write(PAIR, SIGNER.ca, [evil], tmp_path / "c.tar.gz", owner=None)
    unpacked(tmp_path / "c.tar.gz", tmp_path)
    result = subprocess.run(
        ["sh", "-c", '. ./env; printf %s "$ETCDCTL_ENDPOINTS"'],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=True,
        timeout=10,
    )
    assert result.stdout == evil
    assert not (tmp_path / "owned").exists()


@pytest.mark.parametrize(
    ("etcdctl", "api"),
    [("echo 'API version: 2'", "3"), ("echo 'unknown flag: --version' >&2; exit 1", "")],
    ids=["3.3", "later"],
)
def test_env_file_sets_the_api_only_for_an_etcdctl_that_needs_it(tmp_path, etcdctl, api):
    client_archive.write(PAIR, SIGNER.ca, URLS, tmp_path / "c.tar.gz", owner=None)
    unpacked(tmp_path / "c.tar.gz", tmp_path)
    (tmp_path / "etcdctl").write_text(f"#!/bin/sh\n{etcdctl}\n")
    (tmp_path / "etcdctl").chmod(0o755)
    shown = subprocess.check_output(
        ["sh", "-ec", '. ./env; printf %s "$ETCDCTL_API"'],
        cwd=tmp_path,
        env={"PATH": f"{tmp_path}:/usr/bin:/bin", "ETCDCTL_API": "2"},
        text=True,
        timeout=10,
    )
    assert shown == api


def test_copy_command_quotes_its_path(tmp_path):
    command = client_archive.copy_command("etcd/0", tmp_path / "a b; touch owned")
    assert shlex.split(command) == ["juju", "scp", f"etcd/0:{tmp_path}/a b; touch owned", "."]


def test_write_replaces_an_existing_file(tmp_path):
    path = tmp_path / "c.tar.gz"
    path.write_text("old")
    write(path)
    assert [each.name for each in tmp_path.iterdir()] == ["c.tar.gz"]
    assert tarfile.is_tarfile(path)


def test_write_does_not_follow_a_symlink(tmp_path):
    victim = tmp_path / "victim"
    victim.write_text("precious")
    path = tmp_path / "c.tar.gz"
    path.symlink_to(victim)
    write(path)
    assert victim.read_text() == "precious"
    assert not path.is_symlink()


def test_missing_directory_is_reported(tmp_path):
    with pytest.raises(client_archive.BundleError, match="cannot write"):
        write(tmp_path / "missing" / "c.tar.gz")


def test_missing_owner_leaves_no_file(tmp_path):
    with pytest.raises(client_archive.BundleError, match="no-such-user"):
        client_archive.write(PAIR, SIGNER.ca, URLS, tmp_path / "c", owner="no-such-user")
    assert not list(tmp_path.iterdir())


def test_key_is_flushed_under_its_final_name_only(tmp_path, monkeypatch):
    flushed = []

    def record(descriptor):
        flushed.append(os.readlink(f"/proc/self/fd/{descriptor}"))

    monkeypatch.setattr(os, "fsync", record)
    write(tmp_path / "c")
    assert flushed == [str(tmp_path / "c"), str(tmp_path)]


def test_failed_write_leaves_no_temporary_file(tmp_path):
    (tmp_path / "c").mkdir()
    with pytest.raises(client_archive.BundleError, match="cannot write"):
        write(tmp_path / "c")
    assert [each.name for each in tmp_path.iterdir()] == ["c"]


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can change a file's owner")
def test_tarball_belongs_to_the_owner(tmp_path):
    assert (
        client_archive.write(PAIR, SIGNER.ca, URLS, tmp_path / "c", owner="nobody").owner()
        == "nobody"
    )


@pytest.mark.parametrize(
    ("name", "message"),
    [
        ("", "must not be empty"),
        ("   ", "must not be empty"),
        ("a/b", "must not contain a slash"),
        ("x" * 65, "at most 64 bytes .* not 65"),
        ("\U0001d400" * 17, "at most 64 bytes .* not 68"),
        ("a\nb", "printable"),
        ("a\x00", "printable"),
        ("\ud800", "printable"),
        ("CN=", "must not be empty"),
        ("CN=alice,O=example", "common-name=alice$"),
        ("/CN=alice/O=example", "common-name=alice$"),
        (None, "--string-args"),
        (5, "--string-args"),
    ],
)
def test_invalid_common_name_is_rejected(name, message):
    with pytest.raises(client_archive.BundleError, match=message):
        client_archive.check_common_name(name)


@settings(max_examples=300, deadline=None)
@given(name=st.text(max_size=70))
def test_accepted_common_name_can_be_signed(name):
    try:
        checked = client_archive.check_common_name(name)
    except client_archive.BundleError:
        return
    facts = certificate.parse(SIGNER.sign(checked).cert, SIGNER.ca)
    assert facts.common_name == checked


def test_copy_command_is_relative_to_home():
    assert (
        client_archive.copy_command("etcd/0") == "juju scp etcd/0:etcd_client_credentials.tar.gz ."
    )
    elsewhere = pathlib.Path("/srv/a.db")
    assert client_archive.copy_command("etcd/0", elsewhere) == "juju scp etcd/0:/srv/a.db ."


@pytest.mark.parametrize("unit", ["etcd/0", "etcd-production/12", "kubernetes-etcd/123"])
@pytest.mark.parametrize(
    "path",
    [client_archive.PATH, pathlib.Path("/home/ubuntu/etcd-snapshots/etcd-20261126-080824-12.db")],
)
def test_copy_command_fits_on_one_line(unit, path):
    command = client_archive.copy_command(unit, path)
    results = {"copy": {"cmd": command}, "snapshot": {"path": str(path)}}
    printed = yaml.safe_dump(results, width=80)
    assert f"  cmd: {command}\n" in printed
    assert max(map(len, printed.splitlines())) < 80


def test_env_file_bypasses_the_proxy(tmp_path):
    urls = ["https://198.18.0.1:2379", "https://[fd00::1]:2379", "https://etcd-2.example:2379"]
    client_archive.write(PAIR, SIGNER.ca, urls, tmp_path / "c.tar.gz", owner=None)
    subprocess.run(["tar", "xzf", "c.tar.gz"], cwd=tmp_path, check=True)
    hosts = "198.18.0.1,fd00::1,etcd-2.example"
    for before, after in (
        ({}, hosts),
        ({"NO_PROXY": "a.example"}, f"{hosts},a.example"),
        ({"no_proxy": "b.example"}, f"{hosts},b.example"),
    ):
        variables = subprocess.run(
            ["sh", "-c", ". ./env; env"],
            cwd=tmp_path,
            env={"PATH": "/usr/bin:/bin", "HTTPS_PROXY": "http://poison:1", **before},
            check=True,
            capture_output=True,
            text=True,
        ).stdout.splitlines()
        assert {f"NO_PROXY={after}", f"no_proxy={after}"} <= set(variables)


@seed(1)
@given(
    name=st.from_regex(r"[\w@:.-]([\w@:. -]{0,12}[\w@:.-])?", fullmatch=True).filter(
        str.isprintable
    ),
    prefix=st.sampled_from(["", " ", "CN=", "/CN=", "cn=", "CN = ", "subject=CN = "]),
    suffix=st.sampled_from(["", " ", "\n"]),
)
def test_common_name_spellings_identify_the_same_user(name, prefix, suffix):
    assert client_archive.check_common_name(prefix + name + suffix) == name


@pytest.mark.parametrize(
    ("typed", "name"), [("CN=CN=alice", "CN=alice"), ("CN=Doe, Jane", "Doe, Jane"), ("a=b", "a=b")]
)
def test_common_name_keeps_commas_and_equals_signs(typed, name):
    assert client_archive.check_common_name(typed) == name


def test_classic_tarball_unpacks_into_one_folder(tmp_path):
    path = tmp_path / "c.tar.gz"
    client_archive.write(PAIR, SIGNER.ca, URLS, path, owner=None, classic=True)
    (folder,) = unpacked(path, tmp_path / "out").iterdir()
    assert folder.name == "etcd_credentials"
    names = {each.name for each in folder.iterdir()}
    assert names == {"ca.crt", "client.crt", "client.key", "README.txt", "env"}
    assert (folder / "client.key").read_bytes() == PAIR.key
    assert (folder / "client.key").stat().st_mode & 0o777 == 0o600
