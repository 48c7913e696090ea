"""Look up what remains after retention removes a task: its id, idempotency keys, receipts and ending.

*Retention* deletes old tasks. It keeps a small row for each, so that the id stays reserved, and a worker that
repeats a submit still gets its original *receipt* (the proof that its result was accepted).

Why: docs/decisions/retention.md#what-remains-of-a-task
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable, Sequence
from typing import Any, Final

from msgspec import Struct

from tessera.access.grants import Caller, require_task_access, sees_queue, sees_workspace
from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.errors import IdempotencyConflict, NotFound, StaleLease, TesseraError
from tessera.core.limits import DAY_SECONDS, SECOND_US
from tessera.core.states import DONE, STATES
from tessera.core.timestamps import instant_us, rfc3339
from tessera.queue.models import Receipt, Submit
from tessera.queue.rows import NamedTask, RemovedTask
from tessera.storage.port import Transaction

DAY_US: Final = DAY_SECONDS * SECOND_US
KEY_BYTES: Final = 16  # length of the stored prefix of a key's SHA-256
# A generated task id: a UUIDv7 in hex. Its first byte is lower than any ASCII letter or digit.
_GENERATED_ID = re.compile(r"t_([0-2][0-9a-f]{31})")
ENDING_FIELD: Final = "ending"  # of a `NotFound` error
# The prefixes of the texts ("facts") that retention keeps: a task's replacement, and its outcome.
RETRY_FACT: Final = "retry "
OUTCOME_FACT: Final = "outcome "


def packed(task_id: str) -> bytes:
    """Encode a task id for storage: 16 bytes for a generated id, otherwise its text."""
    generated = _GENERATED_ID.fullmatch(task_id)
    return bytes.fromhex(generated[1]) if generated else task_id.encode()


def unpacked(task: bytes) -> str:
    """Decode a task id that `packed` encoded."""
    return f"t_{task.hex()}" if task[0] < ord("0") else task.decode()


def packed_key(idempotency_key: str) -> bytes:
    """Return the truncated hash under which an idempotency key is stored."""
    return hashlib.sha256(idempotency_key.encode()).digest()[:KEY_BYTES]


def _default_key(task_id: str, fencing_token: int) -> str:
    """Return the default idempotency key for submitting a result: `<task id>:<fencing token>`."""
    return f"{task_id}:{fencing_token}"


def key_hash(task_id: str, fencing_token: int, idempotency_key: str | None) -> str | None:
    """Return the hex hash under which a result's idempotency key is stored.

    Return None if there is no key, or if the key is the default `<task id>:<fencing token>`, which is never
    stored.
    """
    if idempotency_key is None or idempotency_key == _default_key(task_id, fencing_token):
        return None
    return packed_key(idempotency_key).hex()


def taken_hashes(tx: Transaction, hashes: Sequence[str]) -> set[str]:
    """Return those of `hashes` that are already stored for deleted tasks.

    Each is the hash of a `submit` request's idempotency key. The hashes outlive their tasks, so that a late
    retry is still recognized as a duplicate.
    """
    if not hashes or not _has_removals(tx):
        return set()
    keys = json_text([[digest, None, 0] for digest in hashes])
    return {row.found_by for row in tx.all("removed_tasks_keyed", keys=keys)}


def of_tasks(tx: Transaction, task_ids: Iterable[str]) -> dict[str, list[RemovedTask]]:
    """Return the rows that retention kept when it removed the given tasks, keyed by task id."""
    by_task_id: dict[str, list[RemovedTask]] = {}
    wanted = sorted({packed(task_id).hex() for task_id in task_ids})
    if wanted and _has_removals(tx):
        for row in tx.all("removed_tasks_named", tasks=json_text(wanted)):
            by_task_id.setdefault(unpacked(row.task), []).append(row)
    return by_task_id


def visible(tx: Transaction, caller: Caller, task_id: str) -> list[RemovedTask]:
    """Return the records that remain of a task after the retention policy has deleted it.

    Return an empty list if the task belongs to a workspace (a tenant) that the caller cannot see.
    """
    rows = of_tasks(tx, [task_id]).get(task_id)
    return rows if rows and sees_workspace(caller, rows[-1].workspace_id) else []


def named(tx: Transaction, task_ids: Iterable[str]) -> dict[str, NamedTask]:
    """Look up deleted tasks by id, and return the queue and final state of each.

    Ids that the retention policy has not deleted are left out.
    """
    return {
        task_id: NamedTask(
            0, task_id, rows[-1].queue, rows[-1].state, rows[-1].queue_name, rows[-1].workspace_id
        )
        for task_id, rows in of_tasks(tx, task_ids).items()
    }


def under_keys(tx: Transaction, keys: Sequence[str]) -> dict[str, RemovedTask]:
    """Look up the receipts that remain of deleted tasks. Return them by idempotency key."""
    if not keys or not _has_removals(tx):
        return {}
    rows: list[RemovedTask] = tx.all("removed_tasks_keyed", keys=key_lookups(keys))
    by_key = {packed_key(key).hex(): key for key in keys}
    receipts = {}
    for row in rows:
        if row.found_by is not None:
            receipts[by_key[row.found_by]] = row
        elif row.sha256 is not None and not row.has_own_key:
            key = _default_key(unpacked(row.task), row.fencing_token)
            if key in keys:  # a token written with a leading zero is a different key
                receipts[key] = row
    return receipts


def reject_not_found(tx: Transaction, caller: Caller, task_id: str) -> None:
    """Raise `NotFound`, with the date of removal, if the task was deleted by the retention policy."""
    if rows := visible(tx, caller, task_id):
        raise NotFound(_removal_message(rows[-1]), removed_on=day_text(rows[-1].removed_on))


def reject_stale_lease(tx: Transaction, caller: Caller, task_id: str) -> None:
    """Raise `StaleLease` if the retention policy has deleted the task."""
    if rows := visible(tx, caller, task_id):
        require_task_access(caller, rows[-1].queue_name, rows[-1].kind)
        raise StaleLease(_removal_message(rows[-1]))


def key_lookups(keys: Sequence[str]) -> str:
    """Encode idempotency keys as a JSON array, for the SQL query that looks up deleted tasks."""
    entries = []
    for key in keys:
        task_id, _, token = key.rpartition(":")
        # A key of the form `<task id>:<fencing token>` may not be stored, so it is also looked up by its
        # parts.
        is_default_form = bool(task_id) and token.isascii() and token.isdigit() and len(token) < 17
        entries.append(
            [
                packed_key(key).hex(),
                packed(task_id).hex() if is_default_form else None,
                int(token) if is_default_form else 0,
            ]
        )
    return json_text(entries)


def replayed(tx: Transaction, caller: Caller, request: Submit, *, is_taken: bool) -> Receipt:
    """Return the original receipt when a worker resends its result for a task that has been deleted.

    Pass `is_taken=True` if the idempotency key is already known to belong to another task.

    Raises:
        NotFound: The task is unknown.
        IdempotencyConflict: The idempotency key belongs to another task.
        StaleLease: No result was ever accepted with this idempotency key, and the lease is now gone.
    """
    assert request.idempotency_key is not None
    rows = visible(tx, caller, request.task_id)
    if not rows:
        raise NotFound("the task does not exist")
    require_task_access(caller, rows[-1].queue_name, rows[-1].kind)
    first = under_keys(tx, [request.idempotency_key]).get(request.idempotency_key)
    if is_taken or (first is not None and first.task != rows[0].task):
        raise IdempotencyConflict("the idempotency key was used for another task: choose a different key")
    if first is None:
        raise StaleLease(_removal_message(rows[-1]))
    assert first.sha256 is not None
    return Receipt(
        task_id=request.task_id,
        fencing_token=first.fencing_token,
        ok=first.state == DONE,
        sha256=first.sha256.hex(),
        idempotency_key=request.idempotency_key,
        submitted_at=rfc3339(first.at),
        replayed=True,
        state=STATES[first.state],
    )


def was_removed(error: TesseraError) -> bool:
    """Return True if `error` is about a task that retention has removed, not one that never existed."""
    return "removed_on" in error.extra


def _removal_message(row: RemovedTask) -> str:
    """Return the error message for a removed task."""
    return (
        f"the task finished and was erased or removed by retention on {day_text(row.removed_on)}: "
        "only its id, idempotency keys and receipts remain"
    )


def day_text(day: int) -> str:
    """Format a number of days since 1970 as an ISO date."""
    return rfc3339(day * DAY_US)[:10]


def day_number(text: str) -> int:
    """Convert an ISO date to days since 1970. Raise `ValueError` if the text is not a date."""
    return instant_us(f"{text}T00:00:00Z") // DAY_US


def _has_removals(tx: Transaction) -> bool:
    """Return True if retention has ever removed anything from this store."""
    return bool(tx.one("removal_has_begun").value)


class Ending(Struct, frozen=True):
    """The last known replacement of a removed task, or else that task itself.

    Attributes:
        state: Its final state, or None if it is still stored.
        outcome: What remains of its output. None if that was not recorded, as by earlier releases, which
            recorded no replacements either.
    """

    task_id: str
    state: str | None = None
    outcome: dict[str, Any] | None = None


def ending_of(tx: Transaction, caller: Caller, task_id: str) -> Ending | None:
    """Return the ending of a removed task, or None if the caller may not read its queue."""
    ending = None
    ended_at = 0
    seen = set[str]()
    while task_id and task_id not in seen:
        seen.add(task_id)
        rows = visible(tx, caller, task_id)
        if not rows:
            return Ending(task_id) if ending else None
        last = rows[-1]
        if not sees_queue(caller, last.queue_name):
            return None
        if last.at < ended_at:  # the last replacement links back to an earlier one
            break
        facts = [row.value for row in tx.all("facts_of_removed", task_id=task_id)]
        ending = Ending(task_id, STATES[last.state], lenient.decode(_fact(facts, OUTCOME_FACT), dict))
        ended_at = last.at
        task_id = "" if last.state == DONE else _fact(facts, RETRY_FACT)
    return ending


def _fact(facts: list[str], prefix: str) -> str:
    return next((fact.removeprefix(prefix) for fact in facts if fact.startswith(prefix)), "")
