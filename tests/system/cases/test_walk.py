"""Invariants that hold after every step of a random sequence of operations."""

from __future__ import annotations

import pytest

from tests.support.harness import StoreHarness
from tests.system.cases.races import rounds
from tests.system.cases.random_walk import RandomWalk, assert_invariants


@pytest.mark.costly
@pytest.mark.parametrize("seed", rounds(3, 20))
def test_q20_state_and_lease_always_agree(harness: StoreHarness, seed: int) -> None:
    """Q20: after every random operation or crash, a task is leased if and only if it has a lease.

    The store's other invariants hold too.
    """
    walk = RandomWalk(harness, seed)
    for _ in rounds(150, 1_000):
        walk.step()
        assert_invariants(harness.path)
    assert {event.type for event in harness.log()} >= {"claimed", "submitted", "cancelled", "lease_lapsed"}
