"""Shared limits under random workloads, concurrent claims and many blocked tasks."""

from __future__ import annotations

import os
import time
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import Any

import pytest

import tessera
from conformance.bench import together
from conformance.test_t30_limits import most_leased
from tessera.queue.limits.shared_usage import SHARED_TURN_SECONDS
from tessera.testing import World
from tests.queue.limits.scene import Scene
from tests.system.cloudflare.databases import Databases

LONG = bool(os.environ.get("TESSERA_LONG"))
QUEUES = ("a", "b", "c")


class Workload:
    """Random work in three queues. No limit is exceeded, and only another queue's turn delays a task."""

    AT_ONCE = {"x": 1, "y": 2, "z": 3}
    PER_MINUTE = 4  # of the resource `z`

    def __init__(self, store: tessera.Tessera, world: World, seed: int) -> None:
        self.store = store
        self.world = world
        self.random = Random(seed)
        self.scenes = [Scene("", store, world, name) for name in QUEUES]
        self.ready: dict[str, dict[str, Any]] = {}
        self.leased: dict[str, tuple[dict[str, Any], int, float]] = {}  # task, fencing token, expiry
        self.now = 0.0
        self.starts: list[float] = []
        self.pauses: dict[tuple[str, str], float] = {}
        for name, at_once in self.AT_ONCE.items():
            store.define_shared_limit(name, at_once, self.PER_MINUTE if name == "z" else None)
        store.define_limit("a", resource="y", at_once=1)

    def run(self, steps: int) -> None:
        """Run a number of random steps."""
        for _ in range(steps):
            self.random.choice([self.enqueue, self.claim, self.claim, self.end, self.end, self.wait])()

    def enqueue(self) -> None:
        """Enqueue a few tasks, which may each have a group of their own."""
        choice = self.random.choice
        fields = dict(queue=choice(QUEUES), kind=choice("kl"), priority=choice([0, 0, 1]), brief={})
        shared = self.random.sample("xyz", choice([0, 1, 1, 1, 2]))
        for _ in range(choice([1, 1, 6]) if len(self.ready) < 40 else 0):
            task = {**fields, "uses": shared + choice([[], [f"own{self.random.random()}"]])}
            self.ready[self.store.enqueue(task)] = task

    def claim(self) -> None:
        """Claim, and claim again after each other queue's turn while a task could start."""
        queues = self.random.sample(QUEUES, self.random.choice([1, 1, 2]))
        kinds = self.random.choice([["k"], ["l"], ["k", "l"]])
        limit = self.random.choice([1, 1, 3])
        for _ in range(2 * len(QUEUES)):
            leases = self.store.claim_batch(queues, "w", limit, kinds)
            for lease in leases:
                task = self.ready.pop(lease.task_id)
                assert self.fits(task, 60)
                self.leased[lease.task_id] = task, lease.fencing_token, self.now + 3_600
                self.starts += [self.now] * ("z" in task["uses"])
            wanted = (
                task for task in self.ready.values() if task["queue"] in queues and task["kind"] in kinds
            )
            if leases or not any(self.fits(task, 61) for task in wanted):
                return
            self.pass_seconds(SHARED_TURN_SECONDS)
        pytest.fail("a task that could start was not claimed")

    def fits(self, task: dict[str, Any], window: int) -> bool:
        """Return True if no limit or pause forbids a task to start."""
        others = [other for other, _, _ in self.leased.values()]
        used = Counter(name for other in others for name in other["uses"])
        paused = {name for (_, name), until in self.pauses.items() if until > self.now}
        in_a = sum(each["queue"] == "a" and "y" in each["uses"] for each in (task, *others))
        recent = sum(at + window > self.now for at in self.starts)
        return (
            all(used[name] < self.AT_ONCE.get(name, 99) and name not in paused for name in task["uses"])
            and in_a <= 1
            and ("z" not in task["uses"] or recent < self.PER_MINUTE)
        )

    def end(self) -> None:
        """End a random lease, sometimes with a pause."""
        if not self.leased:
            return
        task_id = self.random.choice(list(self.leased))
        task, token, _ = self.leased.pop(task_id)
        if self.random.random() < 0.8:
            self.store.submit(task_id, token, None, task_id)
            return
        name = self.random.choice("xyz")
        self.store.release(task_id, token, pause_seconds=20, resource=name)
        self.ready[task_id] = task
        self.pauses[task["queue"], name] = self.now + 20

    def wait(self) -> None:
        """Advance the clock, rarely far enough for leases to expire, or end a pause."""
        if (seconds := self.random.choice([0, 0, *[1, 3, 20] * 5, 3_600])) > 0:
            self.pass_seconds(seconds)
        else:
            self.store.pause_starts(
                self.random.choice(QUEUES), 0, resource=(name := self.random.choice("xyz"))
            )
            self.pauses = {key: until for key, until in self.pauses.items() if key[1] != name}

    def pass_seconds(self, seconds: float) -> None:
        """Advance the clock, and make the tasks of expired leases ready."""
        self.world.pass_seconds(seconds)
        self.now += seconds
        for task_id in [task_id for task_id, (_, _, expiry) in self.leased.items() if expiry <= self.now]:
            self.ready[task_id] = self.leased.pop(task_id)[0]


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(60 if LONG else 2))
def test_random_workloads(tmp_path: Path, world: World, seed: int) -> None:
    """Limits hold, and no task waits in vain."""
    with tessera.open(str(tmp_path / "store.db"), runtime=world.runtime()) as store:
        Workload(store, world, seed).run(600)
        assert store.verify().findings == []


def test_a_random_workload_on_postgres(dsn: str, world: World) -> None:
    """Limits hold, and no task waits in vain."""
    with tessera.open(dsn, runtime=world.runtime()) as store:
        Workload(store, world, 100).run(3_000 if LONG else 150)
        assert store.verify().findings == []


def race(nodes: list[tessera.Tessera], tasks: int) -> None:
    """Work through three queues on all nodes concurrently, and check the event log against the limits."""
    store = nodes[0]
    rng = Random(0)
    for queue in QUEUES:
        store.define_queue(queue)
    store.define_shared_limit("account:*", at_once=2)
    uses = [rng.sample(["account:0", "account:1"], rng.choice([0, 1, 1, 2])) for _ in range(tasks)]
    specs = [{"queue": rng.choice(QUEUES), "kind": "k", "brief": {}, "uses": used} for used in uses]
    groups = dict(zip(store.enqueue_batch(specs), uses, strict=True))

    deadline = time.monotonic() + 500  # the test's own time limit cannot stop these threads

    def work(worker: int) -> None:
        node = nodes[worker % len(nodes)]
        rng = Random(worker)
        while sum(counts.done for counts in node.counts().queues.values()) < tasks:
            assert time.monotonic() < deadline, "ready tasks are never claimed"
            leases = node.claim_batch(rng.sample(QUEUES, rng.choice([1, 2, 3])), "w", rng.choice([1, 3]))
            while leases:
                if rng.random() < 0.2:
                    node.release(leases[0].task_id, leases.pop(0).fencing_token, pause_seconds=0.001)
                    continue
                submits = [
                    dict(
                        task_id=lease.task_id,
                        fencing_token=lease.fencing_token,
                        idempotency_key=lease.task_id,
                    )
                    for lease in leases
                ]
                leases = node.submit_and_claim(submits, rng.sample(QUEUES, 2), "w", 2).leases

    together(6, work)
    assert max(most_leased(store.events(limit=10_000), groups).values()) <= 2
    assert store.verify().findings == []


def test_claims_race_on_postgres(dsn: str, caplog: pytest.LogCaptureFixture) -> None:
    """Three nodes never exceed a limit together, and no transaction is retried because of a deadlock."""
    caplog.set_level("DEBUG", "tessera.storage")
    with ExitStack() as stack:
        race([stack.enter_context(tessera.open(dsn)) for _ in range(3)], 1_000 if LONG else 45)
    assert "deadlock" not in caplog.text.lower()


@pytest.mark.parametrize("engine", ["sqlite", "d1"] if LONG else ["sqlite"])
def test_claims_race(tmp_path: Path, engine: str) -> None:
    """Two handles of one store never exceed a limit together."""
    with ExitStack() as stack:
        url = stack.enter_context(Databases()).urls[0] if engine == "d1" else str(tmp_path / "store.db")
        race([stack.enter_context(tessera.open(url)) for _ in range(2)], 45)
