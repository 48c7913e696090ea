"""A pull request is opened and merged only while its task's proof passes."""

import pytest

from tessera.changes import proofs
from tests.landing.pull_request_actions import accept, workers  # noqa: F401
from tests.repository.forges.fixtures import *  # noqa: F403

# ruff: noqa: F811 - the imported fixture is an argument of the tests


@pytest.mark.external
def test_a_file_that_the_target_gains_is_migrated_before_the_merge(project, workers):
    store = project.store
    team = workers.team
    workers.sandbox = {"write": [str(project.path.with_name("scripts"))]}
    workers.rules = {"merge": True}
    workers.landing["check"] = None
    workers.task("a", "echo new > a", "echo new > later")
    store.edit_tasks(["a"], brief=proofs.added_to({}, "true"))
    workers.run_until(lambda: store.questions(open=True).questions)
    (asked,) = store.questions(open=True).questions
    store.answer(asked.question_id, "replace: test -e a && ! grep -s old later")
    pull = workers.reach("a", "CI")
    assert "Its proof fails without it" in pull["body"]

    team.protect(ci=False, approvals=0)
    team.push("main", {"later": "old"})
    accept(workers, pull)
    workers.reach("a", "CI", rounds=2)

    assert "The task's proof fails" in workers.prompts("a")[1]
    assert team.pull(pull["number"])["state"] == "open"
