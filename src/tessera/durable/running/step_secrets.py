"""Record the names of the environment's secrets in a step's outcome, instead of their values."""

from __future__ import annotations

import os
from typing import Any

from tessera.durable.history.calls import Call
from tessera.durable.history.entries import Outcome, digest
from tessera.durable.inputs import environment
from tessera.durable.running.execution import Execution


def conceal_secrets(step: Call, event: Outcome, output: Any) -> Any:
    """Replace the secrets in JSON with their variables' names, and list those in the event."""
    output, names = environment.conceal(output)
    event.secrets = {name: _hash_of_variable(step, name) for name in names} or None
    return output


def reveal_secrets(execution: Execution, step: Call, event: Outcome, output: Any) -> Any:
    """Undo `conceal_secrets`. Stop if a variable is missing, or has changed although it may hold data."""
    for name, hashed in (event.secrets or {}).items():
        problem = f"the recorded outcome of step {step.name!r} contains the environment variable {name}"
        if name not in os.environ:
            advice = "Set it on all workers, and run `tessera retry`"
            execution.changed(f"{problem}, which is not set", advice=advice)
        cause = f"${name}"
        is_accepted = execution.policy.on_change == "reuse" or cause in execution.history.decisions.by_cause
        if hashed != _hash_of_variable(step, name) and not is_accepted:
            advice = "Restore it, and run `tessera retry`. Otherwise its new value takes its place"
            execution.changed(f"{problem}, which has changed", "reuse", advice=advice, causes=[cause])
    return environment.reveal(output, event.secrets or ())


def _hash_of_variable(step: Call, name: str) -> str:
    return digest(step.run_state.salt, environment.fixed_part(name))[:16]
