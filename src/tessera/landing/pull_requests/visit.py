"""The state and helpers for one visit to a pull request.

The merge worker claims a change repeatedly, until its pull request is merged or closed. Each claim is called
a visit. After feedback has sent the work back to an agent, `Visit.earlier` has the pull request's details
from the previous round.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, Protocol

import msgspec

from tessera.api.keys import is_admin
from tessera.changes.change import Cause
from tessera.changes.names import derived_id
from tessera.changes.stored import BRANCH_PREFIX, Awaited, Checked, Record
from tessera.core.errors import NotFound
from tessera.core.limits import SECOND_US
from tessera.core.text.safe_text import shortened
from tessera.core.timestamps import instant_us
from tessera.landing.lifecycle import pull_request_state
from tessera.landing.lifecycle.outcomes import NeedsChanges, Postponed
from tessera.landing.lifecycle.pull_request_state import State
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.proof import Prover
from tessera.landing.pull_requests import activity
from tessera.landing.pull_requests.branch import Branches
from tessera.queue.models import Note
from tessera.repository import blockers, config
from tessera.repository.forges.model import Comment, Forge, PullRequest
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktrees import name_of
from tessera.repository.message_levels import Detail

NAME_CHARS_MAX: Final = 60
# If `watcher` can wake the task, its delay is only a fallback: the idle time, within these bounds.
WATCHED_SECONDS_MIN: Final = 600.0
WATCHED_SECONDS_MAX: Final = 6 * 3_600.0
DETAIL_CHARS_MAX: Final = 400
RESTARTS: Final = (Cause.REDO, Cause.TAKE_OVER)  # after these, the earlier pull request is merged or closed


class IssueComments(Protocol):
    """The comments on the issues that tasks come from."""

    def read(self, candidate: Candidate) -> list[Note]:
        """Read the task's issue now, and return the messages from it that no agent has read."""

    def hold_early(self, candidate: Candidate) -> NeedsChanges | Postponed | None:
        """Return the outcome that gives those messages to an agent before a pull request is opened."""

    def answers_in(self, candidate: Candidate, comments: Sequence[Comment]) -> set[int]:
        """Return the ids of the comments that have reached the task as answers."""


@dataclass(frozen=True)
class Services:
    """The repository, forge client and settings that a merge worker uses for every pull request."""

    repository: Repository
    branches: Branches
    forge: Forge
    settings: config.Forge
    rules: config.PullRequests
    say: Callable[[str], object]
    issue_comments: IssueComments
    drains: bool
    prover: Prover


class Visit:
    """One pass over a pull request, in which Tessera reads its status and takes the next step.

    `state` is loaded from the previous visit, and `save` stores it for the next.
    """

    def __init__(self, services: Services, candidate: Candidate) -> None:
        self.services = services
        self.forge = services.forge
        self.branches = services.branches
        self.candidate = candidate
        self.context = candidate.context
        self.now_us = instant_us(self.context.lease.claimed_at)
        self.earlier = candidate.pull_request
        saved = pull_request_state.load(self.context)
        self.is_first = saved is None and self.earlier is None
        # The checkpoint is small, so it lists only what this round has handled.
        record = self.earlier or Record(saved.record.branch if saved else _branch_name(candidate))
        self.state = saved or State(
            msgspec.structs.replace(record, handled=(), sources=()),
            checked=candidate.reply.checked if candidate.reply else None,
        )

    @property
    def round_key(self) -> str:
        """The subject of a comment that is posted once in each round. Earlier releases used the same."""
        number = self.candidate.change.round
        change_id = self.candidate.change_id
        return derived_id(f"again{number}", change_id) if number else change_id

    @property
    def handled(self) -> set[str]:
        """The feedback that Tessera has already acted on, as keys such as "c123" for comment 123.

        This covers comments, reviews, CI failures and a person's answers to Tessera's questions.
        """
        return {*(self.earlier.handled if self.earlier else ()), *self.state.record.handled}

    @property
    def sources(self) -> list[str]:
        """The ids of the agents' commits that went into this pull request, before any squash or rebase."""
        work = self.candidate.work
        return [
            *dict.fromkeys([*(self.earlier.sources if self.earlier else ()), *work.includes, work.commit])
        ]

    def record_for_agent(self, *delivered: str) -> Record:
        """Prepare to return the pull request to the agent for changes.

        Keep its head for the agent, and return the pull request's details for the next round. `delivered`
        holds the ids of the feedback that the agent gets, which is recorded so that it is not sent again.
        """
        record = self.state.record
        if record.head is not None:
            self.branches.share(self.candidate, record.head)
        return msgspec.structs.replace(
            record,
            handled=tuple(sorted({*self.handled, *delivered})),
            sources=tuple(dict.fromkeys(filter(None, [*self.sources, record.head]))),
        )

    def save(self) -> None:
        """Save the pull request's state in the task's checkpoint."""
        self.state.save(self.context)

    def set_head(self, head: str) -> None:
        """Record `head` as the pull request's latest commit. A new commit restarts the wait for CI."""
        if head != self.state.record.head or not self.state.head_at:
            self.state.update(head=head)
            self.state.head_at = self.now_us
            self.state.failed_at = 0

    def read(self, pull_request: PullRequest) -> activity.Activity:
        """Read the activity on the pull request, and note when it last changed."""
        seen = activity.read(self.forge, pull_request, self.state)
        saved = self.state
        if seen.fingerprint != saved.fingerprint:
            saved.fingerprint = seen.fingerprint
            saved.changed_at = self.now_us
            saved.refusals = 0
        return seen

    def feedback_in(self, seen: activity.Activity) -> activity.Feedback:
        """Return the trusted comments on the pull request that have not reached the task."""
        answers = self.services.issue_comments.answers_in(self.candidate, seen.comments)
        handled = self.handled | {f"c{each}" for each in answers}
        return activity.unhandled_feedback(self.forge, seen, handled, self.services.settings.trusted)

    def read_issue(self) -> list[Note]:
        """Read the task's issue, and return the messages that no agent has read and no person has waived."""
        handled = self.handled
        return [
            note for note in self.services.issue_comments.read(self.candidate) if note.note_id not in handled
        ]

    def check(self, commit: str, tip: str) -> str | None:
        """Run the task's proof and the `[landing]` check on `commit`, on this machine rather than in CI.

        Return a description of the failure, or None if both pass. The check is skipped if `commit` has
        the same tree as the most recent commit that passed.
        """
        if why := self.services.prover.failure(self.candidate, commit):
            return why
        command = self.services.repository.landing.tests
        tree = self.branches.tree(commit)
        if not command or (self.state.checked and self.state.checked.tree == tree):
            return None
        tested = self.branches.check(self.candidate, commit, tip)
        if isinstance(tested, str):
            return tested
        self.state.checked = Checked(
            command[: pull_request_state.COMMAND_CHARS_MAX], commit, tested.result, tree, tested
        )
        return None

    def wait(self, awaited: Awaited, until_us: int | None = None, detail: str = "") -> Postponed:
        """Return a `Postponed` that delays the task while it waits for `awaited`.

        The task runs again when the pull request changes, and no later than `until_us`.
        """
        state = self.state
        poll_seconds = self.services.settings.poll_seconds
        blockers.resolve(self.context)
        before = state.waiting_for, state.detail
        state.waiting_for = awaited
        state.detail = shortened(detail, DETAIL_CHARS_MAX)
        if before != (awaited, state.detail):
            line = f"{self.candidate.title}: {state.link}"
            is_routine = awaited is Awaited.CI and before[0] is not None
            self.services.say(Detail(line) if is_routine else line)
        idle_us = self.now_us - state.changed_at
        seconds = activity.pause_seconds(idle_us, poll_seconds)
        # The watcher needs an admin key to end the delay, and does not read issues.
        if awaited is not Awaited.ISSUE and is_admin(self.context.store):
            seconds = max(seconds, WATCHED_SECONDS_MIN, min(idle_us / SECOND_US, WATCHED_SECONDS_MAX))
        return Postponed(seconds if until_us is None else min(seconds, (until_us - self.now_us) / SECOND_US))


def _branch_name(candidate: Candidate) -> str:
    """Return the pull request's branch name, built from the change's id and creation time.

    The creation time keeps tasks with the same id in different stores from sharing a branch.
    """
    task_id = candidate.change_id
    created_at = candidate.task.created_at
    with suppress(NotFound):
        created_at = candidate.context.store.task(task_id).created_at
    restarts = "".join(cause for cause in candidate.causes if cause in RESTARTS)
    suffix = hashlib.sha256(f"{task_id} {created_at}{restarts}".encode()).hexdigest()[:8]
    return f"{BRANCH_PREFIX}{name_of(task_id)[:NAME_CHARS_MAX]}-{suffix}"
