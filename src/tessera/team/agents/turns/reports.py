"""How an agent reports its task's outcome: with the `report` tool, or with a marker in its final message."""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct

Outcome = Literal["done", "no_change", "need_input", "gave_up"]
ACCEPT: Final = "accept"  # a person's answer that replaces a missing report


class Report(Struct, frozen=True):
    """The outcome of a task according to its agent."""

    outcome: Outcome
    message: str = ""
    changes: str = ""  # the digest of the worktree's changes at the time of the report
    justification: str | None = None  # for changes that the gates would hold back

    @property
    def is_success(self) -> bool:
        """True if the agent considers the task finished."""
        return self.outcome in ("done", "no_change")


