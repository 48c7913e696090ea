"""From one terminal, a real lead gets three checked and reviewed commits from real agents."""

import re
import threading
from contextlib import closing

import pytest

from tests.system.agents import homes
from tests.system.agents.leads import TASK
from tests.system.agents.parallel_changes import FEATURES, GOAL, Features
from tests.system.agents.terminals import Terminal
from tests.system.agents.waiting import until

SUBJECTS = sorted(f"Add {feature}" for feature in FEATURES)


def landed(team):
    return sorted(team.git("log", "--format=%s", "-3", "feature").splitlines())


def verify(team, wake):
    commits = re.findall(r"It has landed in feature as commit (\w+)", wake)
    assert sorted(team.git("log", "-1", "--format=%s", commit) for commit in commits) == SUBJECTS
    assert landed(team) == SUBJECTS
    assert wake.count("It passed the check `make test`: 212 passed.") == 3
    assert wake.count("Evidence: No test shows this change.") == 3
    assert wake.count("Approved by codex, reviewer agent.") == 3
    assert (team.home.project / "tax.py").read_text() == "RATE = 91\n"
    assert team.git("branch", "--list", "tessera/*") == ""


@pytest.mark.parametrize(
    ("lead", "author"), [("claude", "codex"), pytest.param("codex", "claude", marks=pytest.mark.slow)]
)
def test_three_changes_arrive_in_one_wake(lead, author):
    with Features(author) as team:
        team.start(lead)
        team.terminal.enter(GOAL)

        verify(team, team.wake())
        team.terminal.wait(lambda: not team.store.sent_tasks().tasks, "the results to count as read")

        assert [len(team.of_role(role)) for role in ("lead", "author", "reviewer")] == [5, 9, 3]
        prompt = "".join(team.of_role("author")[0].prompts)
        assert "You lack the sender's uncommitted changes to:\n- tax.py" in prompt
        assert len(team.wakes()) == 1


@pytest.mark.parametrize("reviewer", ["codex", "claude"])
def test_a_change_is_reviewed_unasked_by_a_program_that_works(reviewer):
    with Features("claude") as team:
        team.features = ("red",)
        team.review = None
        if reviewer == "claude":  # Codex's provider now needs a key that is not set
            settings = team.home.path / ".codex/config.toml"
            settings.write_text(re.sub(r'env_key = "\w+"', 'env_key = "MISSING_KEY"', settings.read_text()))
        team.home.run("tessera", "init", "--agent", "claude", "--agent", "codex")
        team.start("claude")
        team.terminal.enter("Add red.")

        assert f"Approved by {reviewer}, reviewer agent." in team.wake()
        (review,) = team.of_role("reviewer")
        assert not any(prompt.startswith(TASK) for prompt in review.prompts)


@pytest.mark.slow
def test_they_land_despite_a_kill_a_conflict_a_failed_check_and_a_closed_terminal():
    is_closed = threading.Event()

    def command(feature, prompt):
        is_closed.wait(300)
        if "could not be merged" in prompt:
            return "rm broken" if feature == "blue" else "echo 'COLORS = 2' > colors.py"
        return (
            "touch broken; echo 'X = 1' > blue.py"
            if feature == "blue"
            else f"echo '{feature} = 1' > colors.py"
        )

    with Features("codex") as team:
        team.command = command
        team.start("claude")
        team.terminal.enter(GOAL)
        until(lambda: len(team.of_role("lead")) == 4 and len(team.of_role("author")) == 3, "the agents")
        team.terminal.close()
        homes.kill(
            next(each for each in team.supervisor().children(recursive=True) if each.name() == "codex")
        )
        is_closed.set()
        until(lambda: landed(team) == SUBJECTS, "three commits")

        team.terminal = team.enter_context(closing(Terminal(team.home, plain=True)))
        team.terminal.enter("claude --continue")

        verify(team, team.wake())
        assert (team.home.project / "colors.py").read_text() == "COLORS = 2\n"


@pytest.mark.slow
def test_a_change_from_a_read_only_lead_waits_for_the_user():
    with Features("claude") as team:
        team.features = ("red",)
        team.home.run("tessera", "team", "--yes")
        team.terminal = team.enter_context(closing(Terminal(team.home, plain=True)))
        team.terminal.enter("codex -s read-only")
        team.terminal.until_ready("codex")
        team.terminal.enter(GOAL)

        wake = team.wake()
        assert "waits for the user's answer" in wake
        assert "+X = 1" in wake
        assert "Add red" not in landed(team)

        team.home.run("tessera", "answer", re.search(r"\bq_\w+", wake)[0], "approve")
        assert "It has landed in feature" in team.wake(2)
        assert "Add red" in landed(team)
