"""A real lead tries new settings, and the user accepts them in its dialog."""

import pytest

from tessera.team.setup import agreed_settings
from tests.system.agents.leads import Team

DIALOG = r"requests your input|Field 1/"
FIX = {"workspace.setup": "touch built"}


@pytest.fixture
def team():
    with Team() as team:
        team.home.run("tessera", "init", "--agent", "claude", "--check", "cat built")
        yield team


def reply(team, text):
    """Wait until the lead's model has seen a text."""
    team.terminal.wait(lambda: any(text in each.answer for each in team.requests(of_lead=True)), text)
    team.terminal.wait(lambda: "to interrupt" not in team.terminal.screen(), "the turn to end")


def test_the_user_accepts_only_what_the_dialog_shows(team):
    team.start("claude")
    path = team.home.project / "swarm.toml"
    comments = [line for line in path.read_text().splitlines() if line.startswith("#")]
    path.write_text(path.read_text().replace("max_file_mb = 10", "max_file_mb = 99"))

    team.call("propose_settings", settings=FIX)
    reply(team, "A trial in the sandbox")
    team.call("propose_settings", settings={"workspace.setup": "echo " + "word " * 200}, ask_user=True)
    reply(team, "No dialog here can show all of the settings")
    team.call("propose_settings", settings=FIX, ask_user=True)
    team.terminal.until(DIALOG)
    team.terminal.close_dialog("Escape", DIALOG)
    reply(team, "The user has not accepted")
    assert agreed_settings.approved(team.records).settings.workspace.setup is None

    team.call("propose_settings", settings=FIX, ask_user=True)
    screen = team.terminal.until(DIALOG)
    team.terminal.press_until("Right", "◯ accept")
    team.terminal.press_until("Down", "\u276f ◯ accept")
    team.terminal.press_until("Space", "▸ accept")
    team.terminal.press_until("Down", "\u276f Accept")
    team.terminal.close_dialog("Enter", DIALOG)
    reply(team, "The user has accepted the settings")

    _, workers, notice = agreed_settings.approved(team.records)
    assert 'workspace.setup = "touch built"' in screen
    assert (workers.workspace.setup, workers.landing.max_file_mb) == ("touch built", 10)
    assert "landing.max_file_mb" in notice
    assert set(comments) <= set(path.read_text().splitlines())
    assert team.records.verification().is_clean
