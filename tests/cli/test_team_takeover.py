"""Commands explain a waiting task by its current sender."""

import pytest

from tests.cli.team_commands import CODEX, LEAD, attention, follow, here  # noqa: F401

pytestmark = pytest.mark.costly


def test_only_the_agent_that_took_a_task_over_is_running(cli, store, here):  # noqa: F811
    here.join(CODEX)
    free = store.enqueue("q", "Review it", sender=LEAD)
    addressed = store.enqueue("q", "Test it", sender=LEAD, recipient=CODEX)
    store.mark_sent_tasks(CODEX, [free, addressed], unread=True)

    (problem,) = attention(cli)
    assert f"1 task waits for an agent other than {CODEX}" in problem["summary"]
    assert "Review it" in follow(cli, problem).stdout
    assert "no other" in cli("logs", free).stderr
    assert "has not claimed it yet" in cli("logs", addressed).stderr
