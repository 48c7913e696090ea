"""A leased parent task, with shortcuts for its waits and its children."""

from __future__ import annotations

from typing import Any

from tessera import Tessera, models
from tessera.testing import World
from tests.support.harness import SETTINGS


def asking(*keys: str, **fields: Any) -> list[dict[str, Any]]:
    """Return a question for each key, with the key as its text."""
    return [{"key": key, "text": key, **fields} for key in keys]


class Family:
    """A parent of the kind `parent`, leased with an ordinary key. Each child's name is also its kind."""

    def __init__(self, store: Tessera, world: World, queue: str) -> None:
        self.store = store
        self.world = world
        self.queue = queue
        store.define_queue(queue, **SETTINGS, max_attempts=2)
        self.worker = store.as_key(store.issue_key(queues=[queue]).key)
        store.enqueue(queue=queue, kind="parent", brief={"n": 1}, title="Trip")
        self.lease = self.claim("parent")

    @property
    def id(self) -> str:
        return self.lease.task_id

    @property
    def view(self) -> models.TaskView:
        return self.store.task(self.id)

    def claim(self, kind: str) -> models.Lease:
        lease = self.worker.claim(self.queue, "w", kinds=[kind])
        assert lease is not None, f"no task of the kind {kind} is ready"
        return lease

    def wake(self) -> None:
        """Claim the parent, its successor or its clean-up task."""
        self.lease = self.claim("parent")

    def child(self, name: str) -> str:
        return f"{self.queue}.{name}"

    def children(self, **groups: str) -> list[dict[str, Any]]:
        """Describe children. `g="ab"` puts the children `a` and `b` in the group `g`."""
        return [
            {"task_id": self.child(name), "kind": name, "brief": {}, "group": group}
            for group, names in groups.items()
            for name in names
        ]

    def update(self, **fields: Any) -> models.Waits:
        return self.worker.update_waits(self.id, self.lease.fencing_token, **fields)

    def submit(self, lease: models.Lease, *, ok: bool = True, retry: bool = False) -> None:
        key = f"{lease.task_id}:{lease.fencing_token}"
        self.worker.submit(lease.task_id, lease.fencing_token, lease.kind, key, ok=ok, retry=retry)

    def finish(self, names: str, *, ok: bool = True) -> None:
        for name in names:
            self.submit(self.claim(name), ok=ok)

    def record(self, *keys: str, lease: models.Lease | None = None, **fields: Any) -> None:
        lease = lease or self.lease
        steps = [{"key": key, "name": key, "kind": "internal", **fields} for key in keys]
        self.worker.record_steps(lease.task_id, lease.fencing_token, steps)

    def states(self, *groups: str) -> list[str]:
        return [child.state for child in self.worker.group_results(self.id, groups).children]

    def open_questions(self) -> dict[str, str]:
        """Return the ids of the queue's open questions, keyed by text."""
        found = self.store.questions(queue=self.queue, open=True).questions
        return {question.question: question.question_id for question in found}
