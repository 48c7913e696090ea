"""Of several competing attempts, the one that was approved last lands, and never two."""

import pytest

from tessera.changes.assignments import Assignment, Merge, with_assignment
from tessera.changes.change import Ending
from tessera.changes.events import SentBack, Stopped
from tessera.errors import InvalidState
from tests.queue.changes.conftest import on_every_engine, on_sqlite

pytestmark = pytest.mark.costly
BRIEF = with_assignment({}, Assignment(merge=Merge("", attempts=("a", "b", "c"))))


def ask(team, lease):
    """Park an attempt with the question about its review."""
    schema = {"type": "object"}
    team.store.park(lease.task_id, lease.fencing_token, "Review", input_schema=schema, purpose="review")


def approve(team, task_id):
    team.world.pass_seconds(0.1)
    question = team.store.questions(task_id).questions[-1]
    team.store.answer(question.question_id, {"decision": "approve"})


def pick(team, lease):
    return team.store.pick_attempt(lease.task_id, lease.fencing_token).change_id


@pytest.fixture
def contest(team):
    """The attempts `a` and `b`, which wait for a review, and `c`, whose agent has failed."""
    ask(team, team.landing("a", brief=BRIEF))
    ask(team, team.landing("b", brief=BRIEF))
    team.dead(task_id="c", brief=BRIEF)
    return team


@on_every_engine
def test_the_last_approval_wins_until_the_pick_is_final(contest):
    approve(contest, "a")
    first = contest.claim_landing()
    approve(contest, "b")
    second = contest.claim_landing()
    assert pick(contest, first) == "b"
    ask(contest, first)
    assert pick(contest, second) == "b"
    with pytest.raises(InvalidState, match="too late to pick this attempt, because b is landing"):
        approve(contest, "a")
    with pytest.raises(InvalidState, match="too late"):
        contest.store.resume("a", {"decision": "approve"})

    contest.land(second)
    endings = [(found.task.state, found.change.ending) for found in contest.store.code_changes()]
    assert endings == [("cancelled", Ending.DROPPED), ("done", Ending.LANDED), ("dead", Ending.DROPPED)]
    with pytest.raises(InvalidState, match="too late"):
        approve(contest, "a")
    result = contest.store.requeue_tasks(["a", "c"])
    assert not result.requeued
    assert all("picked another attempt" in reason for reason in result.passed_over.values())


@on_sqlite
@pytest.mark.parametrize("obstacle", ["sent back", "question", "cancelled"])
def test_another_attempt_can_be_picked_if_the_first_cannot_land(contest, obstacle):
    approve(contest, "a")
    lease = contest.claim_landing()
    assert pick(contest, lease) == "a"
    if obstacle == "sent back":
        contest.report(lease, SentBack("it conflicts"))
    elif obstacle == "question":
        contest.store.park("a", lease.fencing_token, "Your files are in the way.")
    else:
        contest.store.cancel("a", "no")
    approve(contest, "b")
    assert pick(contest, contest.claim_landing()) == "b"


@on_sqlite
def test_a_pick_outlasts_a_crash(contest):
    approve(contest, "a")
    pick(contest, contest.claim_landing())
    contest.world.pass_seconds(11)
    contest.store.reap()
    with pytest.raises(InvalidState, match="too late"):
        approve(contest, "b")


@on_every_engine
def test_dependents_get_the_attempt_that_lands(contest):
    store = contest.store
    needed = {"on-loser": ["b"], "on-failure": ["c"], "on-all": ["a", "b", "c"], "cancelled": ["b"]}
    for task_id, attempts in needed.items():
        contest.enqueue(task_id=task_id, needs=attempts)
    store.cancel("cancelled", "later")
    store.claim("q", "w")  # on D1, this parks the tasks that need the failed attempt
    approve(contest, "a")
    contest.land(contest.claim_landing())
    contest.enqueue(task_id="later", needs=["b"])
    contest.retry("cancelled")
    leases = store.claim_batch("q", "w", 10)
    assert [[each.task_id for each in lease.dependencies] for lease in leases] == [["a"]] * 5


@on_sqlite
def test_a_rejected_attempt_leaves_its_dependents_to_a_rival(contest):
    contest.enqueue(task_id="d", needs=["a"])
    contest.store.advance_code_change("a", Stopped(Ending.REJECTED, "no"))
    task = contest.store.task("d")
    assert (task.wait_reason, task.depends_on) == ("dependencies", ["b"])


@on_sqlite
def test_an_attempt_cannot_drop_a_task_by_naming_it(team):
    team.enqueue(task_id="b", delay_seconds=600)
    team.enqueue(team.queue("other", coding_agents=True), task_id="c", brief=BRIEF)
    team.land(team.landing("a", brief=BRIEF))
    assert (team.state("b"), team.state("c")) == ("ready", "ready")
