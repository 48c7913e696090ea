"""Read a file of tasks: open and decode it, recognize its format, and parse it.

A file holds one of two things:

- A *plan* is a to-do list, such as a Markdown checklist or an issue tracker's export. It is read whole.
  `tasks` turns its open items into tasks, and `storing` enqueues those.
- *Records* are JSON objects, spreadsheet rows or lines, each of which is one task. They are read while they
  are stored, by `records.batches`, so the file may have any size.

`Importer` reads either. `read_plan` is its second half, for commands that accept only plans. The Markdown
parser is slow to import, so it is loaded only for a plan.
"""

from __future__ import annotations

import io
import re
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final

from tessera.core import running_labels, text_tasks
from tessera.core.errors import InvalidRequest
from tessera.core.limits import PAGE_MAX
from tessera.core.needs import request_fields
from tessera.core.paging import all_items
from tessera.core.progress import ProgressCallback
from tessera.core.text.text_decoding import TextReader
from tessera.plans import structured
from tessera.plans.identity import digest
from tessera.plans.model import Place, Plan, Remark
from tessera.plans.records import csv_text, sheet_rows, workbooks
from tessera.plans.records.row_choices import Unclear
from tessera.plans.records.tables import Table
from tessera.plans.records.task_files import TABLES, FileTask, TaskFile
from tessera.plans.records.workbooks.cells import Worksheet
from tessera.plans.structured import csv_formats, json_formats

if TYPE_CHECKING:
    from tessera.library import Tessera

# The formats that are not plans.
RECORDS: Final = "records"  # each object or row is a task
LINES: Final = "lines"  # each line is a task in words
SHEET: Final = "sheet"  # records whose tasks remember their rows

BYTES_MAX: Final = 16 << 20  # of a plan's file, or of its directory's files together
LINES_MAX: Final = 200_000  # of Markdown or plain text, in which each short line can be an item
# JSON that was copied from a chat with its code fence.
_FENCED: Final = re.compile(
    r"\A(\s*+)(`{3,}+)(?i:json[cl5]?)? *+\n(\s*+[\[{]\s*+[{\"].*)\n\2\s*+\Z", re.DOTALL
)
_TASK_FIELDS: Final = frozenset({"queue", "kind", "brief"})
_BOX: Final = r"(?:[-*+]|\d+[.)]) \[[ xX]\] "
_LIST_ITEM: Final = re.compile(r"^(?:[-*+] |\d+[.)] |\|[ :]*-|##+ |<task)", re.MULTILINE)
_MARKDOWN_START: Final = re.compile(rf"#+ |---\s|<!--|[-*+] |{_BOX}|\[[ xX]\] +\w")
_CHECKLIST: Final = re.compile(rf'[^"]*?^{_BOX}', re.MULTILINE)  # not inside a quoted cell
# Two lines of words. A column name is shorter, and a title is followed by an empty row or by a header.
_LINE_LIST: Final = re.compile(
    r'[^\s",;|]+(?: [^\s",;|]+){2,} *(?:\r\n?|\n)[^\s",;|]+ (?:[^\r\n",;|\t]|, )+(?:[\r\n]|$)'
)


@dataclass
class Records:
    """An open file whose objects, rows or lines are the tasks.

    Attributes:
        tasks: Reads the tasks in order. Invalid content raises `ValueError` with its line or row.
        stored_rows: For a sheet that was imported before, the state of each earlier task, by its id.
        unclear_header_row: The number of a row that is read as the header, but could also be a task.
    """

    file: TaskFile
    stream: BinaryIO
    tasks: Iterator[FileTask]
    stored_rows: dict[str, str] = field(default_factory=dict)
    unclear_header_row: int | None = None


@dataclass(frozen=True, kw_only=True)
class Importer:
    """Reads one file, as a plan or as records.

    Attributes:
        name: The path of the file, or "-" for standard input.
        defaults: The values of the fields that a task omits.
        for_one_queue: All tasks go to the queue in `defaults`. Lines and JSON strings are then tasks in
            words, and the format `SHEET` is available.
        format: A plan format, `RECORDS`, `LINES` or `SHEET`. Default: detected.
        raw: Keep the apostrophes with which `tessera results` escapes formulas in CSV.
        column: The column of a sheet that has each task's words, or a template. It implies `SHEET`.
        header_row: The number of the row that names a table's columns. Default: detected.
        row_choices: The user's choices for rows that may not be meant as tasks, by their options.
        is_resumed: An earlier run has stored some of the file's records.
        progress: Opens a progress display, for reading a workbook.
    """

    name: str
    defaults: Mapping[str, Any]
    for_one_queue: bool
    format: str | None
    encoding: str | None
    worksheet: str | None
    raw: bool
    column: str | None
    header_row: int | None
    row_choices: Mapping[str, str | None]
    is_resumed: bool
    progress: Callable[[], AbstractContextManager[ProgressCallback]]

    @property
    def is_sheet(self) -> bool:
        """True if each task remembers its row, so that a repeated import adds only new and changed rows."""
        return self.for_one_queue and (self.column is not None or self.format == SHEET)

    @contextmanager
    def opened(self, store: Tessera) -> Iterator[Plan | Records]:
        """Yield the file's plan, or its records. `store` is read only for the earlier rows of a sheet.

        Raise `InvalidRequest` for an invalid plan, and `ValueError` for any other file that is unreadable.
        """
        may_be_plan = "queue" in self.defaults and self.format != RECORDS
        if may_be_plan and self.name != "-" and Path(self.name).is_dir():
            yield read_plan(Path(self.name), self.format, self.encoding)
            return
        with _open(self.name) as stream:
            yield self._read(self._task_file(self._source(stream)), stream, store)

    def ask_ahead(self, records: Records, store: Tessera) -> None:
        """Raise `Unclear` now if a later row of `records` needs a choice, so that nothing is stored before.

        A pipe cannot be read twice, so it stops only when it reaches that row, as it does at an invalid one.
        """
        worksheet = records.file.worksheet
        is_table_file = records.file.table is not None and self.name != "-" and Path(self.name).is_file()
        if worksheet is None and not is_table_file:
            return
        try:
            with _open(self.name) as stream:
                if not self._task_file(worksheet or stream).may_need_choice():
                    return
                stream.seek(0)
                again = self._read(self._task_file(worksheet or stream), stream, store)
                for _ in again.tasks if isinstance(again, Records) else ():
                    pass
        except Unclear:
            raise
        except ValueError:
            return  # the import reports an invalid row when it reaches it

    def _task_file(self, source: BinaryIO | Worksheet) -> TaskFile:
        return TaskFile(
            source,
            self.name,
            self.encoding,
            self.defaults,
            raw=self.raw,
            header_row=self.header_row,
            row_choices=self.row_choices,
        )

    def _read(self, file: TaskFile, stream: BinaryIO, store: Tessera) -> Plan | Records:
        if self.is_sheet:
            sheet = self._sheet(file, store)
            states = {row.task_id: row.state for row in sheet.stored}
            return Records(file, stream, self._requests(sheet.tasks(file.choices)), stored_rows=states)
        is_explicit = self.format is not None or self.header_row is not None
        looks_like_plan = not is_explicit and _is_plan(file, self.defaults)
        if self.for_one_queue and (self.format == LINES or (looks_like_plan and _is_plain_list(file))):
            return Records(file, stream, self._requests(file.line_tasks()))
        if (self.format and self.format != RECORDS) or (looks_like_plan and not self.is_resumed):
            return self._plan(file)
        records = Records(file, stream, self._requests(file.tasks()))
        table = None if is_explicit else file.open_table()
        if table and (table.odd_name is not None or not self.name.lower().endswith(TABLES)):
            records.unclear_header_row = table.header_row
        return records

    def _source(self, stream: BinaryIO) -> BinaryIO | Worksheet:
        if not workbooks.is_workbook(self.name, self.worksheet):
            return stream
        from tessera.plans.records.workbooks import reading  # it loads openpyxl

        with self.progress() as report:
            return reading.read(stream, self.worksheet, self._may_have_tasks, report)

    def _may_have_tasks(self, worksheet: Worksheet) -> bool:
        """Return False if a worksheet lacks a column that the import needs."""
        with suppress(ValueError):
            table = Table.of_worksheet(worksheet, self.defaults, self.header_row)
            return self.column is None or bool(sheet_rows.Template(self.column, table).used)
        return False

    def _sheet(self, file: TaskFile, store: Tessera) -> sheet_rows.Import:
        table = file.open_table()
        if table is None or self.format not in (None, RECORDS, SHEET):
            raise ValueError("--column and --format sheet need a CSV or .xlsx file with a header row")
        queue = self.defaults["queue"]
        is_new_queue = all(existing.name != queue for existing in store.queues())
        tasks = () if is_new_queue else all_items(store.tasks, queue, limit=PAGE_MAX)
        sheet = sheet_rows.Import(table, sheet_rows.stored_among(tasks), self.column)
        if sheet.stored and self.column is None and csv_text.has_answers(table.names):
            raise ValueError(
                "this sheet has the columns of `results --sheet`, so every row would run again. "
                "Add the new rows to the original file, or use another queue"
            )
        return sheet

    def _requests(self, entries: Iterator[FileTask]) -> Iterator[FileTask]:
        """Yield each task with the fields that the store expects."""
        inherited = running_labels.current()
        for entry in entries:
            task = entry.task
            if self.for_one_queue and isinstance(task, str) and task.strip():
                task = {**self.defaults, **text_tasks.fields(task, self.defaults.get("labels"))}
            task = running_labels.added_to(request_fields(task), inherited)
            yield entry if task is entry.task else entry._replace(task=task)

    def _plan(self, file: TaskFile) -> Plan:
        if self.name != "-" and Path(self.name).is_file():
            return read_plan(Path(self.name), self.format, self.encoding)
        # A pipe cannot be opened again, and its beginning has been decoded already.
        name = "<stdin>" if self.name == "-" else self.name
        pieces = []
        while piece := file.text.read():
            if file.text.bytes_read > BYTES_MAX:
                raise InvalidRequest(f"{name}: the plan is larger than {BYTES_MAX >> 20} MiB. Split it")
            pieces.append(piece)
        return parse_plan(decode_plan("".join(pieces).encode(), name, "utf-8"), name, self.format)


def read_plan(path: Path, format: str | None = None, encoding: str | None = None) -> Plan:
    """Read a plan.

    Args:
        path: A file, a pipe, or a directory of Backlog.md task files.
        format: The name of the format. Default: detected from the content.
        encoding: The name of the encoding. Default: UTF-8, UTF-16 or UTF-32.

    Raises:
        InvalidRequest: The plan is too large, is not text, or is not in a known format.
    """
    _check_format(format)
    if path.is_dir():
        with _reporting_read_errors(path):
            return _read_directory(path, format, encoding)
    plan = parse_plan(text_of(path, encoding), str(path), format)
    plan.given_encoding = encoding
    return plan


def parse_plan(text: str, file: str, format: str | None = None) -> Plan:
    """Parse `text`, which must have LF line endings, into a plan. `file` names it in messages."""
    from tessera.plans import markdown

    _check_format(format)
    is_markdown = format is not None and format not in structured.FORMATS
    plan = None if is_markdown else structured.read(_FENCED.sub(r"\1\n\3", text), file, format)
    if plan is None:
        if format in structured.FORMATS:
            raise InvalidRequest(f"{file}: this is not in the format {format}. Omit --format to detect it")
        if text.count("\n") > LINES_MAX:
            raise InvalidRequest(
                f"{file}: the plan has more than {LINES_MAX:,} lines. Split it into several files"
            )
        # Text from a web page has no-break spaces, after which Markdown recognizes no list item.
        plan = markdown.read(text.replace("\xa0", " "), file, format)
    position = text.find("\x1b[")
    if position >= 0:
        place = Place(file, text.count("\n", 0, position) + 1)
        plan.remarks.append(
            Remark(place, "Terminal color codes can hide items. Remove them.", is_warning=True)
        )
    plan.text = text
    plan.given_format = format
    return plan


def text_of(path: Path, encoding: str | None = None) -> str:
    """Return the text of a file or a pipe. Raise `InvalidRequest` if it is too large or is not text."""
    with _reporting_read_errors(path):
        return decode_plan(bytes_of(path), str(path), encoding)


def decode_plan(data: bytes, file: str, encoding: str | None = None) -> str:
    """Decode a plan, and convert its line ends to line feeds."""
    try:
        b"\0\0\0\0".decode(encoding or "utf-8", errors="ignore")  # rejects codecs such as hex
        text = "".join(iter(TextReader(io.BytesIO(data), encoding).read, ""))
    except LookupError:
        raise InvalidRequest(
            f"--encoding: {encoding!r} is not a text encoding. Use a name such as utf-8 or cp1252"
        ) from None
    except ValueError as error:
        raise InvalidRequest(f"{file}: {error}") from None
    if "\0" in text:
        raise InvalidRequest(
            f"{file}: this is not text, because it contains null bytes. If the file uses another encoding, "
            "such as UTF-16, save it as UTF-8"
        )
    return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


def bytes_of(path: Path, bytes_max: int = BYTES_MAX) -> bytes:
    """Return the content of a file or a pipe. Raise `InvalidRequest` if it is too large."""
    with path.open("rb") as file:
        data = file.read(bytes_max + 1)
    if len(data) > bytes_max:
        raise InvalidRequest(
            f"{path}: the plan is larger than {BYTES_MAX >> 20} MiB. Split it into several files"
        )
    return data


def signature(path: Path) -> str:
    """Return a value that changes whenever a plan's file or directory is edited, or "" if it is missing."""
    try:
        files = _markdown_files(_tasks_directory(path)) if path.is_dir() else [path]
        stats = [(file.name, file.stat()) for file in files]
    except OSError:
        return ""
    return digest(*(f"{name} {stat.st_size} {stat.st_mtime_ns} {stat.st_ctime_ns}" for name, stat in stats))


def includes(path: Path, file: Path) -> bool:
    """Return True if the plan at `path` would include `file`. Both paths must be resolved."""
    if not path.is_dir():
        return file == path
    directory = _tasks_directory(path)
    if directory == path and (path / "tasks.md").is_file():
        return file == (path / "tasks.md").resolve()
    return file.parent == directory.resolve()


def _open(name: str) -> AbstractContextManager[BinaryIO]:
    if name == "-":
        return nullcontext(sys.stdin.buffer)
    try:
        return open(name, "rb")
    except OSError as error:
        raise ValueError(f"cannot read {name}: {error.strerror}") from error


def _is_plan(file: TaskFile, defaults: Mapping[str, str]) -> bool:
    """Return True if `file` is a plan (such as a Markdown checklist), not a JSON or CSV task file.

    Only the file's name and its beginning are examined.
    """
    head = file.text.beginning.lstrip()
    if head.startswith("```"):
        return True
    if file.name.lower().endswith((".md", ".markdown")):
        return not _has_task_fields(head)
    if format := structured.recognize(head):
        # Workers may rely on the fields of an issue or a story being its brief.
        is_array = format == json_formats.GITHUB or (format == json_formats.RALPH and head.startswith("["))
        has_own_briefs = is_array and ("kind" in defaults or "queue" not in defaults)
        return not has_own_briefs and not _has_task_fields(head)
    is_json = head.startswith(("{", "[")) and not _MARKDOWN_START.match(head)
    if is_json or file.name.lower().endswith(TABLES) or _has_task_fields(head):
        return False
    if _MARKDOWN_START.match(head):
        return head.startswith(("[", "---")) or bool(_LIST_ITEM.search(head))
    return bool(_LINE_LIST.match(head) or _CHECKLIST.match(head))


def _is_plain_list(file: TaskFile) -> bool:
    """Return True if a plan is only lines of words, without any of Markdown's structure."""
    head = file.text.beginning.lstrip()
    is_markdown = file.name.lower().endswith((".md", ".markdown")) or _MARKDOWN_START.match(head)
    return bool(_LINE_LIST.match(head)) and not is_markdown and not _LIST_ITEM.search(head)


def _has_task_fields(head: str) -> bool:
    """Return True if a file that starts with `head` has a `queue`, `kind` or `brief` field.

    The fields are looked up in the first JSON object or in the CSV header.
    """
    if head.startswith(("{", "[")):
        return any(
            isinstance(first, dict) and first.keys() & _TASK_FIELDS for first in json_formats.beginning(head)
        )
    return csv_formats.find_header(head, lambda names: not names.isdisjoint(_TASK_FIELDS)) is not None


@contextmanager
def _reporting_read_errors(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise InvalidRequest(f"{error.filename or path}: cannot read it: {error.strerror}") from None


def _check_format(format: str | None) -> None:
    from tessera.plans import markdown

    if format not in (None, *structured.FORMATS) and str(format).partition(":")[0] not in markdown.FORMATS:
        names = ", ".join((*markdown.FORMATS, *structured.FORMATS))
        raise InvalidRequest(f"--format: {format!r} is not a known format. Use one of: {names}")


def _read_directory(path: Path, format: str | None, encoding: str | None) -> Plan:
    from tessera.plans.markdown.tool_formats import read_backlog_directory

    directory = _tasks_directory(path)
    files = _markdown_files(directory)
    listed = path / "tasks.md"
    if listed in files:  # a feature of spec-kit, Kiro or OpenSpec
        return read_plan(listed, format, encoding)
    if not files:
        raise InvalidRequest(
            f"{directory}: this directory has no Markdown files. Pass the path of a plan file"
        )
    if directory.name == "tasks" and (completed := directory.with_name("completed")).is_dir():
        files += _markdown_files(completed)  # open tasks can depend on these
    texts = []
    remaining = BYTES_MAX
    for file in files:
        data = bytes_of(file, remaining)
        remaining -= len(data)
        texts.append((str(file), decode_plan(data, str(file), encoding)))
    plan = read_backlog_directory(texts)
    if format not in (None, plan.format):
        raise InvalidRequest(f"{path}: a directory cannot be read as {format}. Pass the path of a plan file")
    return plan


def _tasks_directory(path: Path) -> Path:
    return next(filter(Path.is_dir, (path / "backlog" / "tasks", path / "tasks")), path)


def _markdown_files(directory: Path) -> list[Path]:
    return sorted(file for file in directory.iterdir() if file.suffix.lower() == ".md" and file.is_file())
