"""Wakes for Claude Code."""

from __future__ import annotations

from tests.system.agents.wake_scenes import Scenes


class TestClaude(Scenes):
    """The scenes, with Claude Code."""

    program = "claude"
