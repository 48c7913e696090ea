"""Explain how to repair an agent program's login or balance, and close that report when it works."""

from __future__ import annotations

from typing import Final

from tessera.changes.names import TEAM_QUEUE
from tessera.core.failures.account_errors import AccountError
from tessera.repository import blockers
from tessera.repository.sandbox.sandbox import DENIAL_HINT
from tessera.worker import Context

_IN_SANDBOX: Final = (
    f"{DENIAL_HINT} With a cloud provider, a proxy or the macOS Keychain, follow the warning that `{{command}}`"
    " prints."
)


def repair_advice(error: AccountError, program: str, queue: str, *, is_sandboxed: bool) -> str:
    """Describe an error that waiting does not end. A lead's agents have the lead's environment."""
    has_lead = queue == TEAM_QUEUE
    lines = [error.advice(program, "the lead" if has_lead else "Tessera")]
    if is_sandboxed and error.kind == "login":
        lines.append(_IN_SANDBOX.format(command="tessera team" if has_lead else "tessera up"))
    if has_lead:
        lines.append("A fix can take two minutes to apply.")
    return "\n".join(lines)


def close_problem(context: Context) -> None:
    """Close the report that the task's agent program cannot work."""
    for asked in context.handover.questions:
        if asked.answered_at is None and blockers.kind_of(asked) is blockers.Kind.PROGRAM:
            blockers.withdraw(context.store, asked)
