"""Decide what the merge queue does next, from its checks and conflicts. This module has no side effects.

`Schedule` is an immutable state machine: `next` returns an action, and the other methods record its result.
The *check* is the project's test command, and the *target* is the branch into which the others are merged. If
a batch fails the check, it is bisected. If the target itself fails, the waiting branches are tried alone and
together, in case they fix it. Separately, `ahead_of` orders the branches that have conflicts to resolve.

Why: docs/decisions/coding-agents.md#the-merge-queue
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from typing import Final, Generic, Self, TypeVar

# A failure may be caused by an outage, so checks are repeated while the target fails.
PAUSE_SECONDS_MIN: Final = 10.0
PAUSE_SECONDS_MAX: Final = 1_800.0
Failure = TypeVar("Failure")


class Action(Enum):
    """What to do with some branches."""

    TRY = auto()  # merge and check them, and land them if they pass
    CHECK_TARGET = auto()  # on its own, while they wait
    RECALL = auto()  # bring them back into the queue
    BLAME = auto()  # the branch leaves the queue: it is sent back, or blocked if the target fails too


@dataclass(frozen=True, order=True)
class Place:
    """A branch's place in the line for repairs, from its first conflict or wait until it lands."""

    joined_at: int
    task_id: str
    title: str = ""
    conflicts: frozenset[int] = frozenset()  # hashes of file names
    files: frozenset[int] = frozenset()  # all that it changes
    attempts: str = ""  # shared by competing attempts, of which only one lands


def ahead_of(own: Place, line: Iterable[Place], is_advancing: Callable[[str], bool]) -> Place | None:
    """Return the first branch that must land before `own` lands or is repaired, or None.

    That is an earlier one, if either of the two changes a file in which the other has a conflict.
    """
    earlier = (place for place in sorted(line) if place.task_id != own.task_id and place < own)
    others = (place for place in earlier if not own.attempts or place.attempts != own.attempts)
    overlapping = (place for place in others if place.conflicts & own.files or place.files & own.conflicts)
    return next((place for place in overlapping if is_advancing(place.task_id)), None)


@dataclass(frozen=True)
class Schedule(Generic[Failure]):
    """What is known about one commit of the target and the branches that wait for it. Times are seconds."""

    target: str = ""
    target_failure: Failure | None = None
    recheck_target_at: float = 0
    failures: Mapping[frozenset[str], Failure] = field(default_factory=dict)  # by the branches checked
    suspects: Sequence[str] = ()  # the last branches that failed together
    passes_without: str | None = None  # a branch that failed, after which the target alone passed
    culprit: str | None = None  # that branch, once it has failed again
    rejected: frozenset[str] = frozenset()  # their batch ended without a result, such as by a rejected push
    blocked: frozenset[str] = frozenset()  # they have left the queue to wait for a failing target
    # While the target fails, a round tries each branch alone and all of them together.
    round: int = 0
    round_seconds: float = 0
    next_round_at: float = 0

    def next(self, waiting: Sequence[str], now: float) -> tuple[Action, Sequence[str]]:
        """Return the next action and its branches. `waiting` is not empty, and starts with the oldest."""
        if self.target_failure is not None:
            return (Action.CHECK_TARGET, waiting) if now >= self.recheck_target_at else self._repair(waiting)
        suspects = [branch for branch in self.suspects if branch in waiting]
        if not suspects:
            rejected = [branch for branch in waiting if branch in self.rejected]
            return Action.TRY, rejected[:1] or waiting  # a rejected branch is tried alone
        if len(suspects) > 1 or frozenset(suspects) not in self.failures:
            return Action.TRY, suspects[: max(1, len(suspects) // 2)]
        if suspects[0] != self.passes_without:
            # The rest of the batch needs a check anyway, and passing it also shows that the target works.
            others = [branch for branch in waiting if branch not in suspects]
            is_only_suspect = all(suspects[0] in group for group in self.failures)
            if others and is_only_suspect and frozenset(waiting) in self.failures:
                return Action.TRY, others
            return Action.CHECK_TARGET, suspects
        # The check may be flaky, so a branch must fail a second time before it is blamed.
        return (Action.BLAME if suspects[0] == self.culprit else Action.TRY), suspects

    def _repair(self, waiting: Sequence[str]) -> tuple[Action, Sequence[str]]:
        """Search for branches that fix the target. Bisection cannot find them."""
        combined = {branch for group in self.failures if len(group) > 1 for branch in group}
        groups = [waiting[:1]]
        if not combined.issuperset(waiting):
            if absent := self.blocked.difference(waiting):
                return Action.RECALL, sorted(absent)
            groups.insert(0, waiting)
        elif self.round and self.blocked.issubset(waiting):  # one broken branch must not block the others
            omitted = sorted(waiting)[self.round % len(waiting)]
            groups.insert(0, [branch for branch in waiting if branch != omitted])
        untried = [group for group in groups if group and frozenset(group) not in self.failures]
        return (Action.TRY, untried[0]) if untried else (Action.BLAME, waiting[:1])

    def at(self, target: str, now: float) -> Self:
        """Forget the results that a new commit of the target, or the passing of time, has outdated."""
        if target != self.target:
            return type(self)(target, suspects=self.suspects, rejected=self.rejected)
        if self.target_failure is not None and self.failures and now >= self.next_round_at:
            return replace(self, failures={}, round=self.round + 1, round_seconds=0)
        return self

    def failed(self, group: Sequence[str], failure: Failure, started: float, now: float) -> Self:
        """Record that `group` has failed the check."""
        return replace(
            self,
            failures={**self.failures, frozenset(group): failure},
            suspects=group,
            culprit=self.passes_without if list(group) == [self.passes_without] else None,
            round_seconds=self.round_seconds + now - started,
            next_round_at=now + _pause(self.round_seconds + now - started),
        )

    def target_checked(
        self, group: Sequence[str], failure: Failure | None, started: float, now: float
    ) -> Self:
        """Record the result of the target on its own, for which `group` has waited."""
        if failure is not None:
            return replace(
                self,
                target_failure=failure,
                recheck_target_at=now + _pause(now - started),
                next_round_at=self.next_round_at + now - started,
            )
        if self.target_failure is not None:  # an outage has ended
            return type(self)(self.target, rejected=self.rejected)
        return replace(self, passes_without=group[0])

    def recalled(self, waiting: Collection[str], started: float, now: float) -> Self:
        """Stop expecting the blocked branches that have not come back."""
        blocked = self.blocked.intersection(waiting)
        return replace(self, blocked=blocked, next_round_at=self.next_round_at + now - started)

    def aborted(self, group: Collection[str]) -> Self:
        """Record that `group` could not be checked or pushed. Its branches are then tried one by one."""
        return replace(self, suspects=(), rejected=self.rejected.union(group))

    def left(self, branch: str, *, is_blocked: bool = False) -> Self:
        """Record that `branch` has landed, was sent back, or waits outside the queue for a failing target."""
        if is_blocked:
            return replace(self, blocked=self.blocked | {branch})
        return replace(
            self,
            failures={group: each for group, each in self.failures.items() if branch not in group},
            passes_without=None,
            blocked=self.blocked - {branch},
            rejected=self.rejected - {branch},
        )


def _pause(busy_seconds: float) -> float:
    return min(max(PAUSE_SECONDS_MIN, 2 * busy_seconds), PAUSE_SECONDS_MAX)
