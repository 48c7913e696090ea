"""Judge the CI jobs of a commit by the branch's rules.

A job is *essential* if the rules require it, or if they require no job at all. Any other job is optional.

An essential job that fails on the pull request is the agent's to fix, unless it also fails on the target
branch. Then the failure is *inherited*. *Doubts* are problems that the rules allow, but that a person must
confirm.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from fnmatch import fnmatchcase
from typing import Final

from msgspec import Struct

from tessera.core.text.safe_text import shortened
from tessera.repository.forges.model import Check, Rules

FAILED: Final = "CI has failed"
NAMES_MAX: Final = 3
NAME_CHARS_MAX: Final = 80
REASON_CHARS_MAX: Final = 200
_ENDINGS: Final = {
    "failed": "failed",
    "cancelled": "got cancelled",
    "not started": "never started",
    "held": "cannot run without an approval",
}


class Problem(Struct, frozen=True):
    """Something that keeps a pull request from being merged, and does not go away by waiting."""

    text: str  # a clause, such as "the job `lint` failed"
    kind: str = ""  # set if an agent can fix it; each kind goes to the agent once per commit
    details: str = ""  # for the agent
    is_waivable: bool = False  # a person may have the pull request merged nevertheless
    occasion: str = ""  # distinguishes problems with the same text

    @property
    def key(self) -> str:
        """The name under which a person's acceptance is recorded."""
        return self.text + self.occasion


class Target(Struct, frozen=True):
    """The target branch's results for the essential jobs that have failed on a pull request."""

    name: str = ""
    failed: tuple[str, ...] = ()
    pending: tuple[str, ...] = ()
    is_repaired: bool = False  # a job no longer fails there, and the pull request lacks the repair
    poll_seconds: float = 0  # when to read these results again

    @property
    def advice(self) -> str:
        """What an agent needs to know about the failures, or an empty string."""
        if not self.failed:
            return ""
        return (
            f"On {self.name}, {named(self.failed)} also failed without your change."
            " Fix that only if your task or a person asks for it."
        )


class Jobs:
    """The CI jobs of one commit, without those that the settings ignore."""

    def __init__(self, checks: Sequence[Check], rules: Rules, ignored: Sequence[str]) -> None:
        self.target = Target()
        self._has_rules = bool(rules.required_checks)
        self._essential: list[Check] = []
        self._optional: list[Check] = []
        for check in checks:
            if any(rules.matches(required, check.name) for required in rules.required_checks):
                self._essential.append(check)
            elif not any(name == check.name or fnmatchcase(check.name, name) for name in ignored):
                (self._optional if self._has_rules else self._essential).append(check)
        self.all = [*self._essential, *self._optional]
        self.missing = [
            required
            for required in rules.required_checks
            if not any(rules.matches(required, check.name) for check in checks)
        ]

    def having(self, state: str) -> list[Check]:
        """Return the jobs in `state`, essential ones first."""
        return [check for check in self.all if check.state == state]

    def failure(self) -> Problem | None:
        """Return the failure of essential jobs, which is for an agent to fix."""
        return self._failure_of(self.own_failures())

    def inherited(self) -> Problem | None:
        """Return the failure of the essential jobs that also fail on the target."""
        return self._failure_of(self.target.failed)

    def own_failures(self) -> list[str]:
        """Return the names of the essential jobs that have failed, apart from those that the target fails."""
        failed = (check.name for check in self._essential if check.state == "failed")
        return [name for name in failed if name not in self.target.failed]

    def _failure_of(self, failed: Sequence[str]) -> Problem | None:
        if failed:
            return Problem(f"{named(failed)} failed", FAILED, is_waivable=not self._has_rules)
        return None

    def stopped(self) -> Iterator[Problem]:
        """Yield the problems of essential jobs that have no result. An agent cannot fix these."""
        yield from _problems(self._essential, "", "failed", is_waivable=not self._has_rules)

    def doubts(self) -> Iterator[Problem]:
        """Yield the reasons for which a person must confirm a merge that the rules allow."""
        yield from _problems(self._optional, "optional ", "held", is_waivable=True)
        if self.all and self.all == self.having("skipped"):
            yield Problem("every CI job was skipped", is_waivable=True)


def named(names: Sequence[str], adjective: str = "") -> str:
    """Return a phrase such as "the jobs `lint`, `test` and 2 more"."""
    shown = ", ".join(f"`{shortened(name, NAME_CHARS_MAX)}`" for name in sorted(names)[:NAMES_MAX])
    more = f" and {len(names) - NAMES_MAX} more" if len(names) > NAMES_MAX else ""
    return f"the {adjective}job{'' if len(names) == 1 else 's'} {shown}{more}"


def _problems(
    checks: Sequence[Check], adjective: str, ignored_state: str, *, is_waivable: bool
) -> Iterator[Problem]:
    """Yield a problem for each state of `_ENDINGS` that a job is in, apart from `ignored_state`."""
    for state, ending in _ENDINGS.items():
        if state != ignored_state and (jobs := [check for check in checks if check.state == state]):
            text = f"{named([check.name for check in jobs], adjective)} {ending}"
            if state == "not started" and jobs[0].summary:
                text += f" ({shortened(jobs[0].summary, REASON_CHARS_MAX)})"
            yield Problem(text, is_waivable=is_waivable)
