"""Put tasks into the states that agents and landers leave them in."""

from __future__ import annotations

from typing import Any

import tessera
from tessera.landing.dependencies import blocked
from tessera.landing.lifecycle import team_tasks
from tessera.team.agents.dependency_gate import Gate
from tessera.worker import Worker
from tests.support.team.reports import report_lines

QUEUES = ("work", "work.landing")


class Scenario:
    """Puts tasks into each state that agents and landers can leave them in."""

    def __init__(self, store: tessera.Tessera) -> None:
        self.store = store
        for queue in QUEUES:
            store.define_queue(queue, max_attempts=1)

    def add(self, task_id: str, **fields: Any) -> None:
        self.store.enqueue(queue="work", kind="task", brief={}, task_id=task_id, title=task_id, **fields)

    def claim(self, task_id: str) -> tuple[str, int]:
        lease = self.store.claim(self.store.task(task_id).queue, "w")
        assert lease.task_id == task_id
        return task_id, lease.fencing_token

    def succeed(self, task_id: str, output: object) -> None:
        self.store.submit(*self.claim(task_id), output, f"done:{task_id}")

    def fail(self, task_id: str) -> None:
        self.store.submit(*self.claim(task_id), None, f"failed:{task_id}", ok=False, error="it broke")

    def finish(self, task_id: str, commit: str = "abc") -> str:
        """Finish a task with a branch, and return the id of its landing."""
        team_tasks.enqueue_landing(self.store, "work", task_id, task_id, [])
        self.succeed(task_id, {"branch": "b", "commit": commit})
        return team_tasks.landing_id(task_id)

    def land(self, landing_id: str) -> None:
        self.succeed(landing_id, {"landed": "abc", "into": "main", "branch": "b"})

    def block(self, task_id: str) -> None:
        lease = self.claim(task_id)
        question = f"blocked: {task_id}\nthe disk is full\nTessera keeps trying"
        self.store.ask(*lease, question, purpose="problem", subject={"kind": "setup"})
        self.store.release(*lease, delay_seconds=3_600)


class Gated(Scenario):
    """A scenario with a worker that records the tasks for which it would have paid an agent."""

    def __init__(self, store: tessera.Tessera) -> None:
        super().__init__(store)
        self.started: list[str] = []
        self.messages: list[str] = []
        self._worker = Worker(["work"], store, name="w")
        self.gate = Gate(store, self.messages.append, has_lander=True)
        self._worker.handles()(self.gate.guard(self._agent))

    async def _agent(self, lease: Any, context: Any) -> object:
        self.started.append(lease.task_id)
        return {"branch": None}

    def work(self) -> None:
        blocked.resume(self.store, ["work"])
        while self._worker.run_once():
            pass

    def summary(self) -> list[str]:
        return report_lines(self.store, "work")
