"""Live sessions of Claude Code take tasks."""

from __future__ import annotations

import pytest

from tests.system.agents.live_scenes import LiveScenes, Workers
from tests.system.agents.scripts import say
from tests.system.agents.terminals import Terminal

pytestmark = pytest.mark.slow


class TestClaude(LiveScenes):
    program = "claude"

    def test_a_user_clears_and_exits_the_session(self, workers: Workers) -> None:
        """After `/clear` the new conversation is given the task again, and `/exit` releases it without a
        failure.
        """
        workers.task("five", say("NEED INPUT: Which one?"))
        workers.question()
        screen = Terminal(workers.home)
        screen.enter("tessera open five")
        screen.until("Which one")
        screen.enter("/clear")
        screen.wait(lambda: "Which one" not in screen.screen(), "a new conversation")
        workers.until(lambda: "interrupted" in workers.question().question, "the session to stall")
        workers.store.answer(workers.question().question_id, "Continue")
        # the model gives this reply only to the task's prompt
        assert "Which one?" in workers.question().question

        screen.enter("/exit")
        workers.until(lambda: workers.store.task("five").state == "ready", "the task to be given back")
        assert workers.store.task("five").failures == 0
        workers.store.cancel("five", "It has shown enough.")
        screen.close()
