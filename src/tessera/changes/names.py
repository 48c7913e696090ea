"""Naming conventions for the tasks and queues of coding agents.

A task's follow-up tasks are linked to it only by their ids. `land:ID` is its *landing*, which checks and
merges the agent's branch in the queue `QUEUE.landing`. `againN:ID` is a further *round* of work, such as a
repair. A task's *brief* is its input.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Collection, Iterable
from enum import StrEnum
from typing import Any, Final

from tessera.core.names import DELEGATED_PREFIX, TEAM_QUEUE
from tessera.core.task_addresses import STARTED_WORKER, agent_name

RETURNED: Final = "not_landed"  # the key of `Returned` in a brief
WORK_FIELDS: Final = ("branch", "commit", "base", "other_bases", "includes")  # of an output, to build on it
PLAN_ID_PREFIX: Final = "do-"  # of the tasks of a plan's items
LANDING_QUEUE_SUFFIX: Final = ".landing"
POLLING_QUEUE_SUFFIX: Final = ".forge"
LIMITS_QUEUE: Final = "agent-limits"  # has the questions about budgets, and the pauses of accounts
TEAM_LANDINGS: Final = TEAM_QUEUE + LANDING_QUEUE_SUFFIX
TEAM_QUEUES: Final = (TEAM_QUEUE, TEAM_LANDINGS)
# A task that only waits for others, so that a task can depend on more tasks than the store allows.
JOIN_KIND: Final = "tessera.join"
REPLACED: Final = "Replaced by a newer version from its plan"  # the reason for a cancellation
CONTINUED: Final = "Continued as {}"  # a person has started this later round
CLOSED_IN_PLAN: Final = "Its item in the plan is no longer open"
LEFT_PLAN: Final = (REPLACED, CLOSED_IN_PLAN)  # tasks that were cancelled for these reasons are not reported
WITHDRAWN: Final = "The issue was closed or lost its label."  # why an issue's task was cancelled
TASK_ID_CHARS_MAX: Final = 128
_REWORK: Final = re.compile(r"again(\d{1,9}):(.+)")
_PREFIXES: Final = re.compile(r"^(land:|tick:)?(again\d+:)?")
ATTEMPTS_MAX: Final = 5
DROPPED: Final = "Dropped, because the user has picked another attempt"  # the reason for a cancellation
_ATTEMPT_ID: Final = re.compile(rf"({DELEGATED_PREFIX}[0-9a-f]{{12}})-\d")


def derived_id(prefix: str, task_id: str) -> str:
    """Return the id of a follow-up task, such as "land:ID" for the task that merges ID's branch.

    If the result would be too long, `task_id` is replaced by its hash.
    """
    derived = f"{prefix}:{task_id}"
    if len(derived) <= TASK_ID_CHARS_MAX:
        return derived
    return f"{prefix}:{hashlib.sha256(task_id.encode()).hexdigest()}"


def round_of(task_id: str) -> tuple[int, str]:
    """Split a rework task's id, so that "again2:ID" gives `(2, "ID")`. Any other task is in round 0."""
    match = _REWORK.fullmatch(task_id)
    return (int(match[1]), match[2]) if match else (0, task_id)


def next_round_id(task_id: str) -> str:
    """Return the id of the rework task that follows `task_id`."""
    number, first = round_of(task_id)
    return derived_id(f"again{number + 1}", first)


class Cause(StrEnum):
    """The source of a request to change an agent's branch. Each source has its own retry limit."""

    COMMENTS = "comments"  # on the task's issue, while it has no pull request
    CONFLICT = "conflict"  # with what has landed since the round began, which has no limit
    GATES = "gates"
    MERGE_QUEUE = "merge-queue"
    PERSON = "person"
    PULL_REQUEST = "pull-request"
    REVIEWER = "reviewer"
    REDO = "redo"
    TAKE_OVER = "take-over"  # the round waits while a person works on the branch
    HAND_BACK = "hand-back"  # the round submits that person's branch
    RESUMED = "resumed"  # a person has reopened or merged the pull request; the round needs no agent


# Why a task has a further round, to follow "because".
REASONS: Final[dict[str, str]] = {
    Cause.COMMENTS: "its issue has new comments",
    Cause.CONFLICT: "it conflicts with later changes to the same files",
    Cause.GATES: "the gates have held back some of its edits",
    Cause.MERGE_QUEUE: "it has failed in the merge queue",
    Cause.PERSON: "a person has requested changes",
    Cause.PULL_REQUEST: "its pull request needs attention",
    Cause.REVIEWER: "a reviewer agent has requested changes",
    Cause.REDO: "of a follow-up request",
}


def original_id(task_id: str) -> str:
    """Return the id of the user's original task, given the id of a merge or rework task.

    Those ids add prefixes to the original id. For example, "land:again2:t_123" gives "t_123". A very long
    original id is hashed when a prefix is added, so in that case only the hash is returned.
    """
    return _PREFIXES.sub("", task_id)


def with_landings(queues: Collection[str]) -> list[str]:
    """Return the names in `queues` that have a matching merge queue, sorted.

    For example, "work" is returned if "work.landing" is also present. These are the queues of coding
    agents.
    """
    return sorted(name for name in queues if name + LANDING_QUEUE_SUFFIX in queues)


def helper_queues(teams: Collection[str]) -> set[str]:
    """Return the names of the queues in which these teams keep their own tasks, as opposed to the user's."""
    return {name + suffix for name in teams for suffix in (LANDING_QUEUE_SUFFIX, POLLING_QUEUE_SUFFIX)}


def worker_titles(workers: Collection[str], queues: Iterable[str]) -> dict[str, str]:
    """Return the names under which the costs of a supervisor's `workers` are shown. Others are left out.

    A merge worker pays only for reviews. It is named after the team, or after one of `queues`. A name keeps
    its machine and checkout if it would otherwise be ambiguous.
    """
    coding_queues = {queue.removesuffix(LANDING_QUEUE_SUFFIX) for queue in queues}
    merge_worker_titles = {"team-landing": "reviews"} | {
        f"landing-{queue}": f"reviews of {queue}" for queue in coding_queues
    }
    # A match has the worker's name in group 1, and its machine and checkout in group 2.
    started = [match for worker in workers if (match := STARTED_WORKER.fullmatch(worker))]
    titles = [merge_worker_titles.get(match[1], f"{match[1]} (started)") for match in started]
    return {
        match[0]: title if titles.count(title) == 1 else f"{title} in {match[2]}"
        for match, title in zip(started, titles, strict=True)
    }


def author_name(worker: str, task_id: str, queue: str | None) -> str:
    """Return the name under which the web UI shows a task's agent, without its machine and checkout."""
    name = agent_name(worker, task_id, queue)
    started = STARTED_WORKER.fullmatch(name)
    return started[1] if started else name


def short_title(title: str, brief: Any) -> str:
    """Shorten an auto-generated `title` to the first line of the task's input, `brief`.

    A title that the user chose is returned unchanged.
    """
    for text in brief.values() if isinstance(brief, dict) else [brief]:
        if isinstance(text, str) and text.strip():
            first_line = " ".join(text.strip().partition("\n")[0].split())
            is_derived = " ".join(text.split()).startswith(title.removesuffix("…"))
            if is_derived and title.startswith(first_line):
                return first_line
    return title


def attempt_ids(group: str, count: int) -> list[str]:
    """Return the ids of the first tasks of `count` attempts."""
    return [f"{group}-{number}" for number in range(1, count + 1)]


def attempt_group(first_id: str) -> str:
    """Return what the ids of competing attempts share, given that of a first task, or else ""."""
    match = _ATTEMPT_ID.fullmatch(first_id)
    return match[1] if match else ""
