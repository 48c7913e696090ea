"""Renumbering, marking and ticking a plan between runs, also after 3f1cb8f7 has stored it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tessera.landing.dependencies import task_status
from tessera.plans import identity, ticking

RELEASED = json.loads(Path(__file__).with_name("tasks-3f1cb8f7.json").read_text())
SECTIONS = RELEASED["sections"]["text"]
INSERTED = "# Shop\n## Task 1: Add the table\n## Task 2: Add an index\n## Task 3: Add the route\n"
PHASES = RELEASED["phases"]["text"]
RENUMBERED = PHASES.replace("## Phase 2: API", "## Phase 2: Cache\n- [ ] Test\n## Phase 3: API (in progress)")


def released(lists, name):
    """Store a plan as 3f1cb8f7 did, and return its text."""
    (lists.directory / ".git").mkdir()
    (lists.directory / ".git/HEAD").touch()
    for request in RELEASED[name]["tasks"]:
        lists.store.enqueue(request)
    return RELEASED[name]["text"]


def remove_finished(lists):
    lists.store.set_retention("tasks", "q", 0)
    lists.store.remove_expired()
    assert lists.store.tasks("q").tasks == []


@pytest.mark.costly
@pytest.mark.parametrize("history", ["stored", "removed", "released"])
@pytest.mark.parametrize(("name", "edited", "done"), [("sections", INSERTED, 2), ("phases", RENUMBERED, 3)])
def test_only_the_inserted_task_runs(lists, history, name, edited, done):
    lists.up(released(lists, name) if history == "released" else RELEASED[name]["text"])
    lists.work()
    if history == "removed":
        remove_finished(lists)
    assert lists.up(edited) == {"done": done, "new": 1}
    (task,) = lists.store.tasks("q", "ready").tasks
    assert "index" in task.brief["do"] or "Phase 2: Cache" in task.brief["do"]
    lists.work()
    assert lists.up(edited) == {"done": done + 1}


def test_sections_without_titles_are_known_by_their_text(lists):
    lists.up("## Tarea 1\nTabla\n## Tarea 2\nRuta\n")
    lists.work()
    assert lists.up("## Tarea 1\nTabla\n## Tarea 2\nÍndice\n## Tarea 3\nRuta\n") == {"done": 2, "new": 1}
    assert "Índice" in lists.store.tasks("q", "ready").tasks[0].brief["do"]


@pytest.mark.parametrize(
    "layout",
    [
        "- [ ] Migrate shard {}",
        "- [ ] Python 3.1{}: add CI",
        "## Week {}: Chores\n- [ ] Triage",
        "## Phase {}\n- [ ] Test",
    ],
)
def test_a_number_that_is_part_of_the_name_makes_a_new_task(lists, layout):
    lists.up(layout.format(1))
    lists.work()
    assert lists.up(layout.format(2)) == {"new": 1}


@pytest.mark.costly
@pytest.mark.parametrize("is_removed", [False, True])
@pytest.mark.parametrize("name", RELEASED)
def test_work_that_the_release_finished_does_not_run_again(lists, name, is_removed):
    text = released(lists, name)
    lists.work()
    if is_removed:
        remove_finished(lists)
    assert lists.up(text).keys() == {"done"}
    assert lists.work() == []


def test_the_unstarted_steps_of_the_release_become_one_task(lists):
    text = released(lists, "steps")
    lists.work(3)
    assert lists.up(text) == {"done": 1, "new": 1}
    assert lists.up(text) == {"done": 1, "queued": 1}
    (task,) = lists.store.tasks("q", "ready").tasks
    assert task.brief["do"].endswith("Check what the repository already has:\n- **Step 1: Test**")
    assert lists.work() == ["Task 2: Totals"]


def test_a_section_waits_for_the_steps_that_the_release_has_started(lists):
    text = released(lists, "steps")
    lease = lists.store.claim("q", worker="w")
    assert lists.up(text) == {"queued": 1, "new": 1}
    assert lists.work() == []
    lists.store.submit(lease.task_id, lease.fencing_token, {}, "key")
    assert lists.work() == ["**Step 2: Implement**", "Task 2: Totals"]


def test_boxes_are_ticked_for_a_section_and_for_a_step_of_the_release(lists):
    text = released(lists, "steps")
    step = identity.source_in(RELEASED["steps"]["tasks"][1]["brief"])
    ticked = ticking.ticked(text.encode(), step, lambda _: True).decode()
    assert [line[3] for line in ticked.split("\n") if line.startswith("-")] == list(" x  ")
    lists.up(text)
    section = identity.source_in(
        next(task.brief for task in lists.store.tasks("q").tasks if task.brief["do"].startswith("Task 2"))
    )
    ticked = ticking.ticked(text.replace("Task 2", "Task 3").encode(), section, lambda _: True).decode()
    assert [line[3] for line in ticked.split("\n") if line.startswith("-")] == list("  xx")


@pytest.mark.costly
@pytest.mark.parametrize(
    "edited",
    [
        "- [x] A id=a\n- [ ] B after=a\n",
        "- [ ] A (cancelled) id=a\n- [ ] B after=a\n",
        "- [ ] B after=a\n## Done\n- [x] A id=a\n",
    ],
)
def test_ticking_an_unstarted_item_cancels_it_until_it_is_unticked(lists, edited):
    text = "- [ ] A id=a\n- [ ] B after=a\n"
    lists.up(text)
    assert lists.up(edited) == {"replaced": 1}
    assert (len(lists.counts.closed), lists.counts.unlisted) == (1, [])
    assert len(task_status.of_queue(lists.store, "q")) == 1
    assert lists.work() == ["B"]
    assert lists.up(text) == {"replaced": 1, "done": 1}
    assert lists.work() == ["A"]


def test_ticking_all_items_cancels_only_those_that_have_not_started(lists):
    lists.up("- [ ] A\n- [ ] B\n")
    lease = lists.store.claim("q", worker="w")
    assert lists.up("- [x] A\n- [x] B\n") == {}
    assert f"its task {lease.task_id} has already started" in lists.warnings[0]
    assert [task.state for task in lists.store.tasks("q").tasks] == ["leased", "cancelled"]


def test_a_restricted_key_warns_about_a_ticked_item(lists):
    lists.store = lists.store.as_key(lists.store.issue_key(queues=["q"], effect_classes=["read"]).key)
    lists.up("- [ ] A\n")
    lists.up("- [x] A\n")
    assert "only with an admin key" in lists.warnings[0]
