"""The stored formats of the merge worker's result and checkpoint. Do not rename their fields.

The merge worker reviews, checks and merges the branch of a change. Its `Checkpoint` is the progress that it
saves in one *round*: one pass of the agent over the work, and one try at landing it.
"""

from __future__ import annotations

import re
from contextlib import suppress
from enum import StrEnum
from typing import Any, Final, get_args

import msgspec
from msgspec import Struct, field

from tessera.changes.evidence import Evidence, ProofRun, Tests
from tessera.changes.reviews.verdicts import CHECKPOINT_KEY, AwaitsAgent, Review, review_in

BRANCH_PREFIX: Final = "tessera-pr/"
UNCOMMITTED: Final = " (uncommitted)"  # after a branch's name, for the files on that branch as a target
# A key in the output of an agent's task: no deleted file was merely untracked.
REMOVES_FILES: Final = "removes_files"
# In an agent's output: it has merged the target's base, which is a change even if no file differs.
MERGES_BASE: Final = "merges_base"
WARNINGS: Final = "warnings"  # in the output of an agent's task: a list of texts for the user
INTENDED_FAILURE: Final = "intended_failure"  # in an agent's output: why its work must fail the check
# Starts the subject of a note on a landed change, some of whose work a later commit has dropped.
DROPPED_BY: Final = "dropped by "
NOT_INSTALLED: Final = (
    "Tessera installs nothing in the user's checkout, so run the project's install command."
)
_WEB_URL: Final = re.compile(r"https?://(?![/\\])[!-~]+", re.IGNORECASE | re.ASCII)


class Awaited(StrEnum):
    """What a pull request is waiting for, worded to complete a status such as "waiting for CI"."""

    AGENT = "the agent"
    ANSWER = "an answer"
    CI = "CI"
    CI_START = "CI to start"
    FORGE = "the forge"
    ISSUE = "its issue"
    MERGE = "merge"
    MERGE_QUEUE = "the merge queue"
    REVIEW = "review"


def waiting_text(awaited: Awaited, detail: str = "") -> str:
    """Return a status such as "waiting for CI: `lint` has not finished"."""
    return f"waiting for {awaited}" + (f": {detail}" if detail else "")


class Tested(Struct, frozen=True, omit_defaults=True):
    """What a check that has let a change through has shown about it."""

    summary: str = ""  # such as "212 passed, 3 skipped"
    gaps: tuple[str, ...] = ()  # sentences on its files that no test covers, and on flaky tests
    result: str = "passed"  # or "passed except for known failures"
    uncovered: tuple[str, ...] = ()  # what the project's CI runs, and the check does not
    standing: tuple[str, ...] = ()  # like `gaps`, but the same for every change: skipped and failing tests

    @property
    def all_gaps(self) -> tuple[str, ...]:
        """The sentences on all that the check does not show."""
        return (*self.standing, *self.gaps)


class Checked(Struct, frozen=True, omit_defaults=True):
    """The result of a CI job, or of the `[landing]` check command, on a pull request's commit."""

    name: str  # the check's command, or the job's name
    commit: str
    result: str = "passed"  # or a job's other state, such as "skipped" or "failed"
    tree: str | None = None  # only for the local check, whose commit may never have been pushed
    tested: Tested = Tested()  # also only for the local check


class Excerpt(Struct, frozen=True, omit_defaults=True):
    """A place in a landed change that a person should read. Its texts are bounded, redacted and printable."""

    reason: str  # such as "Changes a test"
    place: str  # the file, followed by the test's name in parentheses if it is known
    lines: str = ""  # the removed and added lines, marked with `-` and `+`


class Landed(Struct, frozen=True, omit_defaults=True):
    """The agent's branch was merged into the target branch."""

    landed: str  # the commit that brought it in
    into: str
    branch: str
    pushed_to: str | None = None
    file_count: int | None = None  # only if the branch also contains the work of other tasks
    pull_request: str | None = None  # its URL
    head: str | None = None  # the pull request's last commit, if `landed` is known to be its merge
    approvers: tuple[str, ...] = ()  # the trusted accounts that approved the pull request's last commit
    checked: tuple[Checked, ...] = ()
    left_out: str | None = None  # the task's last commit, if a person merged the pull request without it
    worth_reading: tuple[Excerpt, ...] = ()  # the tests that it changes, removes or skips
    dependency_files: tuple[str, ...] = ()  # the first manifests and lock files whose dependencies it changes
    undo: str = ""  # the command that takes it out of the user's uncommitted files
    evidence: str = ""  # what shows that it works, on one line
    remarks: tuple[str, ...] = ()  # what git shows about its rounds, such as work that a resolution dropped

    @property
    def is_uncommitted(self) -> bool:
        """True if the work was applied to the user's files. No branch of theirs has the commit `landed`."""
        return self.into.endswith(UNCOMMITTED)


class SentBack(Struct, frozen=True):
    """The result of a workflow's landing whose branch needs a repair, which gets the id `sent_back_as`."""

    sent_back_as: str
    branch: str
    why: str
    landed: None = None


class Refused(Struct, frozen=True):
    """A person decided that the branch must not be merged."""

    branch: str
    why: str
    landed: None = None


class Accepted(Struct, frozen=True):
    """The task delivered nothing, and counts as finished nevertheless."""

    accepted_by: str | None  # None if the task needed no acceptance
    landed: None = None


Outcome = Landed | SentBack | Refused | Accepted  # the output of a workflow's landing


class Record(Struct, frozen=True, omit_defaults=True):
    """A task's pull request, and the feedback on it that has already been handled.

    When the pull request needs changes, one event starts the next round with the feedback and this record.
    A crash therefore cannot lose feedback, or deliver it twice.
    """

    branch: str
    number: int | None = None  # None until the pull request is known to exist
    url: str = ""
    head: str | None = None  # the branch's commit when it was last read
    handled: tuple[str, ...] = ()  # the keys of comments, reviews, failures and answers that were acted on
    sources: tuple[str, ...] = ()  # the commits of tasks that the branch stands for
    has_requests: bool = False  # the last round carried comments from people
    purpose: str = ""  # of the last round, as in a commit's subject
    replies: int = 0  # the rounds in which the agent only replied to comments
    follows_approval: bool = False  # the last round carried an approval's text, and is not reported yet
    is_unapproved: bool = False  # such a round has changed the code, and no person has reacted

    @property
    def link(self) -> str | None:
        """The pull request's URL, or None unless it is an HTTP or HTTPS URL."""
        return self.url if _WEB_URL.fullmatch(self.url) else None


class Publication(Struct, omit_defaults=True):
    """The progress of an agent's work that is being published as a pull request."""

    record: Record
    waiting_for: Awaited | None = None
    checked: Checked | None = None  # the last local check that passed
    detail: str = ""  # such as the name of the awaited job


class Advance(Struct, frozen=True, omit_defaults=True):
    """A record that the merge queue is about to merge one agent's branch as `commit`.

    The record is saved before the target branch moves, so it can describe a merge that never happened. To be
    sure, check that the target branch contains `commit`.
    """

    base: str  # the commit to which the branch was added; equal to `commit` if that changed nothing
    commit: str
    tip: str  # the batch's last commit
    check: str | None = None  # the command that has passed on `tip`
    only_ticks: bool = False
    file_count: int | None = None  # between `base` and `commit`
    files: tuple[str, ...] = ()  # the first of them
    tested: Tested = Tested()


class Checkpoint(Struct, frozen=True):
    """The saved progress of a change's current phase.

    An agent's worker sets `program` and `model`. The merge worker sets the other fields.
    """

    program: str = ""
    model: str | None = None
    awaits_reviewer: bool = False  # matters only until the review is saved
    saved_review: dict[str, Any] | None = field(default=None, name="review")
    pull_request: Publication | None = None
    advance: Advance | None = None
    lands_after: str = ""  # the title of a branch with the same files, for which the change has waited
    why_unreviewed: str = ""  # why the change has no reviewer agent
    tests: tuple[Tests, ...] | None = None
    proof: ProofRun | None = None

    @property
    def evidence(self) -> Evidence | None:
        """What shows that this round's work does its job, once its tests or its proof have run."""
        return None if self.tests is None and self.proof is None else Evidence(self.tests, self.proof)

    @property
    def review(self) -> Review | None:
        """The review of this round's commit, if one has begun."""
        return review_in({CHECKPOINT_KEY: self.saved_review})

    @property
    def is_in_review(self) -> bool:
        """True if the change waits for a reviewer agent, or the merge worker has yet to act on a verdict."""
        review = self.review
        return isinstance(review.phase, AwaitsAgent) if review else self.awaits_reviewer

    @property
    def pull_request_waits_for(self) -> Awaited | None:
        """What the change's pull request waits for, if it has one."""
        return self.pull_request.waiting_for if self.pull_request else None


def outcome_in(output: Any) -> Outcome | None:
    """Decode the output of a workflow's landing. Return None if it has another shape."""
    for kind in get_args(Outcome) if isinstance(output, dict) else ():
        with suppress(msgspec.ValidationError):
            outcome: Outcome = msgspec.convert({"branch": "", "into": ""} | output, kind)
            return outcome
    return None
