"""Wakes for opencode."""

from __future__ import annotations

from tests.system.agents.wake_scenes import Scenes


class TestOpencode(Scenes):
    """The scenes, with opencode."""

    program = "opencode"
