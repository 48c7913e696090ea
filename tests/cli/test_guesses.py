"""Synonyms run their command, and other mistakes get click's suggestions and examples."""

import re
import shlex
import subprocess
from pathlib import Path

import click
import pytest

from tessera.cli.command_table import SYNONYMS, resolved
from tessera.cli.help_pages import examples
from tessera.cli.main import main
from tessera.library import Tessera
from tests.cli.command_tree import commands
from tests.cli.conftest import Cli

pytestmark = pytest.mark.costly

ROOT = click.Context(main, **main.context_settings)


@pytest.fixture
def cli(cli: Cli, store: Tessera, tmp_path: Path) -> Cli:
    """The command line, with a running task `t_01` and its own mail directory."""
    cli.env |= {"TESSERA_CATALOG": str(tmp_path / "catalog"), "ST_AGENT": ""}
    store.define_queue("jobs")
    store.enqueue("q", "Say hello", task_id="t_01")
    store.claim("q", "w")
    return cli


@pytest.mark.parametrize(("synonym", "meant"), SYNONYMS.items())
def test_a_synonym_is_a_command_and_hides_none(cli, synonym, meant):
    assert f"tessera {synonym}" not in dict(commands())
    assert cli(*synonym.split(), "--help").stdout.startswith(f"Usage: tessera {meant} ")


def test_synonyms_run(cli):
    task_id = cli("add", "jobs", "add").stdout.strip()
    cli("worker", "jobs", "--drain", "--", "cat")

    assert [task["task_id"] for task in cli.json("list", "--state", "done")["tasks"]] == [task_id]


@pytest.mark.parametrize("typed", ["help tasks list", "tasks help list", "tasks -h list", "ls --json -h"])
def test_ways_to_ask_for_help(cli, typed):
    assert cli(*typed.split()).stdout == cli("tasks", "list", "--help").stdout


def test_a_value_does_not_ask_for_help_or_choose_the_store(cli, store):
    task = store.task(cli("enqueue", "jobs", "--title", "--help", "--", "--db").stdout.strip())
    assert task.brief["do"] == "--db"


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("enqeue q x", "'enqueue'"),
        ("help enqeue", "'enqueue'"),
        ("tasks lst", "'list'"),
        ("mail snd", "'send'"),
        ("enqueue q x --priorty 1", "'--priority'"),
        ("status --key secret", "Example:\n  tessera status"),
        ("records put", "Example:\n  tessera records put"),
        ("work -- cat", "Missing argument 'QUEUE'"),
        ("schedules define s --every 1h --queue q", "Example:\n  tessera schedules define"),
        ("frobnicate", "tessera help --all"),
    ],
)
def test_a_mistake_gets_a_suggestion_and_changes_nothing(cli, store, typed, meant):
    events = store.events()

    assert meant in cli(*typed.split(), code=2).stderr
    assert store.events() == events


@pytest.mark.parametrize("words", ["stop q --store {}", "--store {} stop q", "stop q --url={}", "status {}"])
def test_a_hint_has_no_password(cli: Cli, words: str) -> None:
    typed = words.format("postgresql://ada:hunter2@127.0.0.1:1/db")
    assert "hunter2" not in cli(*typed.split(), code=2).stderr


@pytest.mark.parametrize("words", ["status --key {}", "status --api-key={}", "status {}", "stop {}"])
def test_a_hint_has_no_key(cli: Cli, store: Tessera, words: str) -> None:
    secret = store.issue_key().key
    assert secret not in cli(*words.format(secret).split(), code=2).stderr


def test_the_hint_for_an_object_is_an_object(cli: Cli, store: Tessera) -> None:
    edit = ("tasks", "edit", store.enqueue("q", {}), "--yes", "--brief")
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
    assert cli("mail", "ls", "bob", "--count", "--catalog", "restored").stdout == "1\n"
    cli("mail", "verify", "--catalog", "restored")


def test_every_example_in_an_error_fits_its_command() -> None:
    for path, command in commands():
        assert examples(command), path
        for example in examples(command):
            if example.startswith("tessera ") and not re.search("[|>&#]", example):
                line = resolved(ROOT, shlex.split(example.replace("\\\n", ""))[1:])
                ctx = click.Context(line.command, ROOT, **line.command.context_settings)
                _, surplus, _ = line.command.make_parser(ctx).parse_args(line.rest)
                assert not surplus, example
