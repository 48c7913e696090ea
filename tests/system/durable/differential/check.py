"""Check the program of one seed."""

from __future__ import annotations

import math
import re

from tessera.testing import World, temporary_store
from tests.system.durable.differential.data.check import check_data
from tests.system.durable.differential.durable_run import DurableRun
from tests.system.durable.differential.oracle import difference
from tests.system.durable.differential.programs import Program
from tests.system.durable.differential.sources import Disguise
from tests.system.durable.differential.verdicts import RIGHT, Verdict

DATA = 20_000  # from this seed on, the programs are those of the package `data`


def fault(program: Program, run: DurableRun) -> str | None:
    """Run the program, and return what is wrong with the run, if anything."""
    try:
        run.finish()
    except AssertionError as error:
        return str(error)
    if run.log.violations:
        return run.log.violations[0]
    if "restore the earlier code" in run.error:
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


def _judge(program: Program) -> tuple[Verdict, object]:
    """Run a program. Return the verdict, and what a disguise must not change."""
    world = World()
    with temporary_store(world) as store:
        run = DurableRun(program, store, world)
        summary = fault(program, run) or RIGHT
    source = program.source()
    lines = [
        f"deployments change: {program.change}",
        source[source.index("async def main") :],
        *run.log.lines,
        f"observed: {run.log.trace}",
        f"outcome: {run.error or run.result}",
    ]
    return Verdict(summary, "\n".join(lines)), (summary, run.result, run.log.trace)


def check(seed: int, disguise: Disguise) -> Verdict:
    """Check a program as it was generated, and that it ends the same way in disguise."""
    if seed >= DATA:
        return check_data(seed, disguise)
    verdict, outcome = _judge(Program(seed))
    if verdict.is_fault or not disguise:
        return verdict
    other, other_outcome = _judge(Program(seed, disguise))
    if outcome != other_outcome:
        return Verdict("in disguise, another outcome", "\n\n".join([*verdict, *other]))
    return verdict
