"""Wakes for Codex."""

from __future__ import annotations

from tests.system.agents.wake_scenes import Scenes


class TestCodex(Scenes):
    """The shared wake tests, run with Codex."""

    program = "codex"
