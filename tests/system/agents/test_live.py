"""Live sessions of Claude Code and Codex take tasks."""

from __future__ import annotations

import time

from tessera.swarm.runners.live.task import POLL_SECONDS, STABLE_POLLS
from tests.system.agents.live_scenes import LiveScenes, Swarm
from tests.system.agents.scripts import say
from tests.system.agents.terminals import Terminal


class TestClaude(LiveScenes):
    program = "claude"

    def test_a_user_clears_and_exits_the_session(self, swarm: Swarm) -> None:
        """After `/clear` the new conversation is given the task again, and `/exit` releases it without a
        failure.
        """
        swarm.task("five", say("Which one?"))
        swarm.question()
        screen = Terminal(swarm.home)
        screen.enter("tessera open five")
        screen.until("Which one")
        screen.enter("/clear")
        screen.wait(lambda: "Which one" not in screen.screen(), "a new conversation")
        swarm.until(lambda: "interrupted" in swarm.question().question, "the session to stall")
        swarm.store.answer(swarm.question().question_id, "Go on")
        # the model gives this reply only to the task's prompt
        assert "Which one?" in swarm.question().question

        screen.enter("/exit")
        swarm.until(lambda: swarm.store.task("five").state == "ready", "the task to be given back")
        assert swarm.store.task("five").failures == 0
        swarm.store.cancel("five", "It has shown enough.")
        screen.close()


class TestCodex(LiveScenes):
    program = "codex"

    def test_a_new_conversation_does_not_answer_the_question(self, swarm: Swarm) -> None:
        """After `/new` the question stays open. Its answer is delivered with the task after the first
        message.
        """
        swarm.task("five", say("Which one?"))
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
        swarm.store.answer(question.question_id, "Go on")
        assert "first message" in swarm.question().question
        screen.enter("Hello")
        swarm.until(lambda: swarm.home.model.times_seen('has answered: "Go on"'), "the answer to arrive")
        swarm.until(lambda: "Which one?" in swarm.question().question, "the reply to the task's prompt")
        swarm.store.cancel("five", "It has shown enough.")
        screen.close()
