"""Check generated programs. TESSERA_SEED=N checks only that one, and TESSERA_LONG=1 checks 11,000."""

from __future__ import annotations

import os

import pytest

from tests.support.long_runs import LONG, slow_after
from tests.system.durable.differential.check import DATA, check
from tests.system.durable.differential.programs import APPLICATIONS
from tests.system.durable.differential.sources import Disguise

# Seeds with rare combinations, such as a timeout that ties with a result, or a failure under a semaphore.
RARE = [160, 171, 252, 353, 501, 552, 751, 929, 957, 1147, 1444, 1675, 1704, 2362, 3554, 4280, 4824, 4991]
# For example, a crash between overlapping steps that change one counter.
RARE_DATA = [20093, 20111, 20120, 20142, 20957]
SEEDS = [*range(5000)] if LONG else [*slow_after(20, range(55)), *RARE]
SEEDS += slow_after(10, range(APPLICATIONS, APPLICATIONS + (1000 if LONG else 20)))
SEEDS += range(DATA, DATA + 5000) if LONG else [*slow_after(30, range(DATA, DATA + 70)), *RARE_DATA]
if "TESSERA_SEED" in os.environ:
    SEEDS = [int(os.environ["TESSERA_SEED"])]


@pytest.mark.costly
@pytest.mark.parametrize("seed", SEEDS)
def test_a_program_behaves_as_under_plain_asyncio(seed: int) -> None:
    """Misleading names and a missing source file make no difference either."""
    verdict = check(seed, Disguise.BOTH if seed >= DATA or seed % 8 == 0 else Disguise.NONE)

    if verdict.is_fault:
        pytest.fail(f"TESSERA_SEED={seed}: {verdict.summary}\n{verdict.details}", pytrace=False)
