"""The stages that the board derives from a store."""

from __future__ import annotations

import pytest

from tessera.changes import cards, loading
from tessera.changes.change import Ending, Work
from tessera.changes.events import Merged, SentBack, Stopped, Submitted
from tessera.changes.names import JOIN_KIND
from tessera.changes.stored import Landed
from tessera.core.names import CALL_KIND, LANDING_KIND
from tessera.landing.dependencies import task_status
from tessera.library import Tessera
from tessera.queue import dashboard_queries
from tessera.queue.models import TaskRef
from tessera.testing import World
from tests.changes.board_queries import read
from tests.monitoring.alerts.rules import poll_once
from tests.support.team_store import SampleTeam, fill


def stages(store: Tessera, queue: str | None = None) -> dict[str, list[str]]:
    """Return the titles of the cards by stage, without empty stages."""
    board = read(store, cards.board, cards.AskBoard(100, queue))
    return {stage: [card.title for card in found] for stage, found in board.cards.items() if found}


def test_the_board_agrees_with_the_summary_and_keeps_teams_apart(store: Tessera) -> None:
    fill(store)
    other = SampleTeam(store, "docs")
    other.answer_only(other.start(other.add("Look around\nChange nothing.")))

    summary = task_status.of_queue(store, "tasks")
    board = read(store, cards.board, cards.AskBoard(100, "tasks"))
    assert {card.task_id: card.last_id for found in board.cards.values() for card in found} == {
        task.change_id: task.task.task_id for task in summary
    }
    assert (board.counts["landed"], board.total, board.queues) == (8, 24, ["docs", "tasks"])
    assert stages(store, "docs") == {"unchanged": ["Look around"]}
    assert read(store, cards.board, cards.AskBoard(0)).total == 25
    found = read(store, cards.details, TaskRef(task_id="tasks-18"))
    assert (found.card.task_id, found.card.sent_back) == ("tasks-18", 1)


def test_a_dependent_is_blocked_until_the_work_has_landed(store: Tessera) -> None:
    """Its card names that work, also behind a join."""
    workers = SampleTeam(store, "tasks")
    first = workers.start(workers.add("First"))
    join = store.enqueue(queue="tasks", kind=JOIN_KIND, brief={}, depends_on=[first])
    workers.add("Direct", [first])
    joined = workers.add("Joined", [join])
    workers.finish(first)
    assert stages(store) == {"blocked": ["Direct", "Joined"], "checking": ["First"]}
    assert [each.title for each in read(store, cards.details, TaskRef(task_id=joined)).card.waits_for] == [
        "First"
    ]
    workers.report(first, Merged(Landed("5d1c0e7", "main", "first")))
    assert stages(store) == {"queued": ["Direct"], "blocked": ["Joined"], "landed": ["First"]}


def test_a_task_that_another_blocks_asks_no_question(store: Tessera, world: World) -> None:
    workers = SampleTeam(store, "tasks")
    cancelled = workers.add("Dropped")
    store.cancel(cancelled, "dropped")
    workers.block(workers.add("Blocked"), cancelled)
    asking = workers.ask(workers.start(workers.add("Asking")), "Which one?")

    poll_once(store, world.runtime())
    assert [alert.task_ids for alert in store.alerts().alerts] == [[asking]]
    parked = read(store, dashboard_queries.parked, dashboard_queries.AskParked())
    assert [task.task_id for task in parked.tasks] == [asking]
    assert stages(store) == {"blocked": ["Blocked"], "needs-you": ["Asking"], "cancelled": ["Dropped"]}


def test_the_merge_workers_problems_and_checkpoints_are_understood(store: Tessera) -> None:
    workers = SampleTeam(store, "tasks")
    task_id = workers.finish(workers.start(workers.add("In the way")))
    store.ask(task_id, 2, "a.txt has changes.", purpose="problem", subject={"kind": "checkout"})
    task_id = workers.finish(workers.start(workers.add("Refused")))
    workers.report(task_id, Stopped(Ending.REJECTED, "a person has refused it"))
    workers.finish(workers.start(workers.add("Odd")), review=["unknown"])
    workers.finish(workers.start(workers.add("Unread")), awaits_reviewer=True)
    expected = {
        "blocked": ["In the way"],
        "in-review": ["Unread"],
        "checking": ["Odd"],
        "rejected": ["Refused"],
    }
    assert stages(store) == expected


def test_a_truncated_board_says_so_and_has_whole_cards(
    store: Tessera, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(loading, "TASKS_MAX", 1)
    workers = SampleTeam(store, "tasks")
    again = workers.start(workers.send_back(workers.start(workers.add("Old")), "It conflicts."))
    for title in ("Forgotten", "Latest"):
        workers.land(workers.start(workers.add(title)))
    assert stages(store) == {"working": ["Old"], "landed": ["Latest"]}
    board = read(store, cards.board, cards.AskBoard(1))
    assert (board.is_complete, board.cards["working"][0].last_id) == (False, again)


def test_a_workflows_calls_and_landings_of_one_piece_of_work_share_a_card(store: Tessera) -> None:
    SampleTeam(store, "tasks")
    store.define_queue("tasks.landing")

    def run(queue: str, kind: str, task_id: str, brief: dict[str, object], event: object) -> None:
        store.enqueue(queue=queue, kind=kind, task_id=task_id, brief=brief)
        token = store.claim(queue, "w").fencing_token
        store.advance_code_change(task_id, event, fencing_token=token, output={"answer": "Done."})

    submitted = Submitted(Work("b", "abcd"), lands=False)
    run("tasks", CALL_KIND, "call", {"do": "Fix it"}, submitted)
    assert stages(store) == {"returned": ["Fix it"]}
    run("tasks.landing", LANDING_KIND, "first", {"task": "call"}, SentBack("It conflicts."))
    run(
        "tasks",
        CALL_KIND,
        "repair",
        {"not_landed": store.results("first")[0].output["not_landed"]},
        submitted,
    )
    run("tasks.landing", LANDING_KIND, "second", {"task": "repair"}, Merged(Landed("abcd", "main", "b")))

    assert stages(store) == {"landed": ["Fix it"]}
