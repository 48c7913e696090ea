"""The store's record of the limits, budgets and schedules that Python apps declare in their code.

A *target* is one limit, budget or schedule. A *version* is the digest of everything that one module declares,
and a *program* is the digest of the versions that one process has imported. Each gets the next *rank* when
the store first sees it, so a higher rank means newer code. A module's *current* version is its highest.

`durable/deploying/` writes this record, and `monitoring/declarations.py` reports what it shows.

Why: docs/decisions/applications.md#absence-is-not-deletion
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import Struct

from tessera.core.names import APP_DECLARATIONS
from tessera.storage.port import Transaction

RECORD: Final = (APP_DECLARATIONS, "modules")
LIMIT: Final = "limit"
SHARED_LIMIT: Final = "shared limit"
SCHEDULE: Final = "schedule"
BUDGET: Final = "budget"
Settings = dict[str, Any]


class Target(NamedTuple):
    """Identifies a limit, budget or schedule.

    `form` is one of:

    - "limit": a limit on one task function in one queue.
    - "shared limit": a limit on a resource in all queues. `queue` is empty.
    - "budget": the amounts for the label `KEY` or `KEY=VALUE`. `queue` is empty.
    - "schedule": a recurring task.
    """

    form: str
    name: str
    queue: str = ""

    def __str__(self) -> str:
        if self.form == SCHEDULE:
            return f"the schedule {self.name}"
        return f"the {self.form} on {self.name}" + (f" in queue {self.queue}" if self.queue else "")

    @property
    def remove_command(self) -> str:
        """The shell command that removes the target from the store."""
        arguments = {
            LIMIT: ["limits", "define", self.queue, "--kind"],
            SHARED_LIMIT: ["limits", "unshare"],
            BUDGET: ["limits", "budget", "--remove"],
            SCHEDULE: ["schedules", "remove"],
        }
        return shlex.join(["tessera", *arguments[self.form], self.name])


class Module(Struct):
    """A module or script that declares something for one app. A script has only a `path`."""

    number: int
    app: str
    name: str
    path: str
    ranks: dict[str, int] = {}  # by version
    absent_from: list[str] = []  # the programs that had not imported it when the store first saw them
    via: str = ""  # another module, through whose function it declares

    @property
    def current(self) -> str:
        """The newest version."""
        return max(self.ranks, key=self.ranks.__getitem__, default="")


class Value(Struct):
    """Settings for a target, and the versions that declare them."""

    settings: Settings
    versions: list[str] = []


class Entry(Struct):
    """What has been declared about one target.

    Attributes:
        owners: The numbers of the modules that have declared it.
        applied: The declared settings that the store last had. Any difference was made by hand.
    """

    target: Target
    values: list[Value] = []
    owners: list[int] = []
    applied: Settings | None = None

    def is_declared_by(self, versions: Collection[str]) -> bool:
        """Return True if one of these versions declares the target."""
        return any(version in versions for value in self.values for version in value.versions)


class Ledger(Struct):
    """The value of the record.

    Attributes:
        programs: The rank of each program.
        rollbacks: For the programs that a person has declared current, the rank that their versions get.
    """

    last_rank: int = 0
    modules: list[Module] = []
    programs: dict[str, int] = {}
    rollbacks: dict[str, int] = {}
    entries: list[Entry] = []

    def next_rank(self) -> int:
        """Return a rank that is higher than any other."""
        self.last_rank += 1
        return self.last_rank

    def roll_back(self, program: str) -> None:
        """Make a program's versions the newest, as soon as one of its processes reads this record."""
        self.rollbacks[program] = self.next_rank()

    def owners(self, entry: Entry) -> list[Module]:
        """Return the modules that have declared an entry's target."""
        return [module for module in self.modules if module.number in entry.owners]

    def is_retired(self, entry: Entry) -> bool:
        """Return True if no module's current version declares an entry's target."""
        return not entry.is_declared_by({module.current for module in self.owners(entry)})

    def newest_value(self, entry: Entry) -> Value | None:
        """Return the settings that a target should have. Older versions count only if it is retired."""
        ranked = self._ranked_values(entry, only_current=not self.is_retired(entry))
        return max(ranked, key=lambda pair: pair[0], default=(0, None))[1]

    def _ranked_values(self, entry: Entry, *, only_current: bool) -> Iterator[tuple[int, Value]]:
        for module in self.owners(entry):
            versions = {module.current} if only_current else module.ranks.keys()
            for value in entry.values:
                yield from ((module.ranks[version], value) for version in versions & set(value.versions))


def rollback_command(program: str) -> str:
    """Return the shell command that makes a program's declarations the current ones."""
    return f"tessera rollback {program}"


def schedule_names(tx: Transaction) -> set[str]:
    """Return the names of the schedules that apps have declared."""
    row = tx.one("record_latest", store=RECORD[0], key=RECORD[1])
    try:
        ledger = msgspec.json.decode(row.value if row else "{}", type=Ledger)
    except msgspec.MsgspecError:  # it was edited by hand
        return set()
    return {entry.target.name for entry in ledger.entries if entry.target.form == SCHEDULE}
