"""A random workload that keeps its own record of what happened, to compare with the statistics."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import dataclass, field
from random import Random
from typing import Any

import pytest

from tessera.core.timestamps import instant_us
from tessera.library import Tessera
from tessera.monitoring.statistics.models import Series
from tessera.testing import World

QUEUES = ("a", "b")
WORKERS = ("w1", "w2", "w3")
MODELS = ("small", "large")
LEASE_SECONDS = 600
LEASE_ACTIONS = ("done", "done", "fail", "fail", "release", "park", "split", "renew", "job", "job", "step")


@dataclass
class Fact:
    """One amount of a metric, such as a finished task or a run time."""

    at: int
    queue: str
    worker: str | None
    metric: str
    value: float = 1
    model: str | None = None


@dataclass
class Workload:
    """Random operations on a store with a simulated clock."""

    store: Tessera
    world: World
    random: Random
    rolls_up: bool = True
    facts: list[Fact] = field(default_factory=list)
    leases: dict[str, tuple[str, str, int, int]] = field(default_factory=dict)  # end, worker, token, start
    jobs: dict[str, tuple[str, dict[str, Fact]]] = field(default_factory=dict)  # task, facts by metric
    backlogs: list[tuple[int, dict[str, int]]] = field(default_factory=list)
    queue_of: dict[str, str] = field(default_factory=dict)
    moved: dict[str, int] = field(default_factory=dict)  # when each moved task became ready
    names: int = 0
    since: str = ""

    def run(self, steps: int) -> None:
        """Define the queues and take random steps, comparing the totals from time to time."""
        for queue in QUEUES:
            settings = dict(heartbeat_seconds=LEASE_SECONDS, miss_limit=1, lease_seconds=LEASE_SECONDS)
            self.store.define_queue(queue, max_attempts=2, backoff_base_seconds=5, **settings)
        self.since = self.since or self.store.health().time
        actions = [self.enqueue] * 3 + [self.claim] * 6 + [self.use_lease] * 7
        actions += [self.administer] * 3 + [self.report_late, self.roll_up, self.pass_time]
        for step in range(steps):
            self.world.pass_seconds(self.random.randint(1, 9))
            self.note_expiries()
            self.random.choice(actions)()
            self.note_backlog()
            if step % 100 == 99:
                self.compare()
        self.compare()

    def name(self) -> str:
        self.names += 1
        return f"n{self.names}"

    def note(self, task_id: str, worker: str | None, metric: str, value: float = 1, **fields: Any) -> Fact:
        self.facts.append(Fact(self.world.now_us, self.queue_of[task_id], worker, metric, value, **fields))
        return self.facts[-1]

    def note_expiries(self) -> None:
        for task_id, (expires_at, worker, _, _) in list(self.leases.items()):
            if instant_us(expires_at) <= self.world.now_us:
                self.store.reap()
                del self.leases[task_id]
                is_dead = self.store.task(task_id).state == "dead"
                for metric in ("failed", "expired", *(["dead"] if is_dead else [])):
                    self.note(task_id, worker, metric)

    def note_backlog(self) -> None:
        counts = self.store.counts().queues
        backlog = {name: row.ready + row.leased + row.waiting for name, row in counts.items()}
        self.backlogs.append((self.world.now_us, backlog))

    def pass_time(self) -> None:
        self.note_backlog()
        self.world.pass_seconds(self.random.choice([60, 300]))
        self.note_expiries()

    def roll_up(self) -> None:
        if self.rolls_up:
            self.store.update_statistics()

    def enqueue(self) -> None:
        delay = self.random.choice([0, 0, 30])
        self.store.enqueue(queue=self.random.choice(QUEUES), kind="k", brief={}, delay_seconds=delay)

    def claim(self) -> None:
        queue = self.random.choice(QUEUES)
        worker = self.random.choice(WORKERS)
        ready = {task.task_id: task for task in self.store.tasks(queue=queue, state="ready").tasks}
        if (lease := self.store.claim(queue, worker)) is None:
            return
        task = ready[lease.task_id]
        now = self.world.now_us
        self.leases[lease.task_id] = lease.expires_at, worker, lease.fencing_token, now
        self.queue_of[lease.task_id] = queue
        claimable = max(instant_us(task.updated_at), instant_us(task.not_before or task.updated_at))
        if lease.task_id in self.moved:  # a move changes `updated_at`, but the wait goes on
            claimable = max(self.moved.pop(lease.task_id), instant_us(task.not_before or self.since))
        self.note(lease.task_id, worker, "wait", (now - claimable) / 1e6)

    def use_lease(self) -> None:
        if not self.leases:
            return
        task_id = self.random.choice(sorted(self.leases))
        _, worker, token, claimed_at = self.leases[task_id]
        store = self.store
        model = self.random.choice(MODELS)
        action = self.random.choice(LEASE_ACTIONS)
        if action == "renew":
            renewed = store.heartbeat(task_id, token, renew=True)
            self.leases[task_id] = renewed.expires_at, worker, renewed.fencing_token, claimed_at
        elif action in ("job", "step"):
            job_id = self.name()
            amounts = {"jobs": 1, "cost_usd": 0.0, "tokens": 0}
            if action == "job":
                store.register_job(task_id, token, job_id, model)
            else:
                amounts |= {"cost_usd": 0.25, "tokens": 7}
                step = {"key": job_id, "name": "ask", "model": model, "cost_usd": 0.25, "input_tokens": 7}
                for _ in range(2):
                    store.record_steps(task_id, token, [step])
            facts = {
                name: self.note(task_id, worker, name, value, model=model) for name, value in amounts.items()
            }
            self.jobs[f"{action}:{job_id}"] = task_id, facts
        else:
            del self.leases[task_id]
            if action == "release":
                store.release(task_id, token, self.random.choice([0, 20]))
            elif action == "park":
                store.park(task_id, token, "why?")
            elif action == "split" and store.task(task_id).depth == 0:
                store.split(task_id, token, [{"brief": {}}] * 2)
            else:
                ok = action != "fail"
                store.submit(task_id, token, None, self.name(), ok=ok, error=None if ok else "failed")
                self.note(task_id, worker, "done" if ok else "failed")
                self.note(task_id, worker, "run", (self.world.now_us - claimed_at) / 1e6)
                if store.task(task_id).state == "dead":
                    self.note(task_id, worker, "dead")

    def report_late(self) -> None:
        if registered := [name for name in self.jobs if name.startswith("job:")]:
            name = self.random.choice(registered)
            tokens = self.random.randint(0, 999)
            self.store.update_job(name[4:], usage={"output_tokens": tokens}, cost_usd=tokens / 1_000)
            facts = self.jobs[name][1]
            facts["tokens"].value = tokens
            facts["cost_usd"].value = tokens / 1_000

    def administer(self) -> None:
        store = self.store
        state = self.random.choice(["ready", "waiting", "dead", "leased"])
        tasks = [task for task in store.tasks(state=state).tasks if task.parent_id is None]
        if not tasks:
            return
        task = self.random.choice(tasks)
        if state == "dead":
            store.requeue(task.task_id)
        elif task.wait_reason == "input":
            store.resume(task.task_id, 1)
        elif state == "ready" and self.random.random() < 0.8:
            target = self.random.choice(QUEUES)
            self.moved.setdefault(task.task_id, instant_us(task.updated_at))
            store.edit_tasks([task.task_id], queue=target)
            for task_id, facts in self.jobs.values():
                for fact in facts.values() if task_id == task.task_id else ():
                    fact.queue = target
        elif self.random.random() < 0.4:
            store.cancel(task.task_id, "not needed")
            self.leases = {
                key: held for key, held in self.leases.items() if store.task(key).state == "leased"
            }

    def compare(self, store: Tessera | None = None) -> None:
        """Check every breakdown against the record and against `costs`."""
        store = store or self.store
        for by, step in ((None, 60), ("queue", 300), ("worker", 3_600), ("model", 86_400)):
            found = store.statistics(self.since, bucket_seconds=step, by=by, limit=2 if by != "queue" else 1)
            assert found.complete
            starts = [instant_us(start) for start in found.starts]
            shown = {series.name for series in found.series}
            known = [fact for fact in self.facts if by is None or getattr(fact, by) is not None]
            for series in [*found.series, *([found.others] if found.others else [])]:
                names = {series.name} if series is not found.others else {*QUEUES, *WORKERS, *MODELS} - shown
                facts = [fact for fact in known if by is None or getattr(fact, by) in names]
                _compare(series, facts, starts, step * 1_000_000)
                if by in (None, "queue"):
                    self._compare_backlog(series, names if by else set(QUEUES), starts, step * 1_000_000)
            assert found.others or by is None or {getattr(fact, by) for fact in known} <= shown
            if by is not None:
                every = store.statistics(self.since, by=by, totals_only=True).series
                spent = {series.name: series.totals.cost_usd for series in every if series.totals.jobs}
                costs = {cost.name: cost.cost_usd for cost in getattr(store.costs(), f"{by}s")}
                assert spent == pytest.approx(costs)
        only = store.statistics(self.since, queue="a", worker="w1", model="small").total.totals
        wanted = [
            fact for fact in self.facts if (fact.queue, fact.worker, fact.model) == ("a", "w1", "small")
        ]
        assert only.tokens == sum(fact.value for fact in wanted if fact.metric == "tokens")

    def _compare_backlog(self, series: Series, queues: set[str], starts: list[int], step_us: int) -> None:
        for start, found in zip(starts, series.backlog, strict=True):
            latest = [backlog for at, backlog in self.backlogs if at < start + step_us]
            assert found == (sum(latest[-1].get(queue, 0) for queue in queues) if latest else 0)


def _compare(series: Series, facts: list[Fact], starts: list[int], step_us: int) -> None:
    for index, start in enumerate(starts):
        within = [fact for fact in facts if start <= fact.at < start + step_us]
        for metric, value in _expected(within).items():
            if hasattr(series, metric):
                assert getattr(series, metric)[index] == value, (series.name, metric, index)
    for metric, value in _expected(facts).items():
        assert getattr(series.totals, metric) == value, (series.name, metric)


def _expected(facts: list[Fact]) -> dict[str, object]:
    sums: Counter[str] = Counter()
    for fact in facts:
        sums[fact.metric] += fact.value
    counted = ("done", "failed", "expired", "dead", "jobs", "tokens")
    expected: dict[str, object] = {metric: sums[metric] for metric in counted}
    expected["cost_usd"] = pytest.approx(sums["cost_usd"])
    for metric in ("wait", "run"):
        values = sorted(fact.value for fact in facts if fact.metric == metric)
        for percent in (50, 95):
            exact = values[math.ceil(len(values) * percent / 100) - 1] if values else None
            expected[f"{metric}_p{percent}"] = exact and pytest.approx(exact, rel=0.045)
    return expected
