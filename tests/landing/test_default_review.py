"""A lead's change is reviewed, and an untested change waits, unless the user has said otherwise."""

import re

import pytest

from tessera.changes.stored import Checkpoint
from tessera.landing.review import unchecked
from tessera.repository.config import Agents, Forge, Landing, PullRequests
from tessera.team.agents import review_setup
from tests.support.long_runs import costly_after
from tests.support.team.project import AGENT
from tests.support.team.scripted_reviewer import APPROVE, Reviewer
from tests.support.team.started_team import SCRIPTED

ON = {"by_default": True}
BLOCKS = [
    Agents(command="lint"),
    Agents("opencode"),
    Agents("claude"),
    Agents("claude", model="big"),
    Agents("codex"),
]


def program(team, name, script):
    """Return the block of an agent program that runs a shell script."""
    path = team.sessions / name
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return {"program": str(path), "name": name}


def change(lead, **arguments):
    """Delegate a change. A reviewer finds the same steps in its prompt, and so approves."""
    return lead.result(lead.change("write a a", "verdict approve", **{"to": "author"} | arguments))


@pytest.mark.costly
@pytest.mark.parametrize(
    ("other", "reviewer"), [(f"exec {AGENT}", "other"), ("echo 'Not logged in' >&2; exit 1", "author")]
)
def test_another_program_reviews_unless_it_cannot(team, other, reviewer):
    team.set_up(program(team, "author", f"exec {AGENT}"), program(team, "other", other), review=ON)

    assert f"Approved by {reviewer}, reviewer agent." in change(team.lead())


@pytest.mark.costly
def test_a_reviewed_change_to_comments_needs_no_question(team, project):
    project.commit("a.py", "A = 1")
    team.set_up(program(team, "author", f"exec {AGENT}"), review=ON, landing={"gates": True})
    lead = team.lead()

    assert "It has landed" in lead.result(lead.change("sh echo '# MIT licence' >> a.py", "verdict approve"))


@pytest.mark.costly
def test_a_team_of_many_programs_lands_changes(team):
    team.set_up(*(program(team, name, f"exec {AGENT}") for name in ("author", *"abcde")), review=ON)

    assert "Approved by a, reviewer agent." in change(team.lead())


@pytest.mark.costly
def test_a_single_program_reviews_in_a_fresh_conversation_unless_the_user_declines(team):
    shown = team.set_up(program(team, "author", f"exec {AGENT}"), review=ON)
    lead = team.lead()
    log = team.sessions / "log"

    reviewed = lead.result(lead.change(f"log {log}", "write b b", "verdict approve"))

    assert re.search("review: +every change, by author in a fresh conversation", shown)
    assert "Approved by author, reviewer agent." in reviewed
    assert len(set(log.read_text().splitlines())) == 2
    assert "Not reviewed. It was delegated without a review." in change(lead, review="none")


@pytest.mark.costly
def test_turning_the_review_off_needs_consent(team, project):
    block = program(team, "author", f"exec {AGENT}")
    team.set_up(block, review=ON)
    project.write_config(block, review={"by_default": False})

    assert "Approved by author" in change(team.lead())


@pytest.mark.costly
def test_commands_have_no_reviewer(team):
    shown = team.set_up({"command": "echo a > a", "name": "author"}, review=ON)

    assert re.search("review: +by no agent, because only commands are set up", shown)
    assert "Not reviewed. The team has only commands" in change(team.lead())


@pytest.mark.parametrize(
    ("author", "keys", "expected"),
    [
        (Checkpoint("claude", "big"), ["CODEX_API_KEY"], [4, 1, 3]),
        (Checkpoint("claude"), [], [1, 2]),
        (Checkpoint("opencode"), [], [1]),
        (Checkpoint("lint"), ["ANTHROPIC_API_KEY"], [2, 1]),
    ],
)
def test_the_order_of_preference(tmp_path, author, keys, expected):
    environ = {"HOME": str(tmp_path), **dict.fromkeys(keys, "a-key")}

    assert review_setup.default_reviewers(BLOCKS, author, environ) == [BLOCKS[at] for at in expected]


@pytest.mark.parametrize("remedy", costly_after(1, ["approve", "true", "test -e a"]))
@pytest.mark.parametrize("has_reviewer", [False, True])
def test_without_a_check_a_change_waits_for_the_user(project, workers, cli, tmp_path, remedy, has_reviewer):
    reviewer = has_reviewer and Reviewer(workers, tmp_path, APPROVE)
    workers.task("a", "echo a > a")
    workers.drain(check=None)
    workers.drain(check=" ")

    (asked,) = project.store.questions(open=True).questions
    assert 'or to "true" if there are no tests' in asked.question
    assert "a" not in project.files()

    if remedy == "approve":
        assert "Nothing has tested this change" in cli.run("answer", "a")
        cli.run("answer", "a", "approve")
    workers.drain(check=None if remedy == "approve" else remedy)

    assert "a" in project.files()
    assert len(workers.prompts("a")) == 1
    assert not reviewer or len(reviewer.prompts) == 1
    assert project.store.questions(open=True).questions == []


@pytest.mark.costly
def test_a_leads_change_continues_once_the_user_states_that_there_are_no_tests(team):
    shown = team.set_up(SCRIPTED, landing={"check": ""})
    lead = team.lead()
    task_id = lead.change("write a a")

    assert re.search("check: +none, so you approve each change", shown)
    assert "Nothing has tested this change" in lead.until(task_id, "waits for the user's answer")
    team.set_up(SCRIPTED, landing={"check": "true"})

    assert "It is unchecked: Tessera ran no tests on it." in lead.result(task_id)


@pytest.mark.parametrize(
    ("merge", "ci", "is_missing"), [(True, True, False), (False, False, False), (True, False, True)]
)
def test_ci_or_a_person_on_the_forge_replaces_the_check(merge, ci, is_missing):
    forge = Forge("github", "https://github.com/a/b", pull_requests=PullRequests(merge=merge, ci=ci))

    assert unchecked.is_missing(Landing(), forge) == is_missing
