"""A live session of opencode takes tasks."""

from __future__ import annotations

from tests.system.agents.live_scenes import LiveScenes


class TestOpencode(LiveScenes):
    program = "opencode"
