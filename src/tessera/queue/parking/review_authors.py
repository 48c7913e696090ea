"""Stop the author of a code change from approving or rejecting that change.

A code change is the result of one or more tasks. Its authors are the API keys and workers that submitted
those results, or ran an agent in any round of those tasks.

The subject of a review question has the ids of the tasks under review.
Every answer to such a question is checked here, whichever interface it comes from.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden
from tessera.core.locations.git_layout import is_agents_process
from tessera.core.names import EVENT_TYPES
from tessera.core.states import DONE
from tessera.queue.rows import EventRow, TaskRow
from tessera.queue.state import event_log, tasks
from tessera.storage.port import Transaction

EVENTS_SCANNED_MAX: Final = 10_000  # from the time at which a task was submitted


def refuse(tx: Transaction, caller: Caller, worker: str | None, parked: TaskRow, task_ids: list[str]) -> None:
    """Raise `Forbidden` if an agent or the code's own author tries to answer a code review.

    The author is recognized by API key or by `worker` name.

    Args:
        parked: The task that is waiting for the answer.
        task_ids: The tasks under review.
    """
    if caller.is_agent:
        raise _from_agent()
    if caller.key_id is None and worker is None:
        return
    for key_id, name in _authors(tx, parked, task_ids):
        if key_id is not None and key_id == caller.key_id:
            raise Forbidden(
                "this API key submitted the change, so it cannot approve or reject the change",
                next="Use a separate key for reviews. Create one with `tessera keys issue`.",
            )
        if name is not None and name == worker:
            raise Forbidden("this worker wrote the change, so someone else must review it")


def refuse_in_client(answer: Any) -> None:
    """Raise `Forbidden` if `answer` is a code review decision and this process belongs to an agent.

    Only people may decide on reviews. The client must check this, because a remote service cannot see which
    process sent a request.
    """
    match answer:
        case {"commit": str(commit), "decision": "approve" | "reject" | "request-changes", **others}:
            # A commit id is a SHA-1 or SHA-256 hash in hex.
            if len(commit) in (40, 64) and others.keys() <= {"comment", "comments"} and is_agents_process():
                raise _from_agent()


def _from_agent() -> Forbidden:
    return Forbidden(
        "this command is running in an agent's environment or worktree, and an agent cannot decide "
        "whether to approve a change",
        next="A person must decide, in a terminal in their own checkout or in the web UI.",
    )


def _authors(
    tx: Transaction, parked: TaskRow, task_ids: list[str]
) -> Iterator[tuple[str | None, str | None]]:
    """Yield the (API key id, worker name) that has worked on each task in `task_ids`.

    `parked` is the task that is waiting for a review of their work. If a submitter is no longer in the event
    log, the API key that requested the review is yielded instead, with no worker name.
    """
    last = tx.one("last_seq").value or 0
    reviewed = tasks.tasks_by_id(tx, task_ids).values()
    rounds = tx.all(
        "round_authors", serials=json_text(sorted({parked.serial, *(task.serial for task in reviewed)}))
    )
    yield from ((row.key_id, row.worker) for row in rounds)
    with_rounds = {row.serial for row in rounds}
    for task in reviewed:
        if task.state != DONE or task.serial in with_rounds:
            continue
        first = event_log.first_event_at(tx, task.updated_at, last)
        until = first + EVENTS_SCANNED_MAX
        events: list[EventRow] = tx.all(
            "events_of_task", first=first, until=until, task_id=task.task_id, limit=EVENTS_SCANNED_MAX
        )
        submitted = [
            (event.key_id, event.worker) for event in events if EVENT_TYPES[event.type] == "submitted"
        ]
        yield from submitted or [(parked.parked_by, None)]
