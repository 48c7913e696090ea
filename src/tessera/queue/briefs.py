"""Briefs: canonical when they come in, whole when they are handed out.

Why: docs/decisions/leases-and-claims.md#a-damaged-brief-ends-its-task
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

from msgspec import Raw, Struct

from tessera.core.canonical_json import canonical, json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidRequest
from tessera.core.limits import BRIEF_BYTES_MAX
from tessera.queue.rows import BriefRow, ReadyRow, TaskRow
from tessera.storage.port import Transaction


def accepted(document: Raw, where: str) -> str:
    """A brief's canonical text, or a refusal: it must be an object."""
    brief = canonical(document, where, BRIEF_BYTES_MAX)
    if not brief.startswith("{"):
        raise InvalidRequest(f"{where}: must be an object")
    return brief


def digest(brief: str) -> str:
    """The SHA-256 of a brief's canonical bytes, in hex."""
    return hashlib.sha256(brief.encode()).hexdigest()


class Brief(Struct, frozen=True):
    """A brief as it was stored, and the trace of its task."""

    text: str
    traceparent: str | None


def hashes(tx: Transaction, serials: Sequence[int]) -> dict[int, str]:
    """The hashes that the briefs of some tasks had when they were stored, by serial."""
    return {row.serial: row.sha256 for row in tx.all("brief_hashes_of", serials=json_text(serials))}


def intact(tx: Transaction, task: TaskRow) -> Brief | None:
    """The task's brief as it was stored; None if it is damaged, so that nobody works on half a brief."""
    stored: BriefRow | None = tx.one("brief_of", serial=task.serial)
    return None if stored is None else read(stored)


def each_intact(tx: Transaction, tasks: Sequence[TaskRow]) -> dict[int, Brief]:
    """The same for several, by serial; a damaged one is left out."""
    if len(tasks) == 1:
        return {} if (only := intact(tx, tasks[0])) is None else {tasks[0].serial: only}
    stored: list[BriefRow] = tx.all("briefs_of", serials=json_text([task.serial for task in tasks]))
    return {one.serial: brief for one in stored if (brief := read(one)) is not None}


def read(stored: BriefRow | ReadyRow) -> Brief | None:
    """A brief that came with a row; None if it is damaged or not there."""
    if stored.brief is None or hashlib.sha256(stored.brief).hexdigest() != stored.sha256:
        return None
    return Brief(stored.brief.decode(), stored.traceparent)


def for_holder(tx: Transaction, task: TaskRow) -> Brief:
    """The brief for a lease's holder, who was given it before: `null` if it has been damaged since."""
    return intact(tx, task) or Brief("null", None)


def trace_of(tx: Transaction, _runtime: Runtime, task_id: str) -> str | None:
    """A look: the trace that a task was enqueued in, None without one or without a task."""
    found = tx.one("traceparent_of", task_id=task_id)
    trace: str | None = None if found is None else found.value
    return trace
