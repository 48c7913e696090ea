"""Where GitHub's API would let work land that has not passed its CI or its reviews."""

from __future__ import annotations

from contextlib import closing

import pytest

from tessera.swarm.forges.connect import open_forge
from tessera.swarm.forges.model import MergeRefused


@pytest.fixture
def forge(github_team, world):
    with closing(open_forge(github_team.settings(), github_team.env, world.runtime())) as forge:
        yield forge


def test_an_administrators_token_does_not_bypass_the_branchs_rules(github_team, forge):
    team = github_team
    team.call("PUT", "collaborators/bot", permission="admin")
    team.protect(ci=False, admins=False)
    head = team.push("fix", {"a": "1"})
    number = team.open_pull("fix")
    team.push("main", {"b": "1"})  # GitHub has yet to find out whether the pull request is mergeable
    with pytest.raises(MergeRefused, match="rules"):
        forge.merge(number, head, "squash", "Fix")
    team.review(number, "approved")
    forge.merge(number, head, "squash", "Fix")
    assert forge.pull_request(number).state == "merged"


@pytest.mark.parametrize(
    ("first", "later", "states"),
    [
        ("failure", {"name": "lint"}, ["failed", "passed"]),
        ("failure", {"event": "pull_request"}, ["failed", "passed"]),
        ("failure", {}, ["passed"]),
        ("cancelled", {"event": "pull_request"}, ["passed"]),
    ],
)
def test_a_job_supersedes_only_its_own_earlier_runs(github_team, forge, first, later, states):
    repository = github_team.server.repository
    commit = repository.branches["main"]
    for workflow, conclusion in (({}, first), (later, "success")):
        run = repository.queue_workflow(commit, **{"name": "ci", **workflow})
        repository.finish_job(repository.queue_job(run), conclusion)
    assert [check.state for check in forge.checks(commit)] == states
