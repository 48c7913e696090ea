"""The check runs while the reviewer agent works, and neither outlasts the other's objection."""

import pytest

from tests.support.team.landings import RecordedCheck, files, finish
from tests.support.team.scripted_reviewer import APPROVE, Reviewer, changes

pytestmark = pytest.mark.costly


def wait_for(file):
    return f"until test -e {file}; do sleep 0.05; done"


def test_the_check_runs_once_and_during_the_review(project, workers, tmp_path):
    check = RecordedCheck(tmp_path, f"touch {tmp_path}/checking; {wait_for(tmp_path / 'reviewed')}")
    Reviewer(workers, tmp_path, f"{wait_for(tmp_path / 'checking')}; {APPROVE}; touch {tmp_path}/reviewed")
    finish(project, {"one": {"one.txt": "text"}})

    assert "landed: Do one" in workers.land(check=check.command)

    assert (files(project), check.runs) == ({"one.txt"}, 1)


def test_a_failed_check_stops_the_reviewer_and_the_repair_is_reviewed(project, workers, tmp_path):
    reviewer = Reviewer(workers, tmp_path, f"touch {tmp_path}/reviewing; exec sleep 600", APPROVE)
    workers.task("one", "touch broken; echo text > one.txt", "rm broken")

    messages = workers.drain(check=f"{wait_for(tmp_path / 'reviewing')}; test ! -e broken")

    assert "the review was stopped, because the check found a problem: Do one" in messages
    assert "test ! -e broken" in workers.prompts("one")[1]
    assert (files(project), len(reviewer.prompts)) == ({"one.txt"}, 2)


def test_a_stopped_review_is_repeated_if_the_check_then_passes(project, workers, tmp_path):
    scripts = (f"touch {tmp_path}/reviewing; exec sleep 600", changes("one.txt", 1, "Say more."))
    reviewer = Reviewer(workers, tmp_path, *scripts)
    finish(project, {"one": {"one.txt": "text"}})
    check = f"{wait_for(tmp_path / 'reviewing')}; test ! -e one.txt || ! mkdir {tmp_path}/failed"

    messages = workers.land(check=check) + workers.land(check=check)

    assert "sent back to an agent: Do one" in messages
    assert (files(project), len(reviewer.prompts)) == (set(), 2)


def test_a_request_for_changes_stops_the_check(project, workers, tmp_path):
    Reviewer(workers, tmp_path, f"{wait_for(tmp_path / 'checking')}; {changes('one.txt', 1, 'Say more.')}")
    finish(project, {"one": {"one.txt": "text"}})

    messages = workers.land(check=f"touch {tmp_path}/checking; sleep 600")

    assert "sent back to an agent: Do one" in messages
    assert files(project) == set()
