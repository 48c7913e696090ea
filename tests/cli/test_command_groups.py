"""The groups of `tessera help --all`, and the commands that the last release documented."""

import re
import subprocess

import click
import pytest

from tessera.cli.command_table import resolved
from tessera.cli.main import EVERYDAY, LOW_LEVEL, MAIN_COMMANDS, main
from tests.cli.command_tree import commands
from tests.support.last_release import LAST_RELEASE, ROOT

# Low-level commands that are easily mistaken for an everyday command.
RELATIVES = {
    "retry": "requeue rerun redo",
    "answer": "resume questions",
    "tell": "notes",
    "queues": "pause unpause",
    "costs": "jobs",
    "status": "counts workers stats",
    "doctor": "health",
    "logs": "events",
    "search": "documents",
    "objects": "blobs buckets",
    "enqueue": "enqueue-batch",
    "work": "claim",
    "team": "mcp",
    "up": "land",
}


def listed(text: str) -> list[str]:
    return re.findall(r"^  ([a-z][a-z-]*)  ", text, re.MULTILINE)


def test_each_command_is_in_exactly_one_group(cli) -> None:
    everyday, low_level = cli("help", "--all").stdout.split("\nLow-level commands\n")

    assert not EVERYDAY.keys() & LOW_LEVEL.keys()
    assert sorted(listed(everyday) + listed(low_level)) == sorted(main.rows)
    assert set(listed(everyday)) >= set(RELATIVES).union(*MAIN_COMMANDS.values())
    assert set(listed(low_level)) >= set(" ".join(RELATIVES.values()).split())


def test_each_summary_fits_one_line(cli) -> None:
    cli.env["COLUMNS"] = "80"
    lines = cli("help", "--all").stdout.splitlines()

    assert max(map(len, lines)) <= 80
    assert [line for line in lines if line.startswith("    ")] == []


@pytest.mark.parametrize(("preferred", "relatives"), RELATIVES.items())
def test_a_low_level_command_names_the_one_to_prefer(cli, preferred: str, relatives: str) -> None:
    rows = {name: heading + row[1] for heading, group in LOW_LEVEL.items() for name, row in group.items()}
    for name in relatives.split():
        assert f"`{preferred}" in rows[name]
        assert f"`tessera {preferred}" in " ".join(cli("help", name).stdout.split()), name


def test_the_help_calls_mail_by_one_name() -> None:
    assert [path for path, command in commands() if "tessera message" in command.help] == ["tessera mail"]


def test_the_commands_and_options_of_the_last_release_resolve() -> None:
    show = ["git", "show", f"{LAST_RELEASE}:docs/reference/cli.md"]
    page = subprocess.check_output(show, cwd=ROOT, text=True)
    entries = re.findall(r"^#+ `tessera ([a-z -]+)`\n\n```text\n(.*?)```", page, re.MULTILINE | re.DOTALL)
    assert len(entries) > 200

    for path, text in entries:
        line = resolved(click.Context(main), path.split())
        assert line.rest == [], path
        documented = re.findall(r"^  (?:-\w, )?(--[a-z-]+)", text.partition("\nOptions:")[2], re.MULTILINE)
        assert set(documented) <= {flag for param in line.command.params for flag in param.opts}, path
