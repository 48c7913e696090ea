"""What a trial of the setup, the hooks and the check on the target branch has shown, and how to say it.

Why: docs/decisions/team.md#the-environment-is-verified
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec import Struct

START_ANYWAY: Final = "start changes"  # the action in the subject of a waiting change's question
AGREEMENT: Final = "Let changes land while these tests fail, if no other test does?"
REPAIR: Final = (
    "If the settings are the cause, read how the project is set up (README, CI files, Procfile, .envrc,"
    " .cursor/worktrees.json), and call propose_settings."
)


class Verification(Struct, frozen=True):
    """The outcome of one trial."""

    settings: str  # a digest of those that decide the outcome
    target: str
    commit: str
    finished_at: int  # in microseconds
    summary: str = ""  # such as "212 passed, 3 skipped"
    obstacle: str = ""  # why no change can land, unless it removes this failure
    test_count: int = 0
    failing: tuple[str, ...] = ()
    skipped: tuple[str, ...] = ()
    findings: tuple[str, ...] = ()  # sentences that name those tests
    output: str = ""  # the end of what the failing tests have printed
    causes: tuple[str, ...] = ()  # sentences on what the worktree lacks
    comparison: tuple[str, ...] = ()  # sentences on a run in the user's checkout
    only_in_worktree: tuple[str, ...] = ()  # the failing tests that pass in the user's checkout
    hosts: tuple[str, ...] = ()  # whose blocking seems to be the obstacle
    has_failed_setup: bool = False
    has_failed_hook: bool = False
    goes_ahead: bool = False  # the user lets changes start despite the obstacle

    @property
    def holds_changes(self) -> bool:
        """True if no agent may start a change."""
        return bool(self.obstacle) and not self.goes_ahead

    @property
    def is_clean(self) -> bool:
        """True if nothing has failed or was skipped."""
        return not (self.obstacle or self.findings)

    def describe(self) -> str:
        """Return the outcome, and its likely causes."""
        return "\n".join(self._lines())

    def _lines(self) -> Iterator[str]:
        if self.summary:
            fails = " fails after" if self.obstacle and not self.has_failed_hook else ":"
            yield f"The check on {self.target} ({self.commit[:12]}){fails} {self.summary}."
        yield from self.findings
        yield from filter(None, [self.obstacle])
        yield from self.comparison
        if self.causes:
            yield "Likely causes:"
            yield from (f"- {each}" for each in self.causes)
