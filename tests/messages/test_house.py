"""The messages package imports no database or server, and its steps match the state table."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tessera.core.states import NEW, PUBLICATION, PUBLISHED
from tessera.messages import publish
from tests.messages.crash_points import POINTS

pytestmark = pytest.mark.usefixtures("new_interpreters")


FORBIDDEN_MODULES = ["apsw", "sqlite3", "psycopg", "uvicorn", "starlette", "httpx", "mcp", "rich",
           "tessera.opening", "tessera.library", "tessera.storage", "tessera.verbs"]  # fmt: skip


def test_sending_imports_no_database_or_server() -> None:
    """Sending a message imports no database driver, server or queue module."""
    code = f"""
import sys, tempfile
from tessera import messages
with messages.open(tempfile.mkdtemp() + "/c") as mail:
    for name in ("h.a", "h.b"):
        mail.add_agent(name)
    mail.send("h.a", "h.b", "x")
    assert len(mail.sent("h.a").messages) == 1
assert not [name for name in {FORBIDDEN_MODULES} if name in sys.modules], sorted(sys.modules)
"""
    subprocess.run([sys.executable, "-c", code], check=True)


def test_help_imports_no_commands() -> None:
    """`tessera message --help` loads only the command table."""
    code = """
import sys
from tessera.cli.main import main
try:
    main(["message", "--help"])
except SystemExit:
    pass
assert not {"tessera.messages", "tessera.cli.message.options", "msgspec", "json", "rich"} & set(sys.modules)
"""
    plain = {name: value for name, value in os.environ.items() if not name.startswith("TESSERA_")}
    subprocess.run([sys.executable, "-c", code], check=True, env=plain, stdout=subprocess.DEVNULL)


def test_publish_steps_match_the_state_table() -> None:
    """Every step is a transition in the table, and the steps lead from new to published."""
    steps = {(before, after) for before, (_, after) in publish.STEPS.items()}
    state = NEW
    visited = []
    while state != PUBLISHED:
        state = publish.STEPS[state][1]
        visited.append(state)

    assert steps == {pair for pair in PUBLICATION if pair[1] != "abandoned"}
    assert len(visited) == len(steps)
    assert POINTS == [
        "message.coverage",
        "message.pending",
        "message.active",
        "message.recipient",
        "message.row",
        "message.node",
        "message.head",
        "message.key",
        "message.pending_cleanup",
        "message.active_cleanup",
    ]
