"""The saved state of an agent's attempt at a task: its worktree, its session and its phase.

The agent's worker resumes an interrupted attempt from it, and `next_step` says what it does in each phase.
The merge worker reads it to learn who wrote a change.

    Working ──► Reporting ──► Reported ──► Committed
      ▲ │                        ▲             │
      │ └─► Undecided ───────────┘             │ a new message
      │ └─► Asking, AwaitsFallback             │
      └────────────────────────────────────────┘

A task *parks* when it stops to wait for a person's answer. Its parks are numbered, and each answer carries
the number of its park, which shows whether the agent has already received it.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto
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
ALREADY_LANDED: Final = "This work has landed as part of another task."  # an answer that no agent wrote


class Report(Struct, frozen=True):
    """The outcome of a task according to its agent."""

    outcome: Outcome
    message: str = ""
    changes: str = ""  # the digest of the worktree's changes at the time of the report
    justification: str | None = None  # for changes that the gates would hold back
    intended_failure: str | None = None  # why the task requires that the check fails

    @property
    def is_success(self) -> bool:
        """True if the agent considers the task finished."""
        return self.outcome in ("done", "no_change")


class _Phase(Struct, frozen=True, tag_field="type", tag=str.lower, omit_defaults=True):
    """The base class of an attempt's phases."""


class Working(_Phase, frozen=True):
    """The agent runs, or is due to."""


class Asking(_Phase, frozen=True):
    """The task is parked until a person allows or refuses a request."""

    request: Request


class AwaitsFallback(_Phase, frozen=True):
    """The agent's account is paused, so a fallback continues in the same worktree."""


class Reporting(_Phase, frozen=True):
    """The agent has reported in a turn that has not ended. That holds while the files are unchanged."""

    report: Report


class Undecided(_Phase, frozen=True):
    """The agent has given no valid report. `report` is the result if a person accepts the work."""

    report: Report


class Reported(_Phase, frozen=True):
    """The agent has finished, and only committing its work remains."""

    answer: str
    outcome: Outcome = "no_change"  # or "done"; it matters only if the commit changes nothing
    is_reply: bool = False  # a further round has changed no file, so its answer describes no code


class Committed(_Phase, frozen=True):
    """The work is committed, and only submitting it remains."""

    answer: str
    commit: str
    message: str = ""
    outcome: Outcome = "no_change"
    is_reply: bool = False
    removes_files: bool = False  # see `ignored_files.removes_files`


Phase = Working | Asking | AwaitsFallback | Reporting | Undecided | Reported | Committed


class Step(Enum):
    """What the worker does next with an attempt."""

    RUN_AGENT = auto()
    CONCLUDE = auto()  # act on the saved report
    COMMIT = auto()
    SUBMIT = auto()


class Facts(Struct, frozen=True):
    """What may have changed since an attempt entered its phase."""

    has_unread_messages: bool = False  # matters once the work is committed
    changes: str | None = None  # the digest of the worktree's changes; matters for a saved report


def next_step(phase: Phase, facts: Facts) -> Step:
    """Decide how an attempt continues. An agent that has finished runs again only for a new message."""
    match phase:
        case Committed() if not facts.has_unread_messages:
            return Step.SUBMIT
        case Reported():
            return Step.COMMIT
        case Reporting(report) if report.changes == facts.changes:
            return Step.CONCLUDE
    return Step.RUN_AGENT


class Query(Struct, frozen=True):
    """What Tessera asks of an agent, once, before it commits the work. `Mailbox` delivers it."""

    text: str
    claim: Reported  # the agent's result before that, which its reply does not undo


class Checkpoint(Struct):
    """The state needed to resume an attempt at a task, such as its worktree and agent session.

    It is saved as JSON in the store, so do not rename its fields.
    """

    program: str
    session: str  # empty if there is no conversation to resume
    worktree: TaskBranch
    failures: int  # the task's count when the attempt began; after another failure a new attempt begins
    parks: int  # the task's count when the agent was last prompted; later answers are new to the agent
    phase: Phase = Working()
    # The agent
    model: str | None = None  # as the program reports it, or else as configured
    requested_model: str = ""  # see `Assignment.model`
    requested_effort: str = ""  # see `Assignment.effort`
    account: str | None = None
    choice: str = ""  # the `Choice.key` of the program and settings in use
    continues: str = ""  # the session of the task's previous round, until it has received the feedback
    seconds: float = 0  # how long it has worked on this attempt
    exit_decides: bool = False  # it cannot report and the gates are off, so no person is asked
    # What the worktree started with
    children: int = 0  # the number of subtasks
    other_bases: list[str] = []  # see `Work`
    includes: list[str] = []  # see `Work`
    rejected: str | None = None  # the commit that a hook or the file size limit rejected
    given_up: list[str] = []  # digests of the changes that the task's attempts gave up on
    # What the agent has received
    seen: list[str] = []  # its questions whose answers it has been sent
    sent: list[str] = []  # the messages and instructions that were put into a prompt; see `Mailbox`
    heard: list[str] = []  # the ids of the messages that count as read
    query: Query | None = None
    team_prompt: str | None = None  # the start of its `prompt` setting, if this attempt began a conversation
    # For the task's result
    justification: str = ""  # from the agent's latest report
    intended_failure: str = ""  # likewise
    warnings: list[str] = []

    @property
    def finished(self) -> Committed | None:
        """The agent's result, once it is committed."""
        return self.phase if isinstance(self.phase, Committed) else None

    @property
    def has_result(self) -> bool:
        """True if the agent has finished, whether or not its work is committed."""
        return isinstance(self.phase, Reported | Committed)

    @property
    def is_reply(self) -> bool:
        """True if the agent's result only answers a request for changes."""
        return isinstance(self.phase, Reported | Committed) and self.phase.is_reply

    def take_answers(self, lease: Lease, questions: Sequence[Question]) -> list[str]:
        """Return the new answers to the task's questions, as sentences for the agent's next prompt.

        The answers are marked as delivered, so the next call does not repeat them. `questions` has
        their authors.
        """
        authors = {question.park: question.answered_by for question in questions}
        asked = self.phase.request if isinstance(self.phase, Asking) else None
        if asked:
            self.phase = Working()
        sentences = []
        for reply in lease.inputs:
            if reply.park <= self.parks:
                continue
            if accepted := self.accepted_by(reply.input):
                self.phase = Reported(accepted.message, accepted.outcome)
            elif not self.has_result:
                self.phase = Working()
            if asked and reply.park == self.parks + 1:
                verb = "allowed" if reply.input in (ALLOW, ALWAYS) else "refused"
                statement = f"has {verb} what you asked for: {asked.what}"
            else:
                statement = f"has answered: {msgspec.json.encode(reply.input).decode()}"
            sentences.append(attributed(authors.get(reply.park), statement))
        self.parks = lease.parks
        return sentences

    def accepted_by(self, answer: Any) -> Report | None:
        """Apply a person's answer to work without a valid report. Return its result if they accept it."""
        phase = self.phase
        if not isinstance(phase, Undecided):
            return None
        self.phase = Working()
        return phase.report if str(answer).strip().lower() == ACCEPT else None

    def save(self, context: Context) -> None:
        """Save this checkpoint in the store."""
        context.checkpoint(msgspec.to_builtins(self))


class _Flags(Struct, frozen=True):
    """The fields in which version 0.9 and earlier stored the phase."""

    finished: dict[str, Any] | None = None
    answer: str | None = None
    outcome: Outcome = "no_change"
    is_reply: bool = False
    removes_files: bool = False
    asked: Request | None = None
    undecided: Report | None = None
    report: Report | None = None
    awaits_fallback: bool = False
    request: str = ""
    claimed: str = ""

    def phase(self) -> Phase:
        if self.finished is not None:
            details = {"is_reply": self.is_reply, "removes_files": self.removes_files}
            return msgspec.convert(self.finished | details, Committed)
        if self.answer is not None:
            return Reported(self.answer, self.outcome, self.is_reply)
        if self.asked:
            return Asking(self.asked)
        if self.undecided:
            return Undecided(self.undecided)
        if self.report:
            return Reporting(self.report)
        return AwaitsFallback() if self.awaits_fallback else Working()


def read(stored: Any) -> Checkpoint | None:
    """Decode a checkpoint of any release. Return None if there is none, or if it is not an attempt's."""
    try:
        saved = msgspec.convert(stored, Checkpoint)
        if "phase" not in stored:
            flags = msgspec.convert(stored, _Flags)
            saved.phase = flags.phase()
            if flags.request:
                saved.query = Query(flags.request, Reported(flags.claimed, flags.outcome))
    except msgspec.ValidationError:
        return None
    return saved
