"""Stop the author of a code change from approving or rejecting that change.

A review is a question that a waiting task asks, with a JSON Schema for the answer. The schema's `$comment`
lists the ids of the tasks that produced the change. The authors are the API keys and workers that submitted
those tasks. The check applies to every interface through which an answer can arrive.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

from tessera.access.grants import Caller
from tessera.core.errors import Forbidden
from tessera.core.names import EVENT_TYPES
from tessera.core.states import DONE
from tessera.core.worktree_owner import is_agents_process
from tessera.queue import event_search, tasks
from tessera.queue.rows import EventRow, TaskRow
from tessera.storage.port import Transaction

EVENTS_SCANNED_MAX: Final = 10_000  # from the time at which a task was submitted
_TAG: Final = "review-of "


def tag(task_ids: Iterable[str]) -> str:
    """Return the text that marks a question as a code review of the changes made by `task_ids`.

    Every question can have a JSON Schema that its answer must match. Put this text in that schema's
    `$comment`.
    """
    return _TAG + " ".join(task_ids)


def named_in(schema: Any) -> list[str]:
    """Return the ids of the tasks that a code review covers, or an empty list for other questions.

    A review is stored as a question. `schema` is the JSON Schema for its answer, and lists the ids in
    `$comment`.
    """
    comment = schema.get("$comment") if isinstance(schema, dict) else None
    return comment.split()[1:] if isinstance(comment, str) and comment.startswith(_TAG) else []


def refuse(tx: Transaction, caller: Caller, worker: str | None, parked: TaskRow, schema: str) -> None:
    """Raise `Forbidden` if an agent, or the author of a change, tries to answer its code review.

    The author is the API key or `worker` that submitted the change. `parked` is the task that waits for the
    answer, and `schema` is the answer's JSON Schema. Do nothing if the question is not a review.
    """
    if _TAG not in schema or not (task_ids := named_in(msgspec.json.decode(schema))):
        return
    if caller.is_agent:
        raise _from_agent()
    if caller.key_id is None and worker is None:
        return
    for key_id, name in _authors(tx, parked, task_ids):
        if key_id is not None and key_id == caller.key_id:
            raise Forbidden(
                "this API key submitted the change, so it cannot decide on its review",
                next="Use a key that no agent has: `tessera keys issue` creates one.",
            )
        if name is not None and name == worker:
            raise Forbidden("this worker wrote the change, so it cannot decide on its review")


def refuse_in_client(answer: Any) -> None:
    """Raise `Forbidden` if `answer` is a code review decision and this process belongs to an agent.

    Only people may decide on reviews. The client must check this, because a remote service cannot see which
    process sent a request.
    """
    match answer:
        case {"commit": str(commit), "decision": "approve" | "reject" | "request-changes", **others}:
            if len(commit) in (40, 64) and others.keys() <= {"comment", "comments"} and is_agents_process():
                raise _from_agent()


def _from_agent() -> Forbidden:
    return Forbidden(
        "an agent cannot decide on a review, and this command runs in an agent's environment or worktree",
        next="A person must decide, in a terminal in their own checkout or in the web UI.",
    )


def _authors(
    tx: Transaction, parked: TaskRow, task_ids: list[str]
) -> Iterator[tuple[str | None, str | None]]:
    """Yield the (API key id, worker name) that submitted each completed task in `task_ids`.

    Only the event log records the key. If a task's event has been deleted, assume that the author used the
    same key as `parked`, the merge task that is waiting for the review.
    """
    last = tx.one("last_seq").value or 0
    for task in tasks.tasks_by_id(tx, task_ids).values():
        if task.state != DONE:
            continue
        first = event_search.first_event_at(tx, task.updated_at, last)
        until = first + EVENTS_SCANNED_MAX
        events: list[EventRow] = tx.all(
            "events_of_task", first=first, until=until, task_id=task.task_id, limit=EVENTS_SCANNED_MAX
        )
        submitted = [
            (event.key_id, event.worker) for event in events if EVENT_TYPES[event.type] == "submitted"
        ]
        yield from submitted or [(parked.parked_by, None)]
