"""`counts`, `health`, `events`, `reap` and output formatting."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from io import StringIO

import pytest
from rich.console import Console

from tessera import models
from tessera.cli.common.render import view
from tessera.cli.common.text_layout import NATURAL_WIDTH, Facts, Group, Text, table


def test_counts(cli, enqueue) -> None:
    """Counts are printed as the API's JSON or as a table."""
    enqueue()

    assert cli.json("counts")["queues"]["q"]["ready"] == 1
    assert cli("counts").stdout.split() == [
        "queue",
        "queued",
        "running",
        "waiting",
        "done",
        "failed",
        "cancelled",
        "q",
        "1",
        "0",
        "0",
        "0",
        "0",
        "0",
    ]


def test_recount_that_agrees(cli, enqueue) -> None:
    """A recount that agrees exits 0 and says so."""
    enqueue()

    assert cli.json("counts", "--recount")["agree"] is True
    assert "The recount agrees." in cli("counts", "--recount").stdout


def test_recount_that_disagrees(cli, store, url, enqueue) -> None:
    """A recount that disagrees exits 1, as text and as JSON, and shows both rows."""
    enqueue()
    _corrupt_counts(url, "ready = 5")
    assert cli.json("counts", "--recount", code=1)["agree"] is False
    text = cli("counts", "--recount", code=1).stdout
    _corrupt_counts(url, "ready = 1")

    assert "The recount DISAGREES." in text
    assert "q (recounted)" in text


def _corrupt_counts(url: str, assignment: str) -> None:
    """Corrupt the counts directly in the database."""
    code = f"import apsw, sys; apsw.Connection(sys.argv[1]).execute('update counts set {assignment}')"
    subprocess.run([sys.executable, "-c", code, url], check=True)


def test_health(cli, enqueue) -> None:
    """Health exits 0 and shows the queue's state and the reaper's last run."""
    enqueue()
    assert cli("health").stdout.startswith("The store is healthy.\n")
    assert "last reaped never" in cli("health").stdout

    cli("reap")

    health = cli.json("health")
    assert (health["db_ok"], health["queues"]["q"]["ready"]) == (True, 1)
    assert health["reaper_last_run"] is not None


def test_reap(cli) -> None:
    """`reap` prints how many items it processed."""
    assert cli.json("reap") == {"reaped": 0}
    assert cli("reap").stdout == "0 processed.\n"


def test_events(cli, enqueue) -> None:
    """`events` prints the page after a sequence number, as JSON and as a table."""
    task_id = enqueue()

    events = cli.json("events", "--after", "1", "--limit", "1")["events"]

    assert [(event["seq"], event["type"], event["task_id"]) for event in events] == [(2, "enqueued", task_id)]
    assert task_id in cli("events").stdout
    assert cli("events", "--after", "99").stdout == "No new events.\n"


def test_follow(cli, enqueue) -> None:
    """`--follow` prints existing and new events as JSON Lines, and exits cleanly on Ctrl-C."""
    first = enqueue()
    with cli.process("events", "--follow", "--after", "1", "--limit", "1", "--json") as follower:
        assert json.loads(follower.stdout.readline())["task_id"] == first
        second = enqueue()
        assert json.loads(follower.stdout.readline())["task_id"] == second
        follower.send_signal(signal.SIGINT)
        assert follower.wait(timeout=120) == 0


def test_follow_prints_one_text_line_per_event(cli, enqueue) -> None:
    """Without `--json`, each event is one line of text."""
    task_id = enqueue()
    with cli.process("events", "--follow", "--after", "1") as follower:
        line = follower.stdout.readline()

    assert line.startswith("2  ")
    assert f"enqueued  q  {task_id}" in line


def test_control_characters_are_escaped(cli, store, enqueue) -> None:
    """Control, direction and markup characters in a worker name or an error are shown literally."""
    task_id = enqueue(brief={"text": "[red]\u202e"})
    store.claim("q", "w\x1b[31m")
    shown = cli("tasks", "show", task_id).stdout

    assert "w\\x1b[31m" in shown
    assert "[red]\\u202e" in shown
    assert "\x1b" not in shown


def test_result_without_a_view_raises() -> None:
    """A result without a view raises an error instead of printing nothing."""
    with pytest.raises(TypeError, match="no @view function is registered for the type NoneType"):
        view(None)
    assert view(models.Reaped(1))


def test_plain_output_matches_rich() -> None:
    """Plain text, written without rich, is identical to rich's output."""
    rows = [("t_1", "done", None, "two\nlines"), ("漢字 é", 3, "a", ""), ("", "", "", "\x1b[1m")]
    content = Group(
        Text("one\n\ntwo", "bold"),
        Text(),
        Text.assemble(("fine ", "green"), ("all", "")),
        table("task, state, n, 説明", rows, none=""),
        table("a", [], none="None."),
        Facts("t_1: leased", {"brief": "{\n  1\n}", "none": None, "long": "x" * 300}, "leased"),
        Facts("nothing", {}, ""),
    )
    console = Console(file=StringIO(), highlight=False, emoji=False, markup=False)
    console.width = NATURAL_WIDTH
    console.print(content.drawn(), crop=False)

    assert isinstance(console.file, StringIO)
    assert content.plain() == console.file.getvalue()


def test_lease_shows_its_children(cli, store, enqueue) -> None:
    """A parent's lease shows its children's results."""
    parent = enqueue()
    store.claim("q", "w")
    [child] = store.split(parent, 1, [{"brief": {}}])
    store.claim("q", "w")
    store.submit(child, 1, {"sum": 3}, "key")

    assert f'{child} done: {{"sum":3}}' in cli("claim", "q", "--worker", "w").stdout


def test_a_removed_schedule_is_never_due(cli, store) -> None:
    """`remove` prints the schedule that it removed."""
    store.define_queue("q")
    store.define_schedule("s", every_seconds=900, task={"queue": "q", "kind": "k", "brief": {}})
    assert cli("schedules", "remove", "s").stdout.splitlines()[1].split()[-1] == "never"


def test_counts_explain_ready_tasks_in_backoff(cli, store, enqueue) -> None:
    """A task with a backoff counts as ready. Where no queued task can be claimed, the command says why."""
    store.define_queue("q", backoff_base_seconds=600, backoff_cap_seconds=600)
    enqueue()
    lease = store.claim("q", "w")
    store.submit(lease.task_id, lease.fencing_token, None, "key", ok=False)

    assert "q: no queued task can be claimed yet, each waits for a retry, a delay" in cli("counts").stderr

    enqueue()
    assert cli("counts").stderr == ""
