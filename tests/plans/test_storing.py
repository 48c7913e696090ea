"""Storing a plan again, after it has been edited, interrupted, or run by an earlier release."""

from __future__ import annotations

from typing import Any

import pytest

from tessera import Tessera
from tessera.core.errors import Unavailable
from tessera.landing.dependencies import task_status
from tessera.plans import identity, importer, matching, storing, tasks
from tests.plans.sample_plans import phases
from tests.plans.stored_lists import Lists


def test_a_task_that_becomes_ready_keeps_its_place(lists: Lists) -> None:
    lists.up("- [ ] A id=a\n- [ ] B after=a\n" + "".join(f"- [ ] {title}\n" for title in "CDEFG"))
    assert lists.work() == list("ABCDEFG")


def test_edits_do_not_repeat_finished_tasks(lists: Lists) -> None:
    assert lists.up("## API\n- [ ] Test\n- [ ] Ship\n## Web\n- [ ] Test\n- [ ] Form\n  - [ ] Label\n") == {
        "new": 5
    }
    lists.work()
    edited = (
        "## Web\n- [ ] Form\n  A note.\n  - [ ] Label\n- [ ] Test\n## API ✅\n- [x] Test\n- [ ] **Ship**\n"
    )
    assert (lists.up(edited), lists.warnings) == ({"done": 4}, [])
    moved = "## API\n## Web\n- [ ] Ship\n- [ ] Test\n- [ ] Signup form\n  - [ ] Label\n"
    assert lists.up(moved) == {"done": 3, "new": 1}
    assert ["seems to have moved" in warning for warning in lists.warnings] == [True, True]
    assert lists.up("## Mobile\n- [ ] Ship\n") == {"new": 1}


def bump(body: str, setting: str = "", box: str = " ") -> str:
    return f"- [{box}] Bump {setting}\n  {body}\n"


@pytest.mark.costly
@pytest.mark.parametrize(
    ("before", "after"),
    [
        (bump("foo"), bump("bar") + bump("foo")),
        (bump("foo"), bump("bar", "id=bar") + bump("foo", "id=foo", "x")),
        (bump("foo"), bump("bar") + bump("foo\n  A note.")),
        (bump(""), bump("bar") + bump("", box="x")),
        (bump("", "id=u"), bump("", "id=bar") + bump("", "id=u")),
        (bump("foo", "id=foo"), bump("bar", "id=bar")),
        (bump("foo", "id=foo"), bump("bar", "id=bar") + "## Later\n" + bump("foo", "id=foo")),
        (bump("foo") + "  - [ ] Test\n", bump("bar") + "  - [ ] Test\n" + bump("foo") + "  - [ ] Test\n"),
    ],
)
def test_a_new_item_with_an_earlier_title_runs(lists: Lists, before: str, after: str) -> None:
    count = lists.up(before)["new"]
    lists.work()
    assert lists.up(after)["new"] == lists.up(after)["queued"] == count
    unfinished = [task for task in lists.store.tasks("q").tasks if task.state != "done"]
    assert ["bar" in task.brief["do"] for task in unfinished] == [True] * count
    lists.work()
    assert lists.up(after).keys() == {"done"}


def test_items_with_one_title_keep_their_tasks(lists: Lists) -> None:
    lists.up(bump("foo") + bump("bar", "id=b"))
    lists.work(1)
    assert lists.up(bump("bar", "id=b") + bump("foo")) == {"queued": 1, "done": 1}
    assert lists.up(bump("baz", "id=b")) == {"updated": 1}
    assert lists.up(bump("baz", "id=renamed") + bump("reworded")) == {"updated": 1, "done": 1}
    assert lists.up(bump("baz", "id=renamed alone=port:80") + bump("foo")) == {"replaced": 1, "done": 1}
    assert lists.up(bump("foo") + bump("baz", "id=renamed alone=port:80")) == {"queued": 1, "done": 1}


def test_removing_items_with_one_title_repeats_no_task(lists: Lists) -> None:
    lists.up(bump("foo", "id=foo") + bump("by hand", box="x") + bump("bar", "id=bar"))
    lists.work()
    assert lists.up(bump("bar", "id=bar")) == {"done": 1}


def test_an_id_is_recognized_in_the_task_of_an_earlier_release(lists: Lists) -> None:
    (lists.directory / "plan.md").write_text(bump("", "id=foo"))
    (task,) = tasks.of(importer.read_plan(lists.directory / "plan.md"), "q")
    task.request["brief"]["plan_item"].pop("key", None)
    lists.store.enqueue(task.request)
    assert lists.up(bump("", "id=bar") + bump("", "id=foo")) == {"new": 1, "queued": 1}


def test_identical_items_are_matched_by_order(lists: Lists) -> None:
    ticked = bump("", box="x")
    unticked = bump("")
    lists.up(ticked + unticked)
    lists.work()
    assert (lists.up(ticked + unticked), lists.warnings) == ({"done": 1}, [])
    assert lists.up(ticked + unticked + ticked) == {"done": 1}
    assert "cannot be told apart from line 5" in lists.warnings[0]


def test_renumbering_keeps_tasks(lists: Lists) -> None:
    lists.up("- [ ] T001 Model\n- [ ] T002 View (depends on T001)\n")
    lists.work()
    renumbered = "- [ ] T001 Setup\n- [ ] T002 Model\n- [ ] T003 View (depends on T002)\n"
    assert lists.up(renumbered) == {"new": 1, "done": 2}


def test_another_file_has_its_own_tasks_unless_it_was_renamed(lists: Lists) -> None:
    text = "- [ ] Update the docs\n- [ ] Release\n"
    lists.up(text, "a.md")
    lists.work()
    assert lists.up(text, "b.md") == {"new": 2}
    (lists.directory / "a.md").unlink()
    assert lists.up(text, "c.md") == {"done": 2}


def test_a_repository_that_appears_around_a_plan_repeats_no_task(lists: Lists) -> None:
    lists.up("- [ ] Release\n")
    lists.work()
    (lists.directory / ".git").mkdir()
    assert identity.repository_of(lists.directory) is None
    assert lists.up("- [ ] Release\n") == {"done": 1}

    (lists.directory / ".git/HEAD").touch()
    assert identity.repository_of(lists.directory) == lists.directory
    assert lists.up("- [ ] Release\n") == {"done": 1}
    assert lists.warnings == []


def test_a_plans_task_in_its_repository_beats_one_from_before(lists: Lists, monkeypatch) -> None:
    lists.up("- [ ] Release\n")
    (first,) = lists.store.tasks()
    lists.store.cancel(first.task_id, "Not yet.")
    (lists.directory / ".git").mkdir()
    (lists.directory / ".git/HEAD").touch()
    with monkeypatch.context() as unaware:
        unaware.setattr(matching, "_former_checkouts", lambda *_: [])
        unaware.setattr(matching, "_moved", lambda *_: {})
        lists.up("- [ ] Release\n")
    lists.work()

    assert lists.up("- [ ] Release\n") == {"done": 1}


def test_a_repository_that_disappears_around_a_plan_repeats_no_task(lists: Lists) -> None:
    (lists.directory / ".git").write_text("gitdir: elsewhere")
    (lists.directory / "plan.md").write_text("- [ ] Release\n")
    plan = importer.read_plan(lists.directory / "plan.md")
    plan.checkout = str(lists.directory)
    storing.store(lists.store, plan, tasks.of(plan, "q"), "q")
    lists.work()

    (lists.directory / ".git").unlink()
    assert lists.up("- [ ] Release\n") == {"done": 1}


def test_edits_reach_tasks_that_have_not_started(lists: Lists) -> None:
    lists.up("- [ ] A\n- [ ] B\n- [ ] C id=c\n- [ ] D after=c\n- [ ] E\n")
    lease = lists.store.claim("q", worker="w")
    assert lease
    edited = "- [ ] A\n  Late.\n- [ ] B\n  In time.\n- [ ] C id=c after=e\n- [ ] D after=c\n- [ ] E id=e\n"
    assert lists.up(edited) == {"queued": 1, "updated": 2, "replaced": 2}
    assert "'A' has already started" in lists.warnings[0]
    assert "In time." in lists.store.tasks("q", "ready").tasks[0].brief["do"]
    assert lists.up(edited) == {"queued": 5}
    assert lists.work() == list("BECD")
    assert lists.up(edited) == {"queued": 1, "done": 4}
    assert len(task_status.of_queue(lists.store, "q")) == 5  # without the versions that were replaced


@pytest.mark.costly
@pytest.mark.parametrize(
    ("inherited", "then", "is_updated"),
    [
        ({"answer": None}, "", True),
        ({"answer": None}, "release", True),
        ({"answer": None}, "work", False),
        ({"answer": "Done."}, "", False),
    ],
)
def test_edits_reach_a_retry_until_it_starts(
    lists: Lists, inherited: Any, then: str, is_updated: bool
) -> None:
    store = lists.store
    lists.up("- [ ] A\n  Old.\n")
    lease = store.claim("q", worker="w")
    store.heartbeat(lease.task_id, lease.fencing_token, checkpoint=inherited)
    store.cancel(lease.task_id, "Wrong instructions")
    successor = store.requeue_tasks([lease.task_id]).requeued[lease.task_id]
    if then:
        token = store.claim("q", worker="w").fencing_token
        if then == "work":
            store.heartbeat(successor, token, checkpoint={"session": "its own"})
        store.release(successor, token)
    assert lists.up("- [ ] A\n  New.\n") == {"updated" if is_updated else "queued": 1}
    assert ("New." in store.task(successor).brief["do"]) == is_updated == (not lists.warnings)


def test_removing_a_failed_dependency_frees_a_parked_task(lists: Lists) -> None:
    lists.up("- [ ] A id=a\n- [ ] B after=a\n")
    lists.work(1, ok=False)
    assert [task.wait_reason for task in lists.store.tasks("q", "waiting").tasks] == ["input"]
    assert lists.up("- [x] A id=a\n- [ ] B after=a\n") == {"replaced": 1}
    assert lists.work() == ["B"]


def test_a_new_item_can_take_the_place_of_a_moved_one(lists: Lists) -> None:
    lists.up("## API\n- [ ] Test\n## Web\n")
    assert lists.up("## API\n## Web\n- [ ] Test\n") == {"updated": 1}
    both = "## API\n- [ ] Test\n## Web\n- [ ] Test\n"
    assert lists.up(both) == {"new": 1, "queued": 1}
    assert lists.work() == ["Test", "Test"]
    assert lists.up(both) == {"done": 2}


def test_a_restricted_key_adds_tasks_but_does_not_edit_them(lists: Lists) -> None:
    lists.store = lists.store.as_key(lists.store.issue_key(queues=["q"], effect_classes=["read"]).key)
    lists.up("- [ ] A\n")
    assert lists.up("- [ ] A\n  A note.\n- [ ] B\n") == {"queued": 1, "new": 1}
    assert "Only an admin key can update it" in lists.warnings[0]


def test_an_interrupted_run_is_completed(lists: Lists, monkeypatch: pytest.MonkeyPatch) -> None:
    lists.up("- [ ] A id=a\n- [ ] B id=b\n")
    edited = "- [ ] A id=a after=c\n- [ ] B id=b after=a\n- [ ] C id=c\n"
    enqueue = Tessera.enqueue

    def enqueue_one(store: Tessera, request: Any) -> None:
        enqueue(store, request)
        raise Unavailable("the store has gone")

    with monkeypatch.context() as patch:
        patch.setattr(Tessera, "enqueue", enqueue_one)
        for _ in range(2):
            with pytest.raises(Unavailable):
                lists.up(edited)
    assert lists.up(edited) == {"queued": 2, "replaced": 1}
    assert lists.work() == list("CAB")


def test_requeued_and_removed_tasks_count_as_done(lists: Lists) -> None:
    text = "- [ ] A id=a\n"
    lists.up(text)
    lists.work(ok=False)
    assert lists.up(text) == {"failed": 1}
    lists.store.requeue(lists.warnings[0].split()[-1])
    assert (lists.up(text), lists.warnings) == ({"queued": 1}, [])
    lists.store.set_retention("tasks", "q", 0)
    lists.store.remove_expired()
    assert lists.up(text) == {"queued": 1}
    lists.work()
    assert lists.up(text) == {"done": 1}
    lists.store.remove_expired()
    assert lists.store.tasks("q").tasks == []
    assert lists.up(text + "- [ ] B after=a\n") == {"done": 1, "new": 1}
    assert lists.work() == ["B"]


def test_tasks_of_earlier_releases_do_not_run_again(lists: Lists) -> None:
    """Those made one task of equal items under different headings, so only one of them is done."""
    for task_id, text in (
        ("do-9d6322c1f4d9", "Login"),
        ("do-9397ffdad8db", "Test it\n\nIt is a part of: Login"),
    ):
        lists.store.enqueue(queue="q", kind="task", task_id=task_id, brief={"do": text})
    lists.work()
    assert lists.up("- [ ] Login\n- [ ] Login\n") == {"done": 2}
    assert lists.up("- [ ] Login alone=port:80 effect=public\n  - [ ] Test it\n") == {"done": 2}
    assert lists.up("# A\n- [ ] Login\n  A note.\n  - [ ] Test it\n# B\n- [ ] Login\n") == {
        "done": 2,
        "new": 1,
    }


@pytest.mark.costly
def test_joins_survive_progress(lists: Lists) -> None:
    """Ticking an item regroups the joins, which is no reason to replace the tasks that wait for them."""
    plan = phases(102)
    storing.store(lists.store, plan, tasks.of(plan, "q"), "q")
    assert lists.work(1) == ["Step 0"]
    plan = phases(102)
    plan.items[1].skipped = "done"
    assert storing.store(lists.store, plan, tasks.of(plan, "q"), "q").totals == {storing.Status.QUEUED: 203}
    titles = lists.work()
    assert [title for title in titles if title != "(join)"] == [f"Step {n % 102}" for n in range(1, 204)]
    assert titles.count("(join)") == 3
