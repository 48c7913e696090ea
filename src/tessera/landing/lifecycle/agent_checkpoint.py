"""The saved state of an agent's attempt at a task: its worktree, its session and the outcome it reported.

The agent's worker resumes an interrupted attempt from it. The task that merges the branch reads it to learn
who wrote a change.

A task *parks* when it stops to wait for a person's answer. Its parks are numbered, and each answer carries
the number of its park, which shows whether the agent has already received it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, Literal

import msgspec
from msgspec import Struct

from tessera.mcp.answer_authors import attributed
from tessera.repository.git.worktrees import TaskBranch
from tessera.repository.permissions.rules import ALLOW, ALWAYS, Request

if TYPE_CHECKING:
    from tessera.queue.models import Lease, Question
    from tessera.worker import Context

Outcome = Literal["done", "no_change", "need_input", "gave_up"]
ACCEPT: Final = "accept"  # a person's answer that replaces a missing report
ALREADY_LANDED: Final = "This work has landed as part of another task."  # an `answer` that no agent wrote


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


class Finished(msgspec.Struct, frozen=True):
    """An agent's final message and commit, saved until they are submitted as the task's result."""

    answer: str
    commit: str
    message: str = ""
    outcome: Outcome = "no_change"  # or "done"; it matters only if the commit changes nothing


class Checkpoint(msgspec.Struct):
    """The state needed to resume an attempt at a task, such as its worktree and agent session.

    It is saved as JSON in the store, so do not rename its fields.
    """

    program: str
    session: str  # empty if there is no conversation to resume
    worktree: TaskBranch
    failures: int  # the task's count when the attempt began; after another failure a new attempt begins
    parks: int  # the task's count when the agent was last prompted; later answers are new to the agent
    asked: Request | None = None  # the permission request for which the task is parked
    children: int = 0  # how many child tasks' work the worktree started with
    account: str | None = None
    finished: Finished | None = None
    other_bases: list[str] = []  # see `Work`
    includes: list[str] = []  # see `Work`
    model: str | None = None  # as the program reports it, or else as configured
    choice: str = ""  # the `Choice.key` of the program and settings in use
    awaits_fallback: bool = False  # the account is paused, so a fallback continues in the same worktree
    answer: str | None = None  # the agent is done, but a setup problem kept its work from being committed
    rejected: str | None = None  # the commit that a hook or the file size limit rejected
    continues: str = ""  # the session of the task's previous round, until it has received the feedback
    outcome: Outcome = "no_change"  # goes with `answer`
    report: Report | None = None  # from a turn that has not ended; valid while the files are unchanged
    undecided: Report | None = None  # the result, if a person accepts work that has no valid report
    given_up: list[str] = []  # digests of the changes that the task's attempts gave up on
    seen: list[str] = []  # the agent's questions whose answers it has been sent
    sent: list[str] = []  # the messages and instructions that were put into a prompt; see `Mailbox`
    heard: list[str] = []  # the ids of the messages that count as read by the agent
    seconds: float = 0  # how long the agent has worked on this attempt
    exit_decides: bool = False  # the agent cannot report and the gates are off, so no person is asked
    justification: str = ""  # from the agent's latest report
    request: str = ""  # what Tessera has asked of the agent before it commits the work; see `Mailbox`
    claimed: str = ""  # its final message before that request
    warnings: list[str] = []  # for the task's result
    removes_files: bool = False  # see `ignored_files.removes_files`
    requested_model: str = ""  # see `Call.model`
    is_reply: bool = False  # the agent has declined to change anything, so its message describes no code

    def take_answers(self, lease: Lease, questions: Sequence[Question]) -> list[str]:
        """Return the new answers to the task's questions, as sentences for the agent's next prompt.

        The answers are marked as delivered, so the next call does not repeat them. `questions` has
        their authors.
        """
        authors = {question.park: question.answered_by for question in questions}
        sentences = []
        for reply in lease.inputs:
            if reply.park <= self.parks:
                continue
            self.report = None
            if accepted := self.accepted_by(reply.input):
                self.answer = accepted.message
                self.outcome = accepted.outcome
            if self.asked is not None and reply.park == self.parks + 1:
                verb = "allowed" if reply.input in (ALLOW, ALWAYS) else "refused"
                statement = f"has {verb} what you asked for: {self.asked.what}"
            else:
                statement = f"has answered: {msgspec.json.encode(reply.input).decode()}"
            sentences.append(attributed(authors.get(reply.park), statement))
        self.asked = None
        self.parks = lease.parks
        return sentences

    def accepted_by(self, answer: Any) -> Report | None:
        """Apply a person's answer to work without a valid report. Return its result if they accept it."""
        undecided, self.undecided = self.undecided, None
        return undecided if str(answer).strip().lower() == ACCEPT else None

    def save(self, context: Context) -> None:
        """Save this checkpoint in the store."""
        context.checkpoint(msgspec.to_builtins(self))


def read(stored: Any) -> Checkpoint | None:
    """Decode a task's checkpoint. Return None if there is none, or if it was not written by this module."""
    try:
        return msgspec.convert(stored, Checkpoint)
    except msgspec.ValidationError:
        return None
