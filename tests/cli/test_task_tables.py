"""`enqueue-batch` on tables, as spreadsheets save them."""

from __future__ import annotations

import csv
import io
import re
import zipfile
from typing import Any

import pytest

HEADER = ["Queue", "kind", "Task ID", "priority", "Depends on", "delay seconds", "thread", "due", "note"]
ROWS = [
    ["q", "k", "a", "5", "", "", 'Grün; 1, "x"', "01/02/2024", ""],
    ["q", "k", "b", "-1", "a", "5m", "1.234", "", "two\nlines"],
]
TASKS = [
    ("a", 5, [], {"thread": 'Grün; 1, "x"', "due": "01/02/2024"}),
    ("b", -1, ["a"], {"thread": "1.234", "note": "two\nlines"}),
]


def table(rows: list[list[str]], **dialect: Any) -> str:
    """Format rows as a program would save them."""
    text = io.StringIO(newline="")
    csv.writer(text, **{"quoting": csv.QUOTE_ALL, **dialect}).writerows(rows)
    return text.getvalue()


def widened(rows: list[list[str]]) -> list[list[str]]:
    """Add an empty column on both sides and an empty row between all rows."""
    return [row for cells in rows for row in (["", *cells, ""], [""] * (len(cells) + 2))]


ALL = [HEADER, *ROWS]
SAVED = {
    "commas": table(ALL).encode(),
    "quotes where needed": table(ALL, quoting=csv.QUOTE_MINIMAL).encode(),
    "semicolons, marked": table(ALL, delimiter=";").encode("utf-8-sig"),
    "tabs in UTF-16": table(ALL, delimiter="\t").encode("utf-16"),
    "the separator named": b"sep=;\r\n" + table(ALL, delimiter=";").encode(),
    "title rows": table([["Tasks of the week, as of today"], [], *ALL]).encode(),
    "empty rows and columns": table(widened(ALL)).encode(),
    "Unix lines": table(ALL, lineterminator="\n").encode(),
    "old Mac lines": table(ALL, lineterminator="\r").encode(),
    "no last line end": table(ALL).strip().encode(),
    "line breaks of Windows in a cell": table(ALL).replace("two\n", "two\r\n").encode(),
    "decimals and spaces": table(ALL).replace('"5"', '"5,00"').replace('"-1"', '" -1.0 "').encode(),
}


@pytest.mark.parametrize("saved", SAVED)
def test_a_table_is_the_same_however_it_was_saved(cli, store, saved) -> None:
    """Task fields are recognized by column name. The other columns become the brief, as strings."""
    result = cli("enqueue-batch", "-", input=SAVED[saved])

    tasks = [store.task(task_id) for task_id in result.stdout.split()]
    assert [(task.task_id, task.priority, task.depends_on, task.brief) for task in tasks] == TASKS
    assert tasks[1].not_before is not None
    assert re.fullmatch(
        r"Input fields, from the header in row \d: thread, due, note\nTask options.*\n", result.stderr
    )


@pytest.mark.parametrize("rows", ["unique_key,thread\nz,1\n", '{"unique_key": "z", "thread": "1"}'])
def test_a_task_field_in_a_brief_gets_a_warning(cli, store, rows: str) -> None:
    """A `unique_key` column does not deduplicate tasks, and the command warns about that."""
    result = cli("enqueue-batch", "-", "--queue", "q", "--kind", "k", input=rows)

    assert store.task(result.stdout.strip()).brief == {"unique_key": "z", "thread": "1"}
    assert "warning: unique_key goes into the briefs" in result.stderr


@pytest.mark.parametrize(
    ("rows", "why"),
    [
        ([["q", "k", "1.000"]], "row 2, column C (priority): '1.000' is not an integer"),
        ([["q", "k", "", "", "x"]], "row 2, column E: the column has no name in row 1"),
        ([["q", "k", "", "#REF!"]], "row 2, column D (due): #REF! is a formula error"),
        ([["q", "k"], [], ["q"]], "row 4: the kind cell is empty"),
    ],
)
def test_invalid_cell_is_rejected_with_its_location(cli, rows, why) -> None:
    """The error gives the spreadsheet's row and column, and nothing is stored."""
    text = table([["queue", "kind", "priority", "due"], *rows])

    assert why in " ".join(cli("enqueue-batch", "-", input=text, code=2).stderr.split())
    assert cli.json("tasks", "list")["tasks"] == []


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (
            "kind,brief\nk,1\n",
            "none of the first 50 rows has the columns queue and kind. "
            "Add a header row, or pass --queue and --kind",
        ),
        ("queue,kind,kind\n", "column B (kind) and column C (kind) have the same name"),
        ("queue,kind,task id,Task_ID\n", "column C (task id) and column D (Task_ID) have the same name"),
        ('queue,kind\nq,"k"x\n', "row 2: "),
        ("queue,kind,brief\nq,k,[]\n", "row 2, column C (brief): the task input must be a JSON object"),
        ('queue,kind,brief,a\nq,k,"{""a"": 1}",2\n', "row 2: 'a' is set twice, in its own column and in"),
        (
            b"queue,kind,a\nq,k,gr\xfcn\n",
            "not UTF-8 in line 2: save the text as UTF-8, or specify its encoding, such as --encoding cp1252",
        ),
    ],
)
def test_a_malformed_table_is_rejected(cli, text, why) -> None:
    """The error says what a task table needs, or where it is malformed."""
    assert why in " ".join(cli("enqueue-batch", "-", input=text, code=2).stderr.split())


def test_legacy_encoding_needs_the_encoding_option(cli, store, tmp_path) -> None:
    """Legacy encodings are never guessed, and need `--encoding`."""
    (tmp_path / "tasks.csv").write_bytes("queue;kind;a\r\nq;k;grün €\r\n".encode("cp1252"))

    (task_id,) = cli("enqueue-batch", "tasks.csv", "--encoding", "cp1252").stdout.split()

    assert store.task(task_id).brief == {"a": "grün €"}
    rejected = cli("enqueue-batch", "-", input="queue,kind\n", code=1).stderr
    assert "the file contains no tasks: add one row per task below the header" in rejected
    (tmp_path / "empty.csv").write_text("\r\n")
    assert "the file is empty" in cli("enqueue-batch", "empty.csv", code=2).stderr
    assert "unknown encoding" in cli("enqueue-batch", "tasks.csv", "--encoding", "x", code=2).stderr


def test_a_brief_may_be_json(cli, store) -> None:
    """A `brief` column holds JSON, and other columns are added to it."""
    text = table([["queue", "kind", "brief", "due"], ["q", "k", '{"n": 1}', "soon"]])

    (task_id,) = cli("enqueue-batch", "-", input=text).stdout.split()

    assert store.task(task_id).brief == {"n": 1, "due": "soon"}


@pytest.mark.parametrize(
    "text",
    [
        "thread,priority\n41,5\n",
        "sep=;\r\nthread;priority\r\n41;5\r\n",
        "kind;thread;priority\n;41;5\n",
        "Threads of 2026\n\nthread,priority\n41,5\n",
        "Threads of 2026;\r\n;\r\nthread;priority\r\n41;5\r\n",
        '{"thread": "41", "priority": 5}',
        '{"brief": {"thread": "41"}, "priority": 5}',
    ],
)
def test_options_supply_missing_fields(cli, store, text) -> None:
    """`--queue`, `--kind` and `--effect` are defaults, in both CSV and JSON."""
    given = ("--queue", "q", "--kind", "k", "--effect", "write-repo")

    (task_id,) = cli("enqueue-batch", "-", *given, input=text).stdout.split()

    task = store.task(task_id)
    assert (task.queue, task.kind, task.effect_class, task.priority) == ("q", "k", "write-repo", 5)
    assert task.brief == {"thread": "41"}


def test_file_values_override_options(cli, store) -> None:
    """An option is a default: a task that names its kind keeps it."""
    tasks = cli("enqueue-batch", "-", "--kind", "k", input="queue,kind\nq,own\nq,\n").stdout.split()

    assert [store.task(task_id).kind for task_id in tasks] == ["own", "k"]


def test_another_kind_of_workbook_gets_advice(cli) -> None:
    """The advice is to save it in another format, since no encoding would help."""
    with zipfile.ZipFile("tasks.ods", "w", zipfile.ZIP_DEFLATED) as workbook:
        workbook.writestr("xl/workbook.xml", "<workbook/>")

    stderr = cli("enqueue-batch", "tasks.ods", code=2).stderr

    assert ".xlsx or CSV" in stderr
    assert "--encoding" not in stderr


def test_single_column_header_is_not_taken_for_a_title(cli) -> None:
    """A text with a comma does not become the header."""
    given = ("--queue", "q", "--kind", "k")
    assert "row 3, column B" in cli("enqueue-batch", "-", *given, input="text\n\na, b\nc\n", code=2).stderr
