"""Random histories of a task tree, in which a suspended task must wake exactly when one of its waits ends."""

from __future__ import annotations

from random import Random

import pytest

from tessera import Tessera, models
from tessera.core.states import ENDED_STATES
from tessera.testing import World
from tests.queue.waits.family import asking
from tests.support.harness import LAPSE
from tests.support.long_runs import LONG


class History:
    """Random operations on the queue `q`, and the groups for which each suspended task waits."""

    def __init__(self, store: Tessera, world: World, seed: int) -> None:
        self.store = store
        self.world = world
        self.random = Random(seed)
        self.suspended: dict[str, tuple[list[str], bool]] = {}

    def act(self, step: int) -> None:
        store = self.store
        random = self.random
        tasks = store.tasks("q", limit=1_000).tasks
        leased = [task for task in tasks if task.state == "leased"]
        some = [task.task_id for task in random.sample(tasks, min(3, len(tasks)))]
        draw = random.random()
        if not leased or draw < 0.15:
            if not store.claim_batch("q", "w", 4):
                store.enqueue(queue="q", kind="k", brief={})
        elif draw < 0.55:
            self.update(random.choice(leased), step)
        elif draw < 0.75:
            store.submit_batch(
                dict(
                    task_id=task.task_id,
                    fencing_token=task.fencing_token,
                    idempotency_key=f"{step}{task.task_id}",
                    ok=random.random() < 0.4,
                    retry=random.random() < 0.5,
                )
                for task in random.sample(leased, min(3, len(leased)))
            )
        elif draw < 0.82:
            store.cancel_tasks(some, "stop")
        elif draw < 0.97:
            store.requeue_tasks(some, downstream=random.random() < 0.5, from_scratch=random.random() < 0.2)
        else:
            self.world.pass_seconds(LAPSE)
            store.reap()

    def update(self, task: models.TaskView, step: int) -> None:
        random = self.random
        held = (task.task_id, task.fencing_token)
        groups = random.sample("ghi", random.randint(1, 2))
        suspend = random.random() < 0.6
        on_all = random.random() < 0.5
        children = [{"task_id": f"{step}{group}", "brief": {}, "group": group} for group in groups]
        self.store.record_steps(*held, [{"key": "format", "name": "format", "kind": "internal"}])
        self.store.update_waits(
            *held,
            children=children if task.depth < 3 and random.random() < 0.7 else [],
            cancel=[random.choice("ghijklmn")],
            groups=groups,
            questions=asking(*random.sample("xyz", random.randint(0, 2))),
            reset_failures=random.random() < 0.2,
            suspend=suspend,
            wake_on_all=on_all,
        )
        if suspend:
            self.suspended[task.task_id] = groups, on_all

    def check(self) -> None:
        tasks = {task.task_id: task for task in self.store.tasks("q", limit=1_000).tasks}
        for task in tasks.values():
            assert task.state in ENDED_STATES or tasks.get(task.parent_id, task).state not in ENDED_STATES
        for task_id, (groups, on_all) in list(self.suspended.items()):
            members = [self.store.group_results(task_id, [group]).children for group in groups]
            ended = [all(child.state in ENDED_STATES for child in children) for children in members]
            is_over = all(ended) if on_all else any(ended)
            assert tasks[task_id].state in ("cancelled", "ready" if is_over else "waiting")
            if tasks[task_id].state != "waiting":
                del self.suspended[task_id]


@pytest.mark.costly
@pytest.mark.parametrize("seed", range(150 if LONG else 4))
def test_a_random_history(store: Tessera, world: World, seed: int) -> None:
    store.define_queue("q", max_attempts=2)
    history = History(store, world, seed)
    for step in range(100):
        history.act(step)
        history.check()
    assert store.verify().findings == []
