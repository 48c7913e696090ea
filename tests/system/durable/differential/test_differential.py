"""Check generated programs. TESSERA_SEED=N checks only that one, and TESSERA_LONG=1 checks 6,000."""

from __future__ import annotations

import math
import os
import re

import pytest

from tessera.testing import World, temporary_store
from tests.support.long_runs import LONG
from tests.system.durable.differential.durable_run import DurableRun
from tests.system.durable.differential.oracle import difference
from tests.system.durable.differential.programs import APPLICATIONS, Program

# Seeds with rare combinations, such as a timeout that ties with a result, or a failure under a semaphore.
RARE = [160, 171, 252, 353, 501, 552, 751, 929, 957, 1147, 1444, 1675, 1704, 2362, 3554, 4280, 4824, 4991]
SEEDS = [*range(5000)] if LONG else [*range(110), *RARE]
SEEDS += range(APPLICATIONS, APPLICATIONS + (1000 if LONG else 40))
if "TESSERA_SEED" in os.environ:
    SEEDS = [int(os.environ["TESSERA_SEED"])]


def fault(program: Program, run: DurableRun) -> str | None:
    """Run the program, and return what is wrong with the run, if anything."""
    try:
        run.finish()
    except AssertionError as error:
        return str(error)
    if run.log.violations:
        return run.log.violations[0]
    if "Either the code has changed" in run.error:
        if run.log.has_lost_shared_failure and not program.is_sequential:
            return None  # a known limit: Tessera cannot see what branches pass through shared variables
        return None if run.is_changed and program.change != "rerun" else "needless CodeChanged"
    if run.error and not re.search("ConnectionError|ExceptionGroup|CancelledError", run.error):
        return "unexpected error"
    if run.is_changed and program.change != "prompt":
        return None  # the run mixes two programs, so only the rules of the effect log apply
    for label, effects in run.log.effects.items():
        if len({effect.key for effect in effects}) > 1 and not run.is_changed:
            return f"unstable idempotency key: {label}"
    failed = run.log.failures()
    is_only_failure = len(failed) == 1 and not failed[0].text.startswith("child")
    if run.error and is_only_failure and program.is_sequential and run.punctual_until == math.inf:
        return "no retry"
    if program.is_application and not run.is_changed and (found := run.stream_fault()):
        return found
    return difference(program, run)


def report(seed: int) -> str | None:
    """Check one seed. If it fails, return the fault, the task function and the log."""
    program, world = Program(seed), World()
    with temporary_store(world) as store:
        run = DurableRun(program, store, world)
        if (found := fault(program, run)) is None:
            return None
    source = program.source()
    return "\n".join(
        [
            f"TESSERA_SEED={seed} (deployments change: {program.change}): {found}",
            source[source.index("async def main") :],
            *run.log.lines,
            f"observed: {run.log.trace}",
            f"outcome: {run.error or run.result}",
        ]
    )


@pytest.mark.parametrize("seed", SEEDS)
def test_a_program_behaves_as_under_plain_asyncio(seed: int) -> None:
    if failure := report(seed):
        pytest.fail(failure, pytrace=False)
