"""Decide about a call that differs from its record: keep the record, run the call, or stop the task."""

from __future__ import annotations

from typing import NoReturn

from tessera.durable.errors import EndOfHistory, Rerun
from tessera.durable.history.calls import Call
from tessera.durable.history.log import Record
from tessera.durable.history.replay import Replay
from tessera.durable.inputs.comparison import ARGUMENTS
from tessera.durable.inputs.run_state import cause_of
from tessera.durable.running.execution import Execution


def reuse_changed(execution: Execution, replay: Replay, call: Call) -> bool:
    """Give a changed call its record, if the task declares `reuse_changed`."""
    is_reused = execution.policy.on_change == "reuse" and replay.reuse(call)
    if is_reused:
        execution.note_reuse(call)
    return is_reused


def replace_record(execution: Execution, replay: Replay, call: Call, replaced: Record) -> None:
    """Let a call run in place of a recorded one if that is allowed, or else raise `CodeChanged`."""
    placed = replay.reusable(call)
    is_placed = bool(placed) and (replaced in placed or replaced.name == call.name)
    if is_placed:
        replaced = placed[0]  # the latest, if the call has run again before
    is_keyed = replaced in replay.keyed(call)
    key = f"key of {call.name}"
    if is_keyed:  # such as a payment, which only an operator may repeat
        decisions = execution.history.decisions
        may_rerun = decisions.by_cause.get(key) == "rerun" and replaced.index < decisions.rerun_before
    else:
        is_namesake = replaced.name == call.name
        is_same = is_namesake and cause_of(call.name, ARGUMENTS) not in replay.differences(call, replaced)
        may_rerun = execution.replay.may_rerun(replaced, has_same_arguments=is_same)

    if may_rerun:
        replay.diverge(replaced)
        execution.emit(replaced.identity.key, replaced.name, None)
    elif is_placed:
        closest = replaced if is_keyed else replay.closest(call, replaced)
        causes = [*replay.differences(call, closest), *([key] if is_keyed else [])]
        execution.note_mismatch(closest, call.describe_inputs())
        execution.changed(replay.describe_change(call, closest), "reuse", "rerun", causes=causes)
    else:
        execution.note_mismatch(replaced, call.describe_inputs() if replaced.name == call.name else None)
        execution.changed(replay.describe_change(call, replaced), "rerun")


def run_again(execution: Execution, record: Record) -> NoReturn:
    """Withdraw a step's outcome, and replay the function without it."""
    if execution.policy.is_dry_run:
        execution.interrupt(EndOfHistory())
    assert record.end is not None
    execution.replay.diverge(record)
    execution.history.withdraw_entry(record.end)
    execution.emit(record.identity.key, record.name, None)
    execution.interrupt(Rerun())
