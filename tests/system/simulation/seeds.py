"""Simulate one seed, and describe the outcome."""

from __future__ import annotations

import tempfile
import traceback
from dataclasses import dataclass

from tests.support.simulation.cluster import simulated
from tests.system.simulation import guarantees
from tests.system.simulation.history import History
from tests.system.simulation.scenario import Scenario
from tests.system.simulation.wake_scenario import play_wakes

WAKES_EVERY = 4  # every fourth seed has woken agents instead of workers


@dataclass(frozen=True)
class Outcome:
    """A seed's history. `failure` is empty if every guarantee held."""

    seed: int
    lines: list[str]
    digest: str
    seconds: float
    failure: str

    @property
    def command(self) -> str:
        """The command that repeats this history."""
        return f".venv/bin/python -m {__package__} {self.seed}"

    def __str__(self) -> str:
        verdict = f"{self.failure}Reproduce it with: {self.command}" if self.failure else "passed"
        return "\n".join([*self.lines, f"digest {self.digest}", verdict])


def simulate(seed: int, url: str = "") -> Outcome:
    """Play a seed's scenario on an empty store, by default a new file, and check the guarantees."""
    failure = ""
    with tempfile.TemporaryDirectory(prefix="simulation-") as directory:
        try:
            with simulated(url or f"{directory}/store.db", seed) as cluster:
                history = History(cluster)
                if seed % WAKES_EVERY == WAKES_EVERY - 1:
                    play_wakes(cluster, history)
                else:
                    scenario = Scenario(cluster, history)
                    scenario.play()
                    guarantees.check(scenario)
        except Exception:
            failure = traceback.format_exc()
    return Outcome(seed, history.lines, history.digest.hexdigest(), cluster.now, failure)
