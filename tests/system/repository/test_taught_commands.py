"""Hints, tutorials and how-to guides name only the commands that users are meant to learn."""

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from tessera.cli.main import MAIN_COMMANDS, main

ROOT = Path(__file__).parents[3]
PACKAGE = ROOT / "src/tessera"

# Commands for a job that no main command does. The guide on that job teaches them.
TOPIC_COMMANDS = {
    "backup", "restore", "export", "import", "migrate-store", "retention", "verify", "signing-key",
    "new-epoch", "reap", "sign-in", "key-approvals", "replay", "take-over", "enqueue-batch", "review list",
    "review show", "questions always", "questions revoke", "instructions", "wake", "lite",
    "upgrade-store", "purge", "queues", "schedules", "limits", "top", "steps", "alerts", "try",
    "doctor", "plan", "down", "open", "keys", "search", "mcp", "tasks", "retry", "records", "init", "up",
    "failures", "cancel", "rollback",
}  # fmt: skip
TAUGHT = TOPIC_COMMANDS.union(*MAIN_COMMANDS.values())
REPLACED = {"tasks send", "tasks requeue"}  # subcommands of a taught group
SOURCE_EXCEPTIONS = {
    # Text for agents, and the API reference.
    "team/waking/rules.py": {"guide"},
    "cli/workers/steering.py": {"notes"},
    "team/agents/prompts.py": {"documents"},
    "team/agents/agent_tools.py": {"documents", "reflex"},
    "server/http/routes.py": {"guide", "openapi"},
    # Patterns for permission rules, which are not hints.
    "team/setup/mcp_config.py": {"accept", "resume", "review"},
    # The next step after a low-level command.
    "cli/lite/claims.py": {"submit"},
    "cli/tasks/views.py": {"heartbeat", "submit"},
    "data/files/objects.py": {"buckets"},
    # Only these commands page through a history that is too long for `logs`.
    "cli/tasks/timeline.py": {"notes", "questions"},
    # Only this command shows a worker's expired leases.
    "monitoring/attention.py": {"workers"},
}
# Guides about stored files, and those whose examples act as a worker by hand.
GUIDE_EXCEPTIONS = {
    "recall.md": {"documents", "reflex"},
    "retention.md": {"objects"},
    "store.md": {"blobs", "buckets", "feeds", "objects"},
}


def untaught(text: str) -> set[str]:
    """Return the top-level name of each command in `text` that is not taught."""
    found = set()
    for match in re.finditer(r"(?<![\w/.-])(?<!from )tessera ([a-z-]+)( [a-z-]+)?", text):
        names = {match[1], match[1] + (match[2] or "")}
        if match[1] in main.rows and (names & REPLACED or not names & TAUGHT):
            found.add(match[1])
    return found


def texts(path: Path) -> Iterator[str]:
    """Yield a template, or a module's strings and the commands that it builds. Docstrings are reference."""
    if path.suffix == ".html":
        yield path.read_text()
        return
    docstrings = set()
    for node in ast.walk(ast.parse(path.read_text())):
        match node:
            case ast.Expr(value):
                docstrings.add(value)
            case ast.Constant(str(text)) if node not in docstrings:
                yield text
            case ast.Call(ast.Attribute(ast.Name(owner))) if owner not in ("advice", "self"):
                pass  # such as `click.command`
            case ast.Call(ast.Attribute(attr="command" | "_command") | ast.Name("command"), words):
                yield " ".join(["tessera", *(str(getattr(word, "value", "X")) for word in words)])


@pytest.mark.costly
def test_hints_name_taught_commands():
    found = {
        path.relative_to(PACKAGE).as_posix(): names
        for path in (*PACKAGE.rglob("*.py"), *PACKAGE.rglob("*.html"))
        if (names := untaught("\n".join(texts(path))))
    }
    assert found == SOURCE_EXCEPTIONS


def test_guides_use_taught_commands():
    for path in (ROOT / "README.md", *ROOT.glob("docs/tutorials/*.md"), *ROOT.glob("docs/guides/*.md")):
        if path.name != "upgrading.md":  # it names the commands of earlier releases
            assert untaught(path.read_text()) <= GUIDE_EXCEPTIONS.get(path.name, set()), path
