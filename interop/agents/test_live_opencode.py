"""Run the live session scenarios with opencode."""

from __future__ import annotations

from tests.system.agents.live_scenes import LiveScenes, Swarm
from tests.system.agents.scripts import Say, Steps


class TestOpencode(LiveScenes):
    program = "opencode"

    def test_editing_its_own_settings_needs_permission(self, swarm: Swarm) -> None:
        """Other edits in the worktree do not, as the scenes above show."""

        def script() -> Steps:
            yield swarm.write(".opencode/notes.md")
            yield Say("DONE")

        swarm.task("five", script)
        assert "Permission required" in swarm.question().question
        swarm.store.cancel("five", "It has shown enough.")
