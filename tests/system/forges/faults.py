"""Kill a scenario's processes and drop the forge's responses, at points that a seed chooses."""

from __future__ import annotations

import random
import threading
import time
from contextlib import suppress

import psutil

from tests.system.forges.scenario import Scenario

# Text in a command line. The lander's process also runs the poller. The empty string matches every process.
UP = "tessera up"
LANDER = "worker_process land"
WORKER = "worker_process work"
EVERYTHING = ""
# A kill follows one of the first N requests of a kind, of which an undisturbed scenario has at least N.
_WRITES = {"/pulls": 5, "/merge": 4, "/comments": 5, "/git-receive-pack": 15}
_PROMPTS = 7


class Faults:
    """Each kill comes after the forge has acted on a write and before its response, or shortly afterwards."""

    def __init__(self, scenario: Scenario, seed: int) -> None:
        self.killed: list[str] = []
        self._scenario = scenario
        self._random = random.Random(seed)
        self._lock = threading.Lock()
        self._countdowns = {end: self._random.randint(1, count) for end, count in _WRITES.items()}
        self._countdowns["prompt"] = self._random.randint(1, _PROMPTS)
        victims = self._random.sample([UP, LANDER, LANDER, EVERYTHING], len(_WRITES))
        self._victims = dict(zip(_WRITES, victims, strict=True), prompt=WORKER)
        self._delays = {event: self._random.choice([0, 0, self._random.random()]) for event in self._victims}
        scenario.proxy.drop_randomly(seed, reads=0.01, writes=0.1)
        for write in (
            "POST .*/pulls$",
            "(PUT|POST) .*/merge(-async)?$",
            "POST .*/comments$",
            "POST .*/git-receive-pack$",
        ):
            scenario.proxy.drop_next(write)
        scenario.proxy.after = self._after_request
        scenario.on_prompt = lambda: self._count("prompt")

    def _after_request(self, request: str) -> None:
        if not request.startswith("GET"):
            self._count(request[request.rindex("/") :].removesuffix("-async"))

    def _count(self, event: str) -> None:
        with self._lock:
            self._countdowns[event] = left = self._countdowns.get(event, 0) - 1
        if left == 0 and self._delays[event]:
            threading.Timer(self._delays[event], self._kill, [event]).start()
        elif left == 0:
            self._kill(event)

    def _kill(self, event: str) -> None:
        """Kill the matching processes. If an earlier kill has left none, wait for the restart."""
        victim = self._victims[event]
        deadline = time.monotonic() + 60
        found = []
        while not found and time.monotonic() < deadline:
            for process in self._scenario.home.processes():
                with suppress(psutil.Error):
                    found += [process] if victim in " ".join(process.cmdline()[:5]) else []
            time.sleep(0 if found else 0.1)
        for process in found:
            with suppress(psutil.Error):
                process.kill()
        self.killed += [victim] if found else []
        print(f"killed {victim or 'everything'} after {event}")  # noqa: T201


def survive(scenario: Scenario, seed: int) -> None:
    """Run a scenario with a seed's faults, and assert that nothing is duplicated or lost."""
    faults = Faults(scenario, seed)
    scenario.run(strategy=("squash", "merge")[seed % 2])
    scenario.verify()
    assert len(faults.killed) == len(_WRITES) + 1
    assert len(scenario.proxy.dropped) >= 4
    assert "cannot lock ref" not in scenario.log  # a push whose response is lost has still succeeded
