"""Wakes for Claude Code."""

from __future__ import annotations

import pytest

from tests.system.agents.wake_scenes import Scenes

pytestmark = pytest.mark.slow


class TestClaude(Scenes):
    """The shared wake tests, run with Claude Code."""

    program = "claude"
