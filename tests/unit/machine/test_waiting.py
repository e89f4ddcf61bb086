"""Polling with `wait_until`, and `Backoff`."""

from __future__ import annotations

import pytest

from machine import waiting


class Clock:
    def __init__(self) -> None:
        self.now = 0.0

    def monotonic(self) -> float:
        return self.now

    def sleep(self, seconds: float) -> None:
        self.now += seconds


@pytest.fixture
def clock(monkeypatch: pytest.MonkeyPatch) -> Clock:
    fake = Clock()
    monkeypatch.setattr(waiting, "time", fake)
    return fake


def test_wait_returns_first_true_result(clock):
    results = iter([None, "", "ready", "later"])
    assert waiting.wait_until(lambda: next(results), 10, interval=2) == "ready"
    assert clock.now == 4


def test_timeout_returns_last_result(clock):
    assert waiting.wait_until(lambda: 0, 3, interval=1) == 0
    assert clock.now == 3


@pytest.mark.parametrize("timeout", [0, -1])
def test_zero_timeout_checks_once(clock, timeout):
    calls = []
    assert waiting.wait_until(lambda: calls.append(1), timeout) is None
    assert (calls, clock.now) == ([1], 0)


def test_backoff_doubles_up_to_its_maximum_until_reset():
    backoff = waiting.Backoff(2, 10)
    assert [backoff.next_delay() for _ in range(5)] == [2, 4, 8, 10, 10]
    backoff.reset()
    assert backoff.next_delay() == 2


def test_backoff_survives_years_of_failures():
    assert waiting.Backoff(1, 30).delay_after(10**7) == 30


def test_duty_cycle_rests_only_while_rounds_stay_slow():
    duty = waiting.DutyCycle()
    assert [duty.rest_after(seconds) for seconds in (1, 90, 1, 40, 50)] == [0, 1, 1, 1, 40]
