"""Validate briefs (task inputs) when they are stored, and verify their hashes when they are read.

When a claim finds a task with a corrupt brief, the task is dead-lettered, so that it cannot block its queue
forever. This does not count as a failed attempt.

In a workspace (one tenant's private set of queues), a brief has a fixed form: see `parse_details`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

import msgspec
from msgspec import Raw, Struct

from tessera.core.canonical_json import canonical, json_text
from tessera.core.errors import InvalidRequest
from tessera.core.limits import BRIEF_BYTES_MAX, DETAIL_CHARS_MAX
from tessera.core.runtime import Runtime
from tessera.queue.models import Details
from tessera.queue.rows import BriefRow, ReadyRow, TaskRow
from tessera.storage.port import Transaction


def accepted(document: Raw, where: str) -> str:
    """Return a brief (task input) as canonical JSON.

    Raise `InvalidRequest` if the brief is not a JSON object.
    """
    brief = canonical(document, where, BRIEF_BYTES_MAX)
    if not brief.startswith("{"):
        raise InvalidRequest(f"{where}: must be an object")
    return brief


def digest(brief: str) -> str:
    """Return the hex SHA-256 of a task's input. `brief` must already be canonical JSON."""
    return hashlib.sha256(brief.encode()).hexdigest()


class Brief(Struct, frozen=True):
    """A task's input as JSON text, with the trace context and the layout that it was enqueued with."""

    text: str
    traceparent: str | None
    layout: str | None = None  # opaque to the store: see `durable/arguments`


def hashes(tx: Transaction, serials: Sequence[int]) -> dict[int, str]:
    """Return the stored hash of each task's input, keyed by task serial (row number)."""
    return {row.serial: row.sha256 for row in tx.all("brief_hashes_of", serials=json_text(serials))}


def intact(tx: Transaction, task: TaskRow) -> Brief | None:
    """Return a task's input, or None if the input is missing or does not match its stored hash."""
    stored: BriefRow | None = tx.one("brief_of", serial=task.serial)
    return None if stored is None else read(stored)


def before_edits(tx: Transaction, task: TaskRow) -> Raw | None:
    """Return the input that a task had before it was first edited.

    Return None if the input was never edited. If the saved original is corrupt, return `Raw(b"null")` as a
    placeholder.
    """
    stored: BriefRow | None = tx.one("brief_before_edits", serial=task.serial)
    if stored is None:
        return None
    brief = read(stored)
    return Raw(b"null" if brief is None else brief.text.encode())


def each_intact(tx: Transaction, tasks: Sequence[TaskRow]) -> dict[int, Brief]:
    """Return the inputs of several tasks, keyed by serial (row number). Corrupt inputs are omitted."""
    if len(tasks) == 1:
        single = intact(tx, tasks[0])
        return {} if single is None else {tasks[0].serial: single}
    stored: list[BriefRow] = tx.all("briefs_of", serials=json_text([task.serial for task in tasks]))
    return {row.serial: brief for row in stored if (brief := read(row)) is not None}


def read(stored: BriefRow | ReadyRow) -> Brief | None:
    """Return the task input stored in a row, or None if it is missing or does not match its hash."""
    if stored.brief is None or hashlib.sha256(stored.brief).hexdigest() != stored.sha256:
        return None
    return Brief(stored.brief.decode(), stored.traceparent, stored.layout)


def for_holder(tx: Transaction, task: TaskRow) -> Brief:
    """Return a leased task's input, to send to the worker that holds the lease.

    If the stored input is missing or corrupt, return a placeholder whose JSON text is `null`, rather than
    raising an error.
    """
    return intact(tx, task) or Brief("null", None)


def trace_of(tx: Transaction, _runtime: Runtime, task_id: str) -> str | None:
    """Return the `traceparent` that a task was enqueued with.

    Return None if the task has no `traceparent` or does not exist.
    """
    row = tx.one("traceparent_of", task_id=task_id)
    return None if row is None else row.value


def parse_details(brief: str, place: str) -> Details:
    """Parse the JSON text `brief` into a task's title, description and structured data.

    An example: `{"title": "Letter", "brief": "Write a letter", "input": {"to": "Ann"}}`. The `input` field is
    optional.

    Raises:
        InvalidRequest: The JSON has another form. The message starts with `place`, the task's location in
            the request, and never quotes the JSON.
    """
    try:
        return msgspec.json.decode(brief, type=Details)
    except msgspec.MsgspecError as error:
        detail = f"{place}.brief: a workspace task accepts only title (string), brief (string) and input"
        raise InvalidRequest(detail[:DETAIL_CHARS_MAX]) from error


def stored_details(brief: str) -> Details:
    """Parse a task's stored input into a title, a description and structured data.

    A corrupt input is loaded from the database as the text `null`. All three parts are then empty.
    """
    return Details(title="", brief="") if brief == "null" else msgspec.json.decode(brief, type=Details)
