"""Grouping keys, and the two forecasts of `usage`."""

from __future__ import annotations

import pytest

from commands.diagnostics import usage
from etcd.usage import forecast, tally, trend
from etcd.usage.forecast import Forecast, SizeLimits
from etcd.usage.tally import PrefixUsage


@pytest.mark.parametrize(
    ("key", "prefix", "depth", "group"),
    [
        (b"/registry/pods/default/web", b"", 2, b"/registry/pods/"),
        (b"/registry/pods/default/web", b"", 9, b"/registry/pods/default/"),
        (b"/registry/pods/default/web", b"/registry", 1, b"/registry/pods/"),
        (b"/registry/pods/default/web", b"/reg", 1, b"/registry/"),
        (b"app/config", b"", 2, b"app/"),
        (b"user:17", b"", 2, b"user:"),
        (b"/job17", b"", 2, b"/job"),
        (b"/app/", b"/app/", 2, b"/app/"),
        (b"\x01\x02", b"", 2, b""),
    ],
)
def test_key_is_grouped_by_prefix_and_depth(key, prefix, depth, group):
    assert tally.group_of(key, prefix, depth) == group


def predict(written: int, grown: int, limits: SizeLimits) -> Forecast:
    """Return the forecast for 1000 bytes of keys and a sample of one second and one revision."""
    total = PrefixUsage(b"", live_bytes=1000, written_bytes=written, grown_bytes=grown)
    return forecast.from_sample(total, 1.0, 1, 1000, limits)


@pytest.mark.parametrize(
    ("written", "grown", "options", "expected"),
    [
        (0, 0, (), Forecast(None)),
        (10, 0, (), Forecast(10_000, by_history=True)),
        (10, 10, (), Forecast(10_000)),
        (10, 0, ("periodic", "5m"), Forecast(None)),
        (10, -10, ("periodic", "1"), Forecast(None)),
        (10, 0, ("periodic", "24"), Forecast(10_000, by_history=True)),
        (10, 1, ("periodic", "5m"), Forecast(94_600)),
        (10, 0, ("revision", "1000"), Forecast(None)),
        (10, 0, ("revision", "100000"), Forecast(10_000, by_history=True)),
    ],
)
def test_forecast_accounts_for_compaction(written, grown, options, expected):
    assert predict(written, grown, SizeLimits(101_000, *options)) == expected


def test_history_that_the_charm_discards_fills_nothing():
    limits = SizeLimits(101_000, cleans_up=True)
    assert predict(10, 0, limits) == Forecast(None)
    assert predict(10, 1, limits) == Forecast(100_000)
    assert predict(10, 0, SizeLimits(101_000, "periodic", "24h", True)).seconds == 10_000
    mostly_history = PrefixUsage(b"", live_bytes=1000, history_bytes=9000)
    assert forecast.from_trend(mostly_history, 10.0, 10_000, limits) == 100_000
    assert forecast.from_trend(mostly_history, 10.0, 10_000, SizeLimits(101_000)) == 9100


def test_forecast_is_zero_above_the_quota():
    assert predict(10, 10, SizeLimits(500)).seconds == 0


def test_trend_covers_one_day_of_one_cluster(tmp_path):
    path = tmp_path / "sizes"
    path.write_text("damaged")
    trend.record(7, 0, 0, path)
    assert trend.estimate(7, 0, path) is None
    for hour in range(1, 49):
        trend.record(7, hour * 7200, hour * 3600, path)
    found = trend.estimate(7, 48 * 3600, path)
    assert found and (found.rate, found.seconds) == (pytest.approx(2), 86400)
    assert len(path.read_text().splitlines()) == 25
    assert trend.estimate(8, 48 * 3600, path) is None


@pytest.mark.parametrize(
    ("text", "seconds"), [("30", 30), (" 2 MIN", 120), ("1M", 60), ("off", 0)]
)
def test_sample_accepts_usual_spellings(text, seconds):
    assert usage.UsageRequest(sample=text).sample_seconds() == seconds


@pytest.mark.parametrize(
    "given",
    [{"sample": "soon"}, {"sample": "1h"}, {"sort": "writes", "sample": "0"}],
)
def test_usage_rejects_bad_parameters_first(given, tmp_path):
    with pytest.raises(usage.RequestError):
        usage.run(pytest.fail, tmp_path, usage.Sources(pytest.fail), usage.UsageRequest(**given))
