"""The provenance record of a merge, in the in-toto statement format.

The field names are part of a public format and must not change.
"""

from __future__ import annotations

from typing import Final, Literal

from msgspec import Struct, field

TYPE: Final = "https://in-toto.io/Statement/v1"
PREDICATE_TYPE: Final = "urn:tessera:landing:v1"

# "tick": the commit only ticks the task's box in a plan. "found": the commit already contained the work.
Method = Literal["merge-queue", "pull-request", "tick", "found"]


class _Part(Struct, frozen=True, omit_defaults=True, rename="camel"):
    """A JSON object whose keys are in camel case, as in-toto recommends."""


class Subject(_Part, frozen=True):
    """The commit or tree that a statement is about. `digest` is, for example, `{"gitCommit": id}`."""

    name: str
    digest: dict[str, str]


class Task(_Part, frozen=True):
    """The id, queue and title of the task that a merge completed."""

    id: str
    queue: str
    title: str


class Receipt(_Part, frozen=True):
    """Identifies the result that an agent submitted, by task id, hash and time of submission.

    If the work was returned for changes, `task_id` is the follow-up task, not the user's original task.
    """

    task_id: str
    fencing_token: int
    sha256: str
    submitted_at: str


class Run(_Part, frozen=True):
    """A run of the check command or of a CI job."""

    name: str  # the check's command, or the job's name
    result: str
    commit: str  # on which it ran; not necessarily the subject
    tree: str | None = None


class Approval(_Part, frozen=True):
    """A reviewer's approval. It applies only to `commit`."""

    by: str
    via: Literal["tessera", "forge"]
    commit: str | None = None


class Predicate(_Part, frozen=True):
    """The facts that a provenance statement records about a merge. Empty fields are omitted."""

    method: Method
    into: str
    recorded_at: str
    task: Task
    commits: tuple[str, ...] = ()  # the other commits that the landing added to the target
    source: str | None = None  # the commit that the agent submitted
    receipt: Receipt | None = None
    agent: str | None = None
    model: str | None = None
    continued_by: tuple[str, ...] = ()  # the other agents that built on the author's work
    repaired_by: tuple[str, ...] = ()  # the other agents to which the work was sent back
    contributors: tuple[str, ...] = ()  # the people who committed to the pull request
    check: Run | None = None
    ci: tuple[Run, ...] = ()
    pull_request: str | None = None
    approvals: tuple[Approval, ...] = ()
    left_out: str | None = None  # the agent's last commit, if the pull request was merged without it


class Statement(_Part, frozen=True):
    """An in-toto Statement v1."""

    type: str = field(name="_type")
    subject: tuple[Subject, ...]
    predicate_type: str
    predicate: Predicate


def about(commit: str, tree: str, predicate: Predicate) -> Statement:
    """Build an in-toto statement that attaches `predicate` to a merged commit and its tree."""
    subject = (Subject("commit", {"gitCommit": commit}), Subject("tree", {"gitTree": tree}))
    return Statement(TYPE, subject, PREDICATE_TYPE, predicate)
