"""Live sessions of Codex take tasks."""

from __future__ import annotations

import time

import pytest

from tessera.team.agents.live.task import POLL_SECONDS, STABLE_POLLS
from tests.system.agents.live_scenes import LiveScenes, Swarm
from tests.system.agents.scripts import say
from tests.system.agents.terminals import Terminal

pytestmark = pytest.mark.slow


class TestCodex(LiveScenes):
    program = "codex"

    def test_a_new_conversation_does_not_answer_the_question(self, swarm: Swarm) -> None:
        """After `/new` the question stays open. Its answer is delivered with the task after the first
        message.
        """
        swarm.task("five", say("NEED INPUT: Which one?"))
        question = swarm.question()
        screen = Terminal(swarm.home)
        screen.enter("tessera open five")
        screen.until("Which one")
        screen.enter("/new")
        screen.until("Use current Git worktree")
        screen.enter("")
        screen.wait(lambda: "Which one" not in screen.screen(), "a new conversation")
        time.sleep(2 * STABLE_POLLS * POLL_SECONDS)
        assert swarm.question().question_id == question.question_id
        swarm.store.answer(question.question_id, "Continue")
        assert "first message" in swarm.question().question
        screen.enter("Hello")
        swarm.until(lambda: swarm.home.model.times_seen('has answered: "Continue"'), "the answer to arrive")
        swarm.until(lambda: "Which one?" in swarm.question().question, "the reply to the task's prompt")
        swarm.store.cancel("five", "It has shown enough.")
        screen.close()
