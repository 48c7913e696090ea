"""Remember the latest run of `tessera up`, so that `tessera status` can report it, even after a crash.

A `Run` selects the tasks of the report.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.documents import lenient
from tessera.core.errors import InvalidRequest
from tessera.core.system.disk_writes import atomic_write
from tessera.repository import config
from tessera.repository.git import state_directory
from tessera.repository.git.checkout import HEADS, Checkout
from tessera.repository.git.command import GitError
from tessera.team.supervisor.report import Run
from tessera.team.supervisor.target_check import Target

_RECORD: Final = "last_run.json"  # in the state directory


class Record(msgspec.Struct, frozen=True):
    """A run and its target branch.

    `missing` identifies the tasks that a report has listed as not in the target. Later runs omit them.
    """

    run: Run
    branch: str
    has_ended: bool = False
    missing: frozenset[str] = frozenset()


def read(checkout: Checkout) -> Record | None:
    """Return the record of a checkout's latest run, if there is one."""
    with suppress(FileNotFoundError):
        if state := state_directory.find(checkout):
            return lenient.decode((state / _RECORD).read_bytes(), Record)
    return None


def write(state: Path, record: Record) -> None:
    """Replace the record in the state directory `state`. A full disk does not stop the run."""
    with suppress(OSError), atomic_write(state / _RECORD) as file:
        file.write(msgspec.json.encode(record))


def find(root: Path | None) -> tuple[Run | None, Target | None]:
    """Return the latest run in the checkout at `root`, and the branch that should have its work.

    If the run's branch has been deleted or renamed, that is the branch from which the next run would start.
    """
    if root is None:
        return None, None
    run = None
    landing = config.Landing()
    with suppress(InvalidRequest):
        landing = config.read(root / config.FILE).landing
    with suppress(InvalidRequest, GitError):
        checkout = Checkout(root)
        record = read(checkout)
        run = record.run if record else None
        names = (record.branch if record else None, landing.into)
        branch = next((name for name in names if name and checkout.git.resolve(HEADS + name)), None)
        return run, Target(checkout, branch or checkout.current_branch(), landing.push)
    return run, None
