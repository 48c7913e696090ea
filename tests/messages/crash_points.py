"""A sender's crash points, and a runtime that crashes at one."""

from __future__ import annotations

from dataclasses import replace

from tessera.core.runtime import Runtime
from tessera.core.states import PUBLICATION
from tessera.testing import World
from tests.messages.fake_os import SimulatedCrash

PUBLISH_POINTS = [point for (_, after), point in PUBLICATION.items() if after != "abandoned"]
POINTS = ["message.coverage", *PUBLISH_POINTS]


def crashing_runtime(world: World, point: str) -> Runtime:
    """Return a runtime that raises SimulatedCrash at a crash point."""
    real = world.runtime()

    def reach(name: str) -> None:
        if name == point:
            raise SimulatedCrash

    return replace(real, crash_point=reach)
