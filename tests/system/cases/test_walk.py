"""What must hold after any step of any walk through the verbs."""

from __future__ import annotations

import pytest

from tests.support.harness import StoreHarness
from tests.system.cases.races import rounds
from tests.system.cases.walk import Walk, must_hold


@pytest.mark.parametrize("seed", rounds(3, 20))
def test_q20_state_and_owner_never_part(harness: StoreHarness, seed: int) -> None:
    """Q20: after every step of a walk by chance, deaths included, a task is leased if and only if it has one
    lease, and whatever else the store says of itself agrees.
    """
    walk = Walk(harness, seed)
    for _ in rounds(150, 1_000):
        walk.step()
        must_hold(harness.path)
    assert {line.type for line in harness.log()} >= {"claimed", "submitted", "cancelled", "lease_lapsed"}
