"""List the doubts about a task's steps, which versions 0.7 and 0.8 recorded as internal steps."""

from __future__ import annotations

import sys

import msgspec

from tessera.access.grants import Caller
from tessera.core.limits import PAGE_DEFAULT
from tessera.core.names import DOUBT_PREFIX
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import rfc3339
from tessera.queue.steps import access
from tessera.queue.steps.models import Doubt, Doubts, ListDoubts
from tessera.storage.port import Transaction


def doubts(tx: Transaction, runtime: Runtime, caller: Caller, request: ListDoubts) -> Doubts:
    """List the steps that kept a result despite a difference, or whose changes or costs may be lost."""
    serial = access.task_with_readable_steps(tx, caller, request.task_id).serial
    last = DOUBT_PREFIX + chr(sys.maxunicode)
    rows = tx.all("doubts_of", serial=serial, first=DOUBT_PREFIX, last=last, limit=PAGE_DEFAULT + 1)
    found = [Doubt(row.name, str(msgspec.json.decode(row.output)), rfc3339(row.recorded_at)) for row in rows]
    return Doubts(found[:PAGE_DEFAULT], more=len(found) > PAGE_DEFAULT)
