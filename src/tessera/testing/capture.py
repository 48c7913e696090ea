"""Collect the tasks that an application enqueues in a test, and run them on demand."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from tessera import models
from tessera.core.limits import PAGE_MAX
from tessera.core.operations.paging import all_pages
from tessera.core.states import ENDED_STATES
from tessera.durable.app import App, Task
from tessera.library import Tessera
from tessera.testing import django_connections
from tessera.testing.answers import Approvals
from tessera.testing.functions import Functions, ReplayCheck
from tessera.testing.inbox import deliver_pending
from tessera.testing.runs import run_to_end
from tessera.testing.simulation import FOLLOW_UP_ROUNDS, WORKER_SETTINGS, Simulation, TaskRun
from tessera.testing.world import World, temporary_store


@contextmanager
def capture_tasks(app: App) -> Iterator[CapturedTasks]:
    """Send everything that an app enqueues to a temporary store. The app's own store is not opened.

    With `connection=` from Django or SQLAlchemy, on any database, a task exists unless it is rolled back.
    The test's own transaction need not commit.

    Args:
        app: The app, which uses the temporary store in all threads until the `with` block ends.

    Yields:
        The captured tasks.

    Example:
        with capture_tasks(app) as tasks:
            client.post("/orders")
            assert tasks.run().result == ["receipt for order 1"]
    """
    world = World()
    with temporary_store(world) as store, app.using(store), django_connections.enabled():
        yield CapturedTasks(app, store, world)


class CapturedTasks:
    """The tasks that an app has enqueued inside `capture_tasks`."""

    def __init__(self, app: App, store: Tessera, world: World) -> None:
        """Wrap a temporary store. Use `capture_tasks` instead of calling this.

        Args:
            app: The application under test.
            store: The store that receives its tasks.
            world: That store's clock.
        """
        self._app = app
        self._store = store
        self._world = world

    @property
    def enqueued(self) -> list[models.TaskView]:
        """The unfinished tasks in order, without children. Each has its `kind`, `brief` and `task_id`."""
        deliver_pending(self._store)
        tasks = (task for page in all_pages(self._store.tasks, limit=PAGE_MAX) for task in page.tasks)
        return [task for task in tasks if task.parent_id is None and task.state not in ENDED_STATES]

    def run(
        self,
        *,
        approvals: Approvals = (),
        fake_steps: Mapping[Any, Any] | None = None,
        fake_tasks: Mapping[Task[..., Any], Any] | None = None,
        check_replay: ReplayCheck = True,
    ) -> TaskRun[list[Any]]:
        """Run the enqueued tasks to completion, as `run_task` does. A failed task's exception is raised.

        Args:
            approvals: The answers to questions, as a list, a dict or a function.
            fake_steps: Fakes for steps, by the step's name or by its function.
            fake_tasks: Fakes for whole tasks, by task.
            check_replay: Replay each finished task. With "every_step", also replay it between its steps.

        Returns:
            The run. Its `result` lists the results in the order of `enqueued`.

        Raises:
            AssertionError: No task is enqueued, a question has no answer, or a task is not deterministic.
        """
        running = self.run_async(
            approvals=approvals, fake_steps=fake_steps, fake_tasks=fake_tasks, check_replay=check_replay
        )
        return run_to_end("run", running)

    async def run_async(
        self,
        *,
        approvals: Approvals = (),
        fake_steps: Mapping[Any, Any] | None = None,
        fake_tasks: Mapping[Task[..., Any], Any] | None = None,
        check_replay: ReplayCheck = True,
    ) -> TaskRun[list[Any]]:
        """Run the enqueued tasks to completion on the test's event loop.

        Args:
            approvals: The answers to questions, as a list, a dict or a function.
            fake_steps: Fakes for steps, by the step's name or by its function.
            fake_tasks: Fakes for whole tasks, by task.
            check_replay: Replay each finished task. With "every_step", also replay it between its steps.

        Returns:
            The run. Its `result` lists the results in the order of `enqueued`.

        Raises:
            AssertionError: No task is enqueued, a question has no answer, or a task is not deterministic.
        """
        enqueued = self.enqueued
        if not enqueued:
            raise AssertionError(
                "no task is enqueued. If a Django TestCase enqueues with on_commit, wrap that code in "
                "`with self.captureOnCommitCallbacks(execute=True):`"
            )
        fakes = {task.name: fake for task, fake in (fake_tasks or {}).items()}
        functions = Functions(fake_steps or {}, fakes, replay=check_replay)
        simulation = Simulation(self._store, self._world, approvals, functions)
        queues = dict.fromkeys([*self._app.queues, *(task.queue for task in enqueued)])
        worker = self._app.worker(queues, listener=simulation, **WORKER_SETTINGS)
        for schedule in self._store.schedules():
            self._store.remove_schedule(schedule.name)
        first, *others = (task.task_id for task in enqueued)
        run = await simulation.run(worker, first, FOLLOW_UP_ROUNDS, beside=others)
        declared = self._app.tasks
        return replace(run, result=[declared[task.kind].handle(task.task_id)._result() for task in enqueued])
