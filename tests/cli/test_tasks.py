"""`enqueue`, `tasks`, `cancel`, `requeue`."""

from __future__ import annotations

import re
import sys
import threading

from tests.support.terminal import run_on_terminal


def test_enqueue_prints_the_bare_id(cli) -> None:
    """Without `--json`, only the id is printed, for use in a shell variable."""
    task_id = cli("enqueue", "q", "k", "{}").stdout.removesuffix("\n")

    assert cli.json("tasks", "show", task_id)["task_id"] == task_id


def test_enqueue_applies_every_option(cli) -> None:
    """Each task field can be set by an option."""
    first = cli.json("enqueue", "q", "k", "{}")["task_id"]
    cli(
        "enqueue",
        "q",
        "k",
        '{"n": 1}',
        "--effect",
        "write-internal",
        "--priority",
        "-3",
        "--depends-on",
        first,
        "--task-id",
        "mine",
        "--traceparent",
        f"00-{'a' * 32}-{'b' * 16}-01",
    )

    task = cli.json("tasks", "show", "mine")

    assert (task["effect_class"], task["priority"], task["depends_on"]) == ("write-internal", -3, [first])
    assert (task["state"], task["wait_reason"], task["brief"]) == ("waiting", "dependencies", {"n": 1})


def test_enqueue_with_a_delay(cli) -> None:
    """A delayed task says when it may start."""
    task_id = cli.json("enqueue", "q", "k", "{}", "--delay", "60")["task_id"]

    assert cli.json("tasks", "show", task_id)["not_before"] is not None
    assert "not before" in cli("tasks", "show", task_id).stdout


def test_list_pages_and_filters(cli, enqueue) -> None:
    """Lists filter by queue, state and kind, and continue after a cursor."""
    first, second, third = (enqueue(kind=kind) for kind in ("a", "a", "b"))

    page = cli.json("tasks", "list", "--queue", "q", "--state", "ready", "--kind", "a", "--limit", "1")
    assert ([task["task_id"] for task in page["tasks"]], page["next"]) == ([first], first)
    rest = cli.json("tasks", "list", "--after", page["next"])
    assert ([task["task_id"] for task in rest["tasks"]], rest["next"]) == ([second, third], None)


def test_piped_list_is_plain_text(cli, enqueue) -> None:
    """A piped table is not truncated or coloured, and prints the next cursor."""
    first = enqueue()
    second = enqueue()

    result = cli("tasks", "list", "--limit", "1")

    assert first in result.stdout
    assert second not in result.stdout
    assert result.stderr == f"More: --after {first}\n"
    assert "\x1b" not in result.output
    assert cli("tasks", "list", "--state", "dead").stdout == "No matching tasks.\n"


def test_show_pluralizes_counts(cli, store, enqueue) -> None:
    """Counts use the singular for one and the plural otherwise."""
    task_id = enqueue()
    store.claim("q", "w")

    assert "1 attempt, 0 failures, 0 parks" in cli("tasks", "show", task_id).stdout


def test_unknown_task_is_not_found(cli) -> None:
    """A task that does not exist is `not_found`."""
    assert cli("tasks", "show", "absent", code=1).stderr.startswith("error: not_found: ")
    assert "tessera search" in cli("logs", "absent", code=1).stderr


def test_results_show_every_submit(cli, store, enqueue) -> None:
    """Failed submits are listed with their error, successful ones with their output."""
    task_id = enqueue()
    assert cli("tasks", "results", task_id).stdout == "No results yet.\n"
    store.claim("q", "w")
    store.submit(task_id, 1, None, "one", ok=False, error="boom")
    store.claim("q", "w")
    store.submit(task_id, 2, {"n": 2}, "two")

    results = cli.json("tasks", "results", task_id)["results"]
    text = cli("tasks", "results", task_id).stdout

    assert [(result["ok"], result["output"], result["error"]) for result in results] == [
        (False, None, "boom"),
        (True, {"n": 2}, None),
    ]
    assert "boom" in text
    assert "n: 2" in text


def test_wait_exits_0_when_all_are_done(cli, store, enqueue) -> None:
    """`wait` returns once the last task is done."""
    first = enqueue()
    second = enqueue()

    def do_both() -> None:
        for name in ("one", "two"):
            lease = store.claim("q", "w")
            assert lease is not None
            store.submit(lease.task_id, lease.fencing_token, None, name)

    worker = threading.Thread(target=do_both)
    worker.start()
    page = cli.json("tasks", "wait", first, second, "--timeout", "20")
    worker.join()

    assert [task["state"] for task in page["tasks"]] == ["done", "done"]
    assert page["next"] is None


def test_wait_exits_1_when_one_is_not_done(cli, store, enqueue) -> None:
    """A cancelled task ends the wait with exit code 1."""
    task_id = enqueue()
    store.cancel(task_id, "why not")

    assert "cancelled" in cli("tasks", "wait", task_id, code=1).stdout


def test_wait_exits_1_on_timeout(cli, enqueue) -> None:
    """On timeout, `wait` reports how many tasks are unfinished."""
    late = cli("tasks", "wait", enqueue(), "--timeout", "0", code=1)

    assert late.stderr == "1 of 1 tasks had not ended after 0 s.\n"


def test_cancel_shows_the_task(cli, enqueue) -> None:
    """A cancelled task shows its reason, and cancelling it again is an error."""
    task_id = enqueue()

    assert cli.json("cancel", task_id, "no longer needed")["cancel_reason"] == "no longer needed"
    assert "no longer needed" in cli("tasks", "show", task_id).stdout
    assert cli("cancel", task_id, "again", code=1).stderr.startswith("error: invalid_state: ")


def test_requeue_makes_a_new_task(cli, store) -> None:
    """A dead task can be requeued once, under a new id that refers to the old one."""
    store.define_queue("once", max_attempts=1)
    dead = store.enqueue(queue="once", kind="k", brief={})
    store.claim("once", "w")
    store.submit(dead, 1, None, "key", ok=False, error="boom")
    assert f"tessera retry {dead}" in cli("tasks", "show", dead).stdout

    fresh = cli("requeue", dead).stdout.strip()

    assert cli.json("tasks", "show", fresh)["requeued_from"] == dead
    assert cli.json("requeue", dead)["task_id"] == fresh
    cli("requeue", fresh, code=1)


def test_details_are_framed_only_on_a_terminal(cli, url, enqueue) -> None:
    """Task details are plain lines in a pipe, and a fitted panel in a terminal."""
    task_id = enqueue(brief={"text": "x" * 20_000})

    piped = cli("tasks", "show", task_id).stdout
    assert not set("│╭─") & set(piped)
    assert "x" * 20_000 in piped
    assert [line.split()[0] for line in piped.splitlines()[1:3]] == ["queue", "tried"]

    command = [sys.executable, "-m", "tessera.cli.main", "tasks", "show", task_id, "--store", url]
    framed = run_on_terminal(command, "stdout", env={"COLUMNS": "60"}).stdout
    lines = re.sub(r"\x1b\[[0-9;]*m", "", framed).splitlines()
    assert max(map(len, lines)) <= 60
    assert lines[0].startswith("╭")


def test_an_existing_id_accepts_only_the_same_input(cli) -> None:
    cli("enqueue", "q", "k", '{"n": 1}', "--task-id", "a")

    cli("enqueue", "q", "k", '{"n": 2}', "--task-id", "a", code=1)
    assert cli("enqueue", "q", "k", '{"n": 1.0}', "--task-id", "a").stderr == ""


def test_a_schedule_takes_resources_and_warns_that_intervals_use_utc(cli, store) -> None:
    task = ("--queue", "q", "--kind", "k", "--brief", "{}", "--alone", "db", "--uses", "account:a")
    assert "UTC" in cli("schedules", "define", "s", "--every", "1d", "--timezone", "Asia/Tokyo", *task).stderr
    cli("schedules", "define", "s", "--overlap", "allow")
    for _ in range(2):
        cli("schedules", "run", "s")
    assert store.claim("q", "w") is not None
    assert store.claim("q", "w") is None
