"""Finding, grouping, requeuing and cancelling many tasks from the command line."""

from __future__ import annotations

import re

import pytest

import tessera


@pytest.fixture
def dead_tasks(cli, store) -> list[str]:
    """Three dead tasks: two timeouts and one other error."""
    store.define_queue("fragile", max_attempts=1)
    dead = []
    for error in ("timeout after 3 s", "timeout after 9 s", "it broke"):
        dead.append(store.enqueue(queue="fragile", kind="k", brief={"title": f"Task of {error}"}))
        lease = store.claim("fragile", "w1")
        store.submit(lease.task_id, lease.fencing_token, None, f"key-{dead[-1]}", ok=False, error=error)
    return dead


def test_requeue_by_error_and_undo(cli, store: tessera.Tessera, dead_tasks: list[str]) -> None:
    """Failures are grouped by cause, a dry run changes nothing, and a requeue can be undone."""
    stdout = cli("tasks", "failures").stdout
    assert "timeout after 9 s" in stdout
    assert "it broke" in stdout
    filters = ("--state", "dead", "--error", "timeout")
    dry = cli("tasks", "requeue", *filters, "--dry-run")
    assert (dry.stdout, "2 tasks to retry" in dry.stderr, "Task of timeout" in dry.stderr) == (
        "",
        True,
        True,
    )
    assert store.count_tasks(state="ready") == 0

    done = cli.json("tasks", "requeue", *filters, "--yes")

    assert sorted(done["requeued"]) == sorted(dead_tasks[:2])
    assert cli("tasks", "find", "--state", "dead", "--unresolved", "--count").stdout == "1\n"
    assert "Undone: 2 cancelled" in cli("tasks", "undo", done["change_id"]).stdout
    assert cli("tasks", "find", "--state", "dead", "--unresolved", "--count").stdout == "3\n"
    assert "1 dismissed." in cli("tasks", "dismiss", "--error", "broke").stdout
    assert "it broke" not in cli("tasks", "failures").stdout


def test_cancel_by_filter_or_id(cli, store: tessera.Tessera, dead_tasks: list[str]) -> None:
    """Without `--state`, all unfinished tasks are cancelled. Ids and filters cannot be combined."""
    ids = [store.enqueue(queue="fragile", kind="k", brief={}) for _ in range(3)]
    assert "1 cancelled." in cli("tasks", "cancel", ids[0], "--reason", "one").stdout
    assert "2 cancelled." in cli("tasks", "cancel", "--queue", "fragile", "--reason", "all", "--yes").stdout
    assert "not both" in cli("tasks", "cancel", ids[0], "--queue", "q", "--reason", "r", code=2).stderr
    assert "only failed and cancelled" in cli("tasks", "requeue", "--state", "done", code=2).stderr


def test_bulk_cancel_starts_no_dependents(cli, store: tessera.Tessera) -> None:
    """Dependents and parents of cancelled tasks do not start when they are cancelled together."""
    store.define_queue("chain")
    first = store.enqueue(queue="chain", kind="k", brief={})
    last = store.enqueue(queue="chain", kind="k", brief={}, depends_on=[first])
    parent = store.enqueue(queue="chain", kind="k", brief={}, priority=9)
    lease = store.claim("chain", "w")
    assert lease.task_id == parent
    children = store.split(parent, lease.fencing_token, [{"kind": "k", "brief": {}}] * 2)

    cli("tasks", "cancel", "--queue", "chain", "--reason", "stop", "--yes")

    assert {store.task(task_id).state for task_id in (first, last, parent, *children)} == {"cancelled"}


def test_workers_and_costs(cli, store: tessera.Tessera, dead_tasks: list[str]) -> None:
    """`workers` lists leased tasks, and `costs` groups the costs."""
    store.enqueue(queue="fragile", kind="k", brief={"title": "dig"})
    lease = store.claim("fragile", "miner")
    store.register_job(lease.task_id, lease.fencing_token, "j", "model-1")
    store.update_job("j", cost_usd=1.25)
    stdout = cli("workers").stdout
    assert "miner" in stdout
    assert "dig" in stdout
    stdout = cli("costs", "--since", "1h").stdout
    assert "1.25 USD for 1 LLM call," in stdout
    assert "model-1" in stdout
    period = cli("costs", "--day", "2026-01-31").stderr
    assert re.fullmatch(r"Period: 2026-01-31 00:00 \S+ to 2026-02-01 00:00 \S+\n", period)
