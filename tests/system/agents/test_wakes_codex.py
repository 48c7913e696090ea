"""Wakes for Codex."""

from __future__ import annotations

import pytest

from tests.system.agents.wake_scenes import Scenes

pytestmark = pytest.mark.slow


class TestCodex(Scenes):
    """The shared wake tests, run with Codex."""

    program = "codex"
