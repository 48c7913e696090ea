"""Wakes for Codex."""

from __future__ import annotations

from tests.system.agents.wake_scenes import Scenes


class TestCodex(Scenes):
    """The scenes, with Codex."""

    program = "codex"
