"""Encode and decode a task's `uses` column, which lists the resources that it shares or locks.

Each name starts with a *mark*, one character that gives the task's access mode:

- `+db`: the task shares `db` with other tasks.
- `!db`: the task needs an exclusive lock on `db`.
- `/db`: the task uses a part of `db`, such as `db/users`, so it must wait while `db` is locked.

Tessera adds two hidden resources, which no limit, pause, view or export includes:

- The task's *recipient*, if it has one. That takes the task out of the task groups and the indexes of
  ordinary tasks, so only its recipient's claims find it, through the index `tasks_ready_for`. The resource's
  usage row is stored as locked, which claims ignore.
- The task's *tenant*, in a queue that has the setting `turns_by`. A task's resources decide its group, and
  claims serve groups in turn, so tenants take turns.

Why: docs/decisions/limits.md#a-recipient-is-a-hidden-resource
Why: docs/decisions/limits.md#tenants-take-turns
"""

from __future__ import annotations

import posixpath
from collections.abc import Sequence
from functools import lru_cache
from hashlib import sha256
from typing import Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.task_addresses import RECIPIENT
from tessera.core.text import label_text
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.state import queue_settings
from tessera.storage.port import Transaction

PATH: Final = "path:"  # starts the name of a resource that is a file or directory
TOGETHER: Final = "+"  # shared access
ALONE: Final = "!"  # an exclusive lock
INSIDE: Final = "/"  # an ancestor of a locked resource
USED_INSIDE: Final = "~"  # stored as `INSIDE`: an ancestor of a resource that is shared, not locked
RECIPIENT_PREFIX: Final = " *"  # a user's resource cannot contain `*`
RECIPIENT_ENTRY_PREFIX: Final = (
    USED_INSIDE + RECIPIENT_PREFIX
)  # sorts after every other entry of a `uses` column
_TENANT_ENTRY_PREFIX: Final = f"{INSIDE} "  # no name of a user's resource starts with a space


def encode(uses: Sequence[str], alone: Sequence[str]) -> str | None:
    """Encode shared and exclusive resources for the `uses` column. Return None if there are none."""
    if not uses and not alone:
        return None
    exclusive = _spellings(alone)
    exclusive = {name for name in exclusive if exclusive.isdisjoint(_ancestors(name))}
    shared = _spellings(uses) - exclusive
    ancestors = {ancestor for name in exclusive | shared for ancestor in _ancestors(name)}
    marked = (
        *(TOGETHER + name for name in shared),
        *(ALONE + name for name in exclusive),
        *(INSIDE + name for name in ancestors),
    )
    return json_text(sorted(marked))


@lru_cache(maxsize=4_096)
def marked(uses: str) -> tuple[tuple[str, str], ...]:
    """Decode a `uses` column into (access mode, name) pairs, such as `("+", "db")` for shared use."""
    stored = [(entry[0], entry[1:]) for entry in msgspec.json.decode(uses, type=list[str])]
    locked_inside = {ancestor for mark, name in stored if mark == ALONE for ancestor in _ancestors(name)}
    return tuple(
        (USED_INSIDE if mark == INSIDE and name not in locked_inside else mark, name) for mark, name in stored
    )


def has_lock(uses: str | None) -> bool:
    """Return True if a task needs exclusive access to any resource, given its `uses` column."""
    return uses is not None and uses.startswith('["' + ALONE)  # that mark sorts first


def named(uses: str | None, mark: str) -> list[str]:
    """Return the names of a task's resources that have the access mode `mark`.

    `uses` is the task's encoded resource list. Pass `TOGETHER` to get the resources that the task shares, or
    `ALONE` to get those that it locks.
    """
    names = [] if uses is None else [name for name_mark, name in marked(uses) if name_mark == mark]
    canonical_copies = {canonical(name) for name in names if canonical(name) != name}
    return [name for name in names if name not in canonical_copies]


def canonical(name: str) -> str:
    """Return the shortest spelling of a resource's name. For example, `path:./a//b/` is `path:a/b`."""
    is_path = name.startswith(PATH) and name != PATH
    return _normalized(PATH + posixpath.normpath(name.removeprefix(PATH)) if is_path else name)


def _spellings(names: Sequence[str]) -> set[str]:
    """Return the canonical names, and the written ones, which limits and tasks from older releases use."""
    return {*map(canonical, names), *map(_normalized, names)}


def _normalized(name: str) -> str:
    """Strip trailing slashes, so that `src/` and `src` are the same resource."""
    return name.rstrip("/") or name


def _ancestors(name: str) -> set[str]:
    """Return a resource's ancestors. For example, `a/b/c` has the ancestors `a` and `a/b`."""
    parents = {_normalized(name[:place]) for place, char in enumerate(name) if char == "/" and place}
    return (parents | {f"{PATH}."} if name.startswith(PATH) else parents) - {name}


def is_addressed(uses: str | None) -> bool:
    """Return True if a task or a task group with this `uses` column has a recipient."""
    return uses is not None and RECIPIENT_ENTRY_PREFIX in uses


def has_only_recipient(uses: str) -> bool:
    """Return True if a `uses` column names a recipient and no other resource."""
    return uses.startswith('["' + RECIPIENT_ENTRY_PREFIX)


def recipient_key(recipient: str) -> str:
    """Return the end of the `uses` column of a recipient's tasks, by which they are indexed."""
    return json_text([RECIPIENT_ENTRY_PREFIX + recipient]).removeprefix("[")


def recipient_in(uses: str) -> str:
    """Return the recipient of a task whose `uses` column names one."""
    return _entries(uses)[-1].removeprefix(RECIPIENT_ENTRY_PREFIX)


def ready_for_recipients(
    tx: Transaction, queue: int, lanes: str, addresses: Sequence[str], limit: int
) -> list[TaskRow]:
    """Return the first `limit` ready tasks for each address, in `lanes` (a JSON array)."""
    ready: list[TaskRow] = []
    for address in addresses:
        ready += tx.all("next_ready_for", queue=queue, key=recipient_key(address), lanes=lanes, limit=limit)
    return ready


def ready_counts_by_recipient(tx: Transaction, queue: QueueRow) -> dict[str, int]:
    """Count a queue's ready tasks by recipient, except delayed ones."""
    return {_recipient(row.key): row.tasks for row in tx.all("ready_by_recipient", queue=queue.queue)}


def unfinished_counts_by_recipient(tx: Transaction, queue: QueueRow) -> dict[str, int]:
    """Count a queue's unfinished tasks by recipient."""
    return {_recipient(row.key): row.tasks for row in tx.all("unfinished_by_recipient", queue=queue.queue)}


def _recipient(key: str) -> str:
    return msgspec.json.decode(key.removesuffix("]"), type=str).removeprefix(RECIPIENT_ENTRY_PREFIX)


def uses_in_queue(tx: Transaction, queue: QueueRow, uses: str | None, labels: str | None) -> str | None:
    """Return the `uses` column of a task that enters `queue`, with the tenant and recipient in its labels.

    Tasks without the queue's label count as one tenant. A workspace's tasks have no labels, so no turns.
    """
    if not (queue.limited or uses or (labels and RECIPIENT in labels)):
        return None
    key = queue_settings.get(tx, queue, "turns_by") if queue.limited and not queue.workspace_id else None
    recipient = label_text.value_of(labels, RECIPIENT) if labels else None
    entries = [
        entry
        for entry in _entries(uses)
        if not entry.startswith((_TENANT_ENTRY_PREFIX, RECIPIENT_ENTRY_PREFIX))
    ]
    if recipient is not None:
        entries.append(RECIPIENT_ENTRY_PREFIX + recipient)
    if key is not None:
        value = label_text.decode(labels).get(key, "")
        entries.append(_TENANT_ENTRY_PREFIX + _digest(f"{key}={value}"))
    return json_text(sorted(entries)) if entries else None


def tenant_of(task: TaskRow, step_uses: Sequence[str]) -> str:
    """Return the tenant whose turn a step takes in the line for a limit."""
    for entry in _entries(task.uses):
        if entry.startswith(_TENANT_ENTRY_PREFIX):
            return entry.removeprefix(_TENANT_ENTRY_PREFIX)
    return _digest(f"{task.queue} {task.uses} {sorted(step_uses)}{task.labels or ''}")


def _entries(uses: str | None) -> list[str]:
    return msgspec.json.decode(uses or "[]", type=list[str])


def _digest(text: str) -> str:
    return sha256(text.encode()).hexdigest()[:16]
