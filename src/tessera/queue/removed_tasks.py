"""What stays of tasks that retention has removed: their ids, idempotency keys and receipts.

Why: docs/decisions/retention.md#what-stays-of-a-task
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Sequence
from typing import Final

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.errors import IdempotencyConflict, NotFound, StaleLease
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.states import DONE, STATES
from tessera.core.timestamps import instant_us, rfc3339
from tessera.queue.models import Receipt, Submit
from tessera.queue.rows import NamedTask, RemovedTask
from tessera.storage.port import Transaction

DAY_US: Final = DAY_SECONDS * SECOND_US
KEY_BYTES: Final = 16  # of a key's SHA-256
# An id that the store has made: a UUIDv7 in hex. Its first byte is below that of any letter or digit.
_MADE = re.compile(r"t_([0-2][0-9a-f]{31})")


def packed(task_id: str) -> bytes:
    """An id as it is kept: 16 bytes if the store has made it, else its text."""
    made = _MADE.fullmatch(task_id)
    return bytes.fromhex(made[1]) if made else task_id.encode()


def unpacked(task: bytes) -> str:
    """The id again."""
    return f"t_{task.hex()}" if task[0] < ord("0") else task.decode()


def packed_key(idempotency_key: str) -> bytes:
    """An idempotency key as it is kept."""
    return hashlib.sha256(idempotency_key.encode()).digest()[:KEY_BYTES]


def own_key(task_id: str, fencing_token: int) -> str:
    """The key that most results are handed in under. It is not kept, for it is known from the rest."""
    return f"{task_id}:{fencing_token}"


def key_hash(task_id: str, fencing_token: int, idempotency_key: str | None) -> str | None:
    """Return the stored form of a result's idempotency key in hex, or None if it need not be stored."""
    if idempotency_key is None or idempotency_key == own_key(task_id, fencing_token):
        return None
    return packed_key(idempotency_key).hex()


def taken_hashes(tx: Transaction, hashes: Sequence[str]) -> set[str]:
    """Return those of some key hashes that belong to results of removed tasks."""
    if not hashes or not _any(tx):
        return set()
    keys = json_text([[one, None, 0] for one in hashes])
    return {row.found_by for row in tx.all("removed_tasks_keyed", keys=keys)}


def of_tasks(tx: Transaction, task_ids: Iterable[str]) -> dict[str, list[RemovedTask]]:
    """What stays of those of some tasks that were removed, by id."""
    found: dict[str, list[RemovedTask]] = {}
    wanted = sorted({packed(task_id).hex() for task_id in task_ids})
    if wanted and _any(tx):
        for row in tx.all("removed_tasks_named", tasks=json_text(wanted)):
            found.setdefault(unpacked(row.task), []).append(row)
    return found


def named(tx: Transaction, task_ids: Iterable[str]) -> dict[str, NamedTask]:
    """Those of some tasks that were removed, as others refer to them."""
    return {
        task_id: NamedTask(
            0, task_id, rows[-1].queue, rows[-1].state, rows[-1].queue_name, rows[-1].workspace_id
        )
        for task_id, rows in of_tasks(tx, task_ids).items()
    }


def under_keys(tx: Transaction, keys: Sequence[str]) -> dict[str, RemovedTask]:
    """The results of removed tasks that were handed in under some idempotency keys, by key."""
    if not keys or not _any(tx):
        return {}
    rows: list[RemovedTask] = tx.all("removed_tasks_keyed", keys=asked_for(keys))
    by_key = {packed_key(key).hex(): key for key in keys}
    found = {}
    for row in rows:
        if row.found_by is not None:
            found[by_key[row.found_by]] = row
        elif row.sha256 is not None and not row.has_own_key:
            key = own_key(unpacked(row.task), row.fencing_token)
            if key in keys:  # one with a zero before the token is another key
                found[key] = row
    return found


def refuse(tx: Transaction, caller: Caller, task_id: str) -> None:
    """Refuse with `not_found` if a task was removed, and say when."""
    rows = of_tasks(tx, [task_id]).get(task_id)
    if rows and grants.sees_workspace(caller, rows[-1].workspace_id):
        raise NotFound(told(rows[-1]))


def refuse_held(tx: Transaction, caller: Caller, task_id: str) -> None:
    """Refuse with `stale_lease` whoever acts on the lease of a task that was removed: it ended long ago."""
    rows = of_tasks(tx, [task_id]).get(task_id)
    if rows and grants.sees_workspace(caller, rows[-1].workspace_id):
        grants.covers_task(caller, rows[-1].queue_name, rows[-1].kind)
        raise StaleLease(told(rows[-1]))


def asked_for(keys: Sequence[str]) -> str:
    """Some idempotency keys as `removed_tasks_keyed` takes them."""
    asked = []
    for key in keys:
        task_id, _, token = key.rpartition(":")
        is_own = bool(task_id) and token.isascii() and token.isdigit() and len(token) < 17
        asked.append(
            [packed_key(key).hex(), packed(task_id).hex() if is_own else None, int(token) if is_own else 0]
        )
    return json_text(asked)


def replayed(tx: Transaction, caller: Caller, ask: Submit, *, is_taken: bool) -> Receipt:
    """The receipt that a submit for a removed task got before. Another key is a conflict if it `is_taken` by
    a task that is there, or was by another one; else the lease is over.
    """
    assert ask.idempotency_key is not None
    rows = of_tasks(tx, [ask.task_id]).get(ask.task_id)
    if not rows or not grants.sees_workspace(caller, rows[-1].workspace_id):
        raise NotFound("no such task")
    grants.covers_task(caller, rows[-1].queue_name, rows[-1].kind)
    first = under_keys(tx, [ask.idempotency_key]).get(ask.idempotency_key)
    if is_taken or (first is not None and first.task != rows[0].task):
        raise IdempotencyConflict("the idempotency key was used for another task: choose another")
    if first is None:
        raise StaleLease(told(rows[-1]))
    assert first.sha256 is not None
    return Receipt(
        task_id=ask.task_id,
        fencing_token=first.fencing_token,
        ok=first.state == DONE,
        sha256=first.sha256.hex(),
        idempotency_key=ask.idempotency_key,
        submitted_at=rfc3339(first.at),
        replayed=True,
        state=STATES[first.state],
    )


def told(row: RemovedTask) -> str:
    """What a refusal says of a removed task."""
    return (
        f"the task has ended, and was removed by retention on {day_text(row.removed_on)}: "
        "its id, keys and receipts are kept"
    )


def day_text(day: int) -> str:
    """A day since 1970 as a date."""
    return rfc3339(day * DAY_US)[:10]


def day_number(text: str) -> int:
    """Return the day since 1970 of a date. Raises ValueError if the text is not a date."""
    return instant_us(f"{text}T00:00:00Z") // DAY_US


def _any(tx: Transaction) -> bool:
    """Whether anything was ever removed here."""
    return bool(tx.one("removal_has_begun").value)
