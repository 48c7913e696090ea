"""Requeuing a workflow from the command line, and following an old id."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest

from tests.system.durable.invoices import Invoices


@pytest.fixture(autouse=True)
def _dead_workflow(store):
    """`total` depends on `part`, and both have died."""
    store.define_queue("once", max_attempts=1)
    for task_id, depends_on in (("part", []), ("total", ["part"])):
        store.enqueue(queue="once", kind="k", brief={}, task_id=task_id, depends_on=depends_on)
        store.claim("once", "w")
        store.heartbeat(task_id, 1, checkpoint=task_id)
        store.submit(task_id, 1, None, task_id, ok=False, error="boom")


@pytest.mark.parametrize("command", [["requeue"], ["tasks", "requeue"]])
def test_downstream_and_from_scratch(cli, store, command):
    cli(*command, "part", "--downstream", "--from-scratch")

    part, total = (store.task(task_id, follow=True) for task_id in ("part", "total"))
    assert (part.state, total.state, total.depends_on) == ("ready", "waiting", [part.task_id])
    assert [store.handover(task.task_id).checkpoint for task in (part, total)] == [None, "total"]


def test_an_old_id_leads_to_the_successor(cli, store):
    successor = store.requeue("part")
    store.claim("once", "w")
    store.submit(successor, 1, 42, "second")

    assert successor in cli("tasks", "wait", "part", code=1).stdout
    assert "--follow" in cli("tasks", "show", "part", "--json").stderr
    assert cli.json("tasks", "wait", "part", "--follow")["tasks"][0]["task_id"] == successor
    assert cli.json("tasks", "show", "part", "--follow")["task_id"] == successor
    assert cli.json("tasks", "results", "part", "--follow")["results"][0]["output"] == 42


def test_a_dependent_that_no_longer_waits_is_named(cli, store):
    warning = "Task total is already failed and will not get the new result of part. Requeue it too"
    change = cli("tasks", "requeue", "part", "--json")
    assert warning in change.stderr
    store.undo_change(json.loads(change.stdout)["change_id"])

    with cli.process("requeue", "part") as process:
        assert warning in process.communicate()[1]


def test_a_dependent_that_is_requeued_too_is_not_named(cli):
    assert cli("tasks", "requeue", "part", "total").stderr == ""


def test_resume_names_the_successor(cli, store) -> None:
    successor = store.requeue("part")

    assert f"tessera answer {successor} ANSWER" in cli("resume", "part", "true", code=1).stderr


@pytest.mark.costly
@pytest.mark.parametrize("way", ["id", "prefix", "queue"])
def test_steps_after_a_failure_are_listed_first(cli, store, tmp_path, way):
    invoices = Invoices(store, tmp_path)
    handle = invoices.fail()
    target = {"id": handle.task_id, "prefix": handle.task_id[:-1], "queue": "invoices"}[way]

    warning = cli("retry", target, "--dry-run").stderr
    assert "will replay the failure of 'page'" in warning
    assert "Steps after the failure: status, delete" in warning
    cli("retry", target, "--from-failure", "--from-scratch", code=2)
    assert handle.state() == "dead"

    assert "status, delete" in cli("retry", target, "--from-failure").stderr
    invoices.work()
    assert (handle.state(), invoices.take_effects()) == ("done", ["read 1", "parse", "delete"])


@pytest.mark.costly
@pytest.mark.parametrize("command", ["retry", "requeue"])
def test_only_discarding_needs_a_confirmation(cli, store, tmp_path, monkeypatch, command):
    handle = Invoices(store, tmp_path).fail()
    terminal = SimpleNamespace(stdin=SimpleNamespace(isatty=lambda: True))
    monkeypatch.setattr("tessera.cli.tasks.retries.sys", terminal)

    cli("retry", handle.task_id, "--from-failure", input="n\n", code=1)
    assert handle.state() == "dead"
    assert "will replay the failure" in cli(command, handle.task_id).stderr
    assert handle.state() == "ready"
