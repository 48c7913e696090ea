"""Read tasks from a JSON, JSON Lines, CSV or .xlsx file.

A task's *brief* is its input. The keys or columns that are not task fields, such as `priority`, go into it.
"""

from __future__ import annotations

import io
import json
from collections.abc import Iterator, Mapping
from typing import Any, BinaryIO, Final, NamedTuple

from tessera.core.documents.exact_json import DocumentTooLarge, documents
from tessera.core.text.text_decoding import NotText, TextReader
from tessera.plans.records.row_choices import RowChoices
from tessera.plans.records.tables import Table, check_formula, fields_among, has_header
from tessera.plans.records.workbooks import SUFFIXES
from tessera.plans.records.workbooks.cells import Worksheet
from tessera.plans.structured import json_formats
from tessera.plans.structured.unknown import largest_array
from tessera.plans.vocabulary import priority_of

TABLES: Final = (".csv", ".tsv", ".tab", *SUFFIXES)
# Task fields that apply only in a JSON object that also has a `brief`. In a CSV row they become part of the
# brief.
ONLY_BESIDE_A_BRIEF: Final = frozenset(
    {"alone", "cancel_after_seconds", "unique_key", "unique_seconds", "unique_until", "uses"}
)


class FileTask(NamedTuple):
    """A task as read from a file, with its line or row."""

    place: str
    task: Any
    is_stored: bool = False  # the store is known to have the task, under its `task_id`


class TaskFile:
    """A file of tasks. Invalid content raises `ValueError` with the line or row."""

    def __init__(
        self,
        file: BinaryIO | Worksheet,
        name: str,
        encoding: str | None = None,
        defaults: Mapping[str, Any] = {},
        *,
        raw: bool = False,
        header_row: int | None = None,
        row_choices: Mapping[str, str | None] = {},
    ) -> None:
        """Wrap an open file of tasks, or a worksheet.

        `defaults` has the values for fields that a task omits.

        `raw` matters only for CSV written by `tessera results`, which escapes spreadsheet formulas with a
        leading apostrophe. Set `raw` to keep those apostrophes instead of removing them.

        `row_choices` has the user's choices for rows that may not be meant as tasks.
        """
        self._raw = raw
        self._defaults = defaults
        self.worksheet = file if isinstance(file, Worksheet) else None
        self.text = TextReader(io.BytesIO() if isinstance(file, Worksheet) else file, encoding)
        self.name = name
        self.choices = RowChoices(row_choices, self.worksheet.hidden_rows if self.worksheet else frozenset())
        self._header_row = header_row
        self.table: Table | None = None
        self._in_briefs: set[str] = set()
        self._has_closed_issues = False
        self._array: str | None = None  # the jq path of an array that probably holds the tasks

    @property
    def warnings(self) -> list[str]:
        """Warnings about likely mistakes in the file, such as `unique_key` inside a task's input.

        They cover only the part of the file that has been read so far.
        """
        names = self._in_briefs if self.table is None else self.table.brief_names
        found = [
            f"{field} goes into the briefs, which only workers read. "
            f'To set it for the task, write JSON: {{"{field}": ..., "brief": {{...}}}}'
            for field in sorted(ONLY_BESIDE_A_BRIEF.intersection(names))
        ]
        if self._has_closed_issues:
            found.append("closed issues become tasks too. To skip them, pass --format github")
        if self._array:
            found.append(
                "the whole file becomes one task. For one task per entry of its array, "
                f"pipe it through jq '{self._array}'"
            )
        return found + (self.table.warnings if self.table else [])

    def open_table(self) -> Table | None:
        """Read the header if the file is a table. Return None if it is JSON."""
        if self.table is None and self.worksheet:
            self.table = Table.of_worksheet(self.worksheet, self._defaults, self._header_row)
        if self.table is None and (self.name.lower().endswith(TABLES) or not _is_json(self.text.beginning)):
            self.table = Table(self.text.lines(), self._defaults, raw=self._raw, header_row=self._header_row)
        return self.table

    def line_tasks(self) -> Iterator[FileTask]:
        """Yield the text of each line that has any. In a worksheet's row, tabs separate the cells."""
        lines = self._worksheet_lines(self.worksheet) if self.worksheet else enumerate(self.text.lines(), 1)
        for number, line in lines:
            if words := line.strip():
                yield FileTask(f"line {number}", words)

    def _worksheet_lines(self, worksheet: Worksheet) -> Iterator[tuple[int, str]]:
        for number, cells in enumerate(worksheet.rows, 1):
            if not self.choices.admits(number):
                continue
            try:
                for cell in cells:
                    check_formula(cell)
            except ValueError as error:
                raise ValueError(f"row {number}: {error}") from error
            yield number, "\t".join(cells)

    def may_need_choice(self) -> bool:
        """Read the whole table, and return True if a row is of a kind for which the user has not chosen."""
        if self.worksheet and any(map(self.choices.may_ask, self.worksheet.hidden_rows)):
            return True
        table = self.open_table()
        return table is not None and any(
            self.choices.may_ask(number, table.summary(number, cells))
            for number, cells in table.filled_rows()
        )

    def tasks(self) -> Iterator[FileTask]:
        """Yield the tasks in order without loading the whole file."""
        if table := self.open_table():
            for row, cells in table.filled_rows():
                if self.choices.admits(row, table.summary(row, cells)):
                    yield FileTask(f"row {row}", table.task(row, cells))
            return
        try:
            for number, (line, document) in enumerate(documents(self.text.read)):
                self._examine(document, is_first=number == 0)
                yield FileTask(f"line {line}", self._completed(_with_integer_priority(document)))
        except (NotText, DocumentTooLarge):
            raise
        except RecursionError as error:
            raise ValueError("invalid JSON: nested too deeply") from error
        except ValueError as error:
            raise ValueError(f"invalid JSON: {error}") from error

    def _examine(self, document: Any, *, is_first: bool) -> None:
        """Check one JSON document for likely mistakes, and record them for the `warnings` property.

        The mistakes are enqueueing a GitHub issue that is already closed, and wrapping the tasks in an object
        such as `{"items": [...]}`, which would be read as a single task.
        """
        is_brief = bool(self._defaults) and isinstance(document, dict) and "brief" not in document
        if is_brief and json_formats.is_github(document):
            self._has_closed_issues |= json_formats.is_closed_issue(document)
        elif is_brief and is_first and self.text.beginning.lstrip().startswith("{"):
            self._array = largest_array(document)
        if not is_first:
            self._array = None

    def _completed(self, document: Any) -> Any:
        """Fill in a task's missing fields from `--queue`, `--kind` and `--effect`.

        If `document` has no `brief` (the task's input), its unrecognized keys become the brief. For example,
        `{"url": "x"}` gets `"brief": {"url": "x"}`.

        Nothing is changed unless at least one of the three options was given.
        """
        if not self._defaults or not isinstance(document, dict):
            return document
        if "brief" in document:
            task = {**self._defaults, **document}
            if "labels" in self._defaults and isinstance(task["labels"], dict):
                task["labels"] = self._defaults["labels"] | task["labels"]
            return task
        known = fields_among(document.keys())
        brief = {name: value for name, value in document.items() if name not in known}
        self._in_briefs |= brief.keys() & ONLY_BESIDE_A_BRIEF
        fields = {name: value for name, value in document.items() if name in known}
        return {**self._defaults, **fields, "brief": brief}


def _with_integer_priority(task: Any) -> Any:
    """Return `task` with its priority converted to an integer, if possible.

    This handles words such as "high", and whole floats such as 5.0, which pandas writes in place of 5.
    """
    priority = task.get("priority") if isinstance(task, dict) else None
    if isinstance(priority, str) and (number := priority_of(priority)) is not None:
        return {**task, "priority": number}
    if isinstance(priority, float) and priority.is_integer():
        return {**task, "priority": int(priority)}
    return task


def _is_json(beginning: str) -> bool:
    """Guess from the `beginning` of a file whether the file is JSON (True) or CSV (False)."""
    text = beginning.lstrip()
    if not text or text[0] in "{[":
        return True
    # Look for a header first: a title above the table, such as `2024`, can also be valid JSON.
    if has_header(beginning):
        return False
    try:
        json.loads(text.partition("\n")[0])
    except ValueError:
        return False
    return True
