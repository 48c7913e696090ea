"""Wakes for Claude Code."""

from __future__ import annotations

from tests.system.agents.wake_scenes import Scenes


class TestClaude(Scenes):
    """The shared wake tests, run with Claude Code."""

    program = "claude"
