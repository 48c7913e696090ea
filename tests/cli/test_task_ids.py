"""Unique prefixes of task ids."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.library import Tessera
from tests.cli.conftest import Cli


@pytest.fixture(autouse=True)
def _tasks(enqueue) -> None:
    for task_id in ("report", "report-draft", "review-north", "review-south", "job-10"):
        enqueue(task_id=task_id, title=f"Title of {task_id}")


def test_a_unique_prefix_names_a_task(any_cli: Cli, store: Tessera, enqueue) -> None:
    """Prefixes work in arguments, options and lists. An exact id wins over longer ones."""
    generated = enqueue()

    assert any_cli.json("tasks", "show", generated[:8])["task_id"] == generated
    assert any_cli.json("tasks", "show", "report")["task_id"] == "report"
    assert any_cli.json("notes", "add", "Hello", "--task", "review-n")["task_id"] == "review-north"
    assert "Using task report-draft." in any_cli("cancel", "report-", "not needed").stderr
    assert list(any_cli.json("retry", "report-d")["requeued"]) == ["report-draft"]


def test_an_ambiguous_prefix_lists_the_candidates(any_cli: Cli, store: Tessera) -> None:
    """Nothing changes, and the error code stays `not_found`."""
    error = any_cli("cancel", "review", "not needed", code=1).stderr

    assert error.startswith("error: not_found: ")
    assert "review-north  queued  Title of review-north" in error
    assert "review-south" in error
    assert store.counts().queues["q"].cancelled == 0
    assert "start with it" not in any_cli("tasks", "show", "unknown", code=1).stderr


def test_a_prefix_does_not_split_a_number(cli: Cli) -> None:
    """The missing task `job-1` is not `job-10`."""
    assert "job-10" in cli("cancel", "job-1", "not needed", code=1).stderr


def test_a_new_id_is_never_expanded(cli: Cli, store: Tessera) -> None:
    """`--task-id` creates exactly that id, while `--depends-on` names an existing task."""
    cli("enqueue", "q", "k", "{}", "--task-id", "review-n", "--depends-on", "review-s")
    assert store.task("review-n").depends_on == ["review-south"]


def test_the_id_of_a_removed_task_is_still_exact(cli: Cli, store: Tessera, enqueue) -> None:
    """A task that retention has removed is not mistaken for one with a longer id."""
    store.set_retention("tasks", "q", 0)
    store.cancel("report", "not needed")
    enqueue()
    store.remove_expired()

    assert "retention" in cli("cancel", "report", "again", code=1).stderr
    assert store.task("report-draft").state == "ready"


def test_a_bulk_change_mixes_ids_and_prefixes(cli: Cli, store: Tessera) -> None:
    """All tasks join one change, and an ambiguous prefix is skipped with its candidates."""
    result = cli.json("tasks", "cancel", "report", "job", "review", "--reason", "not needed", code=1)

    assert result["cancelled"] == ["report", "job-10"]
    assert "review-south" in result["passed_over"]["review"]
    assert set(store.undo_change(result["change_id"]).requeued) == {"report", "job-10"}


def test_an_exact_id_costs_no_extra_request(cli: Cli, monkeypatch: pytest.MonkeyPatch) -> None:
    """The search for a prefix starts only after the id has failed."""
    operations: list[str] = []
    call = Tessera._call

    def record(store: Tessera, operation: str, **fields: Any) -> Any:
        operations.append(operation)
        return call(store, operation, **fields)

    monkeypatch.setattr(Tessera, "_call", record)
    cli("tasks", "show", "report")
    cli("cancel", "report", "not needed")
    cli("retry", "report")

    exact = operations.copy()
    operations.clear()
    cli("tasks", "show", "job")
    assert set(operations) - set(exact) == {"find_tasks", "removed_task"}


def test_a_plan_item_is_found_by_its_name_unless_two_plans_use_it(cli, store, tmp_path) -> None:
    (tmp_path / "a.md").write_text("- [ ] Add a licence id=licence\n- [ ] Write a guide id=docs\n")
    (tmp_path / "b.md").write_text("- [ ] Write a manual id=docs\n")
    for plan in ("a.md", "b.md"):
        cli("enqueue-batch", plan, "--queue", "q")

    cli("cancel", "licence", "later")
    cli("retry", "licence")
    cli("cancel", "licence", "not needed")
    error = cli("cancel", "docs", "not needed", code=1).stderr

    assert "Write a guide" in error
    assert "Write a manual" in error
    assert [task.title for task in store.find_tasks(state="cancelled").tasks] == ["Add a licence"] * 2
