"""The spellings of `backup-remote`, and the defaults added to an rclone configuration."""

from __future__ import annotations

import json

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from backup.remote import config_text, process
from backup.remote.error_map import Kind, RemoteError
from backup.remote.settings import RemoteSettings, from_config

CONFIG = "[aws]\ntype = s3\n[box]\ntype = sftp\n[vault]\ntype = crypt\nremote = aws:b\n"


@pytest.mark.parametrize(
    ("typed", "path"),
    [
        ("aws:s3://bucket/path", "aws:bucket/path"),
        (" aws:S3://bucket ", "aws:bucket"),
        ("aws://bucket/path", "aws:bucket/path"),
        ("aws:bucket//a///b//", "aws:bucket/a/b/"),
        ("box://srv//etcd", "box:/srv/etcd"),
        ("box:s3://bucket", "box:s3:/bucket"),
        ("vault:a//b", "vault:a/b"),
        ("//srv//etcd", "/srv/etcd"),
        ("box:a\u2028b", "box:a\u2028b"),
    ],
)
def test_spelling_is_normalised(typed, path):
    assert from_config(typed, CONFIG).path == path


def test_remote_named_like_a_scheme_is_not_a_url():
    assert from_config("s3://bucket/path", "[s3]\ntype = s3\n").path == "s3:bucket/path"


@settings(derandomize=True, max_examples=100, deadline=None)
@given(
    start=st.sampled_from(["aws:", "aws:s3://", "aws://", "box:", "vault:", "/"]),
    parts=st.lists(st.tuples(st.text("ab.-_ é", min_size=1), st.integers(1, 3)), min_size=1),
)
def test_normalised_path_keeps_every_folder(start, parts):
    path = from_config(start + "".join(name + "/" * n for name, n in parts), CONFIG).path
    prefix = "aws:" if start.startswith("aws") else start
    assert path == prefix + "".join(f"{name}/" for name, _ in parts)
    assert from_config(path, CONFIG).path == path


@pytest.mark.parametrize(
    ("typed", "config", "advice"),
    [
        ("s3://bucket/path", CONFIG, "aws:bucket/path"),
        ("s3://bucket/path", "", "NAME:bucket/path"),
        ("gs://bucket", CONFIG, "type = google cloud storage"),
        ("file:///srv/etcd", "", " /srv/etcd"),
        ("https://minio.example/bucket", CONFIG, "NAME:FOLDER"),
        ("aws:https://minio.example/bucket", CONFIG, "aws:BUCKET/FOLDER"),
        ("sftp://me:hunter22@host/etcd", CONFIG, "NAME:FOLDER"),
        ("s3://key:hunter22@bucket", CONFIG, "NAME:FOLDER"),
    ],
)
def test_url_is_rejected_with_suggested_correction(typed, config, advice):
    with pytest.raises(RemoteError) as caught:
        from_config(typed, config)
    assert caught.value.kind is Kind.CONFIG
    assert advice in str(caught.value) and "hunter22" not in str(caught.value)


def test_settings_stored_by_the_first_release_still_open():
    config = CONFIG + "# a comment\n" * 10_000
    stored = {
        "config": config,
        "path": "aws:b//etcd",
        "ca": "",
        "bandwidth": "",
        "environment": [],
    }
    assert RemoteSettings.from_json(json.dumps(stored)) == RemoteSettings(config, "aws:b/etcd")


def test_google_s3_is_found_below_other_remotes():
    config = CONFIG.replace("type = s3", "type = s3\nendpoint = https://storage.googleapis.com")
    found = [from_config(path, config).uses_google_s3 for path in ("aws:b", "vault:", "box:")]
    assert found == [True, True, False]
    assert not from_config("a:", "[a]\ntype = alias\nremote = a:\n").uses_google_s3


def test_defaults_do_not_override_the_configuration():
    sections = config_text.read(CONFIG + "[own]\nshell_type=unix\ntype=sftp")
    assert process.with_defaults(sections) == {
        "aws": {
            "type": "s3",
            "no_head": "true",
            "no_check_bucket": "true",
            "disable_checksum": "true",
        },
        "box": {"type": "sftp", "shell_type": "none", "disable_hashcheck": "true"},
        "vault": {"type": "crypt", "remote": "aws:b"},
        "own": {"type": "sftp", "shell_type": "unix", "disable_hashcheck": "true"},
    }
