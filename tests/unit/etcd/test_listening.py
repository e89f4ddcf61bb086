"""Which URL serves a member's HTTP pages."""

from __future__ import annotations

import pytest

from etcd import listening
from support import state_files

OWN, LOOPBACK, OTHER = "https://[fd00::1]:2379", "https://127.0.0.1:2379", "https://10.0.0.2:2379"
CLIENT_LINE = f'listen-client-urls: "{OWN},{LOOPBACK}"\n'
HTTP_LINE = 'listen-client-http-urls: "https://[fd00::1]:2382,https://127.0.0.1:2382"\n'


@pytest.fixture(autouse=True)
def machine(monkeypatch, tmp_path):
    monkeypatch.setattr(listening, "RUNNING", tmp_path / "listening")
    state_files.redirect(monkeypatch, tmp_path, listening.HTTP_URLS)


def test_own_member_is_found_without_a_hook():
    listening.RUNNING.write_text(CLIENT_LINE + HTTP_LINE)
    assert listening.find_http_url(OWN) == "https://[fd00::1]:2382"
    assert listening.find_http_url(LOOPBACK) == "https://127.0.0.1:2382"


def test_running_member_overrules_an_outdated_record():
    listening.record_http_urls({OWN: "https://[fd00::1]:2382"})
    listening.RUNNING.write_text(CLIENT_LINE)
    assert listening.find_http_url(OWN) == OWN


def test_members_differ_during_a_rollout():
    listening.RUNNING.write_text(CLIENT_LINE + HTTP_LINE)
    assert listening.find_http_url(OTHER) == OTHER
    listening.record_http_urls({OTHER: "https://10.0.0.2:4000"})
    assert listening.find_http_url(OTHER) == "https://10.0.0.2:4000"
    listening.record_http_urls({})
    assert listening.find_http_url(OTHER) == OTHER and not listening.HTTP_URLS.exists()


def test_temporary_etcd_is_not_mistaken_for_the_member():
    listening.RUNNING.write_text(CLIENT_LINE + HTTP_LINE)
    assert listening.find_http_url("https://127.0.0.1:40001") == "https://127.0.0.1:40001"
