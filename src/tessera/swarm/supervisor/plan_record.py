"""What the commands of one checkout share about its plan: the stored version, and an unapplied edit."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, TypeVar

import msgspec
from msgspec import Struct

from tessera.core.documents import lenient
from tessera.core.system.atomic_write import atomic_write
from tessera.core.system.file_lock import locked
from tessera.swarm.git.checkout import CONTROL_DIRECTORY, Checkout

_STORED: Final = "plan.json"
_EDIT: Final = "plan-edit.json"
_LOCK: Final = "plan.lock"
_Record = TypeVar("_Record", bound=Struct)


class StoredPlan(Struct, frozen=True):
    """The plan whose tasks were stored last, and how to read it again.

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


class PlanEdit(Struct, frozen=True):
    """An edit of the plan that has not reached its tasks, and the command that applies it."""

    path: str
    summary: str
    command: str


@contextmanager
def exclusive(checkout: Checkout) -> Iterator[None]:
    """Lock the plan. While a task is being replaced, its queue can seem to be empty."""
    with ExitStack() as held:
        with suppress(OSError):  # a full disk
            held.enter_context(locked(checkout.control_path(_LOCK)))
        yield


def stored(root: Path) -> StoredPlan | None:
    """Return the plan that was last stored from the checkout at `root`."""
    return _read(root, _STORED, StoredPlan)


def edit(root: Path) -> PlanEdit | None:
    """Return the edit that `tessera up` has noticed, unless it was applied."""
    return _read(root, _EDIT, PlanEdit)


def set_stored(checkout: Checkout, plan: StoredPlan) -> None:
    """Record that a plan was stored, with all its edits."""
    noticed = edit(checkout.root)
    if noticed and noticed.path == plan.path:
        set_edit(checkout, None)
    _write(checkout, _STORED, plan)


def set_edit(checkout: Checkout, noticed: PlanEdit | None) -> None:
    """Record an edit, or that there is none."""
    if noticed != edit(checkout.root):
        _write(checkout, _EDIT, noticed)


def _read(root: Path, name: str, type: type[_Record]) -> _Record | None:
    with suppress(OSError):
        return lenient.decode((root / CONTROL_DIRECTORY / name).read_bytes(), type)
    return None


def _write(checkout: Checkout, name: str, record: Struct | None) -> None:
    # Neither a full disk nor a file name that is not Unicode may stop the swarm.
    with suppress(OSError, UnicodeError), atomic_write(checkout.control_path(name)) as file:
        file.write(msgspec.json.encode(record))
