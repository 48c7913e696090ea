"""Decide what a delegated task inherits, and keep delegation finite.

A task's *origin* is what waits for it: the task that its sender holds, or else the sender's conversation.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from tessera.api.briefing.untrusted import attributed
from tessera.core import text_tasks
from tessera.core.errors import Forbidden, InvalidRequest, NotFound
from tessera.core.operations.paging import all_pages
from tessera.core.states import ENDED_STATES
from tessera.core.task_addresses import DEPTH, ORIGIN, origin_of
from tessera.core.text import label_text
from tessera.library import Tessera
from tessera.queue.models import Lease
from tessera.team.lead import blocking_delegation

DEPTH_MAX: Final = 3
PER_TASK_MAX: Final = 20
PER_CONVERSATION_MAX: Final = 200


def delegated_from(store: Tessera, origin: str) -> list[str]:
    """Return the ids of the tasks with an origin, except those that a retry has replaced."""
    pages = all_pages(store.overview, labels={ORIGIN: origin})
    return [each.task_id for page in pages for each in page.tasks if each.requeued_as is None]


def parent_among(held: Mapping[str, Lease], wanted: str | None) -> Lease | None:
    """Return the held task for which an agent delegates. Raise `InvalidRequest` if that is unclear."""
    if len(held) <= 1:
        return next(iter(held.values()), None)
    if wanted is None or wanted not in held:
        raise InvalidRequest(
            "part_of: you hold several tasks",
            next=f"Call again with part_of set to one of: {', '.join(held)}.",
        )
    return held[wanted]


def may_wait(store: Tessera, parent: Lease, after: list[str]) -> bool:
    """Return True if a held task can wait for a new one that depends on `after`.

    Any unfinished task except a sibling may itself be waiting for the held one, which would close a circle.
    """
    try:
        earlier = [store.task(task_id, follow=True) for task_id in after]
    except NotFound:
        raise InvalidRequest("after: a task does not exist", next="Use ids that delegate returned.") from None
    origin = origin_of(parent.task_id)
    return all(each.state in ENDED_STATES or (each.labels or {}).get(ORIGIN) == origin for each in earlier)


def task_fields(store: Tessera, text: str, sender: str, origin: str, parent: Lease | None) -> dict[str, Any]:
    """Return a delegated task's fields. Raise `Forbidden` if it would be too far from the user's request."""
    if not text.strip():
        raise InvalidRequest("text: the text is empty; describe what the agent should do")
    inherited = label_text.extended(store.task(parent.task_id).labels or {}, {}) if parent else {}
    depth = inherited.get(DEPTH, "0")
    if not depth.isdecimal() or int(depth) >= DEPTH_MAX:
        raise Forbidden(f"your task has already been delegated {depth} times", next="Do the work yourself.")
    labels = inherited | {ORIGIN: origin, DEPTH: str(int(depth) + 1)}
    words = attributed("task", text.strip(), f"The AI agent {sender}")
    own = {"kind": text_tasks.DEFAULT_KIND, "title": blocking_delegation.title_of(text), "sender": sender}
    if parent is None:
        return own | text_tasks.fields(words, labels)
    scope = {"queue": parent.queue, "effect_class": parent.effect_class, "priority": parent.priority}
    return own | scope | text_tasks.fields(words, labels)


def require_room(store: Tessera, origin: str, *, is_task: bool) -> None:
    """Raise `Forbidden` if a task or a conversation has delegated as many tasks as it may."""
    count = len(delegated_from(store, origin))
    if is_task and count >= PER_TASK_MAX:
        raise Forbidden(f"your task has delegated {count} tasks", next="Do the rest yourself, or use split.")
    if count >= PER_CONVERSATION_MAX:
        raise Forbidden(
            f"this conversation has delegated {count} tasks",
            next="Tell the user, who can start a new conversation or use `tessera enqueue --file`.",
        )
