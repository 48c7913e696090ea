"""Track the asyncio tasks of a task function as branches, and tell which of them can still continue.

A *branch* is one sequential flow of control in the function. One that waits for another branch cannot
continue by itself. One that waits for a socket or a thread can, so the durable task must not be suspended
yet. Unknown awaits count as external, which at worst keeps a lease longer.
"""

from __future__ import annotations

import asyncio
import heapq
import re
from collections.abc import Callable, Container
from enum import Enum, auto
from functools import cache, partial
from itertools import islice, takewhile
from types import FrameType
from typing import Any, Final

from tessera.durable.history.calls import Branch, branch_outline, branch_prefixes
from tessera.durable.history.log import Record
from tessera.durable.history.replay import Excuse
from tessera.durable.running.control_flow import is_cancelling, is_guarded, stack
from tessera.durable.running.execution import Execution
from tessera.durable.scheduling.loop_hooks import unobserved
from tessera.worker.activity import frames_of
from tessera.worker.reports import log

# How long a branch may hold up the others with I/O outside a step. It may be a reader that never finishes.
PATIENCE_SECONDS: Final = 20.0
Task = asyncio.Task[Any]
_PRIMITIVES: Final = ("asyncio.locks", "asyncio.queues")
# Code that awaits plain futures only to coordinate asyncio tasks. So does the OpenAI Agents SDK.
_COORDINATION: Final = re.compile(
    r"asyncio\.(tasks:(?!sleep)|taskgroups)|anyio\.|langgraph\.|pydantic_(ai|graph)\."
)
# Code that waits for I/O through a synchronization primitive, or within one of those packages.
_IO: Final = re.compile(r"anyio\..*:.*(Socket|thread|wait_(read|writ)able)|psycopg|httpcore")
_STARTERS: Final = ("as_completed", "_AsCompletedIterator.__init__")  # the latter since Python 3.13
_FRAMES_MAX: Final = 13  # on the stack between those functions and `StartOrder.place`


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
        return not all(map(_passes_errors_on, tasks)) or any(map(is_guarded, frames))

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
            names = zip(
                branch_prefixes(record.identity.branch), branch_prefixes(record.identity.path), strict=False
            )
            owners = (by_label.get(label) or by_path.get(path) for label, path in names)
            return not record.identity.exact or next(filter(None, owners), None) in delayed

        return is_excused

    def are_active(self, delayed: dict[Task, Awaited]) -> bool:
        """Return True if one of the `delayed` tasks may soon continue by itself."""
        external = [task for task, state in delayed.items() if state is Awaited.EXTERNAL]
        verdicts = [self._is_worth_waiting_for(task) for task in external]  # starts each task's patience
        return any(verdicts)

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


class Awaited(Enum):
    """What can wake an asyncio task."""

    BRANCH = auto()  # the function's own branches, steps and waits
    LOCK = auto()  # a lock or semaphore that another branch holds
    EXTERNAL = auto()


def awaited_by(
    task: asyncio.Task[Any], branches: Container[object], is_shared: Callable[[object], bool]
) -> Awaited:
    """Classify what `task` waits for. `branches` has the asyncio tasks of the same task function."""
    future = getattr(task, "_fut_waiter", None)
    if isinstance(future, asyncio.Task):
        return Awaited.BRANCH if future in branches else Awaited.EXTERNAL
    if hasattr(future, "_children"):  # `asyncio.gather`
        return Awaited.BRANCH
    frames = list(frames_of(task.get_coro()))
    primitive = None
    while frames and frames[-1].f_globals.get("__name__") in _PRIMITIVES:
        primitive = frames.pop().f_locals.get("self")
    name = f"{frames[-1].f_globals.get('__name__')}:{frames[-1].f_code.co_qualname}" if frames else ""
    if _IO.match(name):
        return Awaited.EXTERNAL
    if primitive is None:
        is_sdk = name.startswith("agents.") and _is_agents_sdk(str(frames[-1].f_globals.get("__file__")))
        return Awaited.BRANCH if is_sdk or _COORDINATION.match(name) else Awaited.EXTERNAL
    globals_ = list(frames[-1].f_globals.values()) if frames else []
    if is_shared(primitive) or any(value is primitive for value in globals_):
        return Awaited.EXTERNAL  # other tasks share it
    return Awaited.LOCK if isinstance(primitive, asyncio.Lock | asyncio.Semaphore) else Awaited.BRANCH


def _passes_errors_on(task: asyncio.Task[Any]) -> bool:
    """Return True if `task` awaits other tasks in such a way that their exceptions reach it."""
    future = getattr(task, "_fut_waiter", None)
    frames = list(frames_of(task.get_coro()))
    is_in_group = bool(frames) and frames[-1].f_code.co_name in ("__aexit__", "_aexit", "wait_for")
    return isinstance(future, asyncio.Task) or hasattr(future, "_children") or is_in_group


@cache
def _is_agents_sdk(file: str) -> bool:
    """Return True for a file of the OpenAI Agents SDK. Many applications have their own package `agents`."""
    from importlib.metadata import distributions  # imported lazily: it takes 20 ms

    return any(
        file.startswith(str(distribution.locate_file("agents")))
        for distribution in distributions(name="openai-agents")
    )


class StartOrder:
    """Starts the coroutines of `asyncio.as_completed` in the same order in every run.

    Python starts them in the order of a set, which depends on their addresses. Behind a semaphore, a replay
    would then let other branches go first, and could not deliver the results in their original order. So this
    class exchanges the first callbacks of the tasks that one call creates.
    """

    def __init__(self, branches: Branches) -> None:
        self._branches = branches
        self._alike = dict[str, list[Branch]]()
        self._starter: FrameType | None = None
        self._ranks: dict[int, int] = {}
        self._waiting: list[Any] = []  # a heap

    def place(self, task: asyncio.Task[Any], start: Callable[[], None]) -> Callable[[], None] | None:
        """Return a callback to schedule instead of a new task's `start`, or None to keep that."""
        library = [frame for frame in islice(stack(), _FRAMES_MAX) if frame.f_globals is vars(asyncio.tasks)]
        starter = next((item for item in library if item.f_code.co_qualname in _STARTERS), None)
        if starter is None:
            return None
        if starter is not self._starter:
            awaitables = starter.f_locals.get("fs") or starter.f_locals.get("aws") or ()
            self._ranks = {id(_frame_of(item)): rank for rank, item in enumerate(awaitables)}
            self._starter = starter
            self._waiting = []
            self._alike = {}
        frame = _frame_of(task.get_coro())
        waiting = self._waiting
        # The arguments come first, because a generator of coroutines is used up by now.
        rank = repr(frame and branch_outline(frame)), self._ranks.get(id(frame), -1), len(waiting)
        alike = self._alike.setdefault(rank[0], [])
        alike.append(self._branches.of(task))
        heapq.heappush(waiting, (rank, start, task, alike))
        return partial(self._start_next, waiting)

    def _start_next(self, waiting: list[Any]) -> None:
        _, start, task, alike = heapq.heappop(waiting)
        self._branches.by_task[task] = alike.pop(0)  # branches that look alike are numbered in this order too
        start()


def _frame_of(coroutine: object) -> FrameType | None:
    return getattr(coroutine, "cr_frame", None)
