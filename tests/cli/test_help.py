"""The command table, help pages and usage errors."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import click
import pytest

from tessera.api.operations import OPERATIONS
from tessera.cli.command_table import Table
from tessera.cli.help_pages import AGENT_OPTIONS, COMMON_OPTIONS
from tessera.cli.main import MAIN_COMMANDS, main
from tessera.core.limits import PAGE_DEFAULT
from tests.cli.command_tree import commands

pytestmark = pytest.mark.usefixtures("new_interpreters")


HEAVY = [
    "apsw",
    "msgspec",
    "rich",
    "uvicorn",
    "tessera.opening",
    "tessera.library",
    "tessera.cli.common.options",
]
WITHOUT_JSON = {
    "tessera demo",
    "tessera team",
    "tessera open",
    "tessera export",
    "tessera retention root",
    "tessera retention verifier",
    "tessera land",
    "tessera tell",
    "tessera redo",
    "tessera take-over",
    "tessera try",
    "tessera undo",
    "tessera top",
    "tessera init",
    "tessera plan",
    "tessera up",
    "tessera down",
    "tessera upgrade-store",
    "tessera work",
    "tessera serve",
    "tessera mcp stdio",
    "tessera openapi",
    "tessera guide",
} | {
    *(f"tessera wake {name}" for name in ("serve", "run", "hook", "mcp", "bridge")),
    *(f"tessera lite {name}" for name in ("export", "verifier")),  # lines of JSON, and a program
}
WITHOUT_STORE = (
    "tessera demo",
    "tessera init",
    "tessera down",
    "tessera undo",
    "tessera upgrade-store",
    "tessera signing-key",
    "tessera alerts rules",
    "tessera alerts test",
    "tessera wake serve",
    "tessera openapi",
    "tessera guide",
    "tessera lite verifier",
    "tessera retention verifier",
)


def test_a_command_with_two_names_says_which_to_use() -> None:
    named = dict(commands())
    short = {command: name for name, command in named.items() if name.count(" ") == 1}
    for name, command in named.items():
        if short.get(command, name) != name:
            alias, preferred = (short[command], name) if "queues" in name else (name, short[command])
            assert f"`{alias}` is an alias of `{preferred}`." in command.help


def test_help_loads_nothing_but_click_and_the_table() -> None:
    """`tessera --help` imports no driver, no rich, no models, no library and no server."""
    code = f"""
import sys
from tessera.cli.main import main
try:
    main(["--help"])
except SystemExit:
    pass
assert not [name for name in {HEAVY} if name in sys.modules], sorted(sys.modules)
"""
    subprocess.run([sys.executable, "-c", code], check=True, stdout=subprocess.DEVNULL)


def test_help_of_a_command_loads_no_store() -> None:
    """`tessera claim --help` needs neither the library nor rich."""
    code = """
import sys
from tessera.cli.main import main
try:
    main(["claim", "--help"])
except SystemExit:
    pass
assert not {"apsw", "msgspec", "rich", "tessera.library"} & set(sys.modules)
"""
    subprocess.run([sys.executable, "-c", code], check=True, stdout=subprocess.DEVNULL)


def test_the_wake_service_loads_no_websockets_without_a_codex(tmp_path: Path) -> None:
    """Looking for a Codex server does not import websockets."""
    code = f"""
import contextlib, pathlib, sys
import tessera.wake.server.daemon
from tessera.wake.sessions.codex_server import NoServer, connected
with contextlib.suppress(NoServer), connected(pathlib.Path({str(tmp_path)!r})):
    pass
assert "websockets" not in sys.modules
"""
    subprocess.run([sys.executable, "-c", code], check=True)


def test_the_table_sets_each_summary() -> None:
    """A command's short help, which shell completion shows, is its row in the table."""
    tables = [main, *(command for _, command in commands() if isinstance(command, Table))]
    assert len(tables) > 1
    for table in tables:
        for name, (location, summary) in table.rows.items():
            command = table.get_command(click.Context(table), name)
            assert command is not None
            assert ":" in location or command.get_short_help_str(limit=200) == summary, name


def test_every_operation_has_a_command() -> None:
    """Each operation's command and options, as listed in `OPERATIONS`, exist."""
    known = dict(commands())
    for row in OPERATIONS.values():
        words, *named = row.command.split(" --")
        options = {option for param in known[f"tessera {words}"].params for option in param.opts}
        assert {f"--{option}" for option in named} <= options, row.command


def test_every_list_is_paged_by_the_same_options() -> None:
    """Every paginated command has `--limit` and `--after` with the same help."""
    known = dict(commands())
    lists = [row for row in OPERATIONS.values() if {"limit", "after"} <= set(row.request.__struct_fields__)]
    assert len(lists) > 12
    for row in lists:
        if row.name in ("topic_messages", "export_entries", "transcript", "steps", "group_results"):
            continue  # their commands read all pages
        if row.name == "sent_tasks":
            continue  # `status` summarises the first page, and `tasks unread` reads all
        if row.name == "doubted_tasks":
            continue  # `tasks doubts` reads all pages
        if row.name == "code_changes":
            continue  # `status` reads all pages
        if row.name == "task_messages":
            continue  # `tasks show` prints the newest page
        options = {
            option: param
            for param in known[f"tessera {row.command.partition(' --')[0]}"].params
            for option in param.opts
        }
        assert str(getattr(options["--limit"], "help", "")).startswith("Page size, at most "), row.name
        assert str(getattr(options["--after"], "help", "")).startswith("Start after this "), row.name
        assert options["--limit"].default == PAGE_DEFAULT


@pytest.mark.parametrize(("path", "command"), list(commands()), ids=str)
def test_help_shows_an_example(path: str, command: click.Command) -> None:
    """Every command's help includes an example of that command."""
    text = command.get_help(click.Context(command, info_name=path))

    assert "Example:" in text
    assert f"{path} " in text.split("Example:")[1] or f"{path}\n" in text.split("Example:")[1]


def test_group_help_truncates_no_summary() -> None:
    """No summary in a group's help is truncated at 80 columns."""
    for path, group in [("tessera", main), *commands()]:
        if isinstance(group, click.Group):
            text = group.get_help(click.Context(group, info_name=path, terminal_width=80))
            assert [line for line in text.splitlines()[1:] if line.endswith("...")] == [], path


@pytest.mark.parametrize(("path", "command"), list(commands()), ids=str)
def test_commands_share_their_options(path: str, command: click.Command) -> None:
    """Commands take `--store` (or `--catalog` for messages, `--socket` for wakes) and `--json`.

    `--json` is absent from commands that run until stopped, have a single format or print static text.
    """
    if isinstance(command, click.Group):
        return
    names = {name for param in command.params for name in param.opts}

    group = " ".join(path.split()[:2])
    if path not in WITHOUT_STORE:
        assert {
            "tessera mail": "--catalog",
            "tessera wake": "--socket",
            "tessera migrate-store": "source",
        }.get(group, "--store") in names
    assert ("--json" in names) == (path not in WITHOUT_JSON)


@pytest.mark.parametrize(
    ("alias", "name"), [("nouns", "documents"), ("approvals", "key-approvals"), ("message", "mail")]
)
def test_a_released_name_is_an_alias(cli, alias: str, name: str) -> None:
    """The released name runs the same command, whose help mentions it. The list shows one name only."""
    assert cli(alias, "--help").stdout == cli(name, "--help").stdout
    assert f"`tessera {alias}` is an alias." in cli("help", name).stdout
    assert f"\n  {alias} " not in cli("help", "--all").stdout


def test_version(cli) -> None:
    """`--version` prints the version."""
    assert cli("--version").stdout.startswith("tessera, version ")


def test_unknown_command_is_a_usage_error(cli) -> None:
    """An unknown command is a usage error that suggests a similar one."""
    assert "Did you mean 'claim'?" in cli("claimx", "q", code=2).stderr


def test_missing_argument_is_a_usage_error(cli) -> None:
    """A missing argument is a usage error."""
    assert "Missing argument 'TASK'" in cli("heartbeat", code=2).stderr


def test_the_front_page_lists_the_main_commands() -> None:
    """`python -m tessera --help` fits one screen, lists the main commands and points to the rest."""
    command = [sys.executable, "-m", "tessera", "--help"]
    env = {**os.environ, "COLUMNS": "80"}
    text = subprocess.run(command, check=True, capture_output=True, text=True, env=env).stdout

    assert text.startswith("Usage: tessera ")
    assert max(map(len, text.splitlines())) <= 80
    listed = re.findall(r"^  ([a-z-]+)  ", text.partition("Options:")[0], re.MULTILINE)
    assert listed == [name for names in MAIN_COMMANDS.values() for name in names]
    assert listed[0] == "team"
    assert "team of AI agents" in text.splitlines()[1]
    assert "web UI" in text
    assert len(text.splitlines()) < 24
    assert "tessera help --all" in text


@pytest.mark.parametrize("words", ["", "retry", "tasks find", "lite workspace define"])
def test_the_help_command_equals_the_flag(cli, words: str) -> None:
    """`tessera help WORDS` prints the same as `tessera WORDS --help`."""
    assert cli("help", *words.split()).stdout == cli(*words.split(), "--help").stdout


@pytest.mark.parametrize("name", COMMON_OPTIONS)
def test_common_options_come_first(cli, name: str) -> None:
    """The first section has exactly the table's options, and the agents' section has its own."""
    text = cli(*name.split(), "--help").stdout
    common, _, rest = text.partition("\nOptions:")[2].partition("\nMore options:")
    flag = re.compile(r"^  (?:-\w, )?(--[\w-]+)", re.MULTILINE)

    assert flag.findall(common) == COMMON_OPTIONS[name].split()
    assert flag.findall(rest.partition("for coding agents:")[2]) == AGENT_OPTIONS.get(name, "").split()


def test_every_command_with_many_options_names_the_common_ones() -> None:
    crowded = {path.removeprefix("tessera ") for path, command in commands() if len(command.params) > 13}
    assert crowded <= COMMON_OPTIONS.keys()


@pytest.mark.costly
def test_every_help_page_fits_80_columns(cli) -> None:
    for path, _ in commands():
        text = cli(*path.split()[1:], "--help").stdout
        assert max(map(len, text.splitlines())) <= 80, path
