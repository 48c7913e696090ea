"""CSV output is safe to open in a spreadsheet, and task files are read as data tools write them."""

from __future__ import annotations

import csv
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.plans.records import csv_text

FORMULAS = ["=SUM(A1)", "-1+2", "@x", "+49 30", "\t=1+1", " =1+1", "\uff1d1+1", "'=1+1", "- a bullet"]
HARMLESS = ["-5", "a=b", "'quoted'", "'-5", "a;=1+1", "a\t=1+1", "a\r=1+1", 'a",=1+1']
OUTPUT = {f"cell{number}": text for number, text in enumerate(FORMULAS + HARMLESS)} | {"=name": "x"}


@pytest.fixture
def _finished(store, enqueue) -> None:
    enqueue(title="=TITLE()")
    lease = store.claim("q", "@worker")
    store.submit(lease.task_id, lease.fencing_token, {**OUTPUT, "numbers": -1.5e-7, "count": -3}, "key")


def only_row(path: Path) -> dict[str, str]:
    with path.open(newline="") as file:
        [row] = csv.DictReader(file)
    return row


@pytest.mark.usefixtures("_finished")
def test_formulas_are_escaped_and_numbers_are_not(cli) -> None:
    cli("results", "q", "--output", "results.csv")

    row = only_row(Path("results.csv"))
    cells = [row[name] for name in OUTPUT if name.startswith("cell")]
    assert cells == [f"'{text}" for text in FORMULAS] + HARMLESS
    assert (row["title"], row["worker"], row["'=name"]) == ("'=TITLE()", "'@worker", "x")
    assert (row["numbers"], row["count"]) == ("-1.5e-7", "-3")
    assert ',"a;=1+1","a\t=1+1",' in Path("results.csv").read_text()  # separators in other locales


@pytest.mark.usefixtures("_finished")
def test_raw_output_is_unchanged(cli) -> None:
    cli("results", "q", "--raw", "--output", "results.txt")
    assert only_row(Path("results.txt")).items() >= OUTPUT.items()


@pytest.mark.usefixtures("_finished")
@pytest.mark.parametrize("flags", [(), ("--raw",)])
def test_results_round_trip(cli, store, flags: tuple[str, ...]) -> None:
    cli("results", "q", "--output", "results.csv", *flags)
    path = Path("results.csv")
    path.write_bytes(path.read_bytes().replace(b"task_id", b"source", 1))  # so that the task gets a new id

    cli("enqueue-batch", "results.csv", "--queue", "q", *flags)

    brief = store.claim("q", "w").brief
    assert {name: brief[name].strip() for name in OUTPUT} == {k: v.strip() for k, v in OUTPUT.items()}


def test_other_tables_keep_their_apostrophes(cli, store) -> None:
    cli("enqueue-batch", "-", input="queue,kind,text\nq,k,'-v' is ignored\n")
    assert store.claim("q", "w").brief == {"text": "'-v' is ignored"}


@pytest.mark.costly
@given(st.text("'=-+@ \t1.ea"))
def test_escaping_is_reversible(cell: str) -> None:
    assert csv_text.unescape(csv_text.escape(cell)) == cell


def test_a_priority_may_be_written_as_a_float(cli, store) -> None:
    task = '{"queue": "q", "kind": "k", "brief": {}, "task_id": "t", "priority": %s}'
    assert "priority" in cli("enqueue-batch", "-", input=task % "5.5", code=1).stderr
    cli("enqueue-batch", "-", input=task % "5.0")
    assert store.task("t").priority == 5
