"""Turn the rows of a sheet into tasks that `tessera results --sheet` can find again.

The other columns stay in the file, so a worker never sees them. A task's label has four digests:

    SOURCE:ROW:CONTENT:COLUMNS

They identify the import's `--column`, the whole row, the cells that the task was made of, and the names of
the columns that it reads. Version 0.8 wrote only the first two, so there the task's input stands for CONTENT.

`--column` names the column with each task's text, or is a template with several `{name}` fields. A task's
*brief* is its input.
"""

from __future__ import annotations

import hashlib
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import zip_longest
from typing import Any, Final, NamedTuple

from tessera.core import text_tasks
from tessera.core.canonical_json import json_text
from tessera.plans.records.row_choices import RowChoices, Unclear
from tessera.plans.records.tables import Table
from tessera.plans.records.task_files import FileTask
from tessera.queue.models import TaskView

_NAME_DIGITS: Final = 4
_NAMES_MAX: Final = 11  # that fit into a label
_NOT_CONTENT: Final = (None, "queue", "priority", "delay_seconds", "traceparent")  # they change no answer
_FIELD: Final = re.compile(r'\{([^{}"\n]+)\}')  # not a JSON object


class Row(NamedTuple):
    """A filled row. Its `key` has a digest of all cells, and numbers identical rows."""

    number: int
    key: str
    cells: list[str]


class StoredRow(NamedTuple):
    """The task of a row, with its own state or its retry's, and the parts of its label."""

    task_id: str
    state: str
    brief: Any
    key: str
    content: str
    columns: str


Stored = dict[str, list[StoredRow]]  # by source, oldest first


def _digest(value: object) -> str:
    """Return 24 hex digits that identify a JSON value."""
    return hashlib.sha256(json_text(value).encode()).hexdigest()[:24]


def rows_of(table: Table) -> Iterator[Row]:
    """Yield the filled rows, each with at least one cell per column."""
    seen: dict[str, int] = {}
    names = table.names
    for number, cells in table.filled_rows():
        whole = _digest([pair for pair in zip_longest(names, cells) if pair[1]])
        times = seen[whole] = seen.get(whole, 0) + 1
        yield Row(number, f"{whole}.{times}", cells + [""] * (len(names) - len(cells)))


def stored_among(tasks: Iterable[TaskView]) -> Stored:
    """Return the tasks of all rows that have been added to a queue, given all its `tasks`, oldest first.

    The oldest task with a label is the row's own. Later ones are its retries and copies, or inherited it.
    """
    by_label: dict[str, StoredRow] = {}
    for task in tasks:
        label = (task.labels or {}).get(text_tasks.ROW_LABEL, "")
        _, key, content, columns, *_ = f"{label}:::".split(":")  # missing parts become ""
        if not key or task.parent_id is not None:
            continue
        if label not in by_label:
            content = content or _digest(sorted((task.brief or {}).items()))
            by_label[label] = StoredRow(task.task_id, task.state, task.brief, key, content, columns)
        elif task.requeued_from and task.state != "cancelled":  # a cancelled retry replaces nothing
            by_label[label] = by_label[label]._replace(state=task.state)
    stored = defaultdict(list)
    for label, row in by_label.items():
        stored[label.partition(":")[0]].append(row)
    return dict(stored)


class Template:
    """The words of `--column`: a column's name, or a text with `{name}` in place of each cell."""

    def __init__(self, words: str, table: Table) -> None:
        """Raise `ValueError` unless each name is that of exactly one column."""
        self._words = words
        self._names = table.names
        self._indexes = _indexes_in(table.names, words)
        if not self._indexes:
            raise _missing_column(words, table)
        self.used = list(dict.fromkeys(self._indexes.values()))

    def filled(self, cells: list[str]) -> str:
        """Return the words of a row's task."""
        return self._with(cells.__getitem__, "{}")

    def spellings(self) -> list[str]:
        """Return the words in their normal form, and in those in which version 0.8 may have got them."""
        cases = (str.casefold, str, str.capitalize, str.title, str.upper)
        forms = (self._with(partial(_normal_name, self._names, case=case), "{{{}}}") for case in cases)
        return list(dict.fromkeys([*forms, self._words]))

    def _with(self, text_of: Callable[[int], str], field_format: str) -> str:
        if self._words in self._indexes:
            return text_of(self._indexes[self._words])
        return _FIELD.sub(lambda field: field_format.format(text_of(self._indexes[field[1]])), self._words)


class Import:
    """The tasks that one `--column` makes of a sheet.

    Attributes:
        sources: The digests that identify the import. New tasks get the first.
        stored: The tasks that it already has.
        used: The columns that become a task's input. Empty if they are unknown.
    """

    def __init__(self, table: Table, stored: Stored, words: str | None) -> None:
        """`words` is a column's name or a template, or None for JSON tasks, which have all columns."""
        self._table = table
        self._template = None if words is None else Template(words, table)
        self.sources = [*map(_digest, self._template.spellings() if self._template else [""])]
        self.stored = [row for source in reversed(self.sources) for row in stored.get(source, ())]
        self._is_json = words is None
        inputs = sorted((column.name, column.index) for column in table.columns if column.is_input)
        self.used = self._template.used if self._template else [index for _, index in inputs]
        self._fields = sorted(
            (column.field, column.index)
            for column in table.columns
            if column.field not in _NOT_CONTENT and not column.is_input
        )

    @classmethod
    def of_unknown_template(cls, table: Table, stored: list[StoredRow]) -> Import:
        """Return the import that `stored` is from, by the columns that its newest label names."""
        result = cls(table, stored={}, words=None)
        result.stored = stored
        result._is_json = False
        marks = [_name_mark(table, index) for index in range(len(table.names))]
        named = stored[-1].columns
        wanted = [named[start : start + _NAME_DIGITS] for start in range(0, len(named), _NAME_DIGITS)]
        result.used = [*map(marks.index, wanted)] if all(marks.count(mark) == 1 for mark in wanted) else []
        return result

    def lacks_text(self, row: Row) -> bool:
        """Return True if a row gets no task, because all the cells for its words are empty."""
        return bool(self.used) and not self._is_json and not any(map(row.cells.__getitem__, self.used))

    def match(self, rows: Iterable[Row]) -> dict[int, StoredRow]:
        """Return the stored task of each row that has one, by the row's number.

        Unchanged rows keep their tasks. The others, in order, get the remaining tasks with their content.
        """
        by_key = {task.key: task for task in reversed(self.stored)}
        by_number = {}
        changed = []
        for row in rows:
            if row.key in by_key:
                by_number[row.number] = by_key[row.key]
            else:
                changed.append(row)
        taken = {task.task_id for task in by_number.values()}
        spare = defaultdict(list)
        best_first = sorted(self.stored, key=lambda task: task.state == "cancelled")
        for task in reversed(best_first):  # `pop` takes the last
            if task.task_id not in taken:
                spare[task.content].append(task)
        for row in changed if spare and self.used else ():
            if tasks := spare.get(_digest(self._input(row))) or spare.get(self._content(row)):
                by_number[row.number] = tasks.pop()
        return by_number

    def tasks(self, choices: RowChoices) -> Iterator[FileTask]:
        """Yield a task for each admitted row. One that is stored has its id, and need not be sent again."""
        table = self._table
        rows = list(rows_of(table)) if self.stored else rows_of(table)
        by_number = self.match(rows) if self.stored else {}
        columns = ""
        if self._template:
            table.use_only(self.used)
            columns = "".join(_name_mark(table, index) for index in self.used if len(self.used) <= _NAMES_MAX)
        for row in rows:
            if self.lacks_text(row):
                table.check_width(row.number, row.cells)
                table.warn(
                    "words", f"rows that have no text for --column get no task, such as row {row.number}"
                )
                continue
            stored_task = by_number.get(row.number)
            summary = table.summary(row.number, row.cells)
            if not choices.admits(row.number, summary, has_task=stored_task is not None):
                continue
            task = table.task(row.number, row.cells)
            if self._template:
                task |= text_tasks.fields(self._template.filled(row.cells), task.get("labels"))
            label = f"{self.sources[0]}:{row.key}:{self._content(row)}:{columns}"
            task["labels"] = {**task.get("labels", {}), text_tasks.ROW_LABEL: label}
            is_stored = (
                stored_task is not None
                and task.setdefault("task_id", stored_task.task_id) == stored_task.task_id
            )
            if stored_task and is_stored:
                task["brief"] = (
                    stored_task.brief or task["brief"]
                )  # a dry run shows the task as it was edited
            yield FileTask(f"row {row.number}", task, is_stored)

    def _input(self, row: Row) -> list[tuple[str, str]] | None:
        """Return the sorted fields of a row's input, or None if the template is unknown."""
        if self._template:
            return [(text_tasks.WORDS, self._template.filled(row.cells))]
        pairs = [(self._table.names[index], row.cells[index]) for index in self.used if row.cells[index]]
        return pairs if self._is_json else None

    def _content(self, row: Row) -> str:
        fields = [(field, row.cells[index]) for field, index in self._fields if row.cells[index]]
        cells = self._input(row) if self._is_json else [row.cells[index] for index in self.used]
        return _digest({"cells": cells, "fields": fields})


def imports_of(table: Table, stored: Stored) -> list[Import]:
    """Return every import that has stored tasks, for a command that was not given the `--column`."""
    known = [Import(table, stored, words=None)]
    for name in filter(None, table.names) if stored else ():
        with suppress(ValueError):  # several columns have the name
            known.append(Import(table, stored, name))
    sources = {source for candidate in known for source in candidate.sources}
    others = [Import.of_unknown_template(table, stored[source]) for source in stored if source not in sources]
    return [candidate for candidate in known if candidate.stored] + others


def _indexes_in(names: list[str], words: str) -> dict[str, int]:
    """Return the column of each name in `words`, or nothing unless each is that of exactly one column."""
    used = [words] if _columns_named(names, words) else _FIELD.findall(words)
    matches = {name: _columns_named(names, name) for name in used}
    if set(map(len, matches.values())) != {1}:
        return {}
    return {name: index for name, (index,) in matches.items()}


def _missing_column(words: str, table: Table) -> ValueError:
    """Return the error for a header that lacks a column. It offers another row that has all of them."""
    columns = f"The columns in row {table.header_row} are: {', '.join(map(repr, table.names))}"
    for number, names in table.possible_headers():
        if number != table.header_row and _indexes_in(names, words):
            problem = f"--column matches row {number}, but row {table.header_row} is read as the header"
            choice = {f"If row {number} names the columns": ("--header-row", str(number))}
            return Unclear(f"{problem}. {columns}", choice)
    return ValueError(
        f"--column needs a column's name, or a template in which each {{name}} is one column. {columns}"
    )


def _name_mark(table: Table, index: int) -> str:
    """Return the short digest that stands for a column's name in a label."""
    return _digest(_normal_name(table.names, index))[:_NAME_DIGITS]


def _columns_named(names: list[str], name: str) -> list[int]:
    """Return the columns with a name. Letter case counts only among columns that differ in nothing else."""
    alike = [index for index, other in enumerate(names) if name and other.casefold() == name.casefold()]
    return [index for index in alike if names[index] == name] or alike


def _normal_name(names: list[str], index: int, case: Callable[[str], str] = str.casefold) -> str:
    """Return a column's name in one letter case, unless that would make it another column's."""
    changed = case(names[index])
    return changed if _columns_named(names, changed) == [index] else names[index]
