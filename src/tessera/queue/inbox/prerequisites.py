"""Create the queue and publish the signature that a row of the inbox needs, if its application could not.

A row lists these in its `problem`. One that is known to need them has no `action`.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Any, Final

import msgspec
from msgspec import Raw, Struct

from tessera.access.grants import OWNER
from tessera.core.errors import NotFound, TesseraError
from tessera.core.names import APP_SIGNATURES
from tessera.core.runtime import Runtime
from tessera.data.records.models import PutRecord, RecordRef
from tessera.data.records.records import get_record, put_record
from tessera.queue.define_queue import define_queue
from tessera.queue.inbox.rows import InboxRow
from tessera.queue.models import DefineQueue
from tessera.storage.port import Transaction

_NEEDS_PREFIX: Final = "needs "  # also in `fragments.sql`


class Prerequisites(Struct, frozen=True, omit_defaults=True):
    """A queue's definition, and a function's version by the key of the record that lists its versions."""

    queue: DefineQueue | None = None
    signatures: dict[str, dict[str, Any]] = {}

    def as_problem(self) -> str:
        """Return the text for a row's `problem`."""
        return _NEEDS_PREFIX + msgspec.json.encode(self).decode()


def _create_prerequisite(tx: Transaction, runtime: Runtime, rows: Iterable[InboxRow]) -> bool:
    """Create one missing prerequisite of `rows`. Return False, without writing, if there is none."""
    for problem in dict.fromkeys(row.problem for row in rows if row.problem):
        with suppress(msgspec.MsgspecError, TesseraError):  # one row must not block the inbox
            needed = msgspec.json.decode(problem.removeprefix(_NEEDS_PREFIX), type=Prerequisites)
            if needed.queue and tx.one("queue_named", name=needed.queue.name) is None:
                define_queue(tx, runtime, OWNER, needed.queue)
                return True
            if any(_publish(tx, runtime, key, version) for key, version in needed.signatures.items()):
                return True
    return False


def _publish(tx: Transaction, runtime: Runtime, key: str, version: dict[str, Any]) -> bool:
    """Append a version to its record. Return False if the record already has it."""
    versions: list[dict[str, Any]] = []
    revision = None
    with suppress(NotFound):
        record = get_record(tx, runtime, OWNER, RecordRef(store=APP_SIGNATURES, key=key))
        versions = msgspec.json.decode(record.value, type=list[dict[str, Any]])
        revision = record.version
    if any(each.get("digest") == version.get("digest") for each in versions):
        return False
    value = Raw(msgspec.json.encode([*versions, version]))
    put_record(tx, runtime, OWNER, PutRecord(APP_SIGNATURES, key, value, revision))
    return True
