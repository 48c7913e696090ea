"""The `Assignment` of a coding task: where its agent starts, how its work is delivered, and who reviews it.

Every entry point builds one, and stores it in the task's input (its *brief*), beside the text. A task without
one has the defaults. The code that runs and lands the task reads only the assignment, never who sent it.

The fields are stored, also in the recorded calls of workflows, so do not rename them.

Why: docs/decisions/coding-agents.md#a-change-is-one-task
"""

from __future__ import annotations

import re
from enum import StrEnum
from typing import Any, Final

import msgspec
from msgspec import Struct, field
from msgspec.structs import replace

from tessera.core.documents import lenient
from tessera.core.names import CALL_KIND

ASSIGNMENT: Final = "tessera_call"  # the key of `Assignment` in a brief
CHECK_KIND: Final = "tessera.check"  # of a workflow's task that runs the check on the commit in its brief
UNLANDED_DAYS: Final = 7  # after a workflow has ended, until the branches of its calls are deleted
CORRECTION: Final = "Your result is not valid"  # starts the prompt that asks for a typed output again
JSON_BLOCK: Final = re.compile(r"```json(.*?)```[ \t\r]*$", re.DOTALL | re.MULTILINE)  # a typed output


class Delivery(StrEnum):
    """What becomes of an agent's work."""

    ANSWER = "answer"  # only its final message counts, and its edits are discarded
    BRANCH = "branch"  # its commits stay on its own branch
    MERGE = "merge"  # they land in the target branch, through the merge queue or a pull request
    FILES = "files"  # they are applied to the user's files, and stay uncommitted


class Snapshot(Struct, frozen=True):
    """Where the files of a task come from, if it starts from a copy of a checkout."""

    checkout: str
    subdirectory: str  # in which its sender works, or "."
    changed: int  # the number of files with uncommitted changes
    omitted: tuple[str, ...]  # the uncommitted files that are left out, each with the reason


class Merge(Struct, frozen=True, omit_defaults=True):
    """Where the work lands, and who reviews it first."""

    target: str  # a branch, or "" for the one in the team's settings
    lander: str = ""  # the address of the merge worker, which also stands for a named reviewer
    needs_approval: bool = False  # from the user, before it lands
    subdirectory: str = "."  # in which its sender works
    missing: tuple[str, ...] = ()  # the sender's uncommitted files, which the agent lacks
    # When an earlier branch lost the name `target`. Later renames are followed.
    last_rename: int | None = None
    has_default_review: bool = False  # its sender has neither named a reviewer nor declined one
    ignored: tuple[str, ...] = ()  # the ignored files that the task names, and that its agent lacks
    attempts: tuple[str, ...] = ()  # the ids of this change and its rivals, of which only one may land
    base: str = ""  # if Tessera has created `target`: the branch or commit from which
    is_uncommitted: bool = False  # it continues the files on `target`, and is applied to them


DEFAULT_MERGE: Final = Merge("", has_default_review=True)


class Proof(Struct, frozen=True, omit_defaults=True):
    """A shell command that must pass with a change. It runs in the sandbox, in the repository's root."""

    command: str
    must_fail_without: bool = True


class Attachment(Struct, frozen=True, omit_defaults=True):
    """A file that comes with a task, and is never committed."""

    path: str  # as its sender has it: relative to the checkout's root, or absolute if it is outside
    digest: str  # the SHA-256 of its content
    size: int
    is_executable: bool = False


class Assignment(Struct, frozen=True, omit_defaults=True):
    """How a coding task is to be done. The defaults start from the team's target branch, and land in it."""

    is_read_only: bool = False
    after: dict[str, Any] | None = None  # the branch and commit of the work from which it starts
    earlier: tuple[str, ...] = ()  # the ids of the tasks whose conversation it continues, oldest first
    prompts: tuple[str, ...] = ()  # of those tasks, in case the conversation is not available
    summary: str = ""  # the first one's answer, for the commit message
    snapshot: Snapshot | None = None  # set if `after` is a commit of a checkout's uncommitted files
    merge: Merge = field(default=DEFAULT_MERGE, name="change")
    runs_after_failures: bool = False  # it starts even if one of its dependencies has failed
    model: str = ""  # by the id that its recipient's program lists; default: the agent's own
    effort: str = ""  # of the model's reasoning; default: the agent's own
    proof: Proof | None = None
    attachments: tuple[Attachment, ...] = ()
    keeps_branch: bool = False  # a workflow decides what follows, so it has no rounds or follow-ups

    @property
    def delivery(self) -> Delivery:
        """What becomes of the agent's work."""
        if self.is_read_only:
            return Delivery.ANSWER
        if self.keeps_branch:
            return Delivery.BRANCH
        return Delivery.FILES if self.merge.is_uncommitted else Delivery.MERGE


def assignment_in(brief: Any, kind: str) -> Assignment:
    """Return the assignment of a task with this input and kind."""
    given = lenient.convert(brief, Assignment, key=ASSIGNMENT) or Assignment()
    if given.snapshot:  # stored tasks of version 0.9 lack this flag
        given = replace(given, is_read_only=True)
    return replace(given, keeps_branch=True) if kind == CALL_KIND else given


def with_assignment(brief: dict[str, Any], assignment: Assignment) -> dict[str, Any]:
    """Return a task's input with `assignment` added."""
    return {**brief, ASSIGNMENT: msgspec.json.decode(msgspec.json.encode(assignment))}
