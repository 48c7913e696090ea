"""Output fits a terminal, and is whole everywhere else."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest
from rich.cells import cell_len

from tessera.cli.common import text_layout
from tessera.core.text.safe_text import strip_escapes
from tests.support.terminal import run_on_terminal

TITLE = "報告書を要約 and then list the risks " * 3 + "last"
VIEWS = ["tasks list", "tasks overview", "search", "status", "top", "workers", "events"]


@pytest.fixture
def running(store, enqueue) -> str:
    """The id of a running task. Another has failed, and both have long titles."""
    store.define_queue("q", max_attempts=1)
    enqueue(title=TITLE)
    lease = store.claim("q", "ann")
    store.submit(lease.task_id, lease.fencing_token, TITLE, "key", ok=False, error=TITLE)
    enqueue(title=TITLE)
    return store.claim("q", "a-worker-on-a-laptop-12345").task_id


@pytest.mark.parametrize("view", [*VIEWS, "failures", "stats", "health", "queues list"])
def test_views_fit_80_columns(cli, running, monkeypatch, view) -> None:
    monkeypatch.setattr(text_layout, "terminal_width", lambda: 80)

    shown = cli(*view.split()).stdout

    assert max(map(cell_len, shown.splitlines())) <= 80
    assert running in shown or view not in VIEWS


@pytest.mark.costly
@pytest.mark.parametrize("view", ["tasks list", "results"])
def test_a_pipe_gets_what_a_terminal_cuts_or_wraps(cli, running, view) -> None:
    command = [sys.executable, "-m", "tessera.cli.main", *view.split()]
    shown = strip_escapes(run_on_terminal(command, "stdout", env=cli.env | {"COLUMNS": "80"}).stdout)

    assert max(map(cell_len, shown.splitlines())) <= 80
    assert (text_layout.CUT_NOTE in shown) == (view == "tasks list")
    assert cli(*view.split()).stdout.count(TITLE) == 3


def test_a_table_loses_text_only_with_a_note(monkeypatch) -> None:
    row = ("a" * 34, "b" * 30, "c" * 30, "d" * 8, "報" * 20)
    table = text_layout.table("id, other, title*, detail-, error*", [row], none="")
    piped = table.plain()

    for width in range(40, 160):
        monkeypatch.setattr(text_layout, "terminal_width", lambda width=width: width)
        shown = table.plain()

        assert max(map(cell_len, shown.splitlines())) <= width
        assert set(row[:2]) <= set(shown.split())
        assert ("Shortened" in shown) != all(cell in shown for cell in row)
        assert (shown == piped) == (width >= 150)


@pytest.mark.costly
def test_a_pipe_gets_utf_8_in_an_ascii_locale(cli, running) -> None:
    ascii_only = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    command = [sys.executable, "-m", "tessera.cli.main", "tasks", "list"]
    assert TITLE.encode() in subprocess.check_output(command, env=os.environ | cli.env | ascii_only)
