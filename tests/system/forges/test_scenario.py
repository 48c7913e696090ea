"""Five labelled issues become five merged pull requests, through `tessera up` and a protected branch."""

from __future__ import annotations

from collections import Counter

import pytest

from tests.support.long_runs import cases
from tests.system.forges import work
from tests.system.forges.scenario import ROUNDS, MakeScenario


@pytest.mark.slow  # `test_faults_on_github.py` runs the same scenario with scripted agents
@cases("kind", "gitea", "github")
def test_claude_writes_and_codex_reviews(make_scenario: MakeScenario, kind: str) -> None:
    """Work that is sent back continues the author's conversation, and every round is reviewed once."""
    scenario = make_scenario(kind)
    scenario.run(real_agents=True)
    scenario.verify()
    assert scenario.turns == Counter(map(work.issue_in, scenario.reviewed)) == ROUNDS
    fix = next(request for request in scenario.home.model.turns if work.LOG_END in "".join(request.prompts))
    assert "echo helo" in str(fix.document)


@pytest.mark.slow
@pytest.mark.parametrize("merge", [True, False], ids=["tessera_merges", "people_merge"])
@pytest.mark.parametrize("kind", ["gitea", "github"])
def test_undisturbed(make_scenario: MakeScenario, kind: str, merge: bool) -> None:
    """The agent runs once per round, and Tessera merges only if it is configured to."""
    scenario = make_scenario(kind)
    scenario.run(merge=merge)
    scenario.verify()
    assert scenario.turns == ROUNDS
    mergers = {scenario.team.pull(pull["number"])["merged_by"]["login"] for pull in scenario.team.pulls()}
    assert mergers == {"bot" if merge else "maintainer"}
