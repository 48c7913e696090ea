"""Live sessions of Claude Code take tasks."""

from __future__ import annotations

import pytest

from tests.system.agents.live_scenes import LiveScenes, Swarm
from tests.system.agents.scripts import say
from tests.system.agents.terminals import Terminal

pytestmark = pytest.mark.slow


class TestClaude(LiveScenes):
    program = "claude"

    def test_a_user_clears_and_exits_the_session(self, swarm: Swarm) -> None:
        """After `/clear` the new conversation is given the task again, and `/exit` releases it without a
        failure.
        """
        swarm.task("five", say("NEED INPUT: Which one?"))
        swarm.question()
        screen = Terminal(swarm.home)
        screen.enter("tessera open five")
        screen.until("Which one")
        screen.enter("/clear")
        screen.wait(lambda: "Which one" not in screen.screen(), "a new conversation")
        swarm.until(lambda: "interrupted" in swarm.question().question, "the session to stall")
        swarm.store.answer(swarm.question().question_id, "Continue")
        # the model gives this reply only to the task's prompt
        assert "Which one?" in swarm.question().question

        screen.enter("/exit")
        swarm.until(lambda: swarm.store.task("five").state == "ready", "the task to be given back")
        assert swarm.store.task("five").failures == 0
        swarm.store.cancel("five", "It has shown enough.")
        screen.close()
