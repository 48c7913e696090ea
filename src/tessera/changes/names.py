"""The names of the queues, tasks and agents of a team. A task's *brief* is its input."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable
from typing import Any, Final

from tessera.core.names import LANDING_QUEUE_SUFFIX
from tessera.core.task_addresses import STARTED_WORKER, agent_name

WORK_FIELDS: Final = ("branch", "commit", "base", "other_bases", "includes")  # of an output, to build on it
PLAN_ID_PREFIX: Final = "do-"  # of the tasks of a plan's items
POLLING_QUEUE_SUFFIX: Final = ".forge"
LIMITS_QUEUE: Final = "agent-limits"  # has the questions about budgets, and the pauses of accounts
# A task that only waits for others, so that a task can depend on more tasks than the store allows.
JOIN_KIND: Final = "tessera.join"
TASK_ID_CHARS_MAX: Final = 128
ATTEMPTS_MAX: Final = 5


def derived_id(prefix: str, task_id: str) -> str:
    """Return a fixed id for a workflow's child task, such as "land:ID". Nothing reads its parts.

    If the result would be too long, `task_id` is replaced by its hash.
    """
    derived = f"{prefix}:{task_id}"
    if len(derived) <= TASK_ID_CHARS_MAX:
        return derived
    return f"{prefix}:{hashlib.sha256(task_id.encode()).hexdigest()}"


def with_landing_queues(teams: Collection[str]) -> set[str]:
    """Return the names of these teams' queues, and of those in which their workflows land work."""
    return {*teams, *(name + LANDING_QUEUE_SUFFIX for name in teams)}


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
