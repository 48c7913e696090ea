"""Exponential backoff with a cap and jitter."""

from __future__ import annotations

import itertools
import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.queue.models import BACKOFF_SECONDS_MAX
from tessera.queue.state.transitions import backoff_seconds, backoff_us
from tests.support.sample_rows import SECOND, a_queue

EXTREMES = list(itertools.product([0, 1e-9, 1, 1e308], [0, 1, 1e308], [1, 2, 20, 63, 64, 1023, 1024, 10**6]))


@pytest.mark.parametrize(
    ("failures", "ceiling"),
    [(1, 30), (2, 60), (3, 120), (4, 240), (5, 480), (6, 900), (7, 900), (20, 900), (10**6, 900)],
)
def test_the_specified_ceilings(failures: int, ceiling: float) -> None:
    """With the default settings the ceilings are 30, 60, 120, 240, 480 and then 900 seconds."""
    assert backoff_seconds(30, 900, failures, 1.0) == ceiling
    assert backoff_seconds(30, 900, failures, 0.5) == ceiling / 2


@pytest.mark.parametrize(("base", "cap", "failures"), EXTREMES)
@pytest.mark.parametrize("u", [0.5, 0.75, 1.0])
def test_no_extreme_overflows(base: float, cap: float, failures: int, u: float) -> None:
    """For any base, cap or failure count, the delay is finite and between half the ceiling and the
    ceiling.
    """
    delay = backoff_seconds(base, cap, failures, u)
    try:
        ceiling = min(cap, math.ldexp(base, failures - 1))
    except OverflowError:
        ceiling = cap
    assert math.isfinite(delay)
    assert 0 <= ceiling * 0.5 <= delay <= ceiling <= cap


@given(
    base=st.integers(0, BACKOFF_SECONDS_MAX),
    cap=st.integers(0, BACKOFF_SECONDS_MAX),
    failures=st.integers(1, 10**6),
    u=st.floats(0.5, 1.0),
)
def test_in_microseconds(base: int, cap: int, failures: int, u: float) -> None:
    """For any valid queue settings, the delay is a whole number of microseconds within its bounds."""
    queue = a_queue(backoff_base_seconds=base, backoff_cap_seconds=cap)
    delay = backoff_us(queue, failures, u)
    ceiling = min(cap, base * 2 ** min(failures - 1, 64)) * SECOND
    assert isinstance(delay, int)
    assert ceiling // 2 - 1 <= delay <= ceiling


def test_more_failures_never_wait_less() -> None:
    """With the same random factor, the delay never decreases as failures increase."""
    delays = [backoff_us(a_queue(), failures, 0.7) for failures in range(1, 30)]
    assert delays == sorted(delays)


@pytest.mark.parametrize(("base", "cap"), [(0, 0), (0, 900), (30, 0)])
def test_no_delay_at_all(base: int, cap: int) -> None:
    """A base or cap of zero means an immediate retry."""
    for failures in (1, 20, 1_000):
        assert backoff_us(a_queue(backoff_base_seconds=base, backoff_cap_seconds=cap), failures, 1.0) == 0
