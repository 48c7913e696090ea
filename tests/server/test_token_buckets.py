"""Token buckets."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from tessera.core.limits import SECOND_US
from tessera.server.throttling import BUCKETS_MAX, Buckets


def test_a_burst_is_followed_by_the_steady_rate() -> None:
    """A full bucket allows a burst, then one token per interval, and reports the wait."""
    buckets = Buckets(3, 2)

    assert [buckets.take("a", 0) for _ in range(4)] == [None, None, None, 2]
    assert buckets.take("b", 0) is None
    assert buckets.take("a", SECOND_US) == 1
    assert buckets.take("a", 2 * SECOND_US) is None
    assert buckets.take("a", 2 * SECOND_US) == 2


def test_a_bucket_never_exceeds_its_size() -> None:
    """A bucket never exceeds its size, and loses nothing if the clock goes back."""
    buckets = Buckets(2, 1)
    buckets.take("a", 0)

    assert [buckets.take("a", 10**12) for _ in range(3)] == [None, None, 1]
    assert buckets.take("a", 0) == 1


@given(st.lists(st.integers(0, 5 * SECOND_US), max_size=200))
def test_no_pattern_gets_more_than_the_rate(pauses: list[int]) -> None:
    """No pattern of attempts gets more than the size plus the refills."""
    buckets = Buckets(5, 1)
    now = 0
    taken = 0
    for pause in pauses:
        now += pause
        taken += buckets.take("a", now) is None

    assert taken <= 5 + now / SECOND_US


def test_the_least_recently_used_bucket_is_evicted() -> None:
    """Beyond the limit, the least recently used bucket is evicted and so refilled."""
    buckets = Buckets(1, 1_000)
    for number in range(BUCKETS_MAX + 1):
        assert buckets.take(str(number), 0) is None

    assert buckets.take("0", 0) is None
    assert buckets.take(str(BUCKETS_MAX), 0) is not None
