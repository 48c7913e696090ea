"""Check a store's integrity by recomputing its derived data from one read-only snapshot.

A brief is a task's input, and a receipt is the hash of a result. When retention removes old tasks, it keeps
their receipts as the leaves of a signed Merkle tree. A serial is a task's row number.

What a budget has spent is compared with the recorded costs, and `repair_budgets` can correct it. Normally the
two are equal. But retention deletes costs that were charged, an import adds costs that were not, and a task
can take its costs to another queue. The costs then prove only a range, and a total is wrong only if it is
outside that range.

Why: docs/decisions/applications.md#budgets
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from math import inf, isclose
from typing import Any, Final

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from tessera.core.canonical_json import receipt_hash
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import DAY_SECONDS, INTEGER_MAX, SECOND_US, VERIFY_BYTES_PAGE, VERIFY_ROWS_PAGE
from tessera.core.names import EVENT_NUMBER, TOMBSTONES
from tessera.core.progress import ProgressCallback
from tessera.core.runtime import Runtime
from tessera.core.states import DEAD, STATES
from tessera.core.text import label_text
from tessera.core.timestamps import rfc3339
from tessera.data.files.blobs import intact
from tessera.data.files.rows import BlobRow
from tessera.data.recall import index
from tessera.maintenance.event_audit import Audit
from tessera.maintenance.models import Check, Finding, Verified
from tessera.maintenance.rows import (
    BlobSizes,
    BriefToCheck,
    BudgetCharges,
    CostHistory,
    ProblemRow,
    RemovedSpending,
    RestoredAt,
    ResultToCheck,
    Sizes,
)
from tessera.queue.lifecycle.leases import result_id
from tessera.queue.limits import named_budgets
from tessera.queue.limits.rows import BudgetRow
from tessera.queue.rows import RemovedTask
from tessera.queue.state import removed_tasks, stored_results
from tessera.queue.state.stored_jobs import tokens_in
from tessera.queue.steps import recorded_steps
from tessera.retention import receipt_log
from tessera.storage.port import Engine, Transaction

FINDINGS_PER_CHECK_MAX: Final = 20  # problems reported per check
Problem = tuple[str, str]  # the affected item, and a description of what is wrong with it
BUDGET_CHECK: Final = "budgets"
_DAY_US: Final = DAY_SECONDS * SECOND_US
_COMMIT_US: Final = 60 * SECOND_US  # a charge that commits just after midnight may count in the new period
_ROUNDING: Final = 1e-9  # sums of floats depend on their order


def verify(
    tx: Transaction, runtime: Runtime, on_progress: ProgressCallback, roots: Sequence[str] = ()
) -> Verified:
    """Run every integrity check on one snapshot of the store. Nothing is repaired.

    The result lists at most `FINDINGS_PER_CHECK_MAX` findings per check.

    Pass `roots` to also detect tampering with the history of deleted tasks. Each is a signed Merkle root of
    that history, saved at some earlier time.
    """
    report = _Report(tx, on_progress)
    report.check("pages", 1, _check_database(tx))
    try:
        _check_contents(tx, report, roots)
    except TesseraError:
        raise
    except Exception as error:  # damaged pages made a query fail, and the first check reported them
        if report.ok:
            raise
        report.add_problem(
            "pages", "file", f"is too damaged to run the remaining checks: {type(error).__name__}"
        )
    return Verified(
        ok=report.ok, as_of=rfc3339(tx.now), checks=list(report.checks.values()), findings=report.findings
    )


def require_sound(verified: Verified, summary: str, *, unsound: bool) -> None:
    """Raise `Unavailable` if verification failed, unless the user overrode that with `--unsound`.

    The error starts with `summary` and describes the first problem found. A budget's wrong total is not
    damage: `verify --repair-budgets` corrects it in a copy just as in the original.
    """
    first = next((finding for finding in verified.findings if finding.check != BUDGET_CHECK), None)
    if first and not unsound:
        detail = f"{summary}: {first.thing} {first.says} (use --unsound to override)"
        raise Unavailable(detail, definite=True)


def _check_contents(tx: Transaction, report: _Report, roots: Sequence[str]) -> None:
    """Run every check except the database engine's built-in integrity check."""
    sizes: Sizes = tx.one("sizes_to_check")
    restores: list[RestoredAt] = tx.all("restores", restored=EVENT_NUMBER["store_restored"])
    moved = {row.value for row in tx.all("moved_tasks")}
    audit = Audit(sizes.events_removed, {restore.seq: restore.last_seq for restore in restores}, moved)
    report.query("references", sizes.tasks, "references_wrong", "labels_wrong")
    report.check("briefs", sizes.tasks, _check_briefs(tx, report))
    report.check("receipts", sizes.results, _check_receipts(tx, report, audit))
    report.query("receipts", sizes.results, "results_twice")
    report.query("leases", sizes.leases, "leases_wrong", "uses_wrong")
    report.query(
        "waits",
        sizes.tasks,
        "waits_wrong",
        "groups_wrong",
        "waiting_wrong",
        "relatives_wrong",
        "members_wrong",
    )
    report.check("counts", sizes.queues, _check_counts(tx))
    report.check("events", sizes.events, _check_events(tx, report, audit))
    report.check("tasks", sizes.tasks, _check_tasks(tx, report, audit))
    report.query("records", sizes.records, "record_chains_wrong")
    report.check("tombstones", sizes.records, _check_tombstones(tx))
    report.query("documents", sizes.records, "documents_wrong")
    files: BlobSizes = tx.one("blob_sizes_to_check")
    report.check("blobs", files.blobs, _check_blobs(tx, report))
    report.query("blobs", files.blobs, "chunks_wrong")
    report.query("objects", files.objects, "object_chains_wrong")
    report.query("buckets", files.buckets, "buckets_wrong")
    report.check("nouns", sizes.records + files.objects, _check_search_index(tx))
    report.query("feeds", files.feeds, "feeds_wrong", restored=EVENT_NUMBER["store_restored"])
    report.query("topics", files.topics, "topics_wrong")
    report.check("removed", sizes.removed, receipt_log.receipt_problems(tx, roots, report.advance))
    report.query("removed", sizes.removed, "removed_keys_wrong")
    report.check("steps", files.steps, chain(_check_steps(tx, report), _check_step_blobs(tx)))
    report.query("steps", files.steps, "steps_wrong")
    report.check(BUDGET_CHECK, sizes.budgets, _check_budgets(tx))


def _check_database(tx: Transaction) -> Iterator[Problem]:
    """Yield the problems that the database engine's built-in integrity check finds.

    If an error aborts the check, yield that error as a problem.
    """
    try:
        messages = [row.value for row in tx.all("pages_wrong")]
    except Exception as error:
        messages = [f"cannot be read completely: {error}"]
    yield from (("file", line) for line in messages if line != "ok")


class _Report:
    """Collector for the totals and findings of all checks. It also reports progress."""

    def __init__(self, tx: Transaction, on_progress: ProgressCallback) -> None:
        self._tx = tx
        self._on_progress = on_progress
        self._current = ("", 0)
        self.checks: dict[str, Check] = {}
        self.findings: list[Finding] = []

    @property
    def ok(self) -> bool:
        """True if no problem has been found so far."""
        return not self.findings

    def check(self, name: str, size: int, problems: Iterable[Problem]) -> None:
        """Record the problems that one check finds. `size` is roughly how many items the check examines."""
        self._current = (name, size)
        self._on_progress(name, 0, size)
        for item, description in problems:
            self.add_problem(name, item, description)
        previous = self.checks.get(name, Check(name, looked_at=0, wrong=0))
        self.checks[name] = Check(name, max(size, previous.looked_at), previous.wrong)
        self._on_progress(name, size, size)

    def query(self, name: str, size: int, *statements: str, **params: object) -> None:
        """Run the SQL statements of one check, and record the problems that they find."""
        for statement in statements:
            self.check(name, size, _query_problems(self._tx, statement, **params))

    def advance(self, looked_at: int) -> None:
        """Report how many items the current check has covered."""
        self._on_progress(self._current[0], looked_at, self._current[1])

    def add_problem(self, name: str, item: str, description: str) -> None:
        """Record a problem found by the check `name`.

        Every problem is counted, but only the first `FINDINGS_PER_CHECK_MAX` of each check are listed.
        """
        previous = self.checks.get(name, Check(name, looked_at=0, wrong=0))
        self.checks[name] = Check(name, previous.looked_at, previous.wrong + 1)
        if previous.wrong < FINDINGS_PER_CHECK_MAX:
            self.findings.append(Finding(name, item, description))


def _query_problems(tx: Transaction, name: str, **params: object) -> Iterable[Problem]:
    """Return the problems that a SQL statement finds."""
    return ((row.thing, row.says) for row in tx.all(name, **params))


def _pages(
    tx: Transaction, report: _Report, name: str, key: str, limit: int, first: object = -(1 << 63)
) -> Iterator[list[Any]]:
    """Run the SQL statement `name` page by page, yielding each page of rows and reporting progress.

    `key` is the column that orders the rows. `first` must sort before every value in that column.
    """
    after = first
    seen = 0
    while rows := tx.all(name, after=after, limit=limit):
        yield rows
        after = getattr(rows[-1], key)
        seen += len(rows)
        report.advance(seen)


def _check_briefs(tx: Transaction, report: _Report) -> Iterator[Problem]:
    row: BriefToCheck
    for row in chain.from_iterable(_pages(tx, report, "briefs_page", "serial", VERIFY_BYTES_PAGE)):
        if row.brief is None:
            yield f"task {row.task_id}", "has no brief"
        elif (actual := hashlib.sha256(row.brief).hexdigest()) != row.sha256:
            yield (
                f"task {row.task_id}",
                f"has stored brief hash {row.sha256}, but its brief hashes to {actual}",
            )


def _check_receipts(tx: Transaction, report: _Report, audit: Audit) -> Iterator[Problem]:
    row: ResultToCheck
    for page in _pages(tx, report, "results_page", "result", VERIFY_BYTES_PAGE):
        emptied = {row.task_id for row in page if row.output == stored_results.REMOVED_OUTPUT and row.task_id}
        leaves = removed_tasks.of_tasks(tx, emptied)
        for row in page:
            audit.result(row.serial, bool(row.ok))
            yield from _check_receipt(row, leaves)


def _check_receipt(row: ResultToCheck, leaves: dict[str, list[RemovedTask]]) -> Iterator[Problem]:
    """Recompute a result's hash (its receipt), and yield a problem if the stored hash differs.

    If the output has been deleted, the hash cannot be recomputed. It must then be among the hashes in
    `leaves`, which are kept for deleted data.
    """
    item = f"result {result_id(row.result)}"
    if row.task_id is None:
        yield item, "belongs to a task that does not exist"
    elif row.output == stored_results.REMOVED_OUTPUT:
        if row.sha256 not in {leaf.sha256.hex() for leaf in leaves.get(row.task_id, []) if leaf.sha256}:
            yield item, f"of task {row.task_id} has no output, and its receipt is not in the signed tree"
    elif (actual := _compute_receipt(row, row.task_id)) != row.sha256:
        yield (
            item,
            f"of task {row.task_id} has stored receipt {row.sha256}, but the computed receipt is {actual}",
        )


def _compute_receipt(row: ResultToCheck, task_id: str) -> str:
    """Recompute a result's receipt hash.

    If the output or error is not valid text, an explanation is returned in place of the hash. The caller then
    reports it as a mismatch.
    """
    try:
        error = None if row.error is None else row.error.decode()
        return receipt_hash(task_id, row.fencing_token, bool(row.ok), row.output.decode(), error)
    except (UnicodeDecodeError, TesseraError):
        return "unavailable (the result is not valid text)"


def _check_counts(tx: Transaction) -> Iterator[Problem]:
    stored_counts, actual_counts = ({row.name: row for row in tx.all(name)} for name in ("counts", "recount"))
    for name in sorted(stored_counts.keys() | actual_counts.keys()):
        if name not in stored_counts:
            yield f"queue {name}", "has no counts"
            continue
        for state in STATES:
            stored = getattr(stored_counts[name], state)
            actual = getattr(actual_counts[name], state)
            if stored != actual:
                yield (
                    f"queue {name}",
                    f"has a stored count of {stored} {state} tasks, but the actual count is {actual}",
                )


def _check_blobs(tx: Transaction, report: _Report) -> Iterator[Problem]:
    row: BlobRow
    for row in chain.from_iterable(
        _pages(tx, report, "blobs_to_check", "sha256", VERIFY_BYTES_PAGE, first="")
    ):
        if not intact(tx, row):
            yield f"blob {row.sha256}", f"does not match its hash or its size of {row.size} bytes"


def _check_steps(tx: Transaction, report: _Report) -> Iterator[Problem]:
    serial = number = seen = 0
    while rows := tx.all("steps_to_check", serial=serial, number=number, limit=VERIFY_BYTES_PAGE):
        for row in rows:
            item = f"step {row.number} of task {row.task_id}"
            if not recorded_steps.is_intact(row):
                yield item, "does not match its hash"
                continue
            for sha256 in msgspec.json.decode(row.blobs):
                blob = tx.one("step_blob_named", serial=row.serial, sha256=sha256)
                if blob is None or not blob.is_used:
                    yield item, f"has lost its blob {sha256}"
        serial = rows[-1].serial
        number = rows[-1].number + 1
        seen += len(rows)
        report.advance(seen)


def _check_step_blobs(tx: Transaction) -> Iterator[Problem]:
    serial = 0
    sha256 = ""
    while rows := tx.all("step_blobs_to_check", serial=serial, sha256=sha256, limit=VERIFY_ROWS_PAGE):
        for row in rows:
            if not intact(tx, recorded_steps.as_blob(row)):
                yield f"blob {row.sha256} of task {row.task_id}", "does not match its hash or its size"
        serial = rows[-1].serial
        sha256 = rows[-1].sha256


def _check_search_index(tx: Transaction) -> Iterator[Problem]:
    """Check the search index. Entries may be missing while the index is still being built."""
    yield from _query_problems(tx, "nouns_wrong", all_indexed=int(not index.lacks_entries(tx)))
    yield from _query_problems(tx, "nouns_unindexed")
    yield from _query_problems(tx, "search_entries_wrong")


def _check_events(tx: Transaction, report: _Report, audit: Audit) -> Iterator[Problem]:
    for page in _pages(tx, report, "events_to_check", "seq", VERIFY_ROWS_PAGE):
        unknown = {row.task_id for row in page if row.serial is None and row.task_id is not None}
        removed = removed_tasks.of_tasks(tx, unknown)
        for row in page:
            yield from audit.event(row, task_was_removed=row.task_id in removed)
    yield from audit.gaps()


def _check_tombstones(tx: Transaction) -> Iterator[Problem]:
    """Check that each dead task has a tombstone (a summary of its failure), and vice versa.

    A tombstone without a task is allowed if an earlier release's retention deleted that dead task.
    """
    rows: list[ProblemRow] = tx.all("tombstones_wrong", tombstones=TOMBSTONES)
    # `thing` is "task ID" or "tombstone ID".
    removed = removed_tasks.of_tasks(tx, {row.thing.partition(" ")[2] for row in rows})
    for row in rows:
        leaves = removed.get(row.thing.partition(" ")[2])
        if not leaves or leaves[-1].state != DEAD:
            yield row.thing, row.says


def _check_tasks(tx: Transaction, report: _Report, audit: Audit) -> Iterator[Problem]:
    for row in chain.from_iterable(_pages(tx, report, "tasks_to_check", "serial", VERIFY_ROWS_PAGE)):
        yield from audit.task(row)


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


class _BudgetAudit:
    """Compares budgets with their costs.

    On PostgreSQL, retention can commit between the reads of a correction. The reads are ordered so that this
    only widens the range of valid totals.
    """

    def __init__(self, tx: Transaction, imported_until: int, label: str = "") -> None:
        self._tx = tx
        self._imported_until = imported_until
        self._removed: dict[str | None, list[RemovedSpending]] = defaultdict(list)
        for row in tx.all("removed_label_spending", label=label):
            for name in label_text.pairs(row.labels):
                self._removed[name].append(row)

    def wrong(self, page: Sequence[BudgetRow]) -> Iterator[tuple[BudgetRow, BudgetRow]]:
        """Yield `(stored, corrected)` for each budget in `page` with a wrong total in its current period."""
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
        for row in (charge for charge in charges if charge.commit_day >= start):
            if row.first_day < start <= row.last_day:  # only an unrecorded increase was charged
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


def _check_budgets(tx: Transaction) -> Iterator[Problem]:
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
    return [
        budget_id for budget_id in budget_ids if engine.submit(_correct, (budget_id, imported_until)).result()
    ]


def _find_wrong(tx: Transaction, runtime: Runtime) -> tuple[int, list[str]]:
    imported_until = _last_possible_import(tx)
    return imported_until, [stored.budget for stored, _ in _wrong_budgets(tx, imported_until)]


def _correct(tx: Transaction, runtime: Runtime, request: tuple[str, int]) -> bool:
    """Check a budget again while its charges are locked out. Return True if it had to be corrected."""
    budget_id, imported_until = request
    budget = tx.one("budget_to_change", budget=budget_id)
    if budget is None:
        return False
    wrong = list(_BudgetAudit(tx, imported_until, budget.name or budget_id).wrong([budget]))

    for _, corrected in wrong:
        tx.save("save_budget", corrected)  # starts its current period
        tx.save("correct_budget", corrected)
    return bool(wrong)


def _last_possible_import(tx: Transaction) -> int:
    return tx.one("last_possible_import", imported=EVENT_NUMBER["imported"], now=tx.now).value


def _wrong_budgets(tx: Transaction, imported_until: int) -> Iterator[tuple[BudgetRow, BudgetRow]]:
    audit = _BudgetAudit(tx, imported_until)
    after = ""
    while page := tx.all("budgets_to_check", after=after, limit=VERIFY_ROWS_PAGE):
        yield from audit.wrong(page)
        after = page[-1].budget


def _spent(budget: BudgetRow) -> str:
    return f"${budget.spent_usd:,.10g} and {budget.spent_tokens:,} tokens"
