"""`tessera enqueue QUEUE --file FILE`, and the doubts about a file's rows."""

import json
import re
import sys
from pathlib import Path

import pytest

from tessera.core.documents import exact_json
from tests.cli.hints import suggested
from tests.support.terminal import run_on_terminal

pytestmark = pytest.mark.costly

URLS = "https://example.com/1\nhttps://example.com/2\n"


def add(cli, name, text, *flags, code=0):
    Path(name).write_text(text)
    return cli("enqueue", "jobs", "--file", name, *flags, code=code)


def echoed(cli, store):
    cli("work", "jobs", "--drain", "--", "cat")
    return [result.output for result in store.queue_results("jobs").results]


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("t.csv", "subject;2024\nPrinter;3\n", [{"subject": "Printer", "2024": "3"}]),
        ("t.jsonl", '{"a": 1}\n{"a": 2}\n', [{"a": 1}, {"a": 2}]),
        ("t.jsonl", '{"brief": {"a": 1}, "labels": {"own": "x"}}', [{"a": 1}]),
        ("t.json", '["Say hello", "Say more"]', ["Say hello", "Say more"]),
        ("t.txt", "Say hello twice\r\nSay it, please\r\n\r\n", ["Say hello twice", "Say it, please"]),
    ],
)
def test_records_are_json_and_lines_are_words(cli, store, name, text, expected):
    added = add(cli, name, text, "--priority", "3", "--label", "a=b")
    tasks = store.tasks("jobs").tasks
    assert added.stdout.split() == [task.task_id for task in tasks]
    assert {(task.kind, task.priority, task.labels["a"]) for task in tasks} == {("task", 3, "b")}
    assert "warning" not in added.stderr
    assert echoed(cli, store) == expected


def test_the_items_of_a_checklist_are_words_and_are_added_once(cli, store):
    for _ in range(2):
        add(cli, "t.md", "- [ ] Say hello\n- [x] Say nothing\n")
    (words,) = echoed(cli, store)
    assert words.startswith("Say hello\n")
    assert "omit --delay" in add(cli, "t.md", "- [ ] Wait\n", "--delay", "5", code=2).stderr


@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("t.csv", URLS),
        ("t.csv", "17,Printer\n18,Login\n"),
        ("t.txt", "Read a, b\nRead c, d\n"),
        ("t", "a\nb\n"),
        ("t", "Read a, then b\nRead c, then d\n"),
    ],
)
def test_a_header_that_may_be_a_task_is_a_question(cli, store, name, text):
    as_lines, as_records = suggested(add(cli, name, text, code=2).stderr)
    assert [queue.name for queue in store.queues()] == ["q"]
    cli(*as_lines)
    assert echoed(cli, store) == text.splitlines()
    assert len(cli(*as_records).stdout.split()) == 1


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        (URLS, "row 1 is read as the header"),
        ("ada@example.com,Ada\nbob@example.com,Bob\n", "row 1 is read as the header"),
    ],
    ids=["urls", "addresses"],
)
def test_enqueue_batch_warns_about_odd_rows_and_keeps_them(cli, text, warning):
    added = cli("enqueue-batch", "-", "--queue", "q", "--kind", "k", "--dry-run", input=text)
    assert added.stderr.count(f"warning: {warning}") == 1
    assert len(added.stdout.splitlines()) == text.count("\n") - 1


def test_enqueue_batch_asks_about_totals_in_a_pipe(cli):
    command = ("enqueue-batch", "-", "--queue", "q", "--kind", "k")
    text = "item,weight\nsand,3\nTotal,3\n"
    skip, include = suggested(cli(*command, input=text, code=2).stderr)
    assert [len(cli(*choice, input=text).stdout.split()) for choice in (skip, include)] == [1, 2]


@pytest.mark.parametrize(
    ("name", "text", "place"),
    [
        ("t.jsonl", '{"a": 1}\n{"a": 1234567890.123456789012}\n', "line 2"),
        ("t.csv", 'n,brief\n1,"{""a"": 1234567890.123456789012}"\n', "row 2, column B (brief)"),
    ],
)
def test_a_number_that_would_be_rounded_is_refused(cli, store, name, text, place):
    refused = add(cli, name, text, code=1 if "json" in name else 2)
    assert f"{place}: the number 1234567890.123456789012 would be rounded" in refused.stderr
    assert "would be rounded" in cli("enqueue", "q", "--input", '{"a": 1e-400}', code=1).stderr
    assert store.tasks().tasks == []


def test_a_row_does_not_silently_go_to_another_queue(cli, store):
    refused = add(cli, "t.csv", "subject,queue\nPrinter,q\n", code=2)
    assert store.tasks().tasks == []
    cli(*suggested(refused.stderr)[0])
    assert store.backlog("q").ready == 1


def test_a_dry_run_creates_no_queue(cli, store):
    assert "Printer" in add(cli, "t.csv", "subject\nPrinter\n", "--dry-run").stdout
    assert [queue.name for queue in store.queues()] == ["q"]


def test_a_long_list_shows_progress_and_resumes_without_duplicates(cli, store):
    Path("t.txt").write_text("".join(f"Summarise report {number}\n" for number in range(2_500)))
    arguments = ["enqueue", "jobs", "--file", "t.txt"]
    ran = run_on_terminal([sys.executable, "-m", "tessera.cli.main", *arguments], "stderr", env=cli.env)
    assert "100%" in ran.stderr
    mark = re.search(r"--continue (\w+)", ran.stderr)[1]
    assert cli(*arguments, "--continue", mark).stdout == ran.stdout
    assert store.backlog("jobs").ready == 2_500


@pytest.mark.parametrize("command", [["enqueue-batch"], ["records", "put-batch"]])
@pytest.mark.parametrize("value", ["x" * 3_000_000, [True] * 500_000], ids=["string", "array"])
def test_an_oversized_document_is_not_called_invalid(cli, monkeypatch, command, value):
    monkeypatch.setattr(exact_json, "DOCUMENT_FILE_BYTES_MAX", 1_000)
    text = json.dumps({"items": value})
    refused = cli(*command, "-", input=text, code=2).stderr
    assert "too large" in refused
    assert "invalid JSON" not in refused
    assert "invalid JSON" in cli(*command, "-", input="{oops" + text, code=2).stderr


@pytest.mark.parametrize("flags", [(), ("--json",)])
@pytest.mark.parametrize(
    "line", ['{"priority": "n/a"}', '{"task_id": "a b"}', '{"brief": []}', '{"brief": {}, "colour": 1}', "7"]
)
def test_a_dry_run_rejects_what_the_real_run_rejects(cli, line, flags):
    for dry_run in (["--dry-run"], []):
        assert "line 2" in add(cli, "t.jsonl", f'{{"a": 1}}\n{line}\n', *dry_run, *flags, code=1).output


def test_a_lone_kind_column_needs_a_choice_until_the_queue_has_that_kind(cli, store) -> None:
    Path("pets.csv").write_text("name,kind\nRex,dog\n")
    add = ("enqueue", "pets", "--file", "pets.csv")
    assert "--format records" in cli(*add, code=2).stderr
    assert store.count_tasks() == 0

    assert "not input: kind" in cli(*add, "--format", "records").stderr
    cli(*add)
    assert [task.kind for task in store.tasks("pets").tasks] == ["dog", "dog"]
