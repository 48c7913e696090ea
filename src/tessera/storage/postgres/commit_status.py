"""Finds out whether a transaction committed, after the connection was lost during its commit.

Why: docs/decisions/postgres.md#unknown-commits-are-resolved
"""

from __future__ import annotations

import psycopg

from tessera.core.errors import TesseraError
from tessera.core.limits import DATABASE_WAIT_SECONDS_MAX, SECOND_US
from tessera.core.loggers import get_logger
from tessera.storage.postgres.connection import UnknownOutcome
from tessera.storage.postgres.database import Database

log = get_logger("tessera.storage")
_PAUSE_SECONDS = 0.2


def was_committed(database: Database, writer: str, number: int) -> bool:
    """Find out whether a transaction committed, after its connection was lost.

    Every transaction that writes also inserts a marker row, keyed by its connection's name (`writer`) and its
    sequence `number`. The check looks for that row, so it works even after a restart or failover. If the row
    is missing, the check inserts a placeholder that keeps the transaction from committing later.

    True means committed and on disk. False means that the transaction did not commit and never will. Raises
    `UnknownOutcome` if the database does not respond in time.
    """
    until = database.runtime.elapsed_us() + DATABASE_WAIT_SECONDS_MAX * SECOND_US
    find_mark = database.prepared["find_mark"]
    mark = find_mark.bind({"writer": writer, "number": number, "at": database.clock.last})
    while True:
        try:
            with database.borrow(DATABASE_WAIT_SECONDS_MAX) as pipeline:
                connection = pipeline.connection
                connection.warnings.clear()
                with database.disk.bounded(connection):
                    found = pipeline.run(find_mark, mark).only().value
                if not connection.warnings:
                    return bool(found >= 0)
        except (TesseraError, psycopg.Error) as error:
            log.info("could not check the outcome of a commit yet: %s", type(error).__name__)
        if database.closing.is_set() or database.runtime.elapsed_us() > until:
            detail = (
                "lost the database connection during a commit, so its outcome is unknown: retry the request"
            )
            raise UnknownOutcome(detail, definite=False)
        database.closing.wait(_PAUSE_SECONDS)
