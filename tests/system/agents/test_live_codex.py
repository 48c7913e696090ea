"""Live sessions of Codex take tasks."""

from __future__ import annotations

import time

import pytest

from tessera.team.agents.live.handler import POLL_SECONDS, STABLE_POLLS
from tests.system.agents.live_scenes import LiveScenes, Workers
from tests.system.agents.scripts import say
from tests.system.agents.terminals import Terminal

pytestmark = pytest.mark.slow


class TestCodex(LiveScenes):
    program = "codex"

    def test_a_new_conversation_does_not_answer_the_question(self, workers: Workers) -> None:
        """After `/new` the question stays open. Its answer is delivered with the task after the first
        message.
        """
        workers.task("five", say("NEED INPUT: Which one?"))
        question = workers.question()
        screen = Terminal(workers.home)
        screen.enter("tessera open five")
        screen.until("Which one")
        screen.enter("/new")
        screen.until("Use current Git worktree")
        screen.enter("")
        screen.wait(lambda: "Which one" not in screen.screen(), "a new conversation")
        time.sleep(2 * STABLE_POLLS * POLL_SECONDS)
        assert workers.question().question_id == question.question_id
        workers.store.answer(question.question_id, "Continue")
        assert "first message" in workers.question().question
        screen.enter("Hello")
        workers.until(
            lambda: workers.home.model.times_seen('has answered: "Continue"'), "the answer to arrive"
        )
        workers.until(lambda: "Which one?" in workers.question().question, "the reply to the task's prompt")
        workers.store.cancel("five", "It has shown enough.")
        screen.close()
