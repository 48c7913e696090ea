"""Repeat what a recorded step did to its inputs, such as appending to a list, or else stop the replay."""

from __future__ import annotations

from functools import partial
from typing import Final

from tessera.durable.history.branches import THREAD
from tessera.durable.history.calls import Call
from tessera.durable.history.entries import End, Entry
from tessera.durable.inputs.changes import Changes
from tessera.durable.inputs.run_state import cause_of
from tessera.durable.running.execution import Execution

_PROBLEM: Final = "step {!r} changed {}, and a replay cannot repeat that change"
_ADVICE: Final = "Return the data from the step, or create the object inside it"


def repeat_changes(execution: Execution, step: Call, changes: Changes, entry: Entry) -> bool:
    """Repeat the changes. Return False if an operator has decided that the step must run again instead."""
    event = entry.event
    assert isinstance(event, End)
    if not (event.changes or event.lost or event.positions):
        return True
    decisions = execution.history.decisions.by_cause
    causes = {label: cause_of(step.name, label) for label in event.lost or ()}
    if any(decisions.get(f"change of {each}") == "rerun" for each in (step.name, *causes.values())):
        return False
    is_alone = step.branch is execution.root and len(execution.labels) == 1
    apply = partial(changes.apply, entry, event, is_alone=is_alone)
    with execution.history.lock:
        if misfit := apply():
            execution.decision(_PROBLEM.format(step.name, misfit), _ADVICE, f"change of {step.name}")
        for label in changes.missing(entry, event):
            problem = _PROBLEM.format(step.name, changes.name_of(label))
            execution.decision(problem, _ADVICE, f"change of {causes[label]}", causes[label])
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
        execution.decision(problem, _ADVICE, f"overlap in {cause_of(step.name, label)}")
