"""Predicts the queries that an operation will make in a loop, so that they can be prefetched.

On D1, a loop that runs one query per item would cost one round trip per item. Suppose that a request lists
tasks 7, 8 and 9, and the operation reads task 7. This module finds 7 in that list and predicts reads of 8 and
9. Rows from earlier queries are searched in the same way. A wrong prediction wastes reads but never changes a
result.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Container, Iterator, Sequence
from itertools import islice
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import astuple

from tessera.storage.hints import Read

_FIRST_READS: Final = 16
_GROWTH: Final = 8
_READS_MAX: Final = 1_000
_ONE_NUMBER: Final = re.compile(r"\[(\d+)\]")


class ReadAhead:
    """Predicts an operation's next queries, so that they can be fetched in one round trip to D1.

    For example, if a request lists tasks 7, 8 and 9, a query for task 7 predicts queries for 8 and 9.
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
                for choice in range(max(map(len, columns)) if all(columns) else 0):
                    chosen = [some[choice % len(some)] for some in columns]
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
    found = _ONE_NUMBER.fullmatch(value) if isinstance(value, str) else None
    return value if found is None else int(found[1])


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
