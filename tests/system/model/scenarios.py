"""Compose a history: random calls, interleaved with scenarios that steer towards deep situations.

A scenario is only a source of steps, which the model checks like any others. Random calls may disturb a
scenario, which then continues with calls that are rejected or have no effect.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from tests.system.model.compare import PRIVATE
from tests.system.model.generator import ACCOUNTS, PATHS, QUEUES, STEP_BLOBS, Call, Generator, call
from tests.system.model.runner import Step
from tests.system.model.spec.entities import BUDGET, DAY, KINDS, SECOND, Task
from tests.system.model.spec.steps import MODEL

Calls = Iterator[Call]
URGENT = 100  # the priority of scenario tasks, so that claims find them
FINISHING_ROUNDS = 100


class History(Generator):
    """The steps of one run."""

    def steps(self, length: int) -> Iterator[Step]:
        """Yield about `length` steps and then finish all tasks. Run each step before taking the next."""
        for name, arguments in self._calls(length):
            self.number += 1
            yield Step(self.number, name, arguments)

    def _calls(self, length: int) -> Calls:
        for queue in QUEUES:
            yield call("define_queue", name=queue, **self.queue_settings(1))
        scenarios = self._scenarios()
        transfers = [
            self.export_and_import(),
            self.backup(),
            self.export_and_import(),
            iter([call("restore")]),
        ]
        if self.chance(0.5):
            transfers[2:] = transfers[3], transfers[2]
        for phase, transfer in enumerate(transfers, 1):
            yield from self._mix(scenarios, until=length * phase // 5)
            yield from transfer
        yield from self._mix(scenarios, until=length * 9 // 10)
        for name in self.some(self.names(lambda task: task.state in ("ready", "waiting")), 2):
            yield call("damage_brief", task_id=name)  # last, because a damaged store cannot be transferred
        yield from self._mix(scenarios, until=length)
        yield from self.finish()

    def _mix(self, scenarios: Calls, until: int) -> Calls:
        while self.number < until:
            yield next(scenarios) if self.chance(0.5) else self.next_call()

    def _scenarios(self) -> Calls:
        scenarios: list[Callable[[], Calls]] = [
            self.failed_fan_in,
            self.failed_parent,
            self.failed_child,
            self.failed_chain,
            self.cancelled_family,
            self.requeued_twice,
            self.needed_dead_task,
            self.key_taken_over,
            self.wide_lock,
            self.full_account,
            self.expired_inputs,
            self.overlapping_schedule,
            self.deep_split,
            self.many_jobs,
            self.repeated_requests,
            self.undone_edit,
            self.conversation,
            self.spent_budget,
        ]
        while True:
            for scenario in self.random.sample(scenarios, len(scenarios)):
                yield from scenario()

    # Building blocks

    def find(self, name: str) -> Task | None:
        return self.model.tasks.get(self.runner.ids.get(name, name))

    def current(self, name: str) -> str:
        task = self.find(name)
        return self.runner.name_of(self.model.current(task).task_id) if task else name

    def add(self, queue: str, **fields: Any) -> Calls:
        """Enqueue a task and return its name."""
        spec = {"queue": queue, "kind": KINDS[0], "brief": {PRIVATE: self.number}, "priority": URGENT}
        name = f"t{self.number + 1}"
        yield call("enqueue", **spec | fields)
        return name

    def lease(self, name: str) -> Calls:
        """Try to lease a task, and return True on success."""
        for _ in range(3):
            task = self.find(name)
            if task is None or task.state != "ready":
                break
            if task.awaited and task.not_before:  # 30 days would let a schedule flood the store
                yield from self._end_wait(task)
            elif task.not_before and task.not_before > self.model.now:
                yield call("pass_time", microseconds=task.not_before - self.model.now)
            yield call("claim", queue=task.queue, worker="ann", kinds=[task.kind], handover=True)
        return (task := self.find(name)) is not None and task.lease is not None

    def succeed(self, name: str) -> Calls:
        if (yield from self.lease(name)):
            yield call("submit", **self.submission(name, ok=True))

    def kill(self, name: str) -> Calls:
        while (yield from self.lease(name)):
            yield call("submit", **self.submission(name, ok=False))

    def split(self, name: str, *children: dict[str, Any]) -> Calls:
        """Split a task and return the children's names."""
        yield from self.lease(name)
        yield from self.record_steps(name)
        first = f"t{self.number + 1}"
        yield call("split", task_id=name, children=[{"brief": {PRIVATE: 0}} | child for child in children])
        return [first, *(f"{first}.{index}" for index in range(1, len(children)))]

    def record_steps(self, name: str) -> Calls:
        data = self.pick(STEP_BLOBS)
        yield call("put_step_blob", task_id=name, data=data)
        yield call("record_steps", task_id=name, steps=[self.step(data), self.step()])

    def apply_retention(self, what: str, name: str = "*") -> Calls:
        yield call("set_retention", what=what, name=name, days=0)
        yield call("remove_expired")
        yield call("set_retention", what=what, name=name, days=None)

    # Scenarios

    def failed_fan_in(self) -> Calls:
        first = yield from self.add(self.pick(QUEUES))
        join = yield from self.add(self.pick(QUEUES), depends_on=[first])
        yield from self.succeed(first)
        if (yield from self.lease(join)):
            yield call("heartbeat", task_id=join, checkpoint=self.document())
            yield from self.record_steps(join)
            yield call("park", task_id=join, reason=self.text())
            yield call("resume", task_id=join, input=self.document())
        yield from self.kill(join)
        yield call("requeue", task_id=join)
        yield from self.lease(self.current(join))

    def failed_parent(self) -> Calls:
        parent = yield from self.add(self.pick(QUEUES))
        first, second = yield from self.split(parent, {}, {"queue": self.pick(QUEUES)})
        yield from self.succeed(first)
        yield from self.pick([self.succeed, self.kill])(second)
        yield from self.kill(parent)
        names = [*self.pick([[], [], [second]]), parent]
        yield call("requeue_tasks", task_ids=names)
        yield from self.kill(self.current(parent))
        yield call("requeue", task_id=parent, from_scratch=True)

    def failed_child(self) -> Calls:
        parent = yield from self.add(self.pick(QUEUES), priority=URGENT + 3)
        first, second = yield from self.split(parent, {}, {"priority": 0})
        yield from self.kill(first)
        if self.chance(0.6):  # the parent is parked, not waiting for children, when its child is requeued
            yield call("cancel", task_id=second, reason=self.text())
            yield from self.lease(parent)
            yield call("park", task_id=parent, reason=self.text())
        yield call("requeue", task_id=first)
        if (task := self.find(parent)) and task.parked:
            yield call("resume", task_id=parent, input=self.document())
        else:
            yield call("cancel", task_id=second, reason=self.text())
        yield from self.succeed(self.current(first))
        yield from self.lease(parent)

    def failed_chain(self) -> Calls:
        first = yield from self.add(self.pick(QUEUES))
        second = yield from self.add(self.pick(QUEUES), depends_on=[first])
        slow = yield from self.add(self.pick(QUEUES), delay_seconds=20, priority=0)
        yield from self.add(self.pick(QUEUES), depends_on=[second, slow], priority=0)
        yield from self.kill(first)
        yield from self.kill(second)
        yield call("requeue", task_id=first, downstream=True)
        yield from self.succeed(self.current(first))

    def cancelled_family(self) -> Calls:
        parent = yield from self.add(self.pick(QUEUES))
        yield from self.split(parent, {}, {"after": [0]})
        change = f"c{self.number + 1}"
        yield call("cancel_tasks", task_ids=[parent], reason=self.text())
        undo = call("undo_change", change_id=change)
        yield self.pick([call("requeue_tasks", task_ids=[parent]), undo])

    def requeued_twice(self) -> Calls:
        name = yield from self.add(self.pick(QUEUES))
        yield call("note", text=self.text(), task_id=name)
        for _ in range(2):
            yield from self.kill(self.current(name))
            yield call("requeue", task_id=name)
        yield from self.apply_retention("tasks")

    def needed_dead_task(self) -> Calls:
        queue = self.pick(QUEUES)
        name = yield from self.add(queue)
        dependent = yield from self.add(self.pick(QUEUES), depends_on=[name])
        yield from self.kill(name)
        yield from self.lease(dependent)  # a running task keeps its failed dependency
        yield call("requeue", task_id=name)
        yield call("release", task_id=dependent, delay_seconds=300)
        yield from self.succeed(self.current(name))
        yield from self.succeed((yield from self.add(queue)))  # the newest task and result may always stay
        yield from self.apply_retention("tasks")
        yield call("requeue_tasks", task_ids=[name])

    def key_taken_over(self) -> Calls:
        queue = self.pick(QUEUES)
        key = f"key-{self.number}"
        first = yield from self.add(queue, unique_key=key)
        yield from self.kill(first)
        second = yield from self.add(queue, unique_key=key)
        yield call("requeue", task_id=first)
        yield from self.succeed(second)
        yield call("requeue", task_id=first)
        yield from self.add(queue, unique_key=key)

    def wide_lock(self) -> Calls:
        queue = self.pick(QUEUES)
        narrow = yield from self.add(queue, alone=["path:src/api"])
        yield from self.lease(narrow)
        wide = yield from self.add(queue, alone=["path:src"], kind=self.pick(KINDS))
        yield from self.add(queue, **{self.pick(["alone", "uses"]): ["path:src/ui"]})
        yield call("claim_batch", queue=queue, worker="bob", limit=2)
        yield from self.succeed(narrow)
        yield from self.succeed(wide)

    def full_account(self) -> Calls:
        queue = self.pick(QUEUES)
        number = self.pick(["at_once", "per_minute"])
        yield call("define_limit", queue=queue, resource="account:*", **{number: 1})
        for _ in range(2):
            yield from self.add(queue, uses=[ACCOUNTS[0]])
        yield call("claim_batch", queue=queue, worker="bob", limit=3)
        yield call("claim", queue=queue, worker="bob")
        yield from self.add(queue)
        yield call("pause_starts", queue=queue, seconds=5)
        yield call("claim", queue=queue, worker="bob")
        yield call("pause_starts", queue=queue, seconds=0)

    def expired_inputs(self) -> Calls:
        first = yield from self.add(QUEUES[0])
        join = yield from self.add(QUEUES[1], depends_on=[first])
        yield from self.succeed(first)
        yield from self.kill(join)
        yield from self.apply_retention(self.pick(["tasks", "outputs"]), self.pick(["*", QUEUES[0]]))
        yield call("requeue", task_id=join)

    def overlapping_schedule(self) -> Calls:
        name = self.pick(QUEUES)
        overlap = self.pick(["wait", "skip", "cancel", "allow"])
        task = {"queue": name, "kind": KINDS[0], "brief": {PRIVATE: 0}, "priority": URGENT}
        yield call("define_schedule", name=name, task=task, every_seconds=30, overlap=overlap, paused=False)
        yield call("run_schedule", name=name)
        if (schedule := self.model.schedules.get(name)) and schedule.last_task_id:
            last = self.runner.name_of(schedule.last_task_id)
            yield from self.kill(last)
            yield call("requeue", task_id=last)
        yield call("pass_time", microseconds=30 * SECOND)
        yield call("reap")
        yield call("remove_schedule", name=name)

    def deep_split(self) -> Calls:
        name = yield from self.add(self.pick(QUEUES), priority=URGENT + 2)
        for _ in range(5):
            yield from self.lease(name)
            parent, name = name, f"t{self.number + 1}"
            yield call("split", task_id=parent, children=[{"brief": {PRIVATE: 0}}])

    def repeated_requests(self) -> Calls:
        queue = self.pick(QUEUES)
        name = yield from self.add(queue)
        for _ in range(2):
            yield call("claim", queue=queue, worker="ann", idempotency_key=f"claim-{name}")
        submit = call("submit", **self.submission(name, ok=True))
        yield submit
        yield from self.succeed((yield from self.add(queue)))  # the newest task and result may always stay
        yield from self.apply_retention("tasks")
        yield submit
        yield from self.add(queue, task_id=name)

    def undone_edit(self) -> Calls:
        name = yield from self.add(self.pick(QUEUES), **self.resources())
        change = f"c{self.number + 1}"
        yield call("edit_tasks", task_ids=[name], **self.edit_values())
        if self.chance(0.5) and (yield from self.lease(name)):
            yield call("release", task_id=name, delay_seconds=3)
        yield call("undo_change", change_id=change)

    def await_message(self, name: str, after: int = 0) -> Calls:
        yield from self.lease(name)
        yield call(
            "update_waits", task_id=name, mailboxes=[{"name": "default", "after": after}], suspend=True
        )

    def conversation(self) -> Calls:
        name = yield from self.add(self.pick(QUEUES))
        yield from self.await_message(name)
        yield call("send_message", task_id=name, value=self.document(), key="once")
        yield from self.lease(name)
        yield self.emit(name)
        if self.chance(0.5):
            yield from self.record_steps(name)
        yield from self.await_message(name, after=1)
        yield call("cancel", task_id=name, reason=self.text())
        yield call("requeue_tasks", task_ids=[name])
        yield from self.lease(self.current(name))
        yield self.emit(self.current(name))
        yield from self.await_message(self.current(name))
        if self.chance(0.5):
            yield from self.apply_retention("transcripts")

    def spent_budget(self) -> Calls:
        parent = yield from self.add(self.pick(QUEUES), budget_usd=1)
        child, _ = yield from self.split(parent, {}, {"priority": 0})
        yield from self.lease(child)
        yield call("record_steps", task_id=child, steps=[self.step() | {"model": MODEL, "cost_usd": 1}])
        yield from self.kill(child)
        yield call("requeue", task_id=child)
        yield from self.lease(child := self.current(child))
        question = f"q{self.number + 1}"
        yield call("update_waits", task_id=child, suspend=True, await_budget=True)
        yield call("answer", question_id=question, answer="allow")

    def many_jobs(self) -> Calls:
        queue = self.pick(QUEUES)
        names = [f"job-task-{self.number}-{index}" for index in range(8)]
        spec = {"queue": queue, "kind": KINDS[1], "brief": {PRIVATE: 0}, "priority": URGENT + 1}
        yield call("enqueue_batch", tasks=[spec | {"task_id": name} for name in names])
        yield call("claim_batch", queue=queue, worker="bob", limit=len(names))
        for name in names:
            yield call("register_job", task_id=name, job_id=name, model="small")
        yield call("update_job", job_id=names[0], status="cancelled")
        yield call("submit_batch", submits=[self.submission(name, ok=True) for name in names])

    # Transfers and the end of a run

    def export_and_import(self) -> Calls:
        """Add data that has broken imports before, then continue in a store that imports this one."""
        queue = self.pick(QUEUES)
        if not self.runner.calls["import_entries"]:
            yield call("set_instructions", queue=queue, text=self.text())
            yield call("put_record", **self.record_write("r0"))
            yield call("put_records", writes=[self.record_write(f"r{number}") for number in range(9)])
            yield from self.apply_retention("records")
        for name in self.random.sample([*ACCOUNTS, *PATHS], 2):
            yield from self.add(queue, uses=[name], priority=0)
        yield from self.await_message((yield from self.add(queue)))
        yield call("export_and_import", **self.optional(0.4, interrupt_after=[0.3, 0.7, 1]))

    def backup(self) -> Calls:
        yield call("backup")

    def _end_wait(self, task: Task) -> Calls:
        for mailbox in task.awaited - {BUDGET}:
            yield call("send_message", task_id=self.runner.name_of(task.task_id), value=1, mailbox=mailbox)
        if task.budget and (question := task.budget.question) and not question.task.ended:
            yield call("answer", question_id=self.runner.name_of(question.question_id), answer="allow")

    def finish(self) -> Calls:
        """Show that nothing is stuck: every task can end, and retention can then remove it."""
        for name in list(self.model.schedules):
            yield call("remove_schedule", name=name)
        for queue in QUEUES:
            yield call("resume_queue", name=queue)
        for _ in range(FINISHING_ROUNDS + len(self.model.tasks)):  # a chain ends one task per round
            if not self.names(lambda task: not task.ended):
                break
            for name in self.names(lambda task: task.parked):
                yield call("resume", task_id=name, input=PRIVATE)
            for task in [task for task in self.model.tasks.values() if task.awaited and not task.ended]:
                yield from self._end_wait(task)
            yield call("claim_batch", queue=list(QUEUES), worker="ann", limit=100)
            if leased := self.names(lambda task: task.lease):
                yield call("submit_batch", submits=[self.submission(name, ok=True) for name in leased])
            else:
                yield call("pass_time", microseconds=100 * SECOND)
        yield call("require_finished")
        yield call("compare_everything")
        yield call("pass_time", microseconds=2 * DAY)
        yield from self.apply_retention("tasks")
