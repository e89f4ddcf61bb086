"""The option `take-over` accepts URLs as people have them."""

from __future__ import annotations

import pytest

from hook.context.settings import SettingsError
from support import strict_options

BOTH = ("https://10.0.0.1:2379", "https://10.0.0.2:2379")


@pytest.mark.parametrize(
    ("text", "urls"),
    [
        (" ", ()),
        ("https://10.0.0.1:2379,https://10.0.0.2:2379", BOTH),
        ("10.0.0.2 10.0.0.1:2379", BOTH),
        ("HTTPS://10.0.0.1/,\r\n10.0.0.2, 10.0.0.1\r\n", BOTH),
        ('["10.0.0.1", "10.0.0.2"]', BOTH),
        ("fd00::1 [fd00::2]:4001", ("https://[fd00::1]:2379", "https://[fd00::2]:4001")),
        ("Etcd.example.com", ("https://etcd.example.com:2379",)),
    ],
)
def test_urls_are_normalized(text: str, urls: tuple[str, ...]):
    settings = strict_options.parse({"take-over": text})
    assert (settings.take_over, settings.policy.take_over) == (urls, bool(urls))


@pytest.mark.parametrize(
    "text", ["http://10.0.0.1:2379", "10.0.0.1,HTTP://10.0.0.2", "0.0.0.0", "a:99999", "a/health"]
)
def test_unusable_url_is_rejected(text: str):
    with pytest.raises(SettingsError, match="take-over"):
        strict_options.parse({"take-over": text})
