"""Run the live session scenarios with opencode."""

from __future__ import annotations

from tests.system.agents.live_scenes import LiveScenes, Workers
from tests.system.agents.scripts import Say, Steps


class TestOpencode(LiveScenes):
    program = "opencode"

    def test_editing_its_own_settings_needs_permission(self, workers: Workers) -> None:
        """Other edits in the worktree do not, as the scenes above show."""

        def script() -> Steps:
            yield workers.write(".opencode/notes.md")
            yield Say("DONE")

        workers.task("five", script)
        assert "Permission required" in workers.question().question
        workers.store.cancel("five", "It has shown enough.")
