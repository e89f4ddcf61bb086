"""A slip in a remote that the keeper uses is an advisory, and blocks nothing."""

from __future__ import annotations

import pytest

from backup import keeper_files
from backup.remote import settings
from cluster.model import advisory
from cluster.model.advisory import Topic
from hook import advisories
from support import fake_unit, state_files


@pytest.mark.parametrize(("option", "count"), [("endpoint_url", 1), ("endpoint", 0)])
@pytest.mark.parametrize("file", ["REMOTE", "COPY"])
def test_ignored_option_is_pointed_out(tmp_path, monkeypatch, file, option, count):
    state_files.redirect(monkeypatch, tmp_path, keeper_files.REMOTE, keeper_files.COPY)
    config = f"[store]\ntype = s3\n{option} = https://s3.example\n"
    getattr(keeper_files, file).write(settings.from_config("store:bucket", config))
    node = fake_unit.create(tmp_path, options={"rclone-config": "secret:a"})
    found = advisory.rank(advisories.check_unit(node, ()))
    slips = [each.message for each in found if each.topic is Topic.SLIP]
    assert [option in each for each in slips] == [True] * count
