"""The outcomes of trying to merge a branch. Final outcomes are stored as the merge task's output."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import msgspec
from msgspec import Struct

from tessera.swarm.lifecycle.record import Record
from tessera.swarm.lifecycle.work import Cause


class Checked(Struct, frozen=True, omit_defaults=True):
    """The result of a CI job, or of the `[landing]` check command, on a pull request's commit."""

    name: str  # the check's command, or the job's name
    commit: str
    result: str = "passed"  # or "failed" or "pending", if a person merged nevertheless
    tree: str | None = None  # only for the local check, whose commit may never have been pushed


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


class SentBack(Struct, frozen=True):
    """The branch could not be merged, and a new task was enqueued for an agent to fix it."""

    sent_back_as: str
    branch: str
    why: str
    landed: None = None


class Refused(Struct, frozen=True):
    """A person decided that the branch must not be merged."""

    branch: str
    why: str
    landed: None = None


class NeedsChanges(Struct, frozen=True):
    """The branch cannot be merged until an agent fixes the problem described in `why`."""

    why: str
    cause: Cause = Cause.MERGE_QUEUE
    commit: str | None = None  # from which the agent continues; default: its own
    pull_request: Record | None = None  # default: as in the previous round
    has_failed: bool = False  # the check or CI has failed, so the gates are stricter about what follows


class NeedsApproval(Struct, frozen=True):
    """The outcome of a merge that has to wait until a person answers `question`."""

    question: str
    answer_schema: dict[str, Any] | None = None  # default: "allow" or "refuse"
    notice: str = ""  # printed in place of the question


class Postponed(Struct, frozen=True):
    """The merge should be retried after `seconds`, for example because another worker is merging."""

    seconds: float = 0


Outcome = Landed | Refused | NeedsChanges | NeedsApproval | Postponed


def parse(output: Any) -> Landed | SentBack | Refused | None:
    """Decode the output of a merge task. Return None if `output` is not a merge outcome."""
    with suppress(msgspec.ValidationError):
        return msgspec.convert(output, Landed)
    with suppress(msgspec.ValidationError):
        return msgspec.convert(output, SentBack)
    with suppress(msgspec.ValidationError):
        return msgspec.convert(output, Refused)
    return None
