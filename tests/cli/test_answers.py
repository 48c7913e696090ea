"""Answers are whole and readable in every view, and cannot control a terminal."""

from __future__ import annotations

import json
import shlex
import sys
from pathlib import Path

import openpyxl
import pytest

from tessera.cli.common.answer_text import whole
from tessera.core import text_tasks
from tests.support.terminal import run_on_terminal

LINES = ["word " * 2_500 + "end", "a\tb\u00a0c", "売上\u3000増加", "می\u200cروم"]
CONTROLS = "\x1b]0;title\x07 \x1b[2J \x9b2J \u202eexe \x08\x7f"
VIEWS = ["results", "results q", "results a", "tasks show a", "tasks wait a", "tasks results a", "logs a"]


def finish(store, output) -> None:
    lease = store.claim("q", "ann")
    store.submit(lease.task_id, lease.fencing_token, output, lease.task_id)


def hinted(result) -> list[str]:
    """Return the arguments of the last command that was suggested."""
    return shlex.split(result.stderr.rpartition(": tessera ")[2])


@pytest.mark.parametrize("view", VIEWS)
@pytest.mark.parametrize("is_nested", [False, True])
def test_every_view_shows_the_whole_answer(cli, store, enqueue, view, is_nested) -> None:
    enqueue(task_id="a")
    text = "\r\n".join([*LINES, CONTROLS])
    finish(store, {"answers": [{"text": text}]} if is_nested else text)

    shown = cli(*view.split()).stdout

    assert set(LINES) <= {line.strip() for line in shown.split("\n")}
    assert r"\x1b]0;title\x07 \x1b[2J \x9b2J \u202eexe \x08\x7f" in shown


def test_documents_are_outlined() -> None:
    document = {"text": "a\n\nb\n", "items": [{"x": None, "y": {}}, "z"], "numbers": [1, 2], "\x07": False}

    assert whole(document).split("\n") == [
        "text:", "  a", "", "  b", "items:", "  - x: null", "    y: {}", "  - z", "numbers: [1,2]",
        "\\x07: false",
    ]  # fmt: skip
    assert "deep" in whole(json.loads("[" * 500 + '"deep"' + "]" * 500))


@pytest.mark.costly
@pytest.mark.parametrize("view", ["results q", "results q --csv", "results --json", "tasks results a --json"])
def test_an_answer_cannot_control_a_terminal(cli, store, enqueue, view) -> None:
    enqueue(task_id="a")
    finish(store, CONTROLS)

    command = [sys.executable, "-m", "tessera.cli.main", *view.split()]
    shown = run_on_terminal(command, "stdout", env=cli.env).stdout

    assert not [each for each in CONTROLS.split() if each in shown]
    if "--json" in view:
        assert json.loads(shown) == json.loads(cli(*view.split()).stdout)


def test_a_task_in_words_shows_its_words(cli, enqueue) -> None:
    enqueue(task_id="a", **text_tasks.fields(f'Say\u00a0"hi"\r\n\t{LINES[3]}'))

    shown = cli("tasks", "show", "a").stdout

    assert 'input    Say "hi"\n' in shown
    assert f" {LINES[3]}\n" in shown
    assert text_tasks.LABEL not in shown


@pytest.mark.parametrize("name", ["r.txt", "r", "r.2027-01-02"])
def test_a_text_file_is_whole(cli, store, enqueue, name) -> None:
    enqueue()
    finish(store, "\n".join(LINES))

    assert "as plain text" in cli("results", "q", "-o", name).stderr
    assert Path(name).read_text().endswith("\n".join(LINES) + "\n")


def test_an_unsupported_format_is_refused(cli, store, enqueue) -> None:
    enqueue()
    finish(store, LINES[0])

    refused = cli("results", "q", "--state", "done", "--kind", "k", "-o", "my r.ODS", code=2)

    assert not Path("my r.ODS").exists()
    assert hinted(refused) == ["results", "q", "--state", "done", "--kind", "k", "-o", "my r.xlsx"]
    cli(*hinted(refused))
    assert LINES[0] in list(openpyxl.load_workbook("my r.xlsx").active.values)[1]
    cli("results", "q", "--csv", "-o", "chosen.xls")


def test_results_take_a_queue_before_a_task(any_cli, store, enqueue) -> None:
    generated = enqueue()
    finish(store, "first")
    for task_id in ("q", "build-docs"):
        enqueue(task_id=task_id)
        finish(store, "other")

    assert "first" in any_cli("results", "q").stdout
    assert any_cli.json("results", generated[:-3])["output"] == "first"
    assert "queue" in any_cli("results", "build", code=1).stderr
    assert "first" in any_cli(*hinted(any_cli("results", generated, "--kind", "k", code=2))).stdout


def test_missing_results_are_explained(cli, store, fake_claude) -> None:
    task_id = cli(*hinted(cli("results", "q"))).stdout.strip()
    queued = cli("results", "q")
    watch = hinted(cli("results", task_id))
    store.define_queue("q", paused=True)
    assert "paused" in cli(*hinted(cli("results", "q"))).stdout
    store.define_queue("q", paused=False)

    assert "No results yet: 1 queued." in queued.stderr
    work, *arguments = hinted(queued)
    cli(work, "--drain", *arguments)

    assert "SAY HELLO" in cli(*watch).stdout
    assert "SAY HELLO" in cli(*hinted(cli("results", "q", "--state", "failed"))).stdout


def test_cancelling_needs_no_reason_but_a_selection(cli, store, enqueue) -> None:
    first, second, third, last = (enqueue() for _ in range(4))

    cli(*hinted(cli("cancel", first, second)))
    cli("tasks", "cancel", third)
    cli("tasks", "cancel", "--text", " ", code=2)
    refused = cli("tasks", "cancel", "--yes", code=2)

    assert {store.task(each).cancel_reason for each in (second, third)} == {"no reason given"}
    assert store.task(last).state == "ready"
    cli(*hinted(refused))
    assert store.task(last).state == "cancelled"


@pytest.mark.parametrize("view", ["status", "queues list"])
def test_an_empty_store_suggests_a_first_task(cli, empty_store, view) -> None:
    Path("new.db").write_bytes(empty_store.read_bytes())
    cli.env["TESSERA_STORE"] = "new.db"

    cli(*shlex.split(cli(*view.split()).stdout.rpartition(": tessera ")[2]))

    assert "jobs" in cli("counts").stdout


def test_the_next_commands_of_a_queued_task_work(cli, store, enqueue) -> None:
    shown, other = (enqueue() for _ in range(2))
    result = cli("tasks", "show", shown)
    cancel = result.stdout.split(" tessera ")[-1]
    work = result.stderr.split(" tessera ")[-1]

    cli(*cancel.split())
    cli(*work.replace("-- claude -p", "--drain -- echo 1").split())

    assert [store.task(each).state for each in (shown, other)] == ["cancelled", "done"]
