"""The tasks of a file, one after another, whatever wrote it: JSON in each of its layouts, or a table."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, BinaryIO, Final, NamedTuple

from tessera.cli.common.json_documents import documents
from tessera.cli.tasks.task_tables import FIELDS, Table, has_header
from tessera.core.text_decoding import NotText, TextReader

TABLES: Final = (".csv", ".tsv", ".tab")
# Fields of a task that count only beside a brief in JSON. In a row, such a name is the brief's.
ONLY_BESIDE_A_BRIEF: Final = frozenset(
    {"alone", "cancel_after_seconds", "unique_key", "unique_seconds", "unique_until", "uses"}
)


class Written(NamedTuple):
    """A task as a file has it, and where."""

    place: str
    task: Any


class TaskFile:
    """A file of tasks. What it refuses, with a place, is a ValueError."""

    def __init__(
        self,
        file: BinaryIO,
        name: str,
        encoding: str | None = None,
        defaults: Mapping[str, str] = {},
        *,
        raw: bool = False,
    ) -> None:
        """`defaults` are fields of the tasks that leave them out. `raw` is passed to `Table`."""
        self._raw = raw
        self._defaults = defaults
        self.text = TextReader(file, encoding)
        self._name = name
        self.table: Table | None = None
        self._in_briefs: set[str] = set()

    @property
    def task_fields_in_briefs(self) -> list[str]:
        """Fields of a task that went into briefs, as far as the file is read."""
        names = self._in_briefs if self.table is None else self.table.brief_names
        return sorted(ONLY_BESIDE_A_BRIEF.intersection(names))

    def tasks(self) -> Iterator[Written]:
        """The tasks in their order; of a file that is large only the next ones are in memory."""
        if self._name.lower().endswith(TABLES) or not _is_json(self.text.beginning):
            self.table = Table(self.text.lines(), self._defaults, raw=self._raw)
            for row, task in self.table.tasks():
                yield Written(f"row {row}", task)
            return
        try:
            for line, document in documents(self.text.read):
                yield Written(f"line {line}", self._completed(_with_integer_priority(document)))
        except NotText:
            raise
        except RecursionError as error:
            raise ValueError("not JSON: nested too deeply") from error
        except ValueError as error:
            raise ValueError(f"not JSON: {error}") from error

    def _completed(self, document: Any) -> Any:
        """A document with the defaults. If it has no brief, its other fields make one, as in a table."""
        if not self._defaults or not isinstance(document, dict):
            return document
        if "brief" in document:
            return {**self._defaults, **document}
        brief = {name: value for name, value in document.items() if name not in FIELDS}
        self._in_briefs |= brief.keys() & ONLY_BESIDE_A_BRIEF
        fields = {name: value for name, value in document.items() if name in FIELDS}
        return {**self._defaults, **fields, "brief": brief}


def _with_integer_priority(task: Any) -> Any:
    """Read `"priority": 5.0` as 5. Tools such as pandas write integers this way."""
    priority = task.get("priority") if isinstance(task, dict) else None
    return (
        {**task, "priority": int(priority)} if isinstance(priority, float) and priority.is_integer() else task
    )


def _is_json(beginning: str) -> bool:
    """Whether a text is JSON by how it begins. A lone value is, unless it is the title of a table: the store
    says that it is no task.
    """
    text = beginning.lstrip()
    if not text or text[0] in "{[":
        return True
    if has_header(beginning):
        return False
    try:
        json.loads(text.partition("\n")[0])
    except ValueError:
        return False
    return True
