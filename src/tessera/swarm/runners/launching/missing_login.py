"""Report a login problem of an agent that a lead has started. Its environment is that of the lead."""

from __future__ import annotations

from typing import Final

from tessera.swarm import blockers
from tessera.worker import Context

NO_KEY: Final = "Missing environment variable:"  # begins an error of Codex
REJECTED: Final = (
    "{program} is not logged in, or its provider rejects its key. Start `{program}` by hand, and log in."
    " If it gets its key from an environment variable, quit the lead, export a valid key, and start the lead"
    " again. With a cloud provider, a proxy or the macOS Keychain, follow the warning that `tessera team`"
    " printed. A fix can take two minutes to apply."
)
UNSET: Final = (
    "{program} has no key, because the variable that `env_key` names in its config.toml is not set. Quit the"
    " lead, export that variable, and start the lead again. A fix can take two minutes to apply."
)


def resolve(context: Context) -> None:
    """Close the report that the task's agent program cannot start."""
    for asked in context.handover.questions:
        if asked.answered_at is None and blockers.kind_of(asked) is blockers.Kind.PROGRAM:
            blockers.withdraw(context.store, asked)
