"""Generate a history, one step at a time, from a seed and the model's current state.

Single random calls rarely line up to the deep situations, such as a task that is requeued twice and then
meets retention. So scenarios steer towards these, interleaved with random calls that may disturb them.
"""

from __future__ import annotations

import hashlib
import json
import random
from collections.abc import Callable, Iterable
from typing import Any

from tests.system.model.compare import PRIVATE
from tests.system.model.runner import Runner
from tests.system.model.spec import Model
from tests.system.model.spec.entities import EFFECT_CLASSES, KINDS, SECOND, Task
from tests.system.model.spec.steps import MODEL

Call = tuple[str, dict[str, Any]]

# Few names make operations collide, and short durations make timers matter.
STEP_BLOBS = (b"1", b"23")
QUEUES = ("alpha", "beta")
TASK_IDS = tuple("abcdefgh")
UNIQUE_KEYS = ("k1", "k2")
ACCOUNTS = ("account:a", "account:b")
PATHS = ("path:src", "path:src/api", "path:src/api/v1", "path:src/ui", "path:docs")
RETENTION_DAYS = (0, 0, 20 / 86_400, 80 / 86_400)
MAILBOXES = ("default", "other")
UNFINISHED_TASKS = 12  # above this number, few tasks are added


def call(name: str, /, **arguments: Any) -> Call:
    return name, arguments


class Generator:
    """Random calls that are mostly valid in the current state."""

    def __init__(self, runner: Runner, seed: int) -> None:
        self.runner = runner
        self.random = random.Random(seed)
        self.number = 0  # of the last step

    @property
    def model(self) -> Model:
        return self.runner.model

    # Choices

    def pick(self, choices: Iterable[Any]) -> Any:
        """Return a random element, or None if there is none."""
        choices = list(choices)
        return self.random.choice(choices) if choices else None

    def some(self, choices: Iterable[Any], at_most: int) -> list[Any]:
        choices = list(choices)
        return self.random.sample(choices, min(len(choices), self.random.randint(1, at_most)))

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def optional(self, probability: float, **choices: Iterable[Any]) -> dict[str, Any]:
        """Return arguments that are each present with the given probability."""
        return {name: self.pick(values) for name, values in choices.items() if self.chance(probability)}

    def text(self) -> str:
        return f"{PRIVATE} {self.number}" + self.pick(["", "", "", " “é”", "\n\u2028\U0001f980"])

    def document(self) -> Any:
        return self.pick([self.text(), {"text": self.text()}, [self.number, None, True], self.number])

    def names(self, condition: Callable[[Task], object] = lambda task: True) -> list[str]:
        return [self.runner.name_of(task.task_id) for task in self.model.tasks.values() if condition(task)]

    def any_task(self) -> str:
        removed = [self.runner.name_of(task_id) for task_id in self.model.removed]
        return self.pick([*self.names(), *removed[-3:], "unknown"])

    def targets(self, condition: Callable[[Task], object], at_most: int = 3) -> list[str]:
        """Return tasks that meet the condition, and sometimes an arbitrary one."""
        chosen = self.some(self.names(condition), at_most)
        return chosen if chosen and self.chance(0.85) else list(dict.fromkeys([self.any_task(), *chosen]))

    def queue(self) -> str:
        return "unknown" if self.chance(0.02) else self.pick(QUEUES)

    def resources(self) -> dict[str, Any]:
        uses = [[resource] for resource in (*ACCOUNTS, *ACCOUNTS, *PATHS[:2])] + [list(ACCOUNTS)]
        return self.optional(0.25, uses=uses, alone=[[resource] for resource in PATHS] + [list(PATHS[3:])])

    def task_spec(self) -> dict[str, Any]:
        spec = {"queue": self.queue(), "kind": self.pick(KINDS), "brief": {PRIVATE: self.number}}
        spec |= self.resources()
        spec |= self.optional(0.2, priority=[-1, 1, 5], effect_class=EFFECT_CLASSES)
        spec |= self.optional(0.1, delay_seconds=[0.5, 3, 20], cancel_after_seconds=[25, 70], title=["Title"])
        spec |= self.optional(0.15, task_id=TASK_IDS, budget_usd=[1, 2])
        if self.chance(0.2):
            spec["unique_key"] = self.pick(UNIQUE_KEYS)
            spec |= self.pick([{}, {}, {"unique_until": "claimed"}, {"unique_seconds": 30}])
        if self.chance(0.3):
            spec["depends_on"] = self.targets(lambda task: task.state != "done" or self.chance(0.3))
        return spec

    def children(self) -> list[dict[str, Any]]:
        children = []
        for index in range(self.random.randint(1, 3)):
            child = {"brief": {PRIVATE: self.number}} | self.optional(0.15, kind=KINDS, queue=QUEUES)
            child |= self.optional(0.1, priority=[-1, 5], task_id=TASK_IDS, uses=[[], [ACCOUNTS[0]]])
            child |= self.optional(
                0.02, effect_class=EFFECT_CLASSES, queue=["unknown"], after=[[-1], [index]]
            )
            if index and self.chance(0.4):
                child["after"] = self.some(range(index), 2)
            children.append(child)
        return children

    def submission(self, name: str, *, ok: bool) -> dict[str, Any]:
        key = f"key-{self.number}-{name}"
        outcome = {} if ok else {"ok": False, "error": self.text()}
        return {"task_id": name, "output": self.document(), "idempotency_key": key, **outcome}

    # Random calls, by feature

    def next_call(self) -> Call:
        tasks = self.model.tasks.values()
        crowded = sum(not task.ended for task in tasks) > UNFINISHED_TASKS
        weights = {
            self.enqueue: 2 if crowded else 12,
            self.claim: 16 if any(task.state == "ready" for task in tasks) else 2,
            self.use_lease: 24 if any(task.lease for task in tasks) else 0,
            self.use_stale_lease: 3,
            self.application: 3,
            self.resume: 5 if any(task.parked for task in tasks) else 0.5,
            self.requeue: 7 if any(task.failed for task in tasks) else 0.5,
            self.bulk_change: 8,
            self.configure_queue: 2,
            self.limit: 3,
            self.schedule: 3,
            self.handover: 4,
            self.update_job: 2 if self.model.jobs else 0,
            self.write_records: 2,
            self.retention: 4,
            self.clock: 8,
            self.maintenance: 5,
        }
        return self.random.choices(list(weights), list(weights.values()))[0]()

    def enqueue(self) -> Call:
        if self.chance(0.8):
            return call("enqueue", **self.task_spec())
        first = self.task_spec() | {"task_id": f"batch-{self.number}"}
        others = [self.task_spec() | self.optional(0.5, depends_on=[[first["task_id"]]]) for _ in range(2)]
        return call("enqueue_batch", tasks=[first, *others])

    def claim(self) -> Call:
        ready = [task.queue for task in self.model.tasks.values() if task.state == "ready"]
        queue = list(QUEUES) if self.chance(0.15) else self.pick([*ready, self.queue()])
        options = self.optional(0.1, kinds=[[kind] for kind in KINDS], idempotency_key=["once", "again"])
        options |= self.optional(0.05, effect_classes=[["read"], list(EFFECT_CLASSES[1:])])
        options |= self.optional(0.3, handover=[True]) | self.optional(0.25, limit=[2, 5])
        name = "claim_batch" if "limit" in options else "claim"
        return call(name, queue=queue, worker=self.pick(["ann", "bob"]), **options)

    def use_lease(self, name: str | None = None) -> Call:
        leased = self.names(lambda task: task.lease)
        name = name or self.pick(leased)
        match self.pick(["succeed"] * 5 + ["fail"] * 6 + ["split", "park", "heartbeat"] * 2 + ["other"] * 4):
            case "succeed" | "fail" as outcome:
                return call("submit", **self.submission(name, ok=outcome == "succeed"))
            case "split":
                children = self.children()
                return call("split" if len(children) % 2 else "fan_out", task_id=name, children=children)
            case "park":
                timeout = self.optional(0.4, resume_within=[0.5, 4, 20])
                return call("park", task_id=name, reason=self.text(), **timeout)
            case "heartbeat":
                options = self.optional(0.4, checkpoint=[self.document()], renew=[True])
                return call("heartbeat", task_id=name, **options)
        submits = [
            self.submission(task_name, ok=self.chance(0.5))
            for task_name in dict.fromkeys([name, *leased[:2]])
        ]
        claim = {"limit": 1, **self.claim()[1]}
        heartbeats = [{"task_id": item["task_id"], **self.optional(0.3, renew=[True])} for item in submits]
        return self.pick(
            [
                call("submit_and_claim", submits=submits, **claim),
                call("heartbeat_batch", heartbeats=heartbeats),
                call("release", task_id=name, **self.optional(0.4, delay_seconds=[3], pause_seconds=[5])),
                call("ask", task_id=name, question=self.pick([PRIVATE, self.text()])),
                call("register_job", task_id=name, job_id=f"job-{self.number % 50}", model="small"),
                call("submit_batch", submits=submits),
                call("put_step_blob", task_id=name, data=self.pick(STEP_BLOBS)),
                call("record_steps", task_id=name, steps=[self.step(), self.step()]),
            ]
        )

    def step(self, *blobs: bytes) -> dict[str, Any]:
        """Return a step to record. There are few keys, so they repeat."""
        result = {"output": {"z": 1.0, PRIVATE: self.number}}
        if blobs := blobs or ((self.pick(STEP_BLOBS),) if self.chance(0.2) else ()):
            result = {"blobs": [hashlib.sha256(data).hexdigest() for data in blobs]}
        cost = {"model": MODEL, "cost_usd": 1} if self.chance(0.5) else {}
        return {"key": self.pick(["a", "b", "c"]), "name": PRIVATE, **result, **cost}

    def application(self) -> Call:
        """Use a stream, a mailbox or a budget."""
        name = self.targets(lambda task: task.lease)[0]
        box = {"name": self.pick(MAILBOXES), "after": self.pick([0, 1, 2])}
        recipient = self.targets(lambda task: task.lease or task.suspended_in)[0]
        options = self.optional(0.4, mailbox=MAILBOXES, key=["once", "again"])
        return self.pick(
            [
                self.emit(name),
                call(
                    "send_message", task_id=recipient, value=self.pick([PRIVATE, self.document()]), **options
                ),
                call("update_waits", task_id=name, mailboxes=[box], suspend=self.chance(0.6)),
                call("update_waits", task_id=name, suspend=True, await_budget=True),
                call("start_step", task_id=name, **self.optional(0.5, budget_usd=[2])),  # never nests
            ]
        )

    def emit(self, name: str) -> Call:
        chunks = [json.dumps([self.document(), self.number]), self.pick([None, "[]", "[1]"])]
        parts = [{"step": self.pick("xy"), "name": PRIVATE, "chunks": each} for each in chunks]
        return call("append_streams", appends=[{"task_id": name, "key": self.pick("abc"), "parts": parts}])

    def use_stale_lease(self) -> Call:
        """Repeat a submit, reuse its key for another task, or use a token that is not the latest."""
        results = list(self.model.results.values())
        removed = [result for result in results if result.task_id in self.model.removed]
        if (result := self.pick(removed if self.chance(0.5) else results)) and self.chance(0.6):
            name = self.runner.name_of(result.task_id) if self.chance(0.7) else self.any_task()
            return call("submit", task_id=name, output=None, idempotency_key=result.key)
        name, arguments = self.use_lease(self.any_task())
        return name, arguments | (self.optional(0.6, fencing_token=[1, 2]) if "task_id" in arguments else {})

    def resume(self) -> Call:
        name = self.targets(lambda task: task.parked)[0]
        return call("resume", task_id=name, input=self.document(), **self.optional(0.2, park=[1, 2]))

    def requeue(self) -> Call:
        options = self.optional(0.2, downstream=[True]) | self.optional(0.1, from_scratch=[True])
        if self.chance(0.5):
            return call("requeue", task_id=self.targets(lambda task: task.state == "dead")[0], **options)
        return call("requeue_tasks", task_ids=self.targets(lambda task: task.failed), **options)

    def bulk_change(self) -> Call:
        unfinished = self.targets(lambda task: not task.ended)
        change = self.pick(list(self.model.changes)[-3:])
        match self.pick(["cancel", "cancel_tasks", "dismiss", "edit", "edit", "edit", "undo", "undo"]):
            case "cancel":
                return call("cancel", task_id=unfinished[0], reason=self.text())
            case "cancel_tasks":
                options = self.optional(0.2, unstarted=[True])
                return call("cancel_tasks", task_ids=unfinished, reason=self.text(), **options)
            case "dismiss":
                dead = self.targets(lambda task: task.state == "dead")
                return call("dismiss_tasks", task_ids=dead, **self.optional(0.2, dismissed=[False]))
            case "undo" if change:
                return call("undo_change", change_id=self.runner.name_of(change))
        return call("edit_tasks", task_ids=unfinished, **self.edit_values())

    def edit_values(self) -> dict[str, Any]:
        values = {
            "priority": self.pick([-1, 0, 5]),
            "queue": self.queue(),
            "brief": {PRIVATE: self.number},
            "title": f"Title {self.number}",
            "delay_seconds": self.pick([0, 3, 30]),
            "cancel_after_seconds": self.pick([0, 10, 70]),
        }
        return {name: values[name] for name in self.some([*values, "queue"], 2)}

    def queue_settings(self, probability: float) -> dict[str, Any]:
        return self.optional(
            probability,
            heartbeat_seconds=[2, 10, 60],
            miss_limit=[1, 3],
            lease_seconds=[8, 100, 600],
            max_attempts=[1, 1, 1, 2, 3],
            backoff_base_seconds=[0, 1, 3],
            backoff_cap_seconds=[0, 2, 7],
            weight=[1, 3],
        )

    def configure_queue(self) -> Call:
        if paused := self.pick(name for name, config in self.model.queues.items() if config["paused"]):
            return call("resume_queue", name=paused)
        if self.chance(0.35):
            return call("pause_queue", name=self.queue())
        return call("define_queue", name=self.pick(QUEUES), **self.queue_settings(0.3))

    def limit(self) -> Call:
        scope = self.pick(
            [{}, {"kind": self.pick(KINDS)}, *({"resource": resource} for resource in ACCOUNTS)]
        )
        if self.chance(0.3):
            scope = {"resource": self.pick(PATHS)} if self.chance(0.3) else scope
            return call("pause_starts", queue=self.queue(), seconds=self.pick([0, 5, 20]), **scope)
        if len(self.model.limits) > 2:
            queue, kind, resource = self.pick(self.model.limits)
            return call("define_limit", queue=queue, kind=kind, resource=resource)
        scope = {"resource": self.pick(["account:*", "acc*", "path:*"])} if self.chance(0.3) else scope
        scale = 1 if "resource" in scope else 3
        numbers = self.optional(0.6, at_once=[scale, scale + 1], per_minute=[2 * scale, 4 * scale])
        return call("define_limit", queue=self.queue(), **scope, **numbers)

    def schedule(self) -> Call:
        name = self.pick(QUEUES)  # one schedule for each queue
        settings = self.optional(
            0.6, overlap=["wait", "skip", "cancel", "allow"], missed=["none", "last", "all"]
        )
        if name not in self.model.schedules:
            task = {"queue": name, "kind": self.pick(KINDS), "brief": {PRIVATE: 0}} | self.resources()
            task |= self.optional(0.15, unique_key=UNIQUE_KEYS, cancel_after_seconds=[25])
            return call(
                "define_schedule", name=name, task=task, every_seconds=self.pick([30, 50]), **settings
            )
        paused = not self.model.schedules[name].paused and self.chance(0.3)
        return self.pick(
            [
                call("run_schedule", name=name),
                call("run_schedule", name=name),
                call("define_schedule", name=name, paused=paused, **settings),
                call("define_schedule", name=name, every_seconds=self.pick([30, 50])),
                call("remove_schedule", name=name),
            ]
        )

    def handover(self) -> Call:
        question = self.pick(self.model.questions[-3:])
        match self.pick(["task", "task", "queue", "instructions", "answer", "answer"]):
            case "queue":
                return call("note", text=self.text(), queue=self.queue())
            case "instructions":
                text = self.pick(["", PRIVATE, self.text()])
                kind = self.optional(0.4, kind=KINDS)
                return call("set_instructions", queue=self.queue(), text=text, **kind)
            case "answer" if question:
                name = self.runner.name_of(question.question_id)
                return call("answer", question_id=name, answer=self.pick([PRIVATE, "allow", self.document()]))
        return call("note", text=self.text(), task_id=self.targets(lambda task: task.state != "done")[0])

    def update_job(self) -> Call:
        status = self.pick(["in_progress", "completed", "cancelled", "cancelled"])
        job_id = self.pick(list(self.model.jobs)[-2:])
        return call("update_job", job_id=job_id, status=status, **self.optional(0.5, cost_usd=[0.25]))

    def record_write(self, key: str) -> dict[str, Any]:
        latest = max(self.model.records.get(("facts", key), {}), default=None)
        return {"store": "facts", "key": key, "value": self.document(), "expected_version": latest}

    def write_records(self) -> Call:
        if self.chance(0.5):
            return call("put_record", **self.record_write("r0") | self.optional(0.1, expected_version=[7]))
        return call("put_records", writes=[self.record_write(f"r{n}") for n in self.some(range(10), 4)])

    def retention(self) -> Call:
        if self.model.retention and self.chance(0.5):
            return call("remove_expired")
        periods = [key for key, days in self.model.retention.items() if days is not None]
        if len(periods) > 2:
            what, name = self.pick(periods)
            return call("set_retention", what=what, name=name, days=None)
        what = self.pick(
            ["tasks", "tasks", "tasks", "outputs", "outputs", "transcripts", "records", "events"]
        )
        name = self.pick(["*", "facts"] if what == "records" else ["*", *QUEUES])
        days = RETENTION_DAYS[-1] if what == "events" else self.pick(RETENTION_DAYS)
        return call("set_retention", what=what, name=name, days=days)

    def clock(self) -> Call:
        """Let time pass, often to just before, exactly or just after the next deadline."""
        tasks = [task for task in self.model.tasks.values() if not task.ended]
        deadlines = [at - self.model.now for task in tasks for at in (task.timer, task.cancel_at) if at]
        if self.chance(0.4) and (ahead := [delay for delay in deadlines if 0 < delay < 100 * SECOND]):
            return call("pass_time", microseconds=min(ahead) + self.pick([-1, 0, 1]))
        if self.chance(0.1):
            return call("set_clock", seconds=self.pick([-200, -5, -1, 2, 30]))
        return call("pass_time", microseconds=int(self.pick([0.001, 0.5, 1, 3, 3, 10, 30, 130]) * SECOND))

    def maintenance(self) -> Call:
        return call(self.pick(["reap"] * 4 + ["switch_process"] * 5 + ["restart"]))
