"""Looks at a store on D1: verbs that only read."""

from __future__ import annotations

from typing import Any, Final

from tessera.core.errors import Unavailable
from tessera.storage.d1 import guards
from tessera.storage.d1.database import Database
from tessera.storage.d1.reads import Reads
from tessera.storage.d1.transaction import D1Snapshot
from tessera.storage.d1.worker import TooLarge
from tessera.storage.port import Verb

_TRIES_MAX: Final = 8  # how often a look begins again because others write


def look_at(database: Database, look: Verb, *args: Any) -> Any:
    """Run a look. All that it sees is of one state of the store: if somebody wrote in between, it looks
    again, and asks for everything at once.
    """
    earlier: Reads | None = None
    for _ in range(_TRIES_MAX):
        reads = Reads(database, args)
        guessed = database.hints.reads_of(database, look, [args])
        if earlier is None:
            reads.prefetch(guessed)
        else:
            reads.repeat(earlier, guessed)
        found, error = None, None
        try:
            found = look(D1Snapshot(reads), database.runtime, *args)
        except TooLarge as too_large:
            raise guards.request_too_large(too_large) from too_large
        except Exception as raised:  # it counts only if the rows were consistent
            error = raised
        reads.raise_failure()
        # The first retry usually takes one round trip, which is no more than a comparison.
        if reads.is_one_state or (earlier is not None and reads.are_current(reads.asked)):
            if error is not None:
                raise error
            return found
        earlier = reads
    raise Unavailable("the rows kept changing while they were read; try again", definite=True)


def look_long(database: Database, look: Verb, *args: Any) -> Any:
    """Run a look that reads much. Nobody may write meanwhile: see `held`."""
    reads = Reads(database, keep=False)
    return look(D1Snapshot(reads), database.runtime, *args)
