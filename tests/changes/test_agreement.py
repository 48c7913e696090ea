"""The web UI, the commands, a lead's tools and dependent tasks agree about every state of a change."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any
from unittest import mock

import pytest
from rich.console import Console

from tessera import Tessera
from tessera.changes import cards
from tessera.changes.chains import Status
from tessera.changes.lookups import chain_of, facts_of
from tessera.changes.sent_rounds import sent_state
from tessera.changes.state import FINAL_STAGES, Stage, State, state_of
from tessera.changes.stored import Accepted, Awaited, Refused
from tessera.cli.common.text_layout import VIEWS
from tessera.cli.monitoring import top_screen
from tessera.cli.monitoring.dashboard import Dashboard, read_dashboard
from tessera.landing.dependencies.task_status import is_success
from tessera.landing.lifecycle import resolution
from tessera.landing.merging import branch_check
from tessera.models import TaskRef
from tessera.repository import blockers
from tessera.repository.git.worktrees import name_of
from tessera.team.lead.blocking_delegation import Delegation
from tessera.team.supervisor import cleanup, report
from tests.changes.board_queries import read
from tests.support.team.reports import report_lines
from tests.support.team_store import SampleTeam, fill

QUEUE = "shop-issue"  # so that the task's id is that of an issue
TASK = f"{QUEUE}-1"
LANDING = f"land:{QUEUE}-1"
SETUP: dict[str, Any] = {"purpose": "problem", "subject": {"kind": "setup"}}
EVENTS: dict[str, Callable[[SampleTeam], object]] = {
    "start": lambda team: team.start(TASK),
    "ask": lambda team: team.ask(TASK, "Which one?"),
    "block": lambda team: (
        team.store.ask(TASK, 1, "No disk", **SETUP),
        team.store.release(TASK, 1),
    ),
    "fail": lambda team: team.fail(TASK, "It broke."),
    "cancel": lambda team: team.store.cancel(TASK, "No."),
    "dismiss": lambda team: team.store.dismiss_tasks([TASK]),
    "retry": lambda team: team.store.requeue(TASK),
    "close-issue": lambda team: team.store.note("Closed.", TASK, kind="issue_closed"),
    "change-nothing": lambda team: team.submit(TASK, {"answer": "", "branch": None}),
    "finish": lambda team: team.finish(TASK),
    "land": lambda team: team.land(TASK),
    "send-back": lambda team: team.send_back(TASK, "It conflicts."),
    "await-review": lambda team: team.ask_for_review(TASK),
    "await-acceptance": lambda team: team.ask_for_acceptance(TASK),
    "publish": lambda team: team.publish(TASK, Awaited.REVIEW),
    "await-ci": lambda team: team.publish(TASK, Awaited.CI),
    "accept": lambda team: team.submit(LANDING, Accepted("maintainer")),
    "refuse": lambda team: team.submit(LANDING, Refused("branch", "A long reason. " * 2_000)),
    "fail-landing": lambda team: team.fail(LANDING, "It broke."),
    "cancel-landing": lambda team: team.store.cancel(LANDING, "No."),
    "retry-landing": lambda team: team.store.requeue(LANDING),
    "redo": lambda team: team.store.enqueue(queue=QUEUE, kind="code", brief={}, task_id=f"again1:{TASK}"),
    "reject-review": lambda team: team.end_review(LANDING, Refused("branch", "No.")),
    "rework-nothing": lambda team: team.change_nothing(team.start(f"again1:{TASK}")),
    "land-rework": lambda team: team.land(team.start(f"again1:{TASK}")),
}
# The events, the board's column, the status, the state as a dependency, and the exit code.
STATES = [
    ("", "queued", "to do", "UNFINISHED", 1),
    ("start", "working", "to do", "UNFINISHED", 1),
    ("start ask", "needs-you", "waiting", "UNFINISHED", 1),
    ("start block", "blocked", "blocked", "UNFINISHED", 1),
    ("start fail", "failed", "failed", "FAILED", 1),
    ("start fail dismiss", "cancelled", "dismissed", "FAILED", 0),
    ("start fail close-issue", "cancelled", "cancelled", "FAILED", 0),
    ("start fail retry", "queued", "to do", "UNFINISHED", 1),
    ("start fail redo land-rework", "landed", "landed", "LANDED", 0),
    ("cancel", "cancelled", "cancelled", "FAILED", 0),
    ("cancel redo", "queued", "to do", "UNFINISHED", 1),
    ("start change-nothing", "unchanged", "finished without changes", "DONE", 0),
    ("start await-acceptance", "needs-you", "waiting", "LANDING", 1),
    ("start await-review", "needs-you", "waiting", "LANDING", 1),
    ("start publish", "needs-you", "waiting", "LANDING", 1),
    ("start await-ci", "checking", "waiting", "LANDING", 1),
    ("start finish", "checking", "to do", "LANDING", 1),
    ("start finish accept", "unchanged", "finished without changes", "DONE", 0),
    ("start finish refuse", "rejected", "rejected", "FAILED", 1),
    ("start await-review reject-review", "rejected", "rejected", "FAILED", 1),
    ("start await-review cancel-landing", "cancelled", "cancelled", "FAILED", 0),
    ("start finish refuse close-issue", "cancelled", "cancelled", "FAILED", 0),
    ("start finish fail-landing", "failed", "failed", "FAILED", 1),
    ("start finish fail-landing retry-landing", "checking", "to do", "LANDING", 1),
    ("start finish cancel-landing", "cancelled", "cancelled", "FAILED", 0),
    ("start send-back", "queued", "to do", "UNFINISHED", 1),
    ("start send-back land-rework", "landed", "landed", "LANDED", 0),
    ("start land", "landed", "landed", "LANDED", 0),
    ("start land redo", "queued", "to do", "UNFINISHED", 1),
    ("start land redo rework-nothing", "landed", "landed", "LANDED", 0),
    ("start fail redo rework-nothing", "unchanged", "finished without changes", "DONE", 0),
]


def figures(store: Tessera) -> str:
    """Return the overview page's figures in the words of `status`."""
    states = read(store, cards.board, cards.AskBoard(0)).states
    return f"{states['leased']} running, {states['ready']} queued, {states['dead']} failed"


def test_every_state_is_covered() -> None:
    """The summary omits replaced tasks. Only a workflow's calls are returned.

    The commands call both an agent's review and a check "landing".
    """
    assert {row[1] for row in STATES} == set(Stage) - {Stage.RETURNED, Stage.IN_REVIEW}
    from_git = {Status.MISSING, Status.UNKNOWN}  # see `team/supervisor/test_target_check.py`
    assert {row[2] for row in STATES} == set(Status) - from_git - {Status.REPLACED, Status.RETURNED}


@pytest.mark.costly
@pytest.mark.parametrize(("events", "stage", "status", "state", "code"), STATES)
def test_all_views_agree(store: Tessera, events: str, stage: str, status: str, state: str, code: int) -> None:
    team = SampleTeam(store, QUEUE)
    team.add("Fix it")
    for event in events.split():
        EVENTS[event](team)

    board = read(store, cards.board, cards.AskBoard(1))
    tasks = report.tasks_of(store, QUEUE)
    assert {name: count for name, count in board.counts.items() if count} == {stage: 1}
    assert report_lines(store, QUEUE)[-1].startswith(f"{QUEUE}: 1 {status}")
    dashboard = read_dashboard(store)
    for view in (VIEWS[Dashboard](dashboard), dashboard.plain()):
        headline, totals, *_ = view.plain().splitlines()
        assert headline.startswith(figures(store))
        assert totals == f"{QUEUE}: 1 {status}"
    assert is_success(tasks, [TASK], "") is (code == 0)
    assert resolution.resolve(store, TASK).state.name == state

    (card,) = board.cards[Stage(stage)]
    (task,) = tasks
    if "fail redo" not in events and "fail close-issue" not in events:  # these leave a task undismissed
        reported = read_dashboard(store, with_report=True)
        assert bool(task.state.need) is bool(reported.status.attention or reported.reviews)
    assert replace(card.position.state, question=None) == replace(task.state, question=None)
    assert (card.position.ask and card.position.ask.question_id) == (
        task.state.question and task.state.question.question_id
    )
    if "close-issue" not in events:  # a lead's task has no issue
        assert_lead_agrees(store, task.state)


def assert_lead_agrees(store: Tessera, state: State) -> None:
    chain = chain_of(store, TASK)
    progress = Delegation(store, [QUEUE], is_running=True).progress(TASK)
    assert state_of(chain, facts_of(store, chain)) == state
    assert progress.finished is (state.stage in FINAL_STAGES)
    assert bool(progress.user_action) is (state.question is not None)
    if progress.finished:
        assert progress.status == state.status
    if progress.finished and state.status is not Status.DISMISSED:  # a lead still learns of that failure
        assert sent_state(chain) == state.counted_as


def test_a_rejection_fails_only_the_run_in_which_it_happens(store: Tessera) -> None:
    team = SampleTeam(store, QUEUE)
    team.submit(team.finish(team.start(team.add("Fix it"))), Refused("branch", "Not needed."))

    assert is_success(report.tasks_of(store, QUEUE), [TASK], since="9999")
    assert figures(store) == "0 running, 0 queued, 0 failed"
    assert "Rejected (1)" in report_lines(store, QUEUE)


def test_a_follow_up_that_changes_nothing_keeps_the_commit_and_the_diff(store: Tessera) -> None:
    team = SampleTeam(store, QUEUE)
    team.land(team.start(team.add("Fix it")))
    before = Delegation(store, [QUEUE], is_running=True).progress(TASK)
    EVENTS["redo"](team)
    EVENTS["rework-nothing"](team)

    found = read(store, cards.details, TaskRef(TASK))
    after = Delegation(store, [QUEUE], is_running=True).progress(TASK)
    (task,) = report.tasks_of(store, QUEUE)
    assert found.work.diff.file_count == 2
    assert found.work.answer == after.answer == "Nothing needs to change."
    assert found.card.landed.landed == task.landed.landed == after.commit == before.commit
    assert resolution.resolve(store, TASK).landed == task.landed


@pytest.mark.parametrize("ending", ["cancelled", "rejected", "dismissed"])
def test_a_stopped_follow_up_leaves_the_change_landed(store: Tessera, ending: str) -> None:
    team = SampleTeam(store, QUEUE)
    team.land(team.start(team.add("Fix it")))
    again = team.start(str(EVENTS["redo"](team)))
    if ending == "cancelled":
        store.cancel(again, "No.")
    elif ending == "rejected":
        team.submit(team.finish(again, diff=""), Refused("branch", "No."))
    else:
        store.dismiss_tasks([team.fail(again, "It broke.")])

    found = read(store, cards.details, TaskRef(TASK))
    assert (found.card.position.stage, found.card.position.note) == ("landed", f"Its follow-up was {ending}")
    assert (found.card.landed.into, found.work.diff.file_count) == ("main", 2)
    assert report_lines(store, QUEUE)[-1].startswith(f"{QUEUE}: 1 landed")
    assert Delegation(store, [QUEUE], is_running=True).progress(TASK).status == ending  # of what it has asked

    repository = mock.Mock()
    repository.checkout.task_branches.return_value = [f"tessera/{name_of(again)}/1"]
    (task,) = report.tasks_of(store, QUEUE)
    cleanup.delete_landed(store, repository, [task])
    assert (task.status, repository.branches.delete.call_count) == (ending, 0)  # its branch is unmerged


def test_a_dependent_of_unlanded_work_and_the_poller_are_not_counted_as_ready(store: Tessera) -> None:
    team = SampleTeam(store, QUEUE)
    team.publish(team.start(team.add("First")), Awaited.REVIEW)
    team.add("Second", [TASK])
    store.define_queue(f"{QUEUE}.forge")
    store.enqueue(queue=f"{QUEUE}.forge", kind="poll", brief={})
    headline = read_dashboard(store).headline
    assert figures(store) == "0 running, 0 queued, 0 failed"
    assert headline.startswith(figures(store))
    assert headline.endswith(": 2 waiting")


def test_status_and_top_fit_80_columns(store: Tessera, monkeypatch: pytest.MonkeyPatch) -> None:
    fill(store)
    monkeypatch.setenv("COLUMNS", "80")
    dashboard = read_dashboard(store)
    console = Console(width=80)
    with mock.patch("sys.stdout"), console.capture() as top:
        status = VIEWS[Dashboard](dashboard).plain()
        console.print(top_screen.body(dashboard, "", 80)[0])
    assert max(map(len, status.splitlines())) <= 80
    assert status.startswith(figures(store))
    for screen in (status, top.get()):
        assert "#211 waiting for review: Paginate the invoice API" in screen


def test_only_a_persons_answer_counts_as_a_retry(store: Tessera) -> None:
    team = SampleTeam(store, QUEUE)
    team.start(team.add("Fix it"))

    def context() -> mock.Mock:
        return mock.Mock(store=store, handover=store.handover(TASK), lease=mock.Mock(task_id=TASK))

    problem = {"purpose": "problem", "subject": {"kind": "target-fails"}}
    store.ask(TASK, 1, "No disk", **problem)
    blockers.resolve(context())
    assert not branch_check.retried_at(context())
    store.answer(store.ask(TASK, 1, "No memory", **problem).question_id, "Retry.")
    assert branch_check.retried_at(context())
