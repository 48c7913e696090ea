"""Fetches and caches the rows that an operation reads from D1, in as few round trips as possible.

`Reads` caches the rows of one attempt, and tracks whether they form a consistent snapshot. `ReadAhead`
predicts further queries, which are then sent in the same round trip.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import astuple

from tessera.core.canonical_json import json_text
from tessera.core.errors import TesseraError
from tessera.core.rows import Scalar
from tessera.storage.d1 import guards
from tessera.storage.d1.database import Database
from tessera.storage.d1.rows import Opening
from tessera.storage.d1.statements import BoundStatement, Prepared, SqlExpression, bind_values, first_page
from tessera.storage.d1.worker import Rejected, TooLarge
from tessera.storage.hints import ColumnOf, Read

# Statements with large, immutable results. They need no consistent snapshot and are never prefetched.
_IMMUTABLE: Final = frozenset({"chunk"})
# Frequent statements that return one row, of at most 2 MB. A few of them need no size check.
_ONE_ROW: Final = frozenset({"task_named", "task_numbered", "brief_of", "result_keyed", "chunk"})
_UNCHECKED_READS_MAX: Final = 4
_TIMES_MIN_US: Final = 10**15  # September 2001; smaller parameters are counts or row numbers
_PREFETCHED_READS_MAX: Final = 2_000
_CONSTANT_ZERO: Final = "select 0 as value"  # a constant result, which needs no round trip
# A loop's first prefetch has this many reads. Each later one is `_GROWTH` times as large, up to `_READS_MAX`.
_FIRST_READS: Final = 16
_GROWTH: Final = 8
_READS_MAX: Final = 1_000
_ONE_NUMBER: Final = re.compile(r"\[(\d+)\]")


class Reads:
    """A cache of the rows read during one attempt to run an operation.

    The rows form a consistent snapshot if `is_consistent` is True.
    """

    def __init__(self, database: Database, requests: Sequence[object] = (), *, keep: bool = True) -> None:
        """Prepare to fetch and cache query results for one transaction.

        Args:
            requests: The API requests being served. Ids listed in them are used to prefetch rows.
            keep: Pass False to turn caching off, which saves memory.
        """
        self._database = database
        self._keeps = keep
        self._opening = database.prepared["opening"]
        self._results: dict[Read, list[Any]] = {}
        self._ahead = ReadAhead(requests)
        self._now = 0
        self._earlier: Reads | None = None
        self.used: dict[Read, list[Any]] = {}  # the reads that an operation has used, with their rows
        self.paged: set[Read] = set()  # the reads whose rows took several round trips
        self.commits: set[int] = set()  # the commit counters that the round trips have seen
        self.may_page = True  # otherwise a large read raises `TooLarge`
        self._failure: TesseraError | None = None

    @property
    def now(self) -> int:
        """The time that the current operation treats as now, in microseconds.

        The time comes from the operation's first request to D1 and never changes. A request is sent if there
        has been none yet.
        """
        if not self._now:
            self._request([])
        return self._now

    @property
    def is_consistent(self) -> bool:
        """True if all cached rows come from one snapshot, with no commit between their fetches."""
        return len(self.commits) <= 1

    @property
    def used_reads(self) -> list[Read]:
        """The queries whose results the operation has used so far. A retry prefetches them."""
        return [read for read in self.used if read.name not in _IMMUTABLE]

    def read(self, name: str, params: dict[str, object]) -> Read:
        """Describe the query `name` with these `params` as a `Read`, without running it."""
        return Read(name, self._database.prepared[name].bind(params))

    def params(self, name: str) -> tuple[str, ...]:
        """Return a statement's parameter names, in order."""
        return self._database.prepared[name].params

    def rows(self, read: Read) -> list[Any]:
        """Return the result of the query `read`, fetching it from D1 if it is not cached."""
        if self._database.prepared[read.name].text == _CONSTANT_ZERO:
            return [Scalar(0)]
        if read not in self._results:
            read = self._earlier_equivalent(read)
        if read not in self._results:
            self._fetch(read)
        if not self._keeps:
            return self._results.pop(read)
        self._ahead.note_read(read)
        rows = self.used[read] = self._results[read]
        return list(rows)  # the caller may change its list

    def prefetch(self, reads: Iterable[Read]) -> None:
        """Run the queries in `reads` in one round trip, and cache their results for later use.

        If the combined result is too large, nothing is cached, and each query runs when it is needed.
        """
        if wanted := list(islice(dict.fromkeys(reads), _PREFETCHED_READS_MAX)):
            with suppress(TooLarge):
                self._request(wanted)

    def repeat(self, earlier: Reads, guessed: Iterable[Read]) -> None:
        """Prefetch the rows for a retry in one round trip, so that they form a consistent snapshot.

        Args:
            earlier: The cache of the failed attempt. Its queries are run again with the same parameters.
            guessed: Other queries that the operation is expected to make.
        """
        self._earlier = earlier
        self.prefetch([*guessed, *earlier.used_reads])

    def are_current(self, reads: Iterable[Read]) -> bool:
        """Return True if the cached results of `reads` are consistent with each other.

        A write may have committed while the results were being fetched. In that case, this asks D1 whether
        they are all still current.
        """
        if self.is_consistent:
            return True
        try:
            self._send(list(self.comparisons(reads)))
        except Rejected as error:
            if isinstance(error, TooLarge) or guards.conflict_in(error):
                return False
            raise
        return True

    def comparisons(self, reads: Iterable[Read]) -> Iterable[BoundStatement]:
        """Return SQL checks that abort a transaction if the cached results of `reads` are out of date."""
        return guards.unchanged({read: self.used[read] for read in reads if read in self.used})

    def raise_failure(self) -> None:
        """Re-raise the error if an earlier request to D1 failed, so that it cannot be swallowed."""
        if self._failure is not None:
            raise self._failure

    def _earlier_equivalent(self, read: Read) -> Read:
        """Find the previous attempt's version of the query `read`, when a transaction is retried.

        A retry prefetches the previous attempt's queries, so reusing one saves a round trip. Two queries
        match if their parameters are equal, apart from timestamps that advanced with the clock. Returns
        `read` itself if nothing matches.
        """
        if self._earlier is None or not self._now:
            return read
        passed = self._now - self._earlier._now
        for old in self._earlier.used:
            if old.name == read.name and all(
                new == was or (isinstance(was, int) and was > _TIMES_MIN_US and new == was + passed)
                for new, was in zip(read.values, old.values, strict=True)
            ):
                return old
        return read

    def _fetch(self, read: Read) -> None:
        """Fetch the rows of `read`. The same round trip prefetches the reads that are likely to follow."""
        statement = self._database.prepared[read.name]
        if self._keeps and read.name not in _IMMUTABLE:
            while likely := self._ahead.likely_after(read, statement.params, self._results):
                try:
                    return self._request([read, *likely])
                except Rejected:
                    self._ahead.reduce(read.name)
        following = self._database.hints.followed_by.get(read.name, ())
        try:
            self._request([read, *(Read(name, read.values) for name in following)])
        except TooLarge:
            if not self.may_page:
                raise
            self._fetch_pages(statement, read)

    def _request(self, reads: Sequence[Read]) -> None:
        """Run the queries in `reads` in one round trip. Raises `TooLarge` if the results do not fit."""
        wanted = [read for read in reads if read not in self._results]
        prepared = self._database.prepared
        checked = [read for read in wanted if prepared[read.name].may_be_large]
        if len(checked) <= _UNCHECKED_READS_MAX:
            checked = [read for read in checked if read.name not in _ONE_ROW]
        checks = guards.size_checks(
            [bind_values(prepared[read.name].size(), self._values(read)) for read in checked]
        )
        batch = [bind_values(prepared[read.name].text, self._values(read)) for read in wanted]
        try:
            results = self._round_trip(
                [*checks, *batch], immutable=all(read.name in _IMMUTABLE for read in wanted)
            )
        except Rejected as error:
            if guards.is_too_large(error):
                raise TooLarge("the query result is too large for one D1 response") from error
            raise
        fetched = {
            read: prepared[read.name].decode(result)
            for read, result in zip(wanted, results[len(checks) :], strict=True)
        }
        for read, rows in fetched.items():
            known = self._known(read, fetched)
            if known is not None:
                self._keep(prepared[read.name], known, rows)

    def _fetch_pages(self, statement: Prepared, read: Read) -> None:
        """Fetch the rows of one read in as many round trips as their size requires."""
        rows: list[Any] = []
        while True:
            rest = f"select * from ({statement.text}) limit -1 offset {len(rows)}"
            [[left]], page = self._round_trip(first_page(rest, read.values, statement.row_size))
            rows += statement.decode(page)
            if len(page) >= left:
                break
        self.paged.add(read)
        self._keep(statement, read, rows)

    def _round_trip(self, batch: list[BoundStatement], *, immutable: bool = False) -> list[list[list[Any]]]:
        """Run statements in one round trip, and record the database's current clock and commit counter."""
        first, *results = self._send(
            [bind_values(self._opening.text, (self._database.clock.scripted(),)), *batch]
        )
        self._open(self._opening.decode(first)[0], immutable=immutable)
        return results

    def _send(self, batch: list[BoundStatement]) -> list[list[list[Any]]]:
        self.raise_failure()
        try:
            return self._database.ask(batch).rows if batch else []
        except TesseraError as error:
            self._failure = error
            raise

    def _open(self, opening: Opening, *, immutable: bool = False) -> None:
        """Record the clock and the commit counter that a round trip has read."""
        instant = self._database.clock.instant(opening.now, opening.last)
        self._now = self._now or instant
        if not immutable or not self.commits:
            self.commits.add(opening.commits)

    def _keep(self, statement: Prepared, read: Read, rows: list[Any]) -> None:
        self._results.setdefault(read, rows)  # keep the rows that an operation may have used already
        self._database.remember(statement, read.values, rows)
        if self._keeps:
            self._ahead.note_rows(read.name, rows)
        if rows and (implied := self._database.hints.implied_reads.get(type(rows[0]))) is not None:
            for other, other_rows in implied(rows):
                self._results.setdefault(other, other_rows)

    def _values(self, read: Read) -> list[object]:
        return [self._part(value) if isinstance(value, ColumnOf) else value for value in read.values]

    def _part(self, of: ColumnOf) -> SqlExpression:
        """Return a subquery that computes a parameter from the first row of another query."""
        value = f"json_array({of.column})" if of.as_list else of.column
        text = self._database.prepared[of.read.name].text
        return SqlExpression(f"(select {value} from ({text}) limit 1)", self._values(of.read))

    def _known(self, read: Read, fetched: dict[Read, list[Any]]) -> Read | None:
        """Return a copy of the query `read` with its `ColumnOf` placeholders replaced by values.

        Each placeholder refers to another query's result, which is looked up in `fetched` or the cache.
        Returns None if that result is missing or empty.
        """
        values: list[object] = []
        for value in read.values:
            if not isinstance(value, ColumnOf):
                values.append(value)
                continue
            rows = fetched.get(value.read) or self._results.get(value.read)
            if not rows:
                return None
            column = getattr(rows[0], value.column)
            values.append(json_text([column]) if value.as_list else column)
        return Read(read.name, tuple(values))


class ReadAhead:
    """Predicts an operation's next queries, so that they can be fetched in one round trip to D1.

    On D1, a loop that runs one query per item would cost one round trip per item. Suppose that a request
    lists tasks 7, 8 and 9, and the operation reads task 7. This class finds 7 in that list and predicts reads
    of 8 and 9. Rows from earlier queries are searched in the same way. A wrong prediction wastes reads but
    never changes a result.
    """

    def __init__(self, requests: Sequence[object]) -> None:
        self._requests = requests  # indexed on first use
        self._lists: dict[object, list[Any]] = defaultdict(list)  # rows, request structs or plain values
        self._previous: dict[str, Read] = {}
        self._window: dict[str, int] = {}  # by statement: how many reads to fetch together
        self._reduced: set[str] = set()
        self._unpredicted: Counter[str] = Counter()

    def note_rows(self, name: str, rows: Sequence[Any]) -> None:
        """Record the rows that a statement returned."""
        self._lists[name] += rows

    def note_read(self, read: Read) -> None:
        """Remember `read` as the latest run of its SQL statement.

        Comparing it with the next run shows which parameters change, which helps to predict further runs.
        """
        self._previous[read.name] = read

    def likely_after(self, read: Read, params: Sequence[str], known: Container[Read]) -> list[Read]:
        """Predict the reads that will follow `read`. Leave out any that are already in `known`."""
        name = read.name
        window = self._window.get(name, _FIRST_READS)
        if name in self._window and name not in self._reduced:
            window = min(_GROWTH * window, _READS_MAX)
        # After a search has failed, repeat it only at the 2nd, 4th, 8th... read, to keep the cost linear.
        if window > 1 and self._unpredicted[name].bit_count() <= 1:
            for guesses in self._loops(read, params):
                new = (entry for entry in dict.fromkeys(guesses) if entry != read and entry not in known)
                if likely := list(islice(new, window - 1)):
                    self._window[name] = window
                    return likely
        self._unpredicted[name] += 1
        return []

    def reduce(self, name: str) -> None:
        """Halve the size of a statement's future prefetches. Call this if one was too large for D1."""
        self._reduced.add(name)
        self._window[name] //= 2

    def _loops(self, read: Read, params: Sequence[str]) -> Iterator[Iterator[Read]]:
        """Yield guesses at the queries that will follow `read`, so that they can be prefetched.

        Suppose that `read` fetches task 7. Each known list that contains 7, such as `[7, 8, 9]`, gives one
        guess: the same query for each id in that list. The lists come from the request and from earlier query
        results.
        """
        self._note_requests()
        self._requests = ()
        previous = self._previous.get(read.name)
        if previous is None:
            varying = [0] if len(params) == 1 else []
        else:
            varying = [
                position for position, old in enumerate(previous.values) if old != read.values[position]
            ]
        lists = [_Items(items) for items in self._lists.values() if len(items) > 1] if varying else []
        # A column named like the parameter is the best evidence, and the only one at the first read.
        for by_name in (True,) if previous is None else (True, False):
            for items in lists:
                columns = [
                    items.columns_with(
                        [_item(entry.values[position]) for entry in (read, previous or read)],
                        params[position] if by_name else None,
                    )
                    for position in varying
                ]
                # Each varying parameter needs a column. If several fit, make one guess for each.
                for choice in range(max(map(len, columns)) if all(columns) else 0):
                    chosen = [candidates[choice % len(candidates)] for candidates in columns]
                    yield _reads_after(read, varying, list(zip(*chosen, strict=True)))

    def _note_requests(self) -> None:
        """Remember the lists in the request, such as `task_ids`, whose items may be queried next."""
        pending: list[tuple[str, object]] = [("", self._requests)]
        seen: set[int] = set()
        while pending:
            field, value = pending.pop()
            if isinstance(value, Struct) and id(value) not in seen:
                seen.add(id(value))
                self._lists[type(value)].append(value)  # a loop may also run over all structs of one type
                pending += ((name, getattr(value, name)) for name in reversed(value.__struct_fields__))
            elif isinstance(value, list | tuple):
                if plain := [item for item in value if isinstance(item, int | str)]:
                    self._lists["request", field] += plain
                pending += ((field, item) for item in reversed(value) if not isinstance(item, int | str))


class _Items:
    """A list of structs or plain values, arranged in columns so that it can be searched by field.

    For example, a list of tasks has one column of ids and one of queues. Plain values form a single column.
    """

    def __init__(self, items: list[Any]) -> None:
        self._columns: dict[str, Sequence[object]] = {"": items}
        if isinstance(items[0], Struct):
            self._columns = dict(
                zip(items[0].__struct_fields__, zip(*map(astuple, items), strict=True), strict=True)
            )

    def columns_with(self, values: Sequence[object], name: str | None) -> list[Sequence[object]]:
        """Return the columns that contain all of `values`.

        For example, searching for `[7, 8]` finds the id column `(7, 8, 9)`. If `name` is given, only the
        column with that name is searched.
        """
        return [
            column
            for field, column in self._columns.items()
            if name in (None, field) and all(value in column for value in values)
        ]


def _item(value: object) -> object:
    """Unwrap a JSON array of one number, so that `"[7]"` becomes 7. Return any other value unchanged."""
    match = _ONE_NUMBER.fullmatch(value) if isinstance(value, str) else None
    return value if match is None else int(match[1])


def _reads_after(read: Read, varying: list[int], items: list[tuple[object, ...]]) -> Iterator[Read]:
    """Predict a loop's queries by repeating the query `read` for each of `items`.

    Each item supplies new values for the parameters at the positions in `varying`. Yields nothing unless
    `read` itself asks for one of `items`.
    """
    current = tuple(_item(read.values[position]) for position in varying)
    if current not in items:
        return
    start = items.index(current)
    values = list(read.values)
    for item in items[start:] + items[:start]:  # start where the loop is now, then wrap around
        if all(isinstance(value, int | str) for value in item):
            for position, value in zip(varying, item, strict=True):
                values[position] = (
                    f"[{value}]" if _ONE_NUMBER.fullmatch(str(read.values[position])) else value
                )
            yield Read(read.name, tuple(values))
