"""What the commands of one checkout share about its plans: the stored versions, and unapplied edits.

A *plan* is a file that lists tasks, such as a Markdown checklist. `tessera up` stores its items as tasks.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.documents import lenient
from tessera.core.system.disk_writes import atomic_write
from tessera.core.system.file_lock import locked
from tessera.plans.identity import digest
from tessera.repository.git.checkout import CONTROL_DIRECTORY, Checkout

_RECORD: Final = "plans.json"
_LOCK: Final = "plans.lock"


class StoredPlan(msgspec.Struct, frozen=True):
    """A plan whose tasks were stored, and how to read it again.

    Attributes:
        signature: Of the version that was stored.
        kept: The ids of the tasks that the user has left queued, although their items were removed.
        refused: The warnings about edits that could not be applied.
    """

    path: str
    format: str | None
    encoding: str | None
    sequential: bool
    signature: str
    kept: frozenset[str] = frozenset()
    refused: frozenset[str] = frozenset()

    def flags(self) -> list[str]:
        """Return the flags with which `tessera up` reads the plan in this way."""
        return [
            *(("--format", self.format) if self.format else ()),
            *(("--encoding", self.encoding) if self.encoding else ()),
            *(("--sequential",) if self.sequential else ()),
        ]


class PlanEdit(msgspec.Struct, frozen=True):
    """An edit of the plan that has not reached its tasks, and the command that applies it."""

    path: str
    summary: str
    command: str


class Record(msgspec.Struct):
    """The plans and their edits, by path. `store` is the `store_id` of the latest `tessera up`."""

    store: str = ""
    plans: dict[str, StoredPlan] = {}
    edits: dict[str, PlanEdit] = {}


def store_id(url: str) -> str:
    """Return a value that identifies the store at `url`, which must not contain a password."""
    return digest(url.rstrip("/") if "://" in url else os.path.realpath(url))


@contextmanager
def exclusive(checkout: Checkout) -> Iterator[None]:
    """Lock the plans. While a task is being replaced, its queue can seem to be empty."""
    with ExitStack() as held:
        with suppress(OSError):  # a full disk
            held.enter_context(locked(checkout.control_path(_LOCK)))
        yield


def read(root: Path) -> Record:
    """Return the record of the checkout at `root`."""
    with suppress(OSError):
        return lenient.decode((root / CONTROL_DIRECTORY / _RECORD).read_bytes(), Record) or Record()
    return Record()


@contextmanager
def updating(checkout: Checkout) -> Iterator[Record]:
    """Yield the record, and save the changes to it."""
    with exclusive(checkout):
        record = read(checkout.root)
        yield record
        # Neither a full disk nor a file name that is not Unicode may stop the team.
        with suppress(OSError, UnicodeError), atomic_write(checkout.control_path(_RECORD)) as file:
            file.write(msgspec.json.encode(record))
