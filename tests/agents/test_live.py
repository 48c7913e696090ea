"""Live sessions of Claude Code and Codex take tasks."""

from __future__ import annotations

from agents.live_scenes import LiveScenes, Swarm
from agents.scripts import say
from agents.terminals import Terminal


class TestClaude(LiveScenes):
    program = "claude"

    def test_a_person_clears_and_ends_it(self, swarm: Swarm) -> None:
        """A new conversation is told the task again. The program's end gives the task back, without a
        failure.
        """
        swarm.task("five", say("Which one?"))
        swarm.question()
        screen = Terminal(swarm.home)
        screen.enter("tessera open five")
        screen.until("Which one")
        screen.enter("/clear")
        screen.wait(lambda: "Which one" not in screen.screen(), "a new conversation")
        swarm.until(lambda: "interrupted" in swarm.question().question, "the session to stand still")
        swarm.store.answer(swarm.question().question_id, "Go on")
        assert "Which one?" in swarm.question().question  # the model says that only to the task's prompt

        screen.enter("/exit")
        swarm.until(lambda: swarm.store.task("five").state == "ready", "the task to be given back")
        assert swarm.store.task("five").failures == 0
        swarm.store.cancel("five", "It has shown enough.")
        screen.close()


class TestCodex(LiveScenes):
    program = "codex"
