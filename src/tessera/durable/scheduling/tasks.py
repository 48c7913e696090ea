"""Track the asyncio tasks of a task function as branches, and tell which of them can still continue."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container
from itertools import takewhile
from typing import Any, Final

from tessera.durable.history.branches import Branch, prefixes
from tessera.durable.history.log import Record
from tessera.durable.history.replay import Excuse
from tessera.durable.running.execution import Execution
from tessera.durable.running.unwinding import is_cancelling, is_guarded, stack
from tessera.durable.scheduling.awaits import Awaited, awaited_by, passes_errors_on
from tessera.durable.scheduling.loop_hooks import unobserved
from tessera.worker.activity import frames_of
from tessera.worker.reports import log

# How long a branch may hold up the others with I/O outside a step. It may be a reader that never finishes.
PATIENCE_SECONDS: Final = 20.0
Task = asyncio.Task[Any]


class Branches:
    """The unfinished branches on one event loop."""

    def __init__(self, execution: Execution, on_finish: Callable[[], None]) -> None:
        self.by_task: dict[Task, Branch] = {}
        self.jobs: dict[asyncio.Future[Any], Task] = {}  # in executors
        self._execution = execution
        self.on_finish = on_finish
        self._loop = asyncio.get_running_loop()
        self._awaited_since: dict[tuple[Branch, int], float | None] = {}  # None once patience has run out

    def of(self, task: Task) -> Branch:
        """Return a task's branch. A new task is a child of the branch that is running."""
        branch = self.by_task.get(task)
        if branch is None:
            parent = self.running() or self._execution.root
            branch = self.add(task, parent.spawn(getattr(task.get_coro(), "cr_frame", None)))
            branch.is_cleanup |= is_cancelling()
        return branch

    def add(self, task: Task, branch: Branch) -> Branch:
        """Track a task as the given branch."""
        self.by_task[task] = branch
        self._execution.begin_branch(branch)
        task.add_done_callback(self._finished, context=unobserved())
        return branch

    def running(self) -> Branch | None:
        """Return the branch of the current asyncio task, if it is one."""
        task = asyncio.current_task(self._loop)
        return None if task is None else self.by_task.get(task)

    def may_catch(self) -> bool:
        """Return True if an exception in the running branch might not end the task function."""
        _, *ancestors = (self.running() or self._execution.root).lineage()
        tasks = [task for task, branch in self.by_task.items() if branch in ancestors]
        frames = [*takewhile(lambda frame: frame.f_globals.get("__name__") != "asyncio.events", stack())]
        frames += [frame for task in tasks for frame in frames_of(task.get_coro())]
        return not all(map(passes_errors_on, tasks)) or any(map(is_guarded, frames))

    def delayed(self, waiting: Container[Task]) -> dict[Task, Awaited]:
        """Return the tasks that wait for a lock or the outside world, apart from those in `waiting`."""
        states = {
            task: awaited_by(task, self.by_task, self._execution.is_shared)
            for task in self.by_task
            if task not in waiting
        }
        states |= {task: Awaited.EXTERNAL for task in self.jobs.values() if task in states}
        return {task: state for task, state in states.items() if state is not Awaited.BRANCH}

    def excuse(self, delayed: dict[Task, Awaited]) -> Excuse:
        """Return a test for the records that the `delayed` tasks, or their future branches, may claim."""
        if not delayed:
            return lambda record: False
        by_label = {branch.label: task for task, branch in self.by_task.items()}
        by_path = {branch.path: task for task, branch in self.by_task.items()}

        def is_excused(record: Record) -> bool:
            names = zip(prefixes(record.identity.branch), prefixes(record.identity.path), strict=False)
            owners = (by_label.get(label) or by_path.get(path) for label, path in names)
            return not record.identity.exact or next(filter(None, owners), None) in delayed

        return is_excused

    def are_active(self, delayed: dict[Task, Awaited]) -> bool:
        """Return True if one of the `delayed` tasks may soon continue by itself."""
        external = [task for task, state in delayed.items() if state is Awaited.EXTERNAL]
        return bool([task for task in external if self._is_worth_waiting_for(task)])

    def _is_worth_waiting_for(self, task: Task) -> bool:
        branch = self.by_task[task]
        now = self._loop.time()
        since = self._awaited_since.setdefault((branch, branch.calls), now)
        if since is not None and now - since >= PATIENCE_SECONDS:
            since = self._awaited_since[branch, branch.calls] = None
            log.warning(
                "%s: %s has awaited something outside a step for %d s. The task no longer waits for it, and "
                "may be suspended. Move that await into a step",
                self._execution.held.lease.task_id,
                getattr(task.get_coro(), "__qualname__", "a coroutine"),
                PATIENCE_SECONDS,
            )
        return since is not None

    def _finished(self, task: Task) -> None:
        branch = self.by_task.pop(task)
        self._execution.end_branch(branch, task._exception)  # `exception()` would mark it as read
        branch.finish(task)
        self.on_finish()
