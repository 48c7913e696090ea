"""Tasks in words: `enqueue QUEUE WORDS`, and commands that work on them."""

import os
import re
import shlex
from pathlib import Path

import pytest

import tessera
from tests.cli.conftest import Cli
from tests.cli.hints import suggested

MARK = {"tessera.format": "text"}


@pytest.fixture
def new_cli(default_signals):
    """The command line in an empty directory."""
    cli = Cli("")
    cli.env["TESSERA_STORE"] = None
    return cli


def outputs(cli, store, *program):
    cli("work", "q", "--drain", "--", *program)
    return [result.output for result in store.queue_results("q").results if result.state == "done"]


def test_the_first_commands_work_in_an_empty_directory(new_cli):
    Path("tickets.csv").write_text("subject\nprinter\n")
    added = new_cli("enqueue", "jobs", "Summarise the Q3 report")
    assert re.fullmatch(r"t_\w+\n", added.stdout)
    assert "created a new store" in added.stderr
    assert "created a new queue: jobs" in added.stderr
    assert "created" not in new_cli("enqueue", "jobs", "--file", "tickets.csv").stderr
    new_cli("work", "jobs", "--drain", "--", "tr", "a-z", "A-Z")
    shown = new_cli("results", "jobs").stdout
    assert "SUMMARISE THE Q3 REPORT" in shown
    assert "PRINTER" in shown


@pytest.mark.parametrize("words", ['要約して\n\t"two" \\n', "42", "@ada {please}"])
def test_a_command_reads_and_prints_text(any_cli, store, words):
    any_cli("enqueue", "q", words)
    assert outputs(any_cli, store, "cat") == [words]


@pytest.mark.parametrize("arguments", [(), ("-",)])
def test_words_on_stdin_are_text_even_if_they_look_like_json(cli, store, arguments):
    cli("enqueue", "q", *arguments, input='{"a": 1}\n')
    assert outputs(cli, store, "cat") == ['{"a": 1}']


def test_lines_on_stdin_are_one_task_and_it_says_so(cli, store):
    added = cli("enqueue", "q", input="a\nb\n")
    cli(*suggested(added.stderr)[0], input="a\nb\n")
    assert outputs(cli, store, "cat") == ["a\nb", "a", "b"]


def test_a_single_word_may_be_the_queue_or_the_task(cli, store):
    for command in suggested(cli("enqueue", "publish", code=2).stderr):
        cli(*command)
    assert [task.queue for task in store.tasks().tasks] == ["publish", "jobs"]


def test_a_json_task_with_the_same_input_stays_json(cli, store):
    cli("enqueue", "q", "hello")
    cli("enqueue", "q", "task", '{"do": "hello"}')
    assert outputs(cli, store, "cat") == ["hello", {"do": "hello"}]


def test_options_apply_to_words(cli, store):
    added = cli.json("enqueue", "q", "hello", "--kind", "greet", "--priority", "High", "--label", "a=b")
    task = store.task(added["task_id"])
    assert (task.kind, task.brief, task.labels) == ("greet", {"do": "hello"}, {"a": "b", **MARK})
    assert task.priority > 0


def test_a_retry_and_an_export_keep_the_mark(cli, store, tmp_path):
    store.define_queue("q", max_attempts=1)
    cli("enqueue", "q", "hello", "--id", "first")
    assert outputs(cli, store, "false") == []
    store.requeue("first")
    cli("export", "-o", "all.jsonl")
    other = Cli(str(tmp_path / "other.db"))
    other("import", "all.jsonl")
    with tessera.open(tmp_path / "other.db") as imported:
        assert outputs(other, imported, "cat") == ["hello"]


def test_children_are_json_tasks(cli, store):
    cli("enqueue", "q", "hello", "--label", "a=b")
    lease = store.claim(["q"], "w")
    store.split(lease.task_id, lease.fencing_token, [{"brief": {"do": "part"}, "task_id": "child"}])
    assert store.task("child").labels == {"a": "b"}
    assert outputs(cli, store, "cat") == ["hello", {"do": "part"}]


def test_a_command_gets_all_of_an_input_that_has_further_fields(cli, store, enqueue):
    enqueue(brief={"do": "hello", "to": "Ada"}, labels=MARK)
    assert outputs(cli, store, "cat") == ['{"do":"hello","to":"Ada"}']


@pytest.mark.parametrize(
    ("arguments", "kind", "brief"),
    [
        (["jobs", "fix", "the", "bug"], "task", {"do": "fix the bug"}),
        (["jobs", "fix", "it"], "task", {"do": "fix it"}),
        (["jobs", "review", "Ada's change"], "review", {"do": "Ada's change"}),
        (["jobs", "review", '"the change"'], "review", {"do": "the change"}),
        (["jobs", "review", "{text: hello}"], "review", {"text": "hello"}),
        (["Fix the bug"], "task", {"do": "Fix the bug"}),
        (["Jobs", "Fix the bug"], "task", {"do": "Fix the bug"}),
        (["jbos", "Fix the bug"], "task", {"do": "Fix the bug"}),
        (["jobs"], "task", {"do": "Summarise the Q3 report"}),
        (["jobs", '{"a": 1}'], "task", {"a": 1}),
        (["jobs", "@one.json"], "task", {"a": 1}),
        (["jobs", "@rows.csv"], "task", {"name": "x"}),
        (["Fix the bug", "--input", '{"a": 1}'], "task", {"a": 1}),
        (["rows.csv"], "task", {"name": "x"}),
    ],
)
def test_a_refusal_prints_the_command_that_works(new_cli, store, url, arguments, kind, brief):
    store.define_queue("jobs")
    Path("one.json").write_text('{"a": 1}')
    Path("rows.csv").write_text("name\nx\n")
    code = 1 if "jbos" in arguments or arguments[-1].startswith('"') else 2
    refused = new_cli("enqueue", *arguments, "--priority", "7", "--store", url, code=code)
    new_cli(*suggested(refused.stderr)[0])
    (task,) = store.tasks().tasks
    assert (task.queue, task.kind, task.brief, task.priority) == ("jobs", kind, brief, 7)


@pytest.mark.parametrize(
    "arguments",
    [
        ["Fix the bug"],
        ["jobs", " "],
        ["jobs", "@absent.json"],
        ["jobs", '{"a": 1,}'],
        ["jobs", "--file", "absent.csv"],
        ["jobs", "hello", "--dry-run"],
        ["jobs", "hello", "--timeout", "5"],
        ["jobs", "hello", "--input", "{}"],
        ["jobs", "--file", "-", "--id", "same"],
    ],
)
def test_a_mistake_creates_nothing(new_cli, arguments):
    new_cli("enqueue", *arguments, code=2)
    assert os.listdir() == []


def test_kind_and_json_create_neither_a_store_nor_a_queue(new_cli):
    refused = new_cli("enqueue", "letters", "shout", "{}", code=1)
    assert os.listdir() == []
    new_cli(*shlex.split(re.search("`tessera (.+?)`", refused.stderr)[1]))
    new_cli("enqueue", "letters", "shout", "{}")
    refused = new_cli("enqueue", "mail", "shout", "{}", code=1)
    new_cli(*suggested(refused.stderr)[0])
    new_cli("enqueue", "mail", "shout", "{}")


@pytest.mark.parametrize("task", [["hello"], ["--file", "-"]])
def test_a_similar_name_is_created_only_on_request(cli, store, task):
    store.define_queue("reviews")
    refused = cli("enqueue", "review", *task, input='{"a": 1}', code=1)
    assert "did you mean reviews?" in refused.stderr
    cli(*suggested(refused.stderr)[-1])
    cli("enqueue", "review", *task, input='{"a": 1}')


@pytest.mark.parametrize("any_cli", ["service"], indirect=True)
def test_a_service_gets_no_new_queue(any_cli):
    assert suggested(any_cli("enqueue", "jobs", "hello", code=1).stderr) == [["queues", "define", "jobs"]]


def test_words_on_postgres_need_a_queue(dsn, default_signals):
    cli = Cli(dsn)
    cli(*suggested(cli("enqueue", "q", "hello", code=1).stderr)[0])
    cli("enqueue", "q", "hello")
    with tessera.open(dsn) as store:
        assert outputs(cli, store, "cat") == ["hello"]


def test_the_name_of_a_file_is_words_with_a_warning(cli, store):
    Path("rows.csv").write_text("name\nx\n")
    cli(*suggested(cli("enqueue", "q", "rows.csv").stderr)[0])
    assert [task.brief for task in store.tasks().tasks] == [{"do": "rows.csv"}, {"name": "x"}]


@pytest.mark.parametrize("program", ["shout", "shout.sh", "tr a-z A-Z"])
def test_a_program_that_is_not_found_leads_to_the_command(cli, store, program):
    for name in ("shout", "shout.sh"):
        Path(name).write_text("#!/bin/sh\ntr a-z A-Z\n")
    Path("shout").chmod(0o755)
    cli("enqueue", "q", "hello", "--id", "t")
    cli(*suggested(cli("work", "q", "--drain", "--", program, code=2).stderr)[0])
    assert store.result("t") == "HELLO"
