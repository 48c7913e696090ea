"""Decide whether a replay may use a recorded call: keep the record, run the call again, or stop the task.

A replay runs a task function again, and gives each call (a step or a wait) its recorded outcome. That may be
wrong if the call has changed, or if the step's changes to its inputs cannot be repeated. The task then stops
with `CodeChanged`, which lists *causes*. An operator's retry records a decision for them: "reuse" or "rerun".
"""

from __future__ import annotations

from functools import partial
from typing import Final, NoReturn

from tessera.durable.errors import EndOfHistory, Rerun
from tessera.durable.history.calls import THREAD, Call
from tessera.durable.history.entries import End, Entry
from tessera.durable.history.log import Record
from tessera.durable.history.replay import Replay
from tessera.durable.inputs import changed_texts
from tessera.durable.inputs.changes import Changes
from tessera.durable.inputs.comparison import ARGUMENTS, cause_of
from tessera.durable.running.execution import Execution

_UNREPEATABLE: Final = "step {!r} changed {}, and a replay cannot repeat that change"
_CHANGE_ADVICE: Final = "Return the data from the step, or create the object inside it"


# A call that differs from its record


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
    key_cause = f"key of {call.name}"
    if is_keyed:  # such as a payment, which only an operator may repeat
        decisions = execution.history.decisions
        may_rerun = decisions.by_cause.get(key_cause) == "rerun" and replaced.index < decisions.rerun_before
    else:
        is_namesake = replaced.name == call.name
        has_same_arguments = is_namesake and cause_of(call.name, ARGUMENTS) not in replay.differences(
            call, replaced
        )
        may_rerun = execution.replay.may_rerun(replaced, has_same_arguments=has_same_arguments)

    if may_rerun:
        replay.diverge(replaced)
        execution.emit(replaced.identity.key, replaced.name, None)
    elif is_placed:
        closest = replaced if is_keyed else replay.closest(call, replaced)
        causes = [*replay.differences(call, closest), *([key_cause] if is_keyed else [])]
        execution.note_mismatch(closest, call.describe_inputs())
        execution.changed(replay.describe_change(call, closest), "reuse", "rerun", causes=causes)
    else:
        execution.note_mismatch(replaced, call.describe_inputs() if replaced.name == call.name else None)
        execution.changed(replay.describe_change(call, replaced), "rerun")


def extend_decision(execution: Execution, step: Call) -> None:
    """If an operator has accepted a step's changed inputs, accept the same change in later steps.

    Otherwise a new id or a temporary directory would stop the task once for each step that gets it.
    """
    recorded = execution.history.decisions.reused_inputs.get(step.identity.key)
    if recorded and (current := step.describe_inputs()):
        with execution.history.lock:
            execution.history.accepted_texts |= changed_texts.between(current, recorded)


def run_again(execution: Execution, record: Record) -> NoReturn:
    """Withdraw a step's outcome, and replay the function without it."""
    if execution.policy.is_dry_run:
        execution.interrupt(EndOfHistory())
    assert record.end is not None
    execution.replay.diverge(record)
    execution.history.withdraw(record.end.bit)
    execution.emit(record.identity.key, record.name, None)
    execution.interrupt(Rerun())


# What a step did to its inputs, such as appending to a list


def repeat_changes(execution: Execution, step: Call, changes: Changes, entry: Entry) -> bool:
    """Repeat the changes. Return False if an operator has decided that the step must run again instead."""
    event = entry.event
    assert isinstance(event, End)
    if not (event.changes or event.lost or event.positions or event.settings):
        return True
    decisions = execution.history.decisions.by_cause
    causes = {label: cause_of(step.name, label) for label in event.lost or ()}
    if any(decisions.get(f"change of {cause}") == "rerun" for cause in (step.name, *causes.values())):
        return False
    is_alone = step.branch is execution.root and len(execution.labels) == 1
    apply = partial(changes.apply, entry, event, is_alone=is_alone)
    with execution.history.lock:
        if misfit := apply():
            execution.decision(
                _UNREPEATABLE.format(step.name, misfit), _CHANGE_ADVICE, f"change of {step.name}"
            )
        for label in changes.missing(entry, event):
            problem = _UNREPEATABLE.format(step.name, changes.name_of(label))
            execution.decision(problem, _CHANGE_ADVICE, f"change of {causes[label]}", causes[label])
        if step.branch.label.startswith(THREAD):
            execution.keep_changes_in_order(entry, apply)
    return True


def watch_changes(execution: Execution, step: Call, changes: Changes) -> None:
    """Start watching a step that is about to run. Stop if an interrupted try may have left its change."""
    changes.start()
    if label := changes.overlapped_input(step.after):
        problem = (
            f"step {step.name!r} did not finish, but what concurrent steps have recorded of "
            f"{changes.name_of(label)} may include its change, which would then count twice"
        )
        execution.decision(problem, _CHANGE_ADVICE, f"overlap in {cause_of(step.name, label)}")
