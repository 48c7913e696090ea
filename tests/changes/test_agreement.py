"""The web UI, the commands, a lead's tools and dependent tasks agree about every state of a change."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from rich.console import Console

import tessera
from tessera import Tessera
from tessera.changes import cards, steering
from tessera.changes.change import Ending, Work
from tessera.changes.events import Accepted, Merged, Stopped, Submitted
from tessera.changes.lookups import facts_of
from tessera.changes.state import FINAL_STAGES, FINISHED, Stage, State, Status, state_of
from tessera.changes.stored import Awaited, Landed
from tessera.cli.common.text_layout import VIEWS
from tessera.cli.monitoring import top_screen
from tessera.cli.monitoring.dashboard import Dashboard, read_dashboard
from tessera.cli.monitoring.job_rows import stage_word
from tessera.landing.dependencies.task_status import is_success, of_queue
from tessera.landing.merging import branch_check
from tessera.models import TaskRef
from tessera.repository import blockers
from tessera.team.lead.blocking_delegation import Delegation
from tests.changes.board_queries import read
from tests.cli.conftest import Cli
from tests.support.team.reports import report_lines
from tests.support.team_store import SampleTeam, fill

QUEUE = "shop"
TASK = f"{QUEUE}-1"
SETUP: dict[str, Any] = {"purpose": "problem", "subject": {"kind": "setup"}}


def answer(team: SampleTeam, task_id: str) -> None:
    (asked,) = team.store.questions(task_id, open=True).questions
    team.store.answer(asked.question_id, {"commit": asked.subject["commit"], "decision": "approve"})


# Each gets the id of the change's newest task.
EVENTS: dict[str, Callable[[SampleTeam, str], object]] = {
    "start": SampleTeam.start,
    "ask": lambda team, task: team.ask(task, "Which one?"),
    "block": lambda team, task: (team.store.ask(task, 1, "No disk", **SETUP), team.store.release(task, 1)),
    "fail": lambda team, task: team.fail(task, "It broke."),
    "cancel": lambda team, task: team.store.cancel(task, "No."),
    "dismiss": lambda team, task: team.store.dismiss_tasks([task]),
    "retry": lambda team, task: steering.retry(team.store, TASK, "", "ann"),
    "redo": lambda team, task: steering.redo(team.store, TASK, "Try harder.", "ann"),
    "withdraw": lambda team, task: steering.stop(team.store, task, Ending.WITHDRAWN, "Closed."),
    "drop": lambda team, task: steering.stop(team.store, task, Ending.DROPPED, "Another was picked."),
    "answer-only": SampleTeam.answer_only,
    "keep": lambda team, task: team.report(task, Submitted(Work("b", "abcd"), lands=False), {}),
    "change-nothing": SampleTeam.change_nothing,
    "hand-on": SampleTeam.hand_on,
    "take": SampleTeam.take,
    "finish": SampleTeam.finish,
    "await-reviewer": lambda team, task: team.finish(task, awaits_reviewer=True),
    "land": SampleTeam.land,
    "merge": lambda team, task: team.report(task, Merged(Landed("abcd", "main", "b"))),
    "send-back": lambda team, task: team.send_back(task, "It conflicts."),
    "await-review": SampleTeam.ask_for_review,
    "approve": answer,
    "reject": lambda team, task: team.reject(task, "No."),
    "await-acceptance": SampleTeam.ask_for_acceptance,
    "publish": lambda team, task: team.publish(task, Awaited.REVIEW),
    "await-ci": lambda team, task: team.publish(task, Awaited.CI),
    "accept": lambda team, task: team.report(task, Accepted("maintainer")),
    "refuse": lambda team, task: team.report(task, Stopped(Ending.REJECTED, "Not needed.")),
}
# The events, the board's column, the status, and the exit code of `tessera up`.
STATES = [
    ("", "queued", "to do", 1),
    ("start", "working", "to do", 1),
    ("start ask", "needs-you", "waiting", 1),
    ("start block", "blocked", "blocked", 1),
    ("start fail", "failed", "failed", 1),
    ("start fail dismiss", "cancelled", "dismissed", 0),
    ("start fail withdraw", "cancelled", "cancelled", 0),
    ("start fail retry", "queued", "to do", 1),
    ("start fail redo start land", "landed", "landed", 0),
    ("start fail redo start change-nothing", "unchanged", "finished without changes", 0),
    ("cancel", "cancelled", "cancelled", 0),
    ("cancel redo", "queued", "to do", 1),
    ("start answer-only", "unchanged", "finished without changes", 0),
    ("start keep", "returned", "left on its branch", 0),
    ("start hand-on", "queued", "to do", 1),
    ("start await-acceptance", "needs-you", "waiting", 1),
    ("start await-reviewer", "in-review", "to do", 1),
    ("start await-review", "needs-you", "waiting", 1),
    ("start await-review approve", "queued", "to do", 1),
    ("start await-review approve take", "checking", "to do", 1),
    ("start await-review reject", "rejected", "rejected", 1),
    ("start await-review cancel", "cancelled", "cancelled", 0),
    ("start await-review drop", "cancelled", "cancelled", 0),
    ("start await-review redo", "queued", "to do", 1),
    ("start publish", "needs-you", "waiting", 1),
    ("start await-ci", "checking", "waiting", 1),
    ("start finish", "checking", "to do", 1),
    ("start finish accept", "unchanged", "finished without changes", 0),
    ("start finish refuse", "rejected", "rejected", 1),
    ("start finish fail", "failed", "failed", 1),
    ("start finish fail retry", "queued", "to do", 1),
    ("start finish fail retry take merge", "landed", "landed", 0),
    ("start finish cancel", "cancelled", "cancelled", 0),
    ("start send-back", "queued", "to do", 1),
    ("start send-back start finish fail", "failed", "failed", 1),
    ("start send-back start land", "landed", "landed", 0),
    ("start land", "landed", "landed", 0),
]


@pytest.fixture
def cli(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Cli:
    monkeypatch.chdir(tmp_path)
    return Cli(str(tmp_path / "store.db"))


@pytest.fixture
def store(cli: Cli) -> Iterator[Tessera]:
    with tessera.open(cli.env["TESSERA_STORE"]) as store:
        yield store


def test_every_state_is_covered() -> None:
    """Reports omit replaced changes."""
    assert {row[1] for row in STATES} == set(Stage)
    from_git = {Status.MISSING, Status.UNKNOWN}  # see `team/supervisor/test_target_check.py`
    assert {row[2] for row in STATES} == set(Status) - from_git - {Status.REPLACED}


@pytest.mark.costly
@pytest.mark.parametrize(("events", "stage", "status", "code"), STATES)
def test_all_views_agree(cli: Cli, store: Tessera, events: str, stage: str, status: str, code: int) -> None:
    team = SampleTeam(store, QUEUE)
    team.add("Fix it")
    for event in events.split():
        EVENTS[event](team, store.code_change(TASK).task.task_id)

    board = read(store, cards.board, cards.AskBoard(1))
    tasks = of_queue(store, QUEUE)
    assert {name: count for name, count in board.counts.items() if count} == {stage: 1}
    assert report_lines(store, QUEUE)[-1].startswith(f"{QUEUE}: 1 {status}")
    dashboard = read_dashboard(store)
    for view in (VIEWS[Dashboard](dashboard), dashboard.plain()):
        headline, totals, *_ = view.plain().splitlines()
        assert f"{int(stage == 'failed')} failed" in headline
        assert totals == f"{QUEUE}: 1 {status}"
    assert is_success(tasks, [TASK], "") is (code == 0)
    (job,) = store.team_jobs(TASK).jobs
    assert [(each.task_id, each.stage) for each in job.tasks] == [
        (TASK, "done" if "answer-only" in events else stage)
    ]
    assert stage_word(stage) in cli("tasks", "show", TASK).stdout.splitlines()[0]
    cli("tasks", "wait", TASK, "--timeout", "0", code=0 if status in FINISHED else 1)

    (card,) = board.cards[Stage(stage)]
    (task,) = tasks
    reported = read_dashboard(store, with_report=True)
    assert bool(task.state.need) is bool(reported.status.attention or reported.reviews)
    assert replace(card.position.state, question=None) == replace(task.state, question=None)
    assert (card.position.ask and card.position.ask.question_id) == (
        task.state.question and task.state.question.question_id
    )
    assert_lead_agrees(store, task.state)
    dependent = store.task(store.enqueue(queue=QUEUE, kind="code", brief={}, needs=[card.last_id]))
    assert (dependent.state == "ready") is (status in FINISHED)


def assert_lead_agrees(store: Tessera, state: State) -> None:
    found = store.code_change(TASK)
    progress = Delegation(store, [QUEUE], is_running=True).progress(TASK)
    assert state_of(found.change, facts_of(store, found)) == state
    assert progress.finished is (state.stage in FINAL_STAGES)
    assert bool(progress.user_action) is (state.question is not None)
    if progress.finished:
        assert progress.status == state.status


def test_a_rejection_fails_only_the_run_in_which_it_happens(store: Tessera) -> None:
    team = SampleTeam(store, QUEUE)
    EVENTS["refuse"](team, team.finish(team.start(team.add("Fix it"))))

    assert is_success(of_queue(store, QUEUE), [TASK], since="9999")
    assert read_dashboard(store).headline.startswith("0 running, 0 queued, 0 failed")
    assert "Rejected (1)" in report_lines(store, QUEUE)


@pytest.mark.parametrize(
    ("events", "status"),
    [
        ("change-nothing", "finished without changes"),
        ("cancel", "cancelled"),
        ("finish refuse", "rejected"),
        ("fail dismiss", "dismissed"),
    ],
)
def test_a_change_stays_landed_whatever_becomes_of_its_follow_up(
    cli: Cli, store: Tessera, events: str, status: str
) -> None:
    team = SampleTeam(store, QUEUE)
    team.land(team.start(team.add("Fix it")))
    redone = cli("retry", TASK, "-m", "Try harder.")
    follow_up = redone.stdout.strip()
    for event in ("start", *events.split()):
        EVENTS[event](team, follow_up)

    found = read(store, cards.details, TaskRef(TASK))
    assert (found.card.position.stage, found.card.followed_by) == ("landed", follow_up)
    assert (found.card.landed.into, found.work.diff.file_count) == ("main", 2)
    assert read(store, cards.details, TaskRef(follow_up)).card.follows == TASK
    assert report_lines(store, QUEUE)[-1].startswith(f"{QUEUE}: 1 landed, 1 {status}")
    assert f"follow-up of {TASK}" in redone.stderr
    assert follow_up in cli("tasks", "show", TASK).stdout
    cli("tasks", "wait", TASK)
    assert Delegation(store, [QUEUE], is_running=True).progress(TASK).status == status  # of what it has asked


def test_a_dependent_of_unlanded_work_and_the_poller_are_not_counted_as_queued(store: Tessera) -> None:
    team = SampleTeam(store, QUEUE)
    team.ask_for_review(team.start(team.add("First")))
    team.add("Second", [TASK])
    store.define_queue(f"{QUEUE}.forge")
    store.enqueue(queue=f"{QUEUE}.forge", kind="poll", brief={})
    headline = read_dashboard(store).headline
    assert headline.startswith("0 running, 0 queued, 2 waiting, 0 failed")
    assert headline.endswith(": 2 waiting")


def test_the_merge_workers_claims_are_not_shown_as_attempts(cli: Cli, store: Tessera) -> None:
    team = SampleTeam(store, QUEUE)
    team.hand_on(team.start(team.send_back(team.start(team.add("Fix it")), "It conflicts.")))
    for _ in range(3):
        store.release(TASK, team.take(TASK))

    shown = " ".join(cli("tasks", "show", TASK).stdout.split())
    assert "tried 2 rounds" in shown.replace(":", "")
    assert "attempt" not in shown
    labels = [line[22:37].strip() for line in cli("logs", TASK, "--no-transcript").stdout.splitlines()]
    wanted = ["started", "agent done", "landing started"]
    assert [each for each in labels if each in (*wanted, "sent back")] == [*wanted, "sent back", *wanted]


def test_status_and_top_fit_80_columns(store: Tessera, monkeypatch: pytest.MonkeyPatch) -> None:
    fill(store)
    monkeypatch.setenv("COLUMNS", "80")
    dashboard = read_dashboard(store)
    console = Console(width=80)
    with mock.patch("sys.stdout"), console.capture() as top:
        status = VIEWS[Dashboard](dashboard).plain()
        console.print(top_screen.body(dashboard, "", 80)[0])
    assert max(map(len, status.splitlines())) <= 80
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
