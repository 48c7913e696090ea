"""Run the wake scenarios with opencode."""

from __future__ import annotations

from tests.system.agents.wake_scenes import Scenes


class TestOpencode(Scenes):
    """The wake scenarios, run with opencode."""

    program = "opencode"
