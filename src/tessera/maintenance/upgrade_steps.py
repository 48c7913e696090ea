"""The changelog's upgrade steps that apply to a store, for `tessera doctor`.

Each step is a note, so it never fails the diagnosis. The queries run on the store without upgrading it.
Rules that only concern work from an earlier version are listed until the store has been upgraded.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any, Final, Generic, TypeVar

from tessera.core.errors import TesseraError
from tessera.core.limits import INTEGER_MAX
from tessera.core.runtime import Runtime
from tessera.maintenance.models import Advice
from tessera.storage.port import Transaction

SUBJECT: Final = "upgrade"
_DOUBTED_TASKS_MAX: Final = 10_000
_FORMAT_OF_0_8: Final = 48  # also that of 0.7
_FORMAT_OF_0_9: Final = 53
_FORMAT_WITH_CHANGES: Final = 58
_FORMAT_WITH_STEPS: Final = 26
_FORMAT_WITH_DOUBTS: Final = 31
_FORMAT_WITH_BUDGETS: Final = 35

Facts = TypeVar("Facts")
Query = Callable[[str, dict[str, object]], list[Any]]  # returns the rows of a named statement


@dataclass(frozen=True)
class Step(Generic[Facts]):
    """An upgrade step. It applies if `condition` returns a true value, which replaces `{}` in its texts."""

    condition: Callable[[Facts], object]
    finding: str
    remedy: str


def applying(steps: Iterable[Step[Facts]], facts: Facts) -> list[Advice]:
    """Return a note for each step that applies."""
    return [
        Advice(SUBJECT, "note", step.finding.format(found), step.remedy.format(found))
        for step in steps
        if (found := step.condition(facts))
    ]


@dataclass(frozen=True)
class StoreFacts:
    """What decides a store's steps.

    Attributes:
        format: The version of the store's schema.
        current_format: The one that this version writes.
        backup: How to back the store up without upgrading it.
        processes: The ids of the processes that have the store open, if known.
    """

    format: int
    current_format: int
    query: Query
    backup: str
    processes: str = ""

    @property
    def is_outdated(self) -> bool:
        """True if the next use upgrades the store."""
        return self.format < self.current_format

    def count_before_0_9(self, statement: str, since: int) -> int:
        """Run a counting statement on a store of 0.8 or earlier that has at least the format `since`."""
        return self.query(statement, {})[0].value if since <= self.format < _FORMAT_OF_0_9 else 0

    def count_old_teams(self) -> int:
        """Return the number of queues of coding agents, if the upgrade has yet to convert their changes."""
        return self.query("count_old_teams", {})[0].value if self.format < _FORMAT_WITH_CHANGES else 0

    def count_doubted_tasks(self) -> int:
        """Return the number of tasks with doubts that have not been dismissed."""
        page: dict[str, object] = {"queues": None, "before": INTEGER_MAX, "limit": _DOUBTED_TASKS_MAX}
        return len(self.query("doubted_page", page)) if self.format >= _FORMAT_WITH_DOUBTS else 0


_STEPS: Final[tuple[Step[StoreFacts], ...]] = (
    Step(
        lambda store: store.is_outdated and store.backup,
        "the next use upgrades the store, and older versions cannot open it afterwards",
        "before any other command, back it up {}",
    ),
    Step(
        lambda store: store.format < _FORMAT_OF_0_8,
        "the store is from version 0.6 or earlier, which cannot run beside this one",
        "stop every process that uses it, and also follow docs/reference/upgrade-notes.md",
    ),
    Step(
        lambda store: store.is_outdated and store.processes,
        "an older version has the store open, in process {}",
        "stop those processes, a team with `tessera down`, and start them again after the upgrade",
    ),
    Step(
        lambda store: store.count_before_0_9("count_unfinished_pipelines", _FORMAT_WITH_STEPS),
        "a pipeline stops if its data differs on a replay (unfinished pipelines: {})",
        "try them on a copy: restore the backup as COPY, and run `tessera replay MODULE:APP --store COPY`",
    ),
    Step(
        lambda store: store.count_before_0_9("count_budgets_in_use", _FORMAT_WITH_BUDGETS),
        "a spent budget stops every worker, and usage records in a step's result count (budgets in use: {})",
        "raise any that is too low, and call `record_cost(0)` in steps that only load such records",
    ),
    Step(
        lambda store: store.count_before_0_9("count_dollar_budgets_in_use", _FORMAT_WITH_BUDGETS),
        "2.5 million tokens without a price count as $1 (budgets with only dollars: {})",
        "for a model without a price, set `budget_tokens`, or pass --tokens to `tessera limits budget`",
    ),
    Step(
        StoreFacts.count_old_teams,
        "a coding task is done only once its work is delivered (queues of coding agents: {})",
        "stop their teams first. In scripts, wait for the task's own id, and read `landed` in its result",
    ),
    Step(
        StoreFacts.count_old_teams,
        "an agent also reviews the changes of checklists, issues and workflows, which costs tokens",
        "to opt out, set `by_default = false` under [review] in swarm.toml",
    ),
    Step(
        lambda store: store.is_outdated and f"{store.format}, and this version uses {store.current_format}",
        "the store has format {}",
        "run `tessera upgrade-store`, which also builds the search index",
    ),
    Step(
        StoreFacts.count_doubted_tasks,
        "an unfinished task stops once if it has a doubt about an uncommitted write (tasks with doubts: {})",
        "check what `tessera tasks doubts` lists, and then run it with --dismiss",
    ),
)


def of_store(store: StoreFacts) -> list[Advice]:
    """Return the steps for a sound store, in the order in which to take them."""
    try:
        return applying(_STEPS, store)
    except TesseraError as error:
        return [Advice("store", "note", f"its upgrade steps were not checked: {error.detail}")]


def rows_of(tx: Transaction, runtime: Runtime, statement: str, params: dict[str, object]) -> list[Any]:
    """Run a statement as a read-only operation, to make a `Query` from an engine's way of running those."""
    return tx.all(statement, **params)
