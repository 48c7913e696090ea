"""The adaptive concurrency limit for claims, tested by simulation."""

from __future__ import annotations

import random
from collections.abc import Callable

import pytest

from tessera.server.throttling import (
    CONCURRENT_CLAIMS,
    CONCURRENT_CLAIMS_MAX,
    CONCURRENT_CLAIMS_MIN,
    AdmissionLimit,
)
from tests.server.simulated_engine import SECOND, Measurements, SimulatedEngine

MS = 1_000


def disk(sync_us: int, spread: float = 0.15) -> Callable[[int], int]:
    """Return a disk with reproducible sync times around the given duration."""
    chance = random.Random(7)
    return lambda now_us: int(sync_us * chance.lognormvariate(0, spread))


def simulate_load(sync_us: int, fixed: int | None = None, seconds: int = 10) -> Measurements:
    """Simulate 500 continuously claiming connections plus heartbeats, after a four-second warm-up."""
    engine = SimulatedEngine(disk(sync_us), fixed)
    engine.claimers("k", 500)
    engine.beats(20 * MS)
    begun = engine.run(4 * SECOND)
    begun.beats_us.clear()
    begun.claims.clear()
    return engine.run(seconds * SECOND)


def rate(measured: Measurements) -> int:
    """Return the claim throughput."""
    return sum(measured.claims.values())


@pytest.mark.costly
@pytest.mark.parametrize("sync_ms", [20, 50])
def test_the_limit_converges_near_the_best_throughput(sync_ms: int) -> None:
    """On slow disks, the limit is stable and reaches 90% of the best fixed limit's throughput.

    Heartbeat p99 stays within three times its idle value.
    """
    idle = SimulatedEngine(disk(sync_ms * MS))
    idle.beats(50 * MS)
    alone = idle.run(12 * SECOND).beat_ms(0.99)
    best = max(rate(simulate_load(sync_ms * MS, fixed)) for fixed in (16, 64, 500))

    measured = simulate_load(sync_ms * MS)

    assert rate(measured) >= 0.9 * best
    assert measured.beat_ms(0.99) <= 3 * alone
    limits = measured.limit_between(5, 10)
    assert max(limits) <= 1.5 * min(limits)


@pytest.mark.costly
@pytest.mark.parametrize(("first_ms", "then_ms"), [(1, 20), (20, 1)])
def test_the_limit_adapts_to_disk_speed(first_ms: int, then_ms: int) -> None:
    """Three seconds after the disk's speed changes twentyfold, throughput is 90% of its steady state."""
    first = disk(first_ms * MS)
    then = disk(then_ms * MS)
    engine = SimulatedEngine(lambda now_us: (first if now_us < 5 * SECOND else then)(now_us))
    engine.claimers("k", 500)
    before = rate(engine.run(8 * SECOND))
    known = SimulatedEngine(disk(then_ms * MS))
    known.claimers("k", 500)
    warm = rate(known.run(5 * SECOND))

    assert rate(engine.run(12 * SECOND)) - before >= 0.9 * (rate(known.run(9 * SECOND)) - warm)


def test_throughput_recovers_after_a_stall() -> None:
    """Throughput recovers within two seconds after a sync stalls for three."""
    usual = disk(5 * MS)
    hung: list[int] = []

    def sync(now_us: int) -> int:
        if now_us > 5 * SECOND and not hung:
            hung.append(now_us)
            return 3 * SECOND
        return usual(now_us)

    engine = SimulatedEngine(sync)
    engine.claimers("k", 500)
    at = [rate(engine.run(second * SECOND)) for second in (2, 4, 10, 12)]

    assert hung
    assert at[3] - at[2] >= 0.9 * (at[1] - at[0])


@pytest.mark.costly
@pytest.mark.parametrize(("many", "few"), [(450, 50), (490, 10)])
def test_keys_get_a_fair_share(many: int, few: int) -> None:
    """A key with few connections gets an equal share, or goes first if it cannot use that much."""
    engine = SimulatedEngine(disk(5 * MS))
    engine.claimers("many", many)
    engine.claimers("few", few)
    measured = engine.run(8 * SECOND)

    each = measured.claims["few"] / few, measured.claims["many"] / many
    assert each[0] >= 4 * each[1]
    if few == 50:
        assert measured.claims["few"] >= 0.9 * measured.claims["many"]


def test_light_load_is_never_queued() -> None:
    """A few connections never queue, and the limit resets after one idle second."""
    engine = SimulatedEngine(disk(20 * MS))
    engine.claimers("k", CONCURRENT_CLAIMS_MIN, until_us=3 * SECOND)
    measured = engine.run(4 * SECOND)
    assert max(measured.waits_us) <= 2 * MS  # waits for the CPU only, never for admission

    engine.claimers("k", 500, from_us=4 * SECOND, until_us=7 * SECOND)
    engine.run(9 * SECOND)
    last = measured.limits[-1][0]
    assert engine.admission.limit(last + SECOND // 2) > CONCURRENT_CLAIMS
    assert engine.admission.limit(last + 2 * SECOND) == CONCURRENT_CLAIMS
    assert engine.admission.took_us == 0


def test_the_limit_stays_within_its_bounds() -> None:
    """Very slow claims drive the limit to its minimum, and very fast ones to its maximum."""
    slow = AdmissionLimit()
    quick = AdmissionLimit()
    now = 0
    for _ in range(5_000):
        now += 1_000
        slow.record(now, 50_000, 1_000, True)
        quick.record(now, 1_000, 1_000, True)

    assert slow.limit(now) == CONCURRENT_CLAIMS_MIN
    assert quick.limit(now) == CONCURRENT_CLAIMS_MAX


@pytest.mark.parametrize(("sync_us", "crowded"), [(0, True), (1_000, False)])
def test_the_limit_is_unchanged_without_queued_claims(sync_us: int, crowded: bool) -> None:
    """The limit does not change without queued claims or without a known sync time."""
    admission = AdmissionLimit()
    for now in range(0, 5 * SECOND, MS):
        admission.record(now, 50_000, sync_us, crowded)

    assert admission.limit(5 * SECOND) == CONCURRENT_CLAIMS


def test_the_retry_delay_is_bounded() -> None:
    """The retry delay is a whole number of seconds from 1 to 30, and 1 without data."""
    admission = AdmissionLimit()
    assert admission.wait_seconds(10_000) == 1
    for now in range(0, 2 * SECOND, 10 * MS):  # 24 concurrent claims of 0.5 s each: 48 per second
        admission.record(now + SECOND, SECOND // 2, 1_000, False)
    assert [admission.wait_seconds(claims) for claims in (0, 40, 100, 100_000)] == [1, 1, 3, 30]
