"""Keep the environment's secrets out of a step's record, and put the same values back on a replay.

A step's result, exception and changes are recorded with a variable's name in place of its secret. If the
variable has changed since, the recorded value no longer exists, so the task stops. Once an operator has
accepted today's value, the record refers to that one, and a further change stops the task again.

Why: docs/decisions/replay.md#secrets-in-results
"""

from __future__ import annotations

import os
from typing import Any, Final, NoReturn

from tessera.durable.errors import CodeChanged
from tessera.durable.history.calls import Call
from tessera.durable.history.entries import Amended, End, Entry
from tessera.durable.running.execution import Execution
from tessera.durable.stored import credentials, fingerprints

_SET_ADVICE: Final = "Set it on all workers, and run `tessera retry {}`"
_RESTORE_ADVICE: Final = (
    "The earlier value is not stored. To continue with it, restore the variable, and run `tessera retry {}`"
)


def conceal(step: Call, event: End, output: Any) -> Any:
    """Replace the secrets in JSON with their variables' names. List those in the event."""
    output, names = credentials.conceal(output)
    event.secrets = _fingerprints(step, names) or None
    return output


def in_changes(step: Call, changes: list[Any] | str | None) -> dict[str, str]:
    """Return the fingerprints of the variables that a step's changes name."""
    return _fingerprints(step, changes[2:]) if isinstance(changes, list) else {}


def check(execution: Execution, step: Call, entry: Entry) -> None:
    """Stop the task unless each variable in a step's record has its recorded value, or an accepted one."""
    event = entry.event
    assert isinstance(event, End)
    if not event.secrets:
        return
    outdated = []
    for name, recorded in event.secrets.items():
        if name not in os.environ:
            advice = _SET_ADVICE.format(execution.held.lease.task_id)
            execution.changed(_problem(step, name, "is not set"), advice=advice)
        is_same = fingerprints.matches(name, recorded, step.run_state.salt)
        if not is_same and _cause(name, recorded) not in execution.history.decisions.by_cause:
            _stop(execution, step, name)
        if not is_same or fingerprints.is_partial(recorded):
            outdated.append(name)
    if outdated and not execution.policy.is_dry_run:
        execution.history.append(Amended(entry.key, event.changes, event.lost, _fingerprints(step, outdated)))


def _stop(execution: Execution, step: Call, name: str) -> NoReturn:
    """Stop for a changed variable. One decision covers every record that has an earlier value of it."""
    causes = set()
    for record in list(execution.history.records.values()):
        event = record.end.event if record.end else None
        if isinstance(event, End) and event.secrets and name in event.secrets:
            causes.add(_cause(name, event.secrets[name]))
    task_id = execution.held.lease.task_id
    problem = _problem(step, name, "has changed")
    advice = _RESTORE_ADVICE.format(task_id)
    execution.interrupt(CodeChanged(task_id, problem, ["substitute"], advice, sorted(causes)))


def _cause(name: str, recorded: str) -> str:
    return f"${name}" if fingerprints.is_partial(recorded) else f"${name} {recorded}"


def _problem(step: Call, name: str, state: str) -> str:
    return (
        f"the recorded outcome of step {step.name!r} contains the environment variable {name}, which {state}"
    )


def _fingerprints(step: Call, names: list[str]) -> dict[str, str]:
    return {name: fingerprints.of_variable(name, step.run_state.salt) for name in names}
