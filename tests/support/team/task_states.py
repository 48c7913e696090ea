"""Put tasks into the states that agents and merge workers leave them in."""

from __future__ import annotations

from typing import Any

import msgspec

import tessera
from tessera.changes.change import Ending, Work
from tessera.changes.events import Accepted, AnyEvent, Merged, SentBack, Stopped, Submitted
from tessera.changes.stored import Landed
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.queue.models import Lease

QUEUES = ("work", "work.landing")


class Scenario:
    """Puts tasks into each state that agents and landers can leave them in."""

    def __init__(self, store: tessera.Tessera) -> None:
        self.store = store
        for queue in QUEUES:
            store.define_queue(queue, max_attempts=1, coding_agents=queue == "work")

    def add(self, task_id: str, **fields: Any) -> None:
        self.store.enqueue(queue="work", kind="task", brief={}, task_id=task_id, title=task_id, **fields)

    def lease(self, task_id: str) -> Lease:
        lease = self.store.claim(self.store.task(task_id).queue, "w", addresses=[DEFAULT_LANDER])
        assert lease.task_id == task_id
        return lease

    def claim(self, task_id: str) -> tuple[str, int]:
        return task_id, self.lease(task_id).fencing_token

    def succeed(self, task_id: str, output: object) -> None:
        self.store.submit(*self.claim(task_id), output, f"done:{task_id}")

    def report(self, task_id: str, event: AnyEvent, output: object = None) -> None:
        self.store.advance_code_change(task_id, event, fencing_token=self.claim(task_id)[1], output=output)

    def fail(self, task_id: str) -> None:
        self.store.submit(*self.claim(task_id), None, f"failed:{task_id}", ok=False, error="it broke")

    def finish(self, task_id: str, commit: str = "abcd") -> str:
        """Finish a round with a branch, which the merge worker then has. Return the same id."""
        self.report(task_id, Submitted(Work("b", commit), lands=True), {"branch": "b", "commit": commit})
        return task_id

    def land(self, task_id: str, **fields: Any) -> None:
        landed = {"landed": "abcd", "into": "main", "branch": "b"} | fields
        self.report(task_id, Merged(msgspec.convert(landed, Landed)))

    def send_back(self, task_id: str) -> None:
        self.report(task_id, SentBack("a conflict"))

    def reject(self, task_id: str, why: str = "No.") -> None:
        self.report(task_id, Stopped(Ending.REJECTED, why))

    def accept(self, task_id: str) -> None:
        self.report(task_id, Accepted("me"))

    def block(self, task_id: str) -> None:
        lease = self.claim(task_id)
        question = f"blocked: {task_id}\nthe disk is full\nTessera keeps trying"
        self.store.ask(*lease, question, purpose="problem", subject={"kind": "setup"})
        self.store.release(*lease, delay_seconds=3_600)
