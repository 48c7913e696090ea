"""Run tasks or a worker's handler to completion in a unit test.

Each runner creates a real worker on a temporary store, and lets a `Simulation` drive it. A `World` is the
fake clock.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from typing import Any, TypeVar

from tessera import models
from tessera.core.documents.plain_json import plain_json
from tessera.core.limits import PAGE_MAX
from tessera.core.names import DEFAULT_MAILBOX
from tessera.core.paging import all_pages
from tessera.core.runtime import runtime_of
from tessera.core.states import ENDED_STATES
from tessera.durable.app import App, Task
from tessera.library import Tessera
from tessera.testing import django_connections
from tessera.testing.functions import FakeAgents, Functions, ReplayCheck
from tessera.testing.inbox import deliver_pending
from tessera.testing.simulation import FOLLOW_UP_ROUNDS, WORKER_SETTINGS, Approvals, Simulation, TaskRun
from tessera.testing.world import World, temporary_store
from tessera.worker import Worker
from tessera.worker.attempt import Handler

R = TypeVar("R")
_apps_under_test: set[App] = set()


def run_task(
    task: Task[..., R],
    /,
    *args: Any,
    approvals: Approvals = (),
    fake_steps: Mapping[Any, Any] | None = None,
    fake_tasks: Mapping[Task[..., Any], Any] | None = None,
    send_messages: Sequence[Any] | Mapping[str, Sequence[Any]] = (),
    fake_agent: Any = None,
    fake_check: Any = True,
    check_replay: ReplayCheck = True,
    store: Any = ...,
    **kwargs: Any,
) -> TaskRun[R]:
    """Run a task and its children to completion, on a temporary store with a fake clock.

    Sleeps, backoff, rate limits and approval timeouts take no real time. The app's own store is not opened,
    and its schedules do not run. If the task fails after its retries, its last exception is raised.

    A fake replaces a step or a task. It is a value to return, an exception to raise, or a function to call
    with the real arguments. Its result is converted to the real function's return type.

    Tasks started with `context.enqueue` run too, and their failures are raised. If those tasks enqueue
    further tasks, the test stops after ten generations and leaves the rest unfinished.

    Args:
        task: A synchronous or async function that is decorated with `@app.task`.
        *args: Its arguments.
        approvals: The answers to questions: a list in the order of asking, a dict keyed by substrings of the
            questions, or a function of the question. The answer `TIMEOUT` lets a question time out.
        fake_steps: Fakes for steps, by the step's name or by its function.
        fake_tasks: Fakes for child tasks and enqueued tasks, by task. A fake gets no `context` argument.
        send_messages: The messages that the task can receive: a list, or a list for each mailbox by name.
        fake_agent: A fake for coding agents, which gets the prompt and gives the output. If it raises an
            exception, the agent gives up.
        fake_check: A fake for `Work.check`, which gets the work's prompt and returns True if it passes.
        check_replay: After a task with steps finishes, replay it as a worker would after a crash.
            The replay must run no step and return the same result. With "every_step", also interrupt
            and replay each task between its steps. No step runs twice because of that.
        store: A store from `temporary_store(World())` that the test has prepared, to use instead of an
            empty one. Its schedules are removed. A value that is not a store is an argument for the task.
        **kwargs: The task's keyword arguments.

    Returns:
        The result, with the steps, questions, cost and elapsed time.

    Raises:
        AssertionError: A question has no valid answer, a fake is unused or has the wrong type, or a task
            is not deterministic or never ends.
        TaskFailed: A child failed. Its exception is the `__cause__`.

    Example:
        run = run_task(report, docs, approvals=[True], fake_steps={"extract": "facts"})
        assert run.result.published and run.questions == ["Publish?"]
    """
    options: dict[str, Any] = {
        "fake_steps": fake_steps,
        "fake_tasks": fake_tasks,
        "check_replay": check_replay,
        "send_messages": send_messages,
        "fake_agent": fake_agent,
        "fake_check": fake_check,
        "store": store,
    }
    return _run_to_end("run_task", run_task_async(task, *args, approvals=approvals, **(kwargs | options)))


async def run_task_async(
    task: Task[..., R],
    /,
    *args: Any,
    approvals: Approvals = (),
    fake_steps: Mapping[Any, Any] | None = None,
    fake_tasks: Mapping[Task[..., Any], Any] | None = None,
    send_messages: Sequence[Any] | Mapping[str, Sequence[Any]] = (),
    fake_agent: Any = None,
    fake_check: Any = True,
    check_replay: ReplayCheck = True,
    store: Any = ...,
    **kwargs: Any,
) -> TaskRun[R]:
    """Run a task and its children to completion in an async test, with a temporary store and fake clock.

    Args:
        task: A synchronous or async function that is decorated with `@app.task`.
        *args: Its arguments.
        approvals: The answers to questions, as a list, a dict or a function.
        fake_steps: Fakes for steps, by the step's name or by its function.
        fake_tasks: Fakes for child tasks and enqueued tasks, by task.
        send_messages: The messages that the task can receive.
        fake_agent: A fake for coding agents, which gets the prompt and gives the output.
        fake_check: A fake for `Work.check`.
        check_replay: Replay each finished task that has steps. The replay must run no step and return the
            same result. With "every_step", also interrupt and replay each task between its steps.
        store: A prepared store from `temporary_store(World())`. Other values are arguments for the task.
        **kwargs: The task's keyword arguments.

    Returns:
        The result, with the steps, questions, cost and elapsed time.

    Raises:
        AssertionError: A question has no valid answer, or a task is not deterministic or never ends.
        RuntimeError: Another task of the same app is being tested concurrently.
    """
    for declared in (task, *(fake_tasks or ())):
        if not isinstance(declared, Task) or declared.app is not task.app:
            raise TypeError(f"{declared!r} is not a task of the app under test; decorate it with @app.task")
    fakes = {child.name: fake for child, fake in (fake_tasks or {}).items()}
    if task._connection is not None:
        task = task.options(connection=None)
    prepared = store if isinstance(store, Tessera) else None
    if prepared is None and store is not ...:
        kwargs["store"] = store
    with _store_and_clock(prepared) as (store, world), _under_test(task.app, store):
        functions = Functions(fake_steps or {}, fakes, replay=check_replay)
        simulation = Simulation(store, world, approvals, functions)
        agents = FakeAgents(fake_agent, fake_check, partial(setattr, functions, "violation"))
        task_id = store.task(task.enqueue(*args, **kwargs).task_id, follow=True).task_id
        mailboxes = send_messages if isinstance(send_messages, Mapping) else {DEFAULT_MAILBOX: send_messages}
        for mailbox, value in ((name, value) for name, sent in mailboxes.items() for value in sent):
            task.handle(task_id).send(value, mailbox=mailbox)
        queues = dict.fromkeys([*task.app.queues, store.task(task_id).queue])
        worker = task.app.worker(queues, listener=simulation, **WORKER_SETTINGS)
        agents.serve(worker)
        _remove_schedules(store, worker)
        run = await simulation.run(worker, task_id, FOLLOW_UP_ROUNDS)
        return replace(
            run, result=task.handle(task_id)._result(), prompts=agents.prompts, landed=agents.landed
        )


def run_handler(
    handler: Handler | Worker, brief: Any, *, kind: str = "test", approvals: Approvals = ()
) -> TaskRun[Any]:
    """Run one task through a `Worker`'s handler until it is done, with a temporary store and fake clock.

    If the handler returns `Split` (create child tasks), `Park` (wait for input) or `Release` (run later), it
    is called again once the wait is over. Child tasks are run too. If the task fails after its retries, the
    handler's exception is raised.

    Args:
        handler: A function `(lease, context)`, or a `Worker`. Only the worker's handlers are used.
        brief: The task's input: a dict, a dataclass or a model.
        kind: The task's kind.
        approvals: The answers to give when the task waits for input: a list, a dict or a function.

    Returns:
        The output as `result`, with the questions, cost and elapsed time.

    Raises:
        AssertionError: `approvals` has no valid answer to a question, a task's kind has no handler, or the
            task never ends.

    Example:
        assert run_handler(count, {"text": "one two"}).result == {"words": 2}
    """
    return _run_to_end("run_handler", run_handler_async(handler, brief, kind=kind, approvals=approvals))


async def run_handler_async(
    handler: Handler | Worker, brief: Any, *, kind: str = "test", approvals: Approvals = ()
) -> TaskRun[Any]:
    """Run one task through a `Worker`'s handler in an async test, with a temporary store and fake clock.

    Args:
        handler: A function `(lease, context)`, or a `Worker` with registered handlers.
        brief: The task's input: a dict, a dataclass or a model.
        kind: The task's kind.
        approvals: The answers to give when the task waits for input: a list, a dict or a function.

    Returns:
        The output as `result`, with the questions, cost and elapsed time.

    Raises:
        AssertionError: A question has no valid answer, a kind has no handler, or the task never ends.
    """
    world = World()
    queues = handler._settings.queues if isinstance(handler, Worker) else ["test"]
    with temporary_store(world) as store:
        simulation = Simulation(store, world, approvals, Functions({}, {}, replay=False))
        worker = Worker(queues, store, listener=simulation, runtime=world.runtime(), **WORKER_SETTINGS)
        if isinstance(handler, Worker):
            worker._handlers = handler._handlers
        else:
            worker.handles()(handler)
        for queue in queues:
            store.define_queue(queue)
        return await simulation.run(
            worker, store.enqueue(queue=queues[0], kind=kind, brief=plain_json(brief))
        )


def _remove_schedules(store: Tessera, worker: Worker) -> None:
    """Remove a store's schedules, and keep an app's worker from restoring them."""
    for schedule in store.schedules():
        store.remove_schedule(schedule.name)
    if worker._settings.app is not None:
        worker._settings.app.versions.clear()


def _run_to_end(name: str, test: Coroutine[Any, Any, TaskRun[R]]) -> TaskRun[R]:
    """Run the async form of the function `name` for a synchronous test."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:
        test.close()
        raise RuntimeError(
            f"{name}() cannot be called in a running event loop; use `await {name}_async(...)`"
        )
    with django_connections.shared(django_connections.in_transaction()):
        return asyncio.run(test)


@contextmanager
def _store_and_clock(prepared: Tessera | None) -> Iterator[tuple[Tessera, World]]:
    """Yield the prepared store or an empty one, with its fake clock."""
    if prepared is not None:
        yield prepared, _clock_of(prepared)
        return
    world = World()
    with temporary_store(world) as store:
        yield store, world


def _clock_of(store: Tessera) -> World:
    world = getattr(runtime_of(store.door).sleep, "__self__", None)
    if not isinstance(world, World):
        raise ValueError("`store` needs a fake clock; open it with tessera.testing.temporary_store(World())")
    return world


@contextmanager
def _under_test(app: App, store: Tessera) -> Iterator[None]:
    if app in _apps_under_test:
        raise RuntimeError("an app can run only one test at a time; await each run before starting the next")
    _apps_under_test.add(app)
    try:
        with app.using(store):
            yield
    finally:
        _apps_under_test.remove(app)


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
        return _run_to_end("run", running)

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
        _remove_schedules(self._store, worker)
        first, *others = (task.task_id for task in enqueued)
        run = await simulation.run(worker, first, FOLLOW_UP_ROUNDS, beside=others)
        declared = self._app.tasks
        return replace(run, result=[declared[task.kind].handle(task.task_id)._result() for task in enqueued])
