"""The options that are stored in a coding agent's task by whoever started it. Do not rename fields.

They are kept in the task's input (its *brief*) as a `Call`. The caller is either a *lead*, the agent that the
user talks to, or a durable workflow.

An agent's work is normally followed by a *landing*, the task that checks and merges its branch, and if that
fails by another *round* of work. For a workflow's call, the workflow creates these itself, as its children.

Why: docs/decisions/coding-agents.md#a-workflow-owns-the-tasks-of-its-calls
"""

from __future__ import annotations

import re
from typing import Any, Final

from msgspec import Struct

from tessera.core.documents import lenient

CHECK_KIND: Final = "tessera.check"  # in a landing queue: runs the check on the commit in its brief
CALL: Final = "tessera_call"  # the key of `Call` in a brief
UNLANDED_DAYS: Final = 7  # after a workflow has ended, until the branches of its calls are deleted
CORRECTION: Final = "Your result is not valid"  # starts the prompt that asks for a typed output again
JSON_BLOCK: Final = re.compile(r"```json(.*?)```[ \t\r]*$", re.DOTALL | re.MULTILINE)  # a typed output


class Snapshot(Struct, frozen=True):
    """Where the files of a task come from, if a lead has delegated it on a copy of its checkout."""

    checkout: str
    subdirectory: str  # in which the lead works, or "."
    changed: int  # the number of files with uncommitted changes
    omitted: tuple[str, ...]  # the uncommitted files that are left out, each with the reason


class Change(Struct, frozen=True, omit_defaults=True):
    """Where and how the work of a task lands, if a lead has delegated it as a change."""

    target: str  # the branch that the lead had checked out, or the one that it has asked for
    lander: str = ""  # the address to which its landings are sent, which also stands for its reviewer
    needs_approval: bool = False  # from the user, before it lands
    subdirectory: str = "."  # in which the lead works
    missing: tuple[str, ...] = ()  # the lead's uncommitted files
    # When an earlier branch lost the name `target`. Later renames are followed.
    last_rename: int | None = None
    has_default_review: bool = False  # its lead has neither named a reviewer nor declined one
    ignored: tuple[str, ...] = ()  # the ignored files that the task names, and that its agent lacks
    attempts: tuple[str, ...] = ()  # the ids of this change and its rivals, of which only one may land
    base: str = ""  # if Tessera has created `target`: the branch or commit from which
    is_uncommitted: bool = False  # it continues the files on `target`, and is applied to them


class Call(Struct, frozen=True, omit_defaults=True):
    """How a call differs from an ordinary task."""

    is_read_only: bool = False  # its changes are discarded
    after: dict[str, Any] | None = None  # the branch and commit of the work from which it starts
    earlier: tuple[str, ...] = ()  # the ids of the calls whose conversation it continues, oldest first
    prompts: tuple[str, ...] = ()  # of those calls, in case the conversation is not available
    summary: str = ""  # the first one's answer, for the commit message
    snapshot: Snapshot | None = None  # set if `after` is a commit of a lead's uncommitted files
    change: Change | None = None
    runs_after_failures: bool = False  # it starts even if one of its dependencies has failed
    model: str = ""  # the one that its lead chose, by the id that its recipient's program lists

    @property
    def has_lead(self) -> bool:
        """True if a lead has started an agent for this task."""
        return bool(self.snapshot or self.change)

    @property
    def is_attempt(self) -> bool:
        """True if this change competes with others."""
        return bool(self.change and self.change.attempts)


def call_in(brief: Any) -> Call:
    """Return the options in a task's input. An ordinary task or an agent's subtask has the defaults."""
    return lenient.convert(brief, Call, key=CALL) or Call()
