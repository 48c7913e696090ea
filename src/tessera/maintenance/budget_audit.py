"""Compare what each budget has spent with the recorded costs, and correct it.

Normally the two are equal. But retention deletes costs that were charged, an import adds costs that were not,
and a task can take its costs to another queue. The costs then prove only a range, and a total is wrong only
if it is outside that range.

Why: docs/decisions/applications.md#budgets
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from math import inf, isclose
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.limits import DAY_SECONDS, INTEGER_MAX, SECOND_US, VERIFY_ROWS_PAGE
from tessera.core.names import EVENT_NUMBER
from tessera.core.runtime import Runtime
from tessera.core.text import label_text
from tessera.core.times.timestamps import rfc3339
from tessera.maintenance.rows import BudgetCharges, CostHistory, RemovedSpending
from tessera.queue.limits import named_budgets
from tessera.queue.limits.rows import BudgetRow
from tessera.queue.state.stored_jobs import tokens_in
from tessera.storage.port import Engine, Transaction

BUDGET_CHECK: Final = "budgets"
_DAY_US: Final = DAY_SECONDS * SECOND_US
_COMMIT_US: Final = 60 * SECOND_US  # a charge that commits just after midnight may count in the new period
_ROUNDING: Final = 1e-9  # sums of floats depend on their order


class _Range(Struct):
    """The least and the most that a budget can have been charged, in one unit."""

    least: float = 0
    most: float = 0

    def add(self, amount: float, *, is_certain: bool) -> None:
        """Count an amount that was charged, or may have been."""
        self.least += amount if is_certain else min(amount, 0)
        self.most += amount if amount >= 0 else inf  # a total stops at zero

    def nearest(self, total: float) -> float:
        """Return `total` if it is in the range, or else the nearest end."""
        nearest = min(max(total, self.least), self.most)
        return total if isclose(total, nearest, rel_tol=_ROUNDING, abs_tol=_ROUNDING) else nearest


class _Audit:
    """Compares budgets with their costs.

    On PostgreSQL, retention can commit between the reads of a correction. Their order then widens the range.
    """

    def __init__(self, tx: Transaction, imported_until: int, label: str = "") -> None:
        self._tx = tx
        self._imported_until = imported_until
        self._removed: dict[str | None, list[RemovedSpending]] = defaultdict(list)
        for row in tx.all("removed_label_spending", label=label):
            for name in label_text.pairs(row.labels):
                self._removed[name].append(row)

    def wrong(self, page: Sequence[BudgetRow]) -> Iterator[tuple[BudgetRow, BudgetRow]]:
        """Yield each wrong one of some consecutive budgets in its current period, with its correction."""
        tx = self._tx
        now = rfc3339(self._tx.now)
        times = dict(imported_until=self._imported_until, commit_us=_COMMIT_US)
        charges = defaultdict(list)
        for row in tx.all("charges_of_budgets", first=page[0].budget, last=page[-1].budget, **times):
            charges[row.budget].append(row)
        history = tx.one("cost_history")
        for budget in (row.at(now) for row in page if row.period <= now):
            usd, tokens = self._ranges(budget, charges[budget.budget], history)
            spent_tokens = min(int(tokens.nearest(budget.spent_tokens)), INTEGER_MAX)
            corrected = replace(budget, spent_usd=usd.nearest(budget.spent_usd), spent_tokens=spent_tokens)
            if corrected != budget:
                yield budget, corrected

    def _ranges(
        self, budget: BudgetRow, charges: Iterable[BudgetCharges], history: CostHistory
    ) -> tuple[_Range, _Range]:
        """Return the possible dollars and tokens."""
        start = named_budgets.first_day(budget)
        usd = _Range()
        tokens = _Range()
        for row in (each for each in charges if each.commit_day >= start):
            if row.first_day < start <= row.last_day:  # only its change was charged, which is not recorded
                usd.least = tokens.least = -inf
            is_certain = row.first_day >= start and not row.is_doubtful
            usd.add(row.usd, is_certain=is_certain)
            tokens.add(row.tokens + row.jobs * tokens_in(row.usage), is_certain=is_certain)
        for removed in self._removed[budget.name] if budget.scope == "label" else ():
            usd.add(
                removed.usd, is_certain=removed.day >= start and removed.day * _DAY_US > self._imported_until
            )
        if (
            self._imported_until >= start * _DAY_US
            or (history.has_removals and budget.scope != "task")
            or (history.has_moves and budget.scope in ("queue", "family"))
        ):
            usd.most = tokens.most = inf
        return usd, tokens


def budget_problems(tx: Transaction) -> Iterator[tuple[str, str]]:
    """Yield the name of each budget whose total is wrong, and a description."""
    for stored, corrected in _wrong_budgets(tx, _last_possible_import(tx)):
        yield (
            f"budget {stored.budget}",
            f"has counted {_spent(stored)}, but its recorded costs are {_spent(corrected)}: "
            "run `tessera verify --repair-budgets`",
        )


def repair_budgets(engine: Engine) -> list[str]:
    """Correct each wrong budget in a separate transaction, and return their ids."""
    imported_until, budget_ids = engine.read(_find_wrong)
    return [each for each in budget_ids if engine.submit(_correct, (each, imported_until)).result()]


def _find_wrong(tx: Transaction, runtime: Runtime) -> tuple[int, list[str]]:
    imported_until = _last_possible_import(tx)
    return imported_until, [stored.budget for stored, _ in _wrong_budgets(tx, imported_until)]


def _correct(tx: Transaction, runtime: Runtime, request: tuple[str, int]) -> bool:
    """Check a budget again while its charges are locked out. Return True if it had to be corrected."""
    budget_id, imported_until = request
    budget = tx.one("budget_to_change", budget=budget_id)
    if budget is None:
        return False
    wrong = list(_Audit(tx, imported_until, budget.name or budget_id).wrong([budget]))

    for _, corrected in wrong:
        tx.save("save_budget", corrected)  # starts its current period
        tx.save("correct_budget", corrected)
    return bool(wrong)


def _last_possible_import(tx: Transaction) -> int:
    return tx.one("last_possible_import", imported=EVENT_NUMBER["imported"], now=tx.now).value


def _wrong_budgets(tx: Transaction, imported_until: int) -> Iterator[tuple[BudgetRow, BudgetRow]]:
    audit = _Audit(tx, imported_until)
    after = ""
    while page := tx.all("budgets_to_check", after=after, limit=VERIFY_ROWS_PAGE):
        yield from audit.wrong(page)
        after = page[-1].budget


def _spent(budget: BudgetRow) -> str:
    return f"${budget.spent_usd:,.10g} and {budget.spent_tokens:,} tokens"
