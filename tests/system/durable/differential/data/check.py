"""Compare the durable runs of a program with its plain run, and with each other."""

from __future__ import annotations

from typing import Any

from tessera.core.names import STOP_MARK
from tessera.testing import World, temporary_store
from tests.system.durable.differential.data.programs import DataProgram
from tests.system.durable.differential.data.runs import DataRun, run_plain
from tests.system.durable.differential.sources import Disguise
from tests.system.durable.differential.verdicts import RIGHT, STOPPED, Verdict


def _difference(run: DataRun, result: Any, calls: set[str]) -> str | None:
    if run.service.violations:
        return run.service.violations[0]
    if run.error:
        return f"unexpected error: {run.error}"
    if run.result != result:
        return "wrong result"
    return None if run.service.done == calls else f"other calls: {sorted(run.service.done ^ calls)}"


def _summary(program: DataProgram, run: DataRun, difference: str | None) -> str:
    may_stop = (
        program.shares_changes
        or program.is_ambiguous
        or (program.is_volatile and "shuffled" in program.source)
    )
    # In a reordered loop, an unfinished step can also meet the record of one with other arguments.
    may_stop |= "shuffled(" in program.source
    if may_stop and STOP_MARK in run.error and not run.service.violations:
        return STOPPED
    return difference or RIGHT


def check_data(seed: int, disguise: Disguise) -> Verdict:
    """Check a program as it was generated, and then in disguise."""
    program, world = DataProgram(seed), World()
    result, calls = run_plain(program)

    def judge(run: DataRun) -> Verdict:
        run.finish()
        ends = [f"outcome: {run.error or run.result}", f"plain:   {result}"]
        summary = _summary(program, run, _difference(run, result, calls))
        return Verdict(summary, "\n".join([run.source, *run.service.lines, *ends]))

    with temporary_store(world) as store:
        verdict = judge(original := DataRun(program, Disguise.NONE, store, world))
        if verdict.is_fault or not disguise:
            return verdict
        other = judge(disguised := DataRun(program, disguise, store, world))
    if other.is_fault:
        return Verdict(f"in disguise, {other.summary}", other.details)
    # Whether threads overlap, and so whether a replay stops, differs between runs.
    if not program.has_threads and (verdict.summary, original.result) != (other.summary, disguised.result):
        return Verdict("in disguise, another outcome", "\n\n".join([*verdict, *other]))
    return verdict
