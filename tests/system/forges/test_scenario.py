"""Five labelled issues become five merged pull requests, through `tessera up` and a protected branch."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

import pytest

from tests.swarm.shell_swarm import cases, long_only
from tests.system.forges import work
from tests.system.forges.faults import Faults
from tests.system.forges.scenario import ROUNDS, Scenario

MakeScenario = Callable[[str], Scenario]


@cases("kind", "gitea", "github")
def test_claude_writes_and_codex_reviews(make_scenario: MakeScenario, kind: str) -> None:
    """Work that is sent back continues the author's conversation, and every round is reviewed once."""
    scenario = make_scenario(kind)
    scenario.run(real_agents=True)
    scenario.verify()
    assert Counter(work.issue_in(prompt.text) for prompt in scenario.prompts) == ROUNDS
    assert Counter(map(work.issue_in, scenario.reviewed)) == ROUNDS
    (fix, *_) = (request for request in scenario.home.model.turns if work.LOG_END in "".join(request.prompts))
    assert "echo helo" in str(fix.document)


@cases("seed", *range(10))
@pytest.mark.parametrize("kind", ["gitea", "github"])
def test_kills_and_lost_responses(make_scenario: MakeScenario, kind: str, seed: int) -> None:
    """No pull request, comment, task or merge is duplicated or lost."""
    scenario = make_scenario(kind)
    faults = Faults(scenario, seed)
    scenario.run(strategy=("squash", "merge")[seed % 2])
    scenario.verify()
    assert len(faults.killed) == 5
    assert len(scenario.proxy.dropped) >= 4
    assert "cannot lock ref" not in scenario.log  # a push whose response is lost has still succeeded


@long_only
@pytest.mark.parametrize("merge", [True, False], ids=["tessera_merges", "people_merge"])
@pytest.mark.parametrize("kind", ["gitea", "github"])
def test_undisturbed(make_scenario: MakeScenario, kind: str, merge: bool) -> None:
    """The agent runs once per round, and Tessera merges only if it is configured to."""
    scenario = make_scenario(kind)
    scenario.run(merge=merge)
    scenario.verify()
    assert Counter(work.issue_in(prompt.text) for prompt in scenario.prompts) == ROUNDS
    mergers = {scenario.team.pull(pull["number"])["merged_by"]["login"] for pull in scenario.team.pulls()}
    assert mergers == {"bot" if merge else "maintainer"}
