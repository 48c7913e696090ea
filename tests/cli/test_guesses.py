"""Guessed commands either work, or print a complete command that does."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
from pathlib import Path

import click
import pytest

import tessera
from tessera.cli.main import main
from tessera.cli.usage.command_names import rewritten
from tessera.cli.usage.parsing import CommandLine
from tessera.cli.usage.suggestions import examples, fits
from tessera.core.states import STATES
from tessera.core.synonyms import SYNONYMS
from tessera.library import Tessera
from tests.cli import hints
from tests.cli.command_tree import commands
from tests.cli.conftest import Cli

pytestmark = pytest.mark.costly

ROOT = click.Context(main, **main.context_settings)


@pytest.fixture
def cli(cli: Cli, store: Tessera, tmp_path: Path) -> Cli:
    """The command line, with a running task `t_01`, a record, files of tasks and its own mail directory."""
    cli.env |= {"TESSERA_CATALOG": str(tmp_path / "catalog"), "ST_AGENT": ""}
    store.define_queue("jobs")
    store.enqueue("q", "Say hello", task_id="t_01")
    store.claim("q", "w")
    store.put_record("notes", "ship", "zeppelin")
    Path("tasks.csv").write_text("name,city\nAda,London\n")
    Path("tasks.jsonl").write_text('{"name": "Ada"}\n')
    return cli


def suggested(text: str) -> list[str]:
    """Return the commands in an error's hints, without the general examples."""
    return re.findall(r"^  tessera (.*?)(?: &&)?$", text.partition("Example:")[0], re.MULTILINE)


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("add q 'a b'", "enqueue q 'a b'"),
        ("task create --prompt 'a b' --queue=q", "enqueue q 'a b'"),
        ("add q -- --failed", "enqueue q -- --failed"),
        ("add q x --title --help", "enqueue q x --title --help"),
        ("list q --failed", "tasks list --queue q --state failed"),
        ("tasks ls --status pending --url x.db", "tasks list --state pending --store x.db"),
        ("tasks get t", "tasks show t"),
        ("tasks search x", "tasks find x"),
        ("tasks retry t -ym x", "retry t -y -m x"),
        ("wait --id t", "tasks wait t"),
        ("worker q -- grep --url -h", "work q -- grep --url -h"),
        ("work --queue q -- cat", "work q -- cat"),
        ("worker list", "workers"),
        ("queue create q", "queues define q"),
        ("pause --queue q", "pause q"),
        ("results q --format csv", "results q --csv"),
        ("tasks edit t --input {}", "tasks edit t --brief {}"),
        ("cancel t --comment x", "cancel t --reason x"),
        ("review reject t --reason x", "review reject t --message x"),
        ("mail send --to a --from b 'a b'", "message send a 'a b' --as b"),
        ("mail ls a --sender b", "message ls a --from b"),
        ("mail send a b", "message send a b"),
        ("tasks -- ls", "tasks list"),
        ("mail agent create h.a", "message agents add h.a"),
        ("record set s --value 1 --key k", "records put s k 1"),
        ("wakes run --repo r claude -h", "wake run --repo r -- claude -h"),
    ],
)
def test_a_certain_synonym_is_replaced(typed: str, meant: str) -> None:
    assert rewritten(ROOT, shlex.split(typed)) == shlex.split(meant)


def test_synonyms_run(cli: Cli, url: str) -> None:
    task_id = cli("--url", url, "add", "--queue", "jobs", "Say hello").stdout.strip()
    cli("work", "--queue", "jobs", "--drain", "--", "cat")

    assert [task["task_id"] for task in cli.json("list", "--completed")["tasks"]] == [task_id]
    assert "Say hello" in cli("results", "--queue", "jobs", "--format", "csv").stdout


@pytest.mark.parametrize(
    ("typed", "code", "meant"),
    [
        ("stop t_01", 2, "cancel t_01"),
        ("stop q", 2, "pause q"),
        ("delete t_01", 2, "cancel t_01"),
        ("delete jobs --yes", 2, "queues remove jobs --yes"),
        ("records delete notes ship --yes", 2, "records erase notes ship --yes"),
        ("resume q", 2, "unpause q"),
        ("submit 'a b'", 2, "enqueue jobs 'a b'"),
        ("queue add q 'a b'", 2, "enqueue q 'a b'"),
        ("complete t_01 1 fine", 2, """submit t_01 1 '"fine"'"""),
        ("lease renew t_01 1", 2, "heartbeat t_01 1"),
        ("receipt t_01", 2, "tasks results t_01"),
        ("receipt verify t_01", 2, "verify"),
        ("verify t_01", 1, "verify"),
        ("status t_01", 2, "tasks show t_01"),
        ("logs q", 1, "tasks list --queue q"),
        ("add queue new", 2, "queues define new"),
        ("add tasks 'a b'", 2, "enqueue tasks 'a b'"),
        ("list-queues", 2, "queues list"),
        ("backlog q", 2, "queues backlog q"),
        ("tasks --failed", 2, "tasks list --state failed"),
        ("tasks lst", 2, "tasks list"),
        ("export q --format csv", 2, "results q --csv"),
        ("enqueue q x --priorty 1", 2, "enqueue q x --priority 1"),
        ("worker --drain -- sh -c cat", 2, "work jobs --drain -- sh -c cat"),
        ("tasks claims jobs", 2, "claim jobs"),
        ("enqueue q -f tasks.csv --dry-rn", 2, "enqueue q -f tasks.csv --dry-run"),
        ("cancel --queue q --all", 2, "tasks cancel --queue q --all"),
        ("add --stdin --queue q", 2, "enqueue q --file - --format lines"),
        ("cancel q --all", 2, "tasks cancel --queue q --all"),
        ("enqueue q x --ttl 1d", 2, "enqueue q x --cancel-after 1d"),
        ("claim --name TOKEN", 2, "claim jobs --worker TOKEN"),
        ("put config 1", 2, "records put notes config 1"),
        ("claim --agent ada", 2, "claim jobs --worker ada"),
        ("add 'a b' --queue jobs --payload {}", 2, "enqueue jobs --title 'a b' --input '{}'"),
        ("worker --queue jobs --exec 'wc -w' --until-empty", 2, "work jobs --drain -- sh -c 'wc -w'"),
        ("heartbeat t_01 --agent w", 2, "heartbeat t_01 TOKEN"),
        ("heartbeat t_01 --lease 5m", 2, "heartbeat t_01 TOKEN"),
        ("submit t_01 --result 1", 2, "submit t_01 TOKEN 1"),
        ("submit t_01 --agent w --result 'a b'", 2, """submit t_01 TOKEN '"a b"'"""),
        ("fail t_01 --agent w --reason x", 2, "submit t_01 TOKEN --failed --error x"),
        ("--json status", 2, "status --json"),
        ("--store new.db put k 'a b'", 2, """--store new.db records put notes k '"a b"'"""),
        ("records get ship", 2, "records get notes ship"),
        ("records list", 2, "records stores"),
        ("records put notes ship 2", 1, "records put notes ship 2 --expected-version 1"),
        ("import tasks.csv", 1, "enqueue jobs --file tasks.csv"),
        ("import tasks.jsonl", 1, "enqueue jobs --file tasks.jsonl"),
        ("init", 1, "enqueue jobs 'Summarise the Q3 report'"),
        ("version", 2, "--version"),
        ("frobnicate", 2, "help --all"),
    ],
)
def test_a_hint_is_a_command_that_works(cli: Cli, store: Tessera, typed: str, code: int, meant: str) -> None:
    events = store.events()

    assert suggested(cli(*shlex.split(typed), code=code).stderr)[0] == meant
    assert store.events() == events
    cli(*shlex.split(meant.replace("TOKEN", "1")), input="a line")


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("setup", ["team"]),
        ("setup codex", ["team codex"]),
        ("connect claude", ["team claude", "open claude"]),
        ("ui", ["serve"]),
        ("web", ["serve"]),
        ("dashboard", ["serve", "top"]),
        ("rm delegated-3fa9c1", ["cancel delegated-3fa9c1", "tasks erase delegated-3fa9c1"]),
        ("rm nightly", ["queues remove nightly", "cancel nightly", "tasks erase nightly"]),
        ("delegate codex 'a b'", ['enqueue jobs "Review the last commit" --to codex', "team"]),
        ("assign", ['enqueue jobs "Review the last commit" --to codex', "team"]),
        ("tasks wait --queue jobs", ["top", "enqueue jobs --file tasks.csv --wait"]),
        ("todo 'a b'", ["enqueue jobs 'a b'"]),
        ("request send bob -m hi", ["message send bob --wake -m hi"]),
    ],
)
def test_a_guess_is_suggested_and_not_run(cli: Cli, store: Tessera, typed: str, meant: list[str]) -> None:
    events = store.events()

    assert suggested(cli(*shlex.split(typed), code=2).stderr) == meant
    assert store.events() == events


@pytest.mark.parametrize(
    ("typed", "setting", "value"),
    [("claim q --lease 5m", "lease_seconds", 300), ("enqueue q x --retries 4", "max_attempts", 5)],
)
def test_a_setting_of_the_queue_is_moved_there(cli, store, typed, setting, value):
    define, again = suggested(cli(*typed.split(), code=2).stderr)
    cli(*define.split())
    cli(*again.split())
    assert typed.startswith(again)
    assert getattr(store.define_queue("q"), setting) == value


def test_a_verb_leads_to_the_group_that_takes_its_arguments(cli, store):
    task_id = store.enqueue("jobs", "Say hello")
    cli(*suggested(cli("update", task_id, "--priority", "9", code=2).stderr)[0].split())
    assert store.task(task_id).priority == 9


def test_words_in_place_of_a_schedule_become_its_task(cli):
    [define] = suggested(cli("schedule", "Say hello", "--every", "1h", code=2).stderr)
    task = cli.json(*shlex.split(define))["task"]
    assert (task["brief"], task["labels"]) == ({"do": "Say hello"}, {"tessera.format": "text"})


def test_an_unknown_option_lists_the_common_ones(cli):
    assert "--drain" in cli("work", "q", "--stop-at-the-end", "--", "cat", code=2).stderr


def test_reading_an_agent_leads_to_its_inbox(cli):
    cli("mail", "agents", "add", "h.bob")
    cli("mail", "send", "bob", "-m", "hello", "--as", "bob")
    [inbox] = suggested(cli("mail", "read", "bob", code=2).stderr)
    [read] = hints.suggested(cli(*inbox.split()).stderr)
    assert "hello" in cli(*read).stdout


@pytest.mark.parametrize(("name", "printed"), [("connect", "Sales rose.\n"), ("pipeline", "HELLO\n")])
def test_the_program_in_a_hint_runs(cli, name, printed):
    with pytest.raises(AttributeError) as raised:
        getattr(tessera, name)
    program = str(raised.value).partition("\n\n")[2]
    Path("program.py").write_text(program)
    assert subprocess.check_output([sys.executable, "program.py"], text=True) == printed
    assert program.splitlines()[-1] in cli("python", code=2).stderr


@pytest.mark.parametrize(
    "typed",
    [
        "workers --failed",
        "results q --format xml",
        "search --failed --running",
        "tasks list q --queue jobs",
        "tasks cancel --yes --older-than 2d",
        "tasks cancel --force",
        "tasks cancel --reason x --force",
        "tasks wait",
        "enqueue q x --key secret",
        "work app.py:app --retries 3",
        "tasks dismiss --message x",
        "cancel t_01 --reason a --comment b",
        "requeue --task t_01 --task t_02",
    ],
)
def test_a_distant_or_conflicting_option_gets_only_examples(cli: Cli, typed: str) -> None:
    error = cli(*typed.split(), code=2).stderr

    assert suggested(error) == []
    assert "Did you mean" not in error
    assert "Example:\n  tessera " in error


@pytest.mark.parametrize("words", ["stop q --store {}", "--store {} stop q", "stop q --url={}", "status {}"])
def test_a_hint_has_no_password(cli: Cli, words: str) -> None:
    typed = words.format("postgresql://ada:hunter2@127.0.0.1:1/db")
    assert "hunter2" not in cli(*typed.split(), code=2).stderr


@pytest.mark.parametrize("words", ["status --key {}", "status --api-key={}", "status {}", "stop {}"])
def test_a_hint_has_no_key(cli: Cli, store: Tessera, words: str) -> None:
    secret = store.issue_key().key
    assert secret not in cli(*words.format(secret).split(), code=2).stderr


def test_the_hint_for_an_object_is_an_object(cli: Cli, store: Tessera) -> None:
    edit = ("tasks", "edit", store.enqueue("q", {}), "--yes", "--input")
    [example] = re.findall(r"as in '(.*)'", cli(*edit, "words", code=2).stderr)
    cli(*edit, example)


def test_claim_needs_no_worker_name(cli: Cli, store: Tessera) -> None:
    task_id = store.enqueue("jobs", "Say hello")
    cli("claim", "jobs")
    assert store.task(task_id).worker


def test_backup_says_how_to_back_up_mail(cli: Cli) -> None:
    assert "Mail is not included" in cli("backup", "first.db").stdout
    cli("mail", "agents", "add", "h.bob")
    cli("mail", "send", "bob", "-m", "hello", "--as", "bob")

    subprocess.run(shlex.split(cli("backup", "b.db").stdout.splitlines()[-1]), check=True)

    Path("restored").mkdir()
    subprocess.run(["tar", "-xf", "b.db.mail.tar", "-C", "restored"], check=True)
    assert cli("inbox", "bob", "--count", "--catalog", "restored").stdout == "1\n"
    cli("mail", "verify", "--catalog", "restored")


def test_every_synonym_means_something() -> None:
    known = {"--command", *STATES, *dir(tessera), *dir(Tessera)}
    for path, _ in commands():
        line = CommandLine(ROOT, path.split()[1:])
        known |= {line.name, line.path[-1], *line.flags}
        known |= {f"--{line.label(slot).lower()}" for slot in line.slots}

    assert [name for name in SYNONYMS.keys() - known if not fits(CommandLine(ROOT, name.split()))] == []


def test_every_example_in_an_error_fits_its_command() -> None:
    for path, command in commands():
        assert any(examples(command)), path
        for example in examples(command):
            if example.startswith("tessera ") and not re.search("[|>&#]", example):
                words = shlex.split(example.replace("\\\n", ""))
                assert fits(CommandLine(ROOT, words[1:])), example
