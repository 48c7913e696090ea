"""Several agents attempt one change, and exactly the one that the user picks lands."""

import re
from unittest import mock

import pytest

from tessera.changes.assignments import Assignment, Merge, with_assignment
from tessera.changes.change import Ending
from tessera.changes.problems import Kind
from tessera.landing.merging import destinations
from tessera.landing.merging.destinations import Destination
from tessera.repository.blockers import Blocked
from tests.support.team.agent_dialogue import prompts
from tests.support.team.landings import files, finish, land
from tests.support.team.started_team import ASKS, SCRIPTED, question_id
from tests.support.waiting import until

pytestmark = pytest.mark.costly

LANDING = {"check": "test ! -e broken", "strategy": "squash", "gates": True}
OWN_FILE = "sh n=${TESSERA_TASK_ID##*-}; echo $n > export-$n"


def attempt(lead, *steps, agents=("scripted", "scripted"), **arguments):
    text = "\n".join(["Add the export", *steps])
    response = lead.call("delegate", text=text, worktree="change", attempts=agents, **arguments)
    found = re.search(r"elegated as (.+)\.", response)
    assert found, response
    return found[1].split(", ")


def ready(lead, *steps, **arguments):
    task_ids = attempt(lead, *(steps or [OWN_FILE]), **arguments)
    for task_id in task_ids:
        lead.until(task_id, ASKS)
    return task_ids


def is_dropped(project, task_id):
    return project.store.code_change(task_id).change.ending is Ending.DROPPED


def approve(project, asked):
    project.store.answer(asked.question_id, {"commit": asked.subject["commit"], "decision": "approve"})


def exports(project, branch="main"):
    return [name for name in project.files(branch) if name.startswith("export")]


@pytest.fixture
def lead(team):
    team.set_up({**SCRIPTED, "count": 3}, landing=LANDING)
    return team.lead()


def test_the_user_compares_the_attempts_and_picks_one(team, project, lead):
    first, second = attempt(lead, OWN_FILE, "say Exports rows.")
    assert attempt(lead, OWN_FILE, "say Exports rows.") == [first, second]
    dependent = lead.change("sh cat export-2 > used", title="Use the export", needs=[first, second])
    follower = lead.change("sh cat export-2 > followed", title="Follow the export", needs=[first])
    assert "> +1\n" in lead.until(first, ASKS)
    asked = question_id(lead.until(second, ASKS))

    status = lead.call("status")
    for number, task_id in enumerate((first, second), 1):
        report = status.partition(f"{task_id} | Add the export | is ready to be picked:")[2].split("\n\n")[0]
        assert f"\n> Attempt: {number} of 2" in report
        for fact in (
            "(1 file, +1 -0",
            f"Author: scripted#{task_id[-4:]}",
            "`test ! -e broken` passed",
            "Exports rows.",
            "$0.25",
        ):
            assert fact in report
        assert f"tessera try {task_id}" in report
    assert "forbidden" in lead.call("answer", question_id=asked, answer={"decision": "approve"})
    assert exports(project) == []

    project.run("answer", second, "approve")

    assert "It has landed in main" in lead.result(second)
    dropped = lead.until(first, "was dropped")
    assert exports(project) == ["export-2"]
    assert exports(project, re.search(r"on the branch (\S+):", dropped)[1]) == ["export-1"]
    assert all("It has landed" in lead.result(each) for each in (dependent, follower))
    assert second in lead.error("tell", task_id=first, text="Try harder")

    lead.call("tell", task_id=second, text="write more more")
    follow_up = lead.until(second, ASKS)
    assert "Attempt:" not in follow_up
    approve(project, project.store.question(question_id(follow_up)))
    until(lambda: "more" in project.files(), 60)


def test_one_lands_if_all_are_approved_at_once_and_no_retry_lands_another(team, project, lead):
    task_ids = ready(lead, agents=["scripted"] * 3)
    lead.kill()
    team.end_supervisor()
    for asked in project.store.questions(open=True).questions:
        approve(project, asked)

    project.run("team", "claude", "--yes")

    until(lambda: sum(is_dropped(project, each) for each in task_ids) == 2, 60)
    assert len(exports(project)) == 1
    loser = next(each for each in task_ids if is_dropped(project, each))
    project.git("reset", "--quiet", "--keep", "main~")
    for options in ([], ["-m", "Again"]):
        assert "picked another attempt" in project.run("retry", loser, *options, code=1)
    assert not project.store.code_changes(unfinished=True).changes
    assert exports(project) == []


def test_a_pick_stops_a_rival_that_is_at_work_and_it_cannot_be_retried(team, project, lead):
    first, second = attempt(lead, OWN_FILE, "sh test -e export-1 || sleep 600")
    lead.until(first, ASKS)

    project.run("answer", first, "approve")

    lead.until(second, "was dropped")
    assert "picked another attempt" in project.run("retry", second, code=1)
    assert project.store.code_change(second).task_ids == [second]


def test_the_others_wait_while_the_picked_one_cannot_land(team, project, lead):
    first, second = ready(lead)
    project.write("export-1", "The user's.")
    project.run("answer", first, "approve")
    lead.until(first, "is blocked")
    assert ASKS in lead.call("status", task_id=second)

    lead.call("tell", task_id=second, text="write export-2 better")
    revised = lead.until(second, r"\+better")
    assert "Attempt: 2 of 2" in revised
    approve(project, project.store.question(question_id(revised)))

    lead.until(first, "was dropped")
    assert exports(project) == ["export-2"]
    assert (project.path / "export-1").read_text() == "The user's.\n"


def test_the_attempt_that_was_approved_last_lands(project, lead):
    first, second = ready(lead)
    store = project.store
    queue = store.task(first).queue
    store.pause_queue(queue)
    for task_id in (first, second):
        approve(project, store.questions(task_id, open=True).questions[0])
    store.resume_queue(queue)

    lead.until(first, "was dropped")
    assert exports(project) == ["export-2"]


def test_attempts_that_cannot_compete_are_refused(project, lead):
    def error(**arguments):
        return lead.error("delegate", text="Export", **{"worktree": "change", **arguments})

    assert "2 to 5 agents" in error(attempts=["scripted"])
    assert "2 to 5 agents" in error(attempts=["scripted"] * 6)
    assert "only changes" in error(attempts=["scripted"] * 2, worktree="read")
    assert "List every agent" in error(attempts=["scripted"] * 2, to="scripted")
    assert "no agent of that name" in error(attempts=["scripted", "other"])
    assert project.store.sent_tasks().tasks == []


def test_the_job_shows_the_attempts_side_by_side(team, project, lead):
    first, second = ready(lead, OWN_FILE, "say Exports <rows>.", agents=["scripted", "scripted:small"])

    page = team.web_ui().http.get(f"/admin/tasks/{first}/workflow").text
    table = page.partition('class="attempts"')[2].partition("</table>")[0]

    for fact in ("Exports &lt;rows&gt;.", "</code> passed", "<summary>1 file", "0.25", ">Approve<"):
        assert table.count(fact) == 2
    assert f"tessera try {second}" in table
    assert project.run("show", first).count("1 file, +1 -0, check passed") == 2
    assert f"Author: scripted#{second[-4:]} (small)" in lead.call("status")


def test_an_attempt_hears_of_no_rival_and_a_dependent_outlasts_one_that_fails(team, project, lead):
    other = lead.change("await go", "write other other", title="Unrelated work")
    first, second = attempt(lead, f"sh echo x > {team.sessions}/$TESSERA_TASK_ID", "await go", OWN_FILE)
    dependent = lead.change("sh cat export-2 > used", title="Use it", needs=[first])
    until(lambda: all((team.sessions / each).exists() for each in (first, second)), 60)
    lead.call("cancel", task_id=first)
    (team.sessions / "go").touch()

    lead.until(second, ASKS)
    assert "waits for" in lead.call("status", task_id=dependent)
    project.run("answer", second, "approve")

    assert "It has landed" in lead.result(dependent)
    assert "- Add the export" not in prompts(project, second)[0]
    assert "- Unrelated work" in prompts(project, second)[0]
    assert "It has landed" in lead.result(other)


def approved_rivals(project, **branches):
    """Finish two attempts that need no further approval."""
    branches = branches or {"a": {"a.txt": "text"}, "b": {"b.txt": "text"}}
    brief = with_assignment({}, Assignment(merge=Merge("main", attempts=("a", "b"))))
    finish(project, branches, briefs=dict.fromkeys(branches, brief))


def test_rivals_in_one_batch_do_not_both_land(project, workers):
    approved_rivals(project)

    land(project)

    (loser,) = (name for name in "ab" if is_dropped(project, name))  # either can reach the batch first
    assert files(project) == {"a.txt", "b.txt"} - {f"{loser}.txt"}


def test_an_attempt_that_has_landed_wins_before_it_can_report_that(project, workers, monkeypatch):
    def interrupted(*arguments):
        advance(*arguments)
        raise Blocked(Kind.SETUP, "The lander has stopped.")

    approved_rivals(project)
    advance = Destination.advance
    with monkeypatch.context() as patch:
        patch.setattr(Destination, "advance", interrupted)
        workers.land()

    assert (project.store.task("a").state, is_dropped(project, "b")) == ("ready", True)
    assert "landed: Do a" in workers.land()
    assert files(project) == {"a.txt"}


@pytest.mark.parametrize(("owner", "step"), [(destinations, "announce_move"), (Destination, "advance")])
def test_only_one_of_two_concurrent_landers_tries_to_move_the_target(
    project, workers, monkeypatch, owner, step
):
    """Uncommitted files, unlike a branch, would accept both moves."""
    approved_rivals(project)
    moves = mock.create_autospec(Destination.advance, side_effect=Destination.advance)
    monkeypatch.setattr(Destination, "advance", moves)
    original = getattr(owner, step)

    def interleaved(*arguments):
        monkeypatch.setattr(owner, step, original)
        workers.land()
        return original(*arguments)

    monkeypatch.setattr(owner, step, interleaved)

    workers.land()
    workers.land()

    (loser,) = (name for name in "ab" if is_dropped(project, name))
    assert (files(project), moves.call_count) == ({"a.txt", "b.txt"} - {f"{loser}.txt"}, 1)


@pytest.mark.parametrize("place", [{"branch": "export"}, {"uncommitted": True}])
def test_attempts_compete_for_any_destination(team, project, lead, place):
    ready(lead, **place)

    for asked in project.store.questions(open=True).questions:
        approve(project, asked)

    until(lambda: not project.store.code_changes(unfinished=True).changes, 60)
    found = exports(project, "export") if "branch" in place else list(project.path.glob("export-*"))
    assert (len(found), exports(project)) == (1, [])


def test_rivals_do_not_wait_for_each_others_repairs(project, workers):
    approved_rivals(project, a={"shared": "a"}, b={"shared": "b"})
    project.commit("shared", "The user's.")

    assert workers.land().count("sent back to an agent") == 2
