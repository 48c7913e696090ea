"""`App` and `Task`: declare typed tasks, and start the workers that run them.

The two classes refer to each other. Lower layers, such as contexts and handles, use only their base classes.
"""

from __future__ import annotations

import asyncio
import inspect
import sys
import threading
from collections.abc import Callable, Coroutine, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any, Concatenate, Final, Generic, ParamSpec, Protocol, TypeVar, Unpack, overload

from tessera import models
from tessera.api.typed_arguments import QueueSettings
from tessera.core.locations.store_urls import Where
from tessera.durable import options
from tessera.durable.base_app import BackgroundWorker, BaseApp
from tessera.durable.base_task import BaseTask
from tessera.durable.context import SyncTaskContext, TaskContext
from tessera.durable.costs.rate_limits import ExceptionClasses, Limit, exception_classes
from tessera.durable.declaration import Declaration
from tessera.durable.deploying.connection import Connection
from tessera.durable.deploying.notices import NoticeLog
from tessera.durable.options import Duration, TaskOptions
from tessera.durable.running.handler import TaskHandler
from tessera.durable.running.self_check import check_python
from tessera.durable.stored.credentials import task_packages
from tessera.library import Tessera
from tessera.queue.declared import BUDGET, Target
from tessera.worker import Worker, monitoring, outages
from tessera.worker.worker import APP_GRACE_SECONDS, EXIT_SECONDS, Shutdown

P = ParamSpec("P")
R = TypeVar("R")
_Result = TypeVar("_Result", covariant=True)

PARALLEL_DEFAULT: Final = 16  # tasks mostly wait for a model


class Task(BaseTask[P, _Result], Generic[P, _Result]):
    """A function that workers run. Create one with `@app.task`.

    Example:
        handle = summarise.enqueue(doc)
        summary = handle.result(timeout=60)
    """

    _app: App

    @property
    def app(self) -> App:
        """The app on which the task is declared."""
        return self._app


class TaskDecorator(Protocol):
    """The decorator that `app.task(...)` returns, which turns a function into a `Task`."""

    @overload
    def __call__(
        self, function: Callable[Concatenate[TaskContext, P], Coroutine[Any, Any, R]], /
    ) -> Task[P, R]: ...
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> Task[P, R]: ...
    @overload
    def __call__(self, function: Callable[Concatenate[SyncTaskContext, P], R], /) -> Task[P, R]: ...
    @overload
    def __call__(self, function: Callable[P, R], /) -> Task[P, R]: ...


class App(BaseApp):
    """A set of task functions, and the store in which their tasks are queued.

    Run the tasks with `tessera work MODULE:app`. An app is safe to use from several threads and after a fork.

    Example:
        app = tessera.App("tasks.db", queue="docs")

        @app.task(retries=5)
        def count(text: str) -> int:
            return len(text.split())

        if __name__ == "__main__":
            with app.background():
                print(count.enqueue("one two three").result())
    """

    def __init__(
        self,
        store: Tessera | Where | None = None,
        *,
        queue: str = "default",
        key: str | None = None,
        record_inputs: bool = True,
        **settings: Unpack[QueueSettings],
    ) -> None:
        """Configure an app. The store is opened on first use.

        Missing queues are created. Unless you choose other settings for a queue, a task is retried within
        30 s if its worker is killed, and an attempt times out after an hour without a recorded step or
        progress report.

        Args:
            store: An open store, or a path or URL as accepted by `tessera.open`. Defaults to `TESSERA_STORE`,
                then to `./tessera.db` or the git repository's store.
            queue: The default queue for the app's tasks.
            key: The API key with which to open `store`. For a service, it defaults to `TESSERA_KEY`.
            record_inputs: Store each step's inputs, shortened and without secrets, for `tessera steps` and
                the web UI.
            **settings: Settings for all of the app's queues, as for `Tessera.define_queue`, except `paused`.
                They are saved when a worker starts. An existing queue keeps any setting that you omit.

        Raises:
            TypeError: A setting is unknown.
            ValueError: The queue's name or a setting's value is not valid.
        """
        options.check_names(settings, QueueSettings.__optional_keys__ - {"paused"}, "App")
        options.check_request(models.DefineQueue, "App", name=queue, **settings)
        super().__init__(
            Connection(store, key), queue, settings, sys._getframe(1).f_globals.get("__name__", "")
        )
        self._records_inputs = record_inputs
        self._tasks: dict[str, Task[..., Any]] = {}

    @property
    def tasks(self) -> Mapping[str, Task[..., Any]]:
        """The app's tasks by name."""
        return dict(self._tasks)

    @overload
    def task(
        self,
        function: Callable[Concatenate[TaskContext, P], Coroutine[Any, Any, R]],
        /,
        **given: Unpack[TaskOptions],
    ) -> Task[P, R]: ...
    @overload
    def task(
        self, function: Callable[P, Coroutine[Any, Any, R]], /, **given: Unpack[TaskOptions]
    ) -> Task[P, R]: ...
    @overload
    def task(
        self, function: Callable[Concatenate[SyncTaskContext, P], R], /, **given: Unpack[TaskOptions]
    ) -> Task[P, R]: ...
    @overload
    def task(self, function: Callable[P, R], /, **given: Unpack[TaskOptions]) -> Task[P, R]: ...
    @overload
    def task(self, /, **given: Unpack[TaskOptions]) -> TaskDecorator: ...
    def task(self, function: Any = None, /, **given: Unpack[TaskOptions]) -> Any:
        """Turn a synchronous or async function into a task. Use it as `@app.task` or `@app.task(...)`.

        Arguments and the result are stored as JSON and checked against the type annotations. Use JSON types,
        dataclasses, msgspec structs, Pydantic models, `TypedDict`, `NamedTuple`, enums, dates, `UUID`,
        `Decimal`, `Path`, bytes, and containers and unions of these. The function receives the same
        values as in a direct call, with their key order and time zones, or else the call is rejected.

        The task's input (its `brief`) is a JSON object that maps parameter names to arguments. An invalid
        input or result fails the task without a retry.

        A parameter that is annotated as `TaskContext` or `SyncTaskContext`, or that is called `context` and
        has no annotation, receives the task's context. Type checkers expect it to come first.

        Limits and schedules declared here are saved to the store when a worker starts. If you delete one from
        the code, a worker with the new version of that module removes it, once no running worker declares it.

        Args:
            function: The function.
            **given: Any of the following. Durations are seconds or a `timedelta`.
                name: The task's kind in the store. Default: the function's name in lowercase.
                queue: The task's queue. Default: the app's.
                retries: How often a failed or crashed attempt is retried, from 0 to 19. By default, the
                    queue's `max_attempts` decides: two retries after errors, and three more after crashes.
                    The count starts again when an attempt finishes a new step before it fails.
                no_retry: Exception classes that fail the task without another attempt. A step with its own
                    `retries` uses them first, unless it has its own `no_retry`.
                uses: Limits from `App.limit`, or names of resources, that the task uses.
                alone: Resources on which the task holds an exclusive lock while it runs.
                at_once: The maximum number of these tasks that run concurrently, across all workers.
                per_minute: The maximum number of these tasks that start in any minute.
                unique: If True, skip the enqueue while a task with equal arguments is unfinished. To
                    compare something else, pass a function that computes a key from the arguments.
                unique_for: How long a task that has succeeded still counts as a duplicate.
                cron: Enqueue the task on this schedule, such as "0 3 * * 1". It gets no arguments.
                timezone: The time zone of `cron`. Default: "UTC".
                every: Enqueue the task at this interval.
                priority: From -1,000 to 1,000. Higher priorities start first. Default: 0.
                cancel_after: Cancel the task if it has not ended this long after it was enqueued.
                effect_class: The task's allowed side effects, such as "write-repo". Default: "read".
                budget_usd: The dollars that the task, its children and their retries may spend. Then no step
                    starts until a person allows more. A child also counts towards its parent's budget.
                budget_tokens: The same limit in tokens.
                rerun_changed: Run steps that differ from an earlier attempt's instead of raising
                    `CodeChanged`.
                reuse_changed: Keep the recorded outcome of a step or wait whose inputs have changed, as
                    after editing a prompt, instead of raising `CodeChanged`.

        Returns:
            The task, or a decorator if no function is given.

        Raises:
            TypeError: The function cannot be a task, or an option is unknown.
            ValueError: An option's value is not valid, or the app already has a task with this name.
        """
        if function is not None:
            return self._declare(function, given, sys._getframe(1))
        return lambda function: self._declare(function, given, sys._getframe(1))

    def limit(
        self,
        resource: str,
        *,
        at_once: int | None = None,
        per_minute: int | None = None,
        tokens_per_minute: int | None = None,
        pause_on: ExceptionClasses | Callable[[Any], bool] = (),
        pause_seconds: Duration = 30,
    ) -> Limit:
        """Declare a concurrency or rate limit on a resource, across all queues and workers.

        Args:
            resource: The resource's name, such as "provider:openai".
            at_once: The maximum number of running steps that use the resource.
            per_minute: The maximum number of such steps that start in any minute. Tasks that use the
                resource have these two limits too, and are counted separately.
            tokens_per_minute: The maximum number of tokens that such steps use in any minute.
            pause_on: Exception classes that mean "too many requests", or a function that recognises such an
                exception, like `tessera.durable.is_rate_limit`. If any of the app's tasks raises one,
                even in an exception group, the resource is paused. The task runs again after the pause, and
                no failure is counted. The pause lasts as long as the exception's `retry_after` attribute or
                its response asks, up to an hour. A class does not match an exhausted quota, or a Gemini
                error for an invalid request, because waiting does not fix those.
            pause_seconds: The length of a pause if the exception specifies none.

        Returns:
            The limit, to pass to `context.options(uses=...)` or `@app.task(uses=...)`.

        Raises:
            TypeError: `pause_on` is not an exception class, a tuple of them or a synchronous function.
            ValueError: A value is not valid, or the app already has another limit on this resource.

        Example:
            openai_limit = app.limit("provider:openai", at_once=8, pause_on=openai.RateLimitError)
        """
        where = f"limit {resource}"
        seconds = options.seconds(pause_seconds)
        options.check_request(
            models.DefineSharedLimit,
            where,
            resource=resource,
            at_once=at_once,
            per_minute=per_minute,
            tokens_per_minute=tokens_per_minute,
        )
        if callable(pause_on) and not (isinstance(pause_on, type) or inspect.iscoroutinefunction(pause_on)):
            limit = Limit(resource, at_once, per_minute, (), seconds, pause_on, tokens_per_minute)
        else:
            classes = exception_classes(pause_on, "pause_on")
            limit = Limit(resource, at_once, per_minute, classes, seconds, None, tokens_per_minute)
        if Exception in limit.pause_on:
            raise ValueError(
                f"{where}: pause_on=Exception would retry every bug forever; pass the provider's rate limit "
                "exception class instead"
            )
        if pause_on and resource.endswith("*"):
            raise ValueError(
                f"{where}: a limit with `pause_on` cannot use a resource pattern ending in `*`; pass the "
                "resource's full name to app.limit"
            )
        if not isinstance(seconds, int | float) or not seconds > 0:
            raise ValueError(f"{where}: pause_seconds must be a positive number")
        if self._limits.setdefault(resource, limit) != limit:
            raise ValueError(
                f"{where} is already declared with other settings; call app.limit once per resource, and "
                "share the object that it returns"
            )
        self._note_limit(sys._getframe(1), limit)
        return limit

    def budget(
        self,
        label: str,
        value: str | None = None,
        *,
        usd: float | None = None,
        tokens: int | None = None,
        per: str = "month",
    ) -> None:
        """Declare a budget for each value of a label, such as each tenant, across all queues.

        Once it is spent, the tasks with that value start no more steps. They continue when a person allows
        more, the amount is raised or the period ends.

        Args:
            label: The label's key.
            value: Declare the amounts of only this value, in place of those for every value.
            usd: The dollars that need no approval.
            tokens: The same limit in tokens.
            per: "month" or "day", in UTC, or "total".

        Raises:
            ValueError: An argument is not valid, or the budget is already declared with other amounts.

        Example:
            app.budget("tenant", usd=50, per="month")
        """
        target = Target(BUDGET, label if value is None else f"{label}={value}")
        settings = {"usd": usd, "tokens": tokens, "per": per}
        options.check_request(models.DefineBudget, str(target), label=label, value=value, **settings)
        if not (usd or tokens):
            raise ValueError(f"{target} has no amount; pass `usd` or `tokens`")
        if self._budgets.setdefault(target, settings) != settings:
            raise ValueError(f"{target} is already declared with other amounts; declare it once")
        self._note_declared(sys._getframe(1), {target: settings})

    def setup(self, *, rollback: bool = False) -> None:
        """Create or update the app's queues, limits, budgets and schedules, as a starting worker does.

        Call this once with an admin key if the app's workers have ordinary keys.

        Args:
            rollback: Undo what newer code has declared, as `tessera rollback` does. Pass it once after a
                rollback, and not at every start.

        Raises:
            NotFound: A queue, limit or schedule is missing, and the API key lacks permission to create it.
                The message lists the `tessera` commands that an admin can run.
        """
        self._deploy(self.queues, is_worker=False, rollback=rollback)
        for task in self._declarations.values():
            with suppress(NameError):  # in an annotation, which a worker reports
                self._signature(task).publish(is_worker=False)

    def worker(
        self,
        queues: str | Iterable[str] | None = None,
        *,
        parallel: int = PARALLEL_DEFAULT,
        grace_seconds: float = APP_GRACE_SECONDS,
        **settings: Any,
    ) -> Worker:
        """Set up the store, and return a worker for the app's tasks without starting it.

        Args:
            queues: The queues to claim from. Default: all of the app's.
            parallel: The maximum number of tasks that run concurrently.
            grace_seconds: How long running steps get to finish when the worker stops.
            **settings: Other arguments for `Worker`, such as `name` or `listener`.

        Returns:
            The worker.

        Raises:
            NotFound: A queue, limit or schedule is missing, and the API key lacks permission to create it.
            TypeError: A task's annotations cannot be evaluated.
            ValueError: The app has no task.
            Unfit: Tessera cannot read this Python's bytecode, which a replay needs.
        """
        check_python()
        if not self._declarations:
            raise ValueError("the app has no task; import the modules that use @app.task first")
        for task in self._declarations.values():
            task.parameters.check()
        served = self._served(queues)
        runtime = settings.setdefault("runtime", self._connection.runtime)
        worker = Worker(served, self.store, parallel=parallel, grace_seconds=grace_seconds, **settings)
        worker._shutdown = Shutdown(is_bounded=True)
        self._prepare(worker, served)
        for name, task in self._declarations.items():
            self._signature(task).publish(is_worker=True)
            handler = TaskHandler(task, self._limits.values(), runtime, self._signature(task))
            worker.handles(name)(handler.handle)
        return worker

    def work(
        self,
        queues: str | Iterable[str] | None = None,
        *,
        parallel: int = PARALLEL_DEFAULT,
        grace_seconds: float = APP_GRACE_SECONDS,
        once: bool = False,
        drain: bool = False,
    ) -> None:
        """Run the app's tasks until SIGTERM or Ctrl-C, as `tessera work MODULE:app` does.

        Args:
            queues: The queues to claim from. Default: all of the app's.
            parallel: The maximum number of tasks that run concurrently.
            grace_seconds: How long running steps get to finish when the worker stops.
            once: Wait for one task, process it and return.
            drain: Return when the queues have no unfinished tasks that a running worker could finish.

        Raises:
            TesseraError: The store is not set up, or a claim failed permanently.
            RuntimeError: This thread runs an event loop. Use `serve` there.
        """
        if asyncio._get_running_loop() is not None:
            raise RuntimeError("app.work() cannot be called in a running event loop; use `await app.serve()`")
        self._worker_when_available(queues, parallel, grace_seconds).run(once=once, drain=drain)

    async def serve(
        self,
        queues: str | Iterable[str] | None = None,
        *,
        parallel: int = PARALLEL_DEFAULT,
        grace_seconds: float = APP_GRACE_SECONDS,
        once: bool = False,
        drain: bool = False,
    ) -> None:
        """Run the app's tasks on the caller's event loop.

        When this is cancelled, running steps get `grace_seconds` to finish, and their tasks are released. A
        second cancellation releases them immediately.

        Args:
            queues: The queues to claim from. Default: all of the app's.
            parallel: The maximum number of tasks that run concurrently.
            grace_seconds: How long running steps get to finish when the worker stops.
            once: Wait for one task, process it and return.
            drain: Return when the queues have no unfinished tasks that a running worker could finish.

        Raises:
            TesseraError: The store is not set up, or a claim failed permanently.
        """
        outage = outages.Outage()
        while True:
            with outage:
                worker = await asyncio.to_thread(self._worker_with_notices, queues, parallel, grace_seconds)
                break
            await asyncio.sleep(outages.RETRY_SECONDS)
        worker_task = asyncio.create_task(worker.serve(once=once, drain=drain))
        self._serving[threading.get_ident()] = worker._settings
        try:
            await asyncio.wait([worker_task])  # unlike `await serving`, this does not pass on a cancellation
        finally:
            self._serving.pop(threading.get_ident(), None)
            worker.stop()
            await worker_task

    @contextmanager
    def background(
        self,
        queues: str | Iterable[str] | None = None,
        *,
        parallel: int = PARALLEL_DEFAULT,
        grace_seconds: float = APP_GRACE_SECONDS,
    ) -> Iterator[Worker]:
        """Run a worker in a thread for the duration of a `with` block, so that one script is self-contained.

        Entering the block waits for a store that is down. When the block ends, running steps get
        `grace_seconds` to finish. Unfinished tasks stay in the store.

        Args:
            queues: The queues to claim from. Default: all of the app's.
            parallel: The maximum number of tasks that run concurrently.
            grace_seconds: How long running steps get to finish when the worker stops.

        Returns:
            A context manager that yields the running worker.

        Raises:
            TesseraError: The app's queues could not be set up, or the worker failed. `Handle.result` also
                raises the worker's error.
        """
        worker = self._worker_when_available(queues, parallel, grace_seconds)
        thread = BackgroundWorker(worker)
        thread.start()
        self._background.append(thread)
        try:
            yield worker
        finally:
            self._background.remove(thread)
            thread.stop(grace_seconds + EXIT_SECONDS)
        if thread.error is not None:
            raise thread.error

    def _declare(self, function: Any, given: TaskOptions, caller: FrameType) -> Task[..., Any]:
        """Check a decorated function, and register it as a task. `caller` is the frame that declares it."""
        if isinstance(function, Task):
            raise TypeError(
                f"{function.name} is already a task; use .options(...) to change its options, or "
                f"app.task({function.name}.function, name=...) to declare a second task"
            )
        if isinstance(function, str):
            raise TypeError(f"@app.task takes a task's name as a keyword; write @app.task(name={function!r})")
        if not callable(function) or isinstance(function, type):
            raise TypeError(f"@app.task decorates a function, not {function!r}")
        # If the task is declared inside a function, its annotations may use that function's local names.
        namespace = {} if caller.f_locals is caller.f_globals else dict(caller.f_locals)
        task = Declaration(function, given, self._queue, namespace, records_inputs=self._records_inputs)
        uses = given.get("uses", ())
        for limit in uses if isinstance(uses, list | tuple) else [uses]:
            if isinstance(limit, Limit) and limit.resource not in self._limits:  # another app has made it
                self._note_limit(caller, limit)
            if isinstance(limit, Limit) and self._limits.setdefault(limit.resource, limit) != limit:
                raise ValueError(
                    f"task {task.name}: the app already has another limit on {limit.resource} with "
                    "different settings; declare the limit once, and pass the same object to every `uses`"
                )
        earlier = self._declarations.get(task.name)
        # A notebook runs its cells again. In a file, a second definition is a mistake.
        if earlier is not None and "__file__" in caller.f_globals:
            raise ValueError(
                f"the app already has a task named {task.name}, in {earlier.function.__module__}. Rename "
                "one function, or write @app.task(name=...)"
            )
        self._check_locks(task)
        task_packages.add(caller.f_globals.get("__name__", "").partition(".")[0])
        self._note_task(caller, task, earlier)
        self._declarations[task.name] = task
        self._tasks[task.name] = Task(self, task)
        return self._tasks[task.name]

    def _check_locks(self, task: Declaration) -> None:
        """Raise `ValueError` if a function in another queue declares one of this task's locks."""
        locks = set(task.fields.get("alone", ()))
        for other in self._declarations.values() if locks else ():
            shared = locks.intersection(other.fields.get("alone", ()))
            if shared and other.queue != task.queue and other.name != task.name:
                raise ValueError(
                    f"task {task.name}: {other.name} also locks {min(shared)}, but a lock applies only "
                    f"within one queue. Use the queue {other.queue} for both, or app.limit with at_once=1"
                )

    def _served(self, queues: str | Iterable[str] | None) -> list[str]:
        if queues is None:
            return self.queues
        return [queues] if isinstance(queues, str) else list(queues)

    def _worker_when_available(
        self, queues: str | Iterable[str] | None, parallel: int, grace_seconds: float
    ) -> Worker:
        """Create a worker, and keep trying while the store is down."""
        return outages.when_available(
            self._connection.runtime, lambda: self._worker_with_notices(queues, parallel, grace_seconds)
        )

    def _worker_with_notices(
        self, queues: str | Iterable[str] | None, parallel: int, grace_seconds: float
    ) -> Worker:
        """Return a worker whose log also explains why tasks are not running, such as an open question."""
        monitoring.start()
        served_queues = self._served(queues)
        return self.worker(
            served_queues,
            parallel=parallel,
            grace_seconds=grace_seconds,
            listener=NoticeLog(self._notices, served_queues),
        )
