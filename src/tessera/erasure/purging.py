"""The last stage of every erasure: make sure that no deleted bytes remain.

It deletes the chunks (pieces of uploaded content) that belong to no blob. On SQLite it then *purges* the
store: it rewrites the file and its write-ahead log, where deleted rows would otherwise stay readable.
"""

from __future__ import annotations

from functools import partial
from typing import Final, TypeVar

from msgspec.structs import replace

from tessera.access.grants import Caller, require_admin
from tessera.access.guard import Guarded
from tessera.core.errors import Unavailable
from tessera.core.limits import ERASURE_TRANSACTIONS_MAX
from tessera.core.models import Nothing
from tessera.core.runtime import Runtime
from tessera.data.files import blobs
from tessera.erasure.models import EraseOptions, Erasure
from tessera.storage.operations import Operation, ReadStep, VerbStep, Work
from tessera.storage.port import Transaction

PURGE_BYTES_MAX: Final = 128 << 20  # an erasure rewrites a SQLite file only if it holds at most this much

Response = TypeVar("Response", bound=Erasure)


def purge(request: Nothing, log: object = None) -> Operation[Erasure]:
    """Remove what remains of deleted data from a SQLite store's file and log, however large the store is.

    Other writers wait while the file is rewritten. Repeat the request while `more` is true.
    """
    if not (yield from _delete_discarded_chunks()):
        return Erasure(more=True)
    return Erasure(purged=(yield from _purge_file(bytes_max=None)))


def finish(request: EraseOptions, response: Response) -> Operation[Response]:
    """Complete an erasure whose rows are deleted, and add the outcome to its response.

    Call this even if nothing was found, because an earlier request may have crashed before this stage.
    """
    if request.dry_run or response.more:
        return response
    if not (yield from _delete_discarded_chunks()):
        return replace(response, more=True)
    if not request.purge:
        return response
    try:
        purged = yield from _purge_file(PURGE_BYTES_MAX)
    except Unavailable as error:
        warning = (
            f"The data is erased, but fragments may remain in the SQLite file: {error.detail}. "
            "Run `tessera purge` at a quiet time."
        )
        return replace(response, warning=warning)
    return replace(response, purged=purged)


def _delete_discarded_chunks() -> Operation[bool]:
    """Delete chunks that belong to no blob any more. Return True if none are left."""
    for _ in range(ERASURE_TRANSACTIONS_MAX):
        if not (yield VerbStep(Guarded(_delete_chunk_batch), Nothing())):
            return True
    return False


def _delete_chunk_batch(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> bool:
    """Delete a batch of discarded chunks. Return False if there were none."""
    require_admin(caller)
    if tx.one("upload_left_behind", now=tx.now) is None:
        return False
    blobs.sweep(tx, runtime)
    return True


def _purge_file(bytes_max: int | None) -> Operation[bool]:
    """Purge the SQLite file. Return False if the store is on another engine."""
    path = yield ReadStep(Guarded(_store_file), Nothing())
    if path is None:
        return False
    from tessera.storage.sqlite import purge as sqlite  # imported lazily: it does not load on Windows

    yield Work(partial(sqlite.purge, path, bytes_max), outside=True)
    return True


def _store_file(tx: Transaction, runtime: Runtime, caller: Caller, request: Nothing) -> str | None:
    return tx.one("store_file").value
