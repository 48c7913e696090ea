"""Data types for a code review: the commit under review, verdicts and line comments.

The merge worker stores a `Review` in its checkpoint (saved state). A reviewer, who is an agent or a person,
gives a `Verdict`. If it requests changes, the author gets another *round* of work.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Any, Final, Literal

from msgspec import Struct, to_builtins

from tessera.changes.evidence import ProofRun
from tessera.changes.reviews import diffs
from tessera.changes.reviews.display import one_line
from tessera.core.documents import lenient
from tessera.core.errors import InvalidRequest

CHECKPOINT_KEY: Final = "review"  # in the merge worker's checkpoint
APPROVE: Final = "approve"
REJECT: Final = "reject"
REQUEST_CHANGES: Final = "request-changes"
COMMENTS_MAX: Final = 100
COMMENT_CHARS_MAX: Final = 4_000
COMMIT_CHARS_SHOWN: Final = 12
NO_CHECK: Final = (
    "Nothing has tested this change. To land changes without being asked, set `check` under [landing] in"
    ' swarm.toml to your test command, or to "true" if there are no tests. Then run `tessera team` or'
    " `tessera up` again."
)

Decision = Literal["approve", "reject", "request-changes"]


class Comment(Struct, frozen=True):
    """A comment on a line. A negative `line` names a removed line by its number in the old file."""

    file: str
    line: int
    text: str

    @property
    def place(self) -> str:
        """The file and line, such as "parser.py:12"."""
        return f"{one_line(self.file)}:{abs(self.line)}{' (removed line)' if self.line < 0 else ''}"


class Verdict(Struct, frozen=True):
    """A reviewer's decision, with its reasons."""

    decision: Decision
    comment: str = ""
    comments: tuple[Comment, ...] = ()

    @property
    def verb(self) -> str:
        """The decision as a past-tense phrase for display, such as "requested changes"."""
        return {APPROVE: "approved", REJECT: "rejected", REQUEST_CHANGES: "requested changes"}[self.decision]

    @property
    def effect(self) -> str:
        """A sentence on what happens to the change after this decision."""
        return {
            APPROVE: "It lands once it passes the check.",
            REJECT: "It will not land.",
            REQUEST_CHANGES: "The task goes back to its agent.",
        }[self.decision]

    @property
    def has_reasons(self) -> bool:
        """True if the verdict has an overall comment or at least one line comment."""
        return bool(self.comment.strip() or self.comments)

    @property
    def reasons(self) -> str:
        """The overall comment and then each line comment, on lines of their own."""
        lines = (f"{comment.place}: {comment.text.strip()}" for comment in self.comments)
        return "\n".join(filter(None, [self.comment.strip(), *lines]))

    def validate(self, diff: diffs.Diff, changes: diffs.Diff | None = None) -> None:
        """Check this verdict against the reviewed `diff`, and the `changes` since an earlier review.

        Raise `InvalidRequest` if a comment is on a line outside the diff, or if a request for changes has no
        comment.
        """
        if self.decision == REQUEST_CHANGES and not self.has_reasons:
            raise InvalidRequest("a request for changes needs a comment: say what the agent should change")
        for comment in self.comments:
            revised = changes.file(comment.file) if changes else None
            if revised and any(line.new == comment.line for line in revised.lines()):
                continue
            file = diff.file(comment.file)
            if file is None:
                if len(diff.files) == diff.file_count:
                    raise InvalidRequest(
                        f"cannot comment on {comment.place}: the diff does not change that file"
                    )
            elif not file.is_omitted and all(line.number != comment.line for line in file.lines()):
                raise InvalidRequest(
                    f"cannot comment on {comment.place}: the diff does not show that line. Use a line"
                    " number in the new file or, for a removed line, its old number with a minus sign"
                )


class Revision(Struct, frozen=True, omit_defaults=True):
    """What the author has changed since a person's last review.

    The diff's old side exists in no commit, so a comment cannot refer to its removed lines.
    """

    since: str  # the commit that was reviewed
    person: str
    shown_whole: str = ""  # names the files that are compared with the target branch instead
    packed_diff: str = ""

    @property
    def diff(self) -> diffs.Diff:
        """The changes. They are decompressed on each access."""
        return diffs.unpack(self.packed_diff)

    @property
    def explanation(self) -> str:
        """A description of the diff, for the person who reviews it."""
        whole = f" Conflicting or previously hidden files are compared with the target: {self.shown_whole}."
        return (
            f"These are the changes since {self.person} reviewed commit {self.since[:COMMIT_CHARS_SHOWN]}."
            f"{whole if self.shown_whole else ''} A verdict applies to the whole commit."
        )


class AwaitsAgent(Struct, frozen=True, tag="awaits-agent"):
    """The reviewer agent has yet to give its verdict, or the merge worker to act on it."""

    failures: int = 0  # of the agent


class AwaitsCheck(Struct, frozen=True, tag="awaits-check"):
    """The check must pass before a person is asked, or before a reviewer that was stopped runs again."""

    failures: int = 0


class AwaitsPerson(Struct, frozen=True, tag="awaits-person"):
    """A person has been asked, and the merge worker has not yet acted on their answer."""


class Approved(Struct, frozen=True, tag="approved", omit_defaults=True):
    """The commit may land."""

    approvers: tuple[str, ...]  # first an agent, then a person
    comment: str = ""  # the person's, with those on lines; their answer has all of a long one


ReviewPhase = AwaitsAgent | AwaitsCheck | AwaitsPerson | Approved


class Person(StrEnum):
    """Whether a person has been asked about a commit. They then decide, even if the settings change."""

    NOT_ASKED = "not-asked"
    ASKED = "asked"
    ASKED_FOR_LACK_OF_CHECK = "asked-for-lack-of-check"  # they need not decide once a check is set


class Review(Struct, frozen=True, omit_defaults=True):
    """The state of one commit's code review. The merge worker saves it between attempts."""

    commit: str
    branch: str
    title: str
    into: str  # the target branch
    onto: str  # the target's commit that the diff starts from
    digest: str  # of the complete diff
    packed_diff: str
    authors: tuple[str, ...]  # the ids of the change, of its tasks, and of those whose work it includes
    summary: str = ""  # by the author
    includes: tuple[str, ...] = ()  # the subjects of other tasks' unlanded commits, which the diff covers
    is_repeat: bool = False  # a person may have seen an earlier diff of this task
    reviewer: str = ""  # the agent's program and model
    verdict: Verdict | None = None  # the agent's
    escalation: str = ""  # why a person decides in place of the agent
    phase: ReviewPhase = AwaitsAgent()
    person: Person = Person.NOT_ASKED
    description: str = ""  # of the task
    earlier_comments: tuple[str, ...] = ()  # why each earlier round was sent back, with the reply
    revision: Revision | None = None
    author: str = ""  # the agent, with its model
    check: str = ""  # what it has shown, if it ran before a person was asked
    attempt: str = ""  # such as "1 of 2", if only one of several attempts may land
    merged_bases: tuple[str, ...] = ()  # commits of the target's base, whose changes the diff omits
    evidence: str = ""  # what shows that the change works, on one line
    proof: ProofRun | None = None
    compared: str = ""  # what git shows about this round, such as that no file has changed

    @property
    def approvers(self) -> tuple[str, ...]:
        """Who has approved the commit. Empty until it may land."""
        return self.phase.approvers if isinstance(self.phase, Approved) else ()

    @property
    def approval_comment(self) -> str:
        """What the person who approved the commit has written with their approval."""
        return self.phase.comment if isinstance(self.phase, Approved) else ""

    @property
    def failures(self) -> int:
        """How often the reviewer agent has failed, while its verdict is outstanding."""
        return self.phase.failures if isinstance(self.phase, AwaitsAgent | AwaitsCheck) else 0

    @property
    def was_asked(self) -> bool:
        """True if a person has been asked about the commit."""
        return self.person is not Person.NOT_ASKED

    @property
    def lacks_check(self) -> bool:
        """True if a person has been asked only because no check is set."""
        return self.person is Person.ASKED_FOR_LACK_OF_CHECK

    @property
    def facts(self) -> dict[str, str]:
        """What a person should know before reading the diff, by its label."""
        facts = {
            "Attempt": self.attempt and f"{self.attempt}. Approving it drops the others.",
            "Author": self.author,
            "Check": self.check,
            "Evidence": self.evidence,
            "Proof": f"`{self.proof.command}`" if self.proof else "",
            "Git shows": self.compared,
            "Reviewer": f"{self.reviewer} {self.verdict.verb}" if self.verdict else "",
        }
        return {label: one_line(text) for label, text in facts.items() if text}

    @property
    def proof_outputs(self) -> dict[str, str]:
        """What the proof command has printed, by a heading for each of its runs."""
        proof = self.proof
        if proof is None:
            return {}
        without = {"The proof fails without the change": proof.output_without} if proof.fails_without else {}
        outputs = without | {"The proof passes with the change": proof.output_with}
        return {heading: output.strip("\n") or "(no output)" for heading, output in outputs.items()}

    @property
    def why_person(self) -> str:
        """Why a person decides, if no setting asks for that."""
        return f"{self.escalation} {NO_CHECK}".strip() if self.lacks_check else self.escalation

    @property
    def diff(self) -> diffs.Diff:
        """The changes under review. They are decompressed on each access."""
        return diffs.unpack(self.packed_diff)

    @property
    def why_whole(self) -> str:
        """A sentence that says why revised work has no `revision`, or an empty string."""
        if self.revision or not (self.is_repeat or self.earlier_comments):
            return ""
        if not self.is_repeat:
            return "This is the whole diff, because only the reviewer agent has seen the earlier versions."
        return "This is the whole diff, because no earlier review is available to compare with."

    @property
    def short_commit(self) -> str:
        """The abbreviated id of the commit."""
        return self.commit[:COMMIT_CHARS_SHOWN]

    @property
    def git_command(self) -> str:
        """The command that shows the branch's complete changes in the repository."""
        if self.merged_bases:
            others = " ".join(commit[:COMMIT_CHARS_SHOWN] for commit in (self.onto, *self.merged_bases))
            return f"git log --cc {self.short_commit} --not {others}"
        return f"git diff {self.onto[:COMMIT_CHARS_SHOWN]}...{self.short_commit}"


def without_diff(checkpoint: Any) -> Any:
    """Return a task's saved state (`checkpoint`) for display, without the compressed review diff."""
    review = review_in(checkpoint)
    if review is None:
        return checkpoint
    saved = checkpoint[CHECKPOINT_KEY]
    cut = {"packed_diff": "…"}
    revision = {"revision": saved["revision"] | cut} if review.revision else {}
    return checkpoint | {CHECKPOINT_KEY: saved | cut | revision}


def review_in(checkpoint: Any) -> Review | None:
    """Return the review in the merge worker's `checkpoint`, or None if it has none."""
    saved = checkpoint.get(CHECKPOINT_KEY) if isinstance(checkpoint, dict) else None
    return lenient.convert(_with_phase(saved), Review) if isinstance(saved, dict) else None


def _with_phase(saved: dict[str, Any]) -> dict[str, Any]:
    """Convert the flags that version 0.9 stored in place of `phase` and `person`."""
    failures = saved.get("failures", 0)
    phase: ReviewPhase = AwaitsAgent(failures)
    person = Person.NOT_ASKED
    if saved.get("was_asked"):
        phase = AwaitsPerson()
        person = Person.ASKED_FOR_LACK_OF_CHECK if saved.get("lacks_check") else Person.ASKED
    if saved.get("awaits_check"):
        phase = AwaitsCheck(failures)
    if saved.get("approvers"):
        phase = Approved(saved["approvers"])
    return {"phase": to_builtins(phase), "person": person} | saved
