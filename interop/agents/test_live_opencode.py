"""Run the live session scenarios with opencode."""

from __future__ import annotations

from tests.system.agents.live_scenes import LiveScenes


class TestOpencode(LiveScenes):
    program = "opencode"
