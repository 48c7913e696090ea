"""The context that a task function uses to record steps and to wait."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextvars import ContextVar
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, ParamSpec, TypeVar, overload

from tessera.core.errors import TaskFailed
from tessera.durable import usage, values
from tessera.durable.await_guard import GuardedApproval
from tessera.durable.errors import ApprovalTimeout
from tessera.durable.execution import Execution, Suspended
from tessera.durable.options import Duration
from tessera.durable.replay import Call
from tessera.durable.steps import Step
from tessera.durable.waits import PENDING, Waits
from tessera.worker.outcomes import Failed

if TYPE_CHECKING:
    from tessera import models
    from tessera.durable.handle import Handle
    from tessera.durable.task import OneArgumentTask, Task
    from tessera.library import Tessera

P = ParamSpec("P")
T = TypeVar("T")
Item = TypeVar("Item")
# A wait's identity, and a function that checks whether the wait is over.
Wait = tuple[Call, Callable[[], Coroutine[Any, Any, Any]]]

current: ContextVar[TaskContext | SyncTaskContext | None] = ContextVar("tessera_context", default=None)


def current_context() -> TaskContext | SyncTaskContext | None:
    """Return the context of the task function that is running.

    Returns:
        The context, or None outside a task.
    """
    return current.get()


def record_cost(
    usd: float | None = None,
    *,
    model: str | None = None,
    input_tokens: int | None = None,
    output_tokens: int | None = None,
) -> None:
    """Record the cost of an LLM call for the running task, without needing the task's context.

    Outside a task, this does nothing.

    Args:
        usd: The cost in US dollars.
        model: The model's name.
        input_tokens: The number of tokens sent.
        output_tokens: The number of tokens received.
    """
    if (step := usage.running_step.get()) is not None:
        step.usage.add(usd, model, input_tokens, output_tokens)
    elif (context := current.get()) is not None:
        context.cost(usd, model=model, input_tokens=input_tokens, output_tokens=output_tokens)


class BaseContext:
    """The base class of `TaskContext` and `SyncTaskContext`: task details, progress and costs."""

    def __init__(self, execution: Execution, waits: Waits) -> None:
        self._execution = execution
        self._waits = waits

    @property
    def task_id(self) -> str:
        """The id of the running task. A requeue gives the task a new id."""
        return self.lease.task_id

    @property
    def lease(self) -> models.Lease:
        """The current lease, which includes the task's queue, attempt count and failure count."""
        return self._execution.held.lease

    @property
    def store(self) -> Tessera:
        """The worker's store, with synchronous methods.

        A call to the store is repeated each time the task function is replayed, unless it is made in a step.
        """
        return self._execution.worker.store

    @property
    def idempotency_key(self) -> str:
        """A key for the running step that stays the same if the step runs again. Only valid in a step."""
        return usage.idempotency_key()

    def progress(self, line: str | None = None, fraction: float | None = None) -> None:
        """Report the task's progress without blocking.

        This also shows that the task is not stuck. A long step must call this at least once every
        `lease_seconds` (a queue setting), or the task loses its lease.

        Args:
            line: A one-line status, shown in task lists.
            fraction: The completed share of the work, from 0 to 1.
        """
        self._execution.worker.progress(line, fraction)

    def cost(
        self,
        usd: float | None = None,
        *,
        model: str | None = None,
        input_tokens: int | None = None,
        output_tokens: int | None = None,
    ) -> None:
        """Record the cost of an LLM call, so that it appears in `tessera steps` and `tessera costs`.

        Inside a step, the amounts are added to that step. Outside a step, they get their own entry, named
        "cost", as does each further model of a step. Running the task function again does not count them
        twice.

        Args:
            usd: The cost in US dollars.
            model: The model's name.
            input_tokens: The number of tokens sent.
            output_tokens: The number of tokens received.

        Raises:
            ValueError: An amount is negative or not finite.
        """
        step = usage.running_step.get()
        amounts = usage.Usage() if step is None else step.usage
        amounts.add(usd, model, input_tokens, output_tokens)
        if step is None:
            key = self._execution.replay.unique_key("cost", *amounts.fields.items())
            self._execution.deferred.append({"key": key, "name": "cost", **amounts.fields})

    def _step(self, name: str, function: Callable[..., Any], args: Any, kwargs: Any) -> Step:
        if not callable(function):
            if asyncio.iscoroutine(function):
                function.close()
            raise Failed(
                f"step {name!r} was given a {type(function).__name__} instead of a function. Write "
                "context.step('name', function, *args), not context.step('name', function(*args)).",
                retry=False,
            )
        owner = getattr(function, "__self__", None)
        if hasattr(type(owner), "_enqueuer") and function.__name__.startswith("enqueue"):
            raise Failed(
                f"step {name!r} cannot call {function.__name__}, because a task handle cannot be saved as a "
                f"step's result; use context.enqueue({getattr(owner, 'name', '')}, ...) instead. "
                "Nothing was enqueued",
                retry=False,
            )
        return Step(self._execution, name, partial(function, *args, **kwargs))

    def _enqueue(self, task: Task[..., Any], args: Any, kwargs: Any) -> Step:
        _check_task(task)
        try:
            enqueue = task._enqueuer(args, kwargs)
        except (values.InvalidValue, TypeError) as error:
            raise Failed(f"invalid arguments for {task.name}: {error}", retry=False) from error
        return Step(self._execution, f"enqueue {task.name}", enqueue)

    def _sleep(self, seconds: Duration) -> Wait:
        call = self._waits.identify("sleep")
        return call, partial(self._waits.sleep, call, _duration("sleep", seconds))

    def _approval(self, question: str, hint: Any, timeout: Duration | None) -> Wait:
        call = self._waits.identify("approval", question)
        seconds = None if timeout is None else _duration("an approval's timeout", timeout)
        since_run = 0 if call.position is None else self._execution.latest_result
        return call, partial(self._waits.approval, call, question, hint, seconds, since_run)

    def _children(self, task: Task[..., Any], arguments: Iterable[tuple[Any, Any]]) -> Wait:
        _check_task(task)
        try:
            children = [task.child(args, kwargs) for args, kwargs in arguments]
        except values.InvalidValue as error:
            raise Failed(f"invalid arguments for {task.name}: {error}", retry=False) from error
        call, keys = self._waits.name_children(task, children)
        return call, partial(self._waits.children, call, task, children, keys)


def _check_task(task: object) -> None:
    if not hasattr(task, "child"):
        raise Failed(
            f"{task!r} is not a task; decorate it with @app.task, or run it with context.step", retry=False
        )


async def _handle(task: Task[..., T], step: Step) -> Handle[T]:
    return task.handle(await step.run())


def _duration(what: str, seconds: Any) -> float:
    seconds = seconds.total_seconds() if hasattr(seconds, "total_seconds") else seconds
    if not isinstance(seconds, int | float) or not math.isfinite(seconds):
        raise Failed(f"{what} needs a finite number of seconds, not {seconds!r}", retry=False)
    return max(0.0, seconds)


def _answer(result: Any) -> Any:
    if isinstance(result, ApprovalTimeout):
        raise result
    return result


def _results(results: list[Any], return_exceptions: bool = False) -> list[Any]:
    failed = [result for result in results if isinstance(result, TaskFailed)]
    if failed and not return_exceptions:
        if len(results) > 1:
            failed[0].add_note(f"{len(failed):,} of {len(results):,} children failed")
        raise failed[0]
    return results


def _only_result(results: list[Any]) -> Any:
    return _results(results)[0]


class TaskContext(BaseContext):
    """An async task function's access to durable steps and waits.

    After a crash, a retry or a wait, the function runs again from its first line, and recorded steps return
    their results immediately. Put everything that is slow, costs money or can differ between runs in a step.

    Steps and waits (sleeps, approvals and child tasks) can run concurrently, for example with
    `asyncio.gather`. Once the function can do nothing but wait, its coroutine is cancelled to free the
    worker. It is replayed when the wait is over.

    Example:
        @app.task
        async def publish(context: TaskContext, topic: str) -> str | None:
            draft = await context.step("draft", write, topic)
            if await context.approval(f"Publish this? {draft}"):
                return await context.step("post", post, draft)
    """

    @overload
    def step(
        self, name: str, function: Callable[P, Awaitable[T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, T]: ...
    @overload
    def step(
        self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, T]: ...
    def step(self, name: str, function: Any, /, *args: Any, **kwargs: Any) -> Coroutine[Any, Any, Any]:
        """Call a function and record its result, or return the result that is already recorded.

        After a wait, crash or failure, the task function is replayed: it runs again from the top, and
        finished steps return their recorded results. An interrupted step runs again. Use
        `context.idempotency_key` to make the repeat safe.

        If a step raises an exception that the task function does not catch, the next attempt runs the step
        again. If the task function catches the exception and continues, every replay raises the same
        exception without running the step.

        Args:
            name: The step's name. Names need not be unique.
            function: An async function, or a synchronous one, which runs in its own thread.
            *args: The function's arguments. Only a hash is stored, to recognise the step on a replay.
            **kwargs: The function's keyword arguments.

        Returns:
            The result, converted to JSON and back so that it is the same on every replay.

        Raises:
            CodeChanged: An earlier attempt recorded a different step at this point.
            Failed: The result cannot be converted to JSON.
        """
        return self._step(name, function, args, kwargs).run()

    def sleep(self, seconds: Duration) -> Coroutine[Any, Any, None]:
        """Sleep without holding a worker. The wake-up time is recorded, so a replay keeps it.

        Args:
            seconds: How long to wait, in seconds or as a `timedelta`. There is no upper limit.

        Returns:
            An awaitable.
        """
        return self._wait(self._sleep(seconds), _answer)

    @overload
    def approval(self, question: str, *, timeout: Duration | None = None) -> Coroutine[Any, Any, bool]: ...
    @overload
    def approval(
        self, question: str, answer_type: type[T], *, timeout: Duration | None = None
    ) -> Coroutine[Any, Any, T]: ...
    @overload
    def approval(
        self, question: str, answer_type: Any, *, timeout: Duration | None = None
    ) -> Coroutine[Any, Any, Any]: ...
    def approval(
        self, question: str, answer_type: Any = bool, *, timeout: Duration | None = None
    ) -> Coroutine[Any, Any, Any]:
        """Ask a person and wait for the answer without holding a worker.

        The question appears in `tessera questions list --open`, and in the web UI with a form for the answer.
        An answer with an unknown field is rejected, unless its type allows extra fields.

        Args:
            question: The question, up to 8 KiB.
            answer_type: The type of the answer, such as a dataclass or a Pydantic model.
            timeout: How long to wait, in seconds or as a `timedelta`. By default there is no limit.

        Returns:
            The answer.

        Raises:
            ApprovalTimeout: No answer arrived in time.
        """
        return GuardedApproval(
            self._wait(self._approval(question, answer_type, timeout), _answer), self._execution
        )

    def call(self, task: Task[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, T]:
        """Run another task as a child, and wait for its result without holding a worker.

        Args:
            task: A function that is decorated with `@app.task`.
            *args: Its arguments.
            **kwargs: Its keyword arguments.

        Returns:
            The child's result.

        Raises:
            TaskFailed: The child is dead or was cancelled.
        """
        return self._wait(self._children(task, [(args, kwargs)]), _only_result)

    def enqueue(
        self, task: Task[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, Handle[T]]:
        """Start another task without waiting for it. A replay, a crash or a retry does not start it again.

        The new task is not a child, so it continues if this task ends or is cancelled.

        Args:
            task: A function that is decorated with `@app.task`. Use `task.options(delay=...)` for a delay.
            *args: Its arguments.
            **kwargs: Its keyword arguments.

        Returns:
            A handle for the new task.
        """
        return _handle(task, self._enqueue(task, args, kwargs))

    @overload
    def map(self, task: OneArgumentTask[Item, T], items: Iterable[Item]) -> Coroutine[Any, Any, list[T]]: ...
    @overload
    def map(
        self, task: OneArgumentTask[Item, T], items: Iterable[Item], *, return_exceptions: Literal[True]
    ) -> Coroutine[Any, Any, list[T | TaskFailed]]: ...
    def map(
        self, task: Any, items: Iterable[Any], *, return_exceptions: bool = False
    ) -> Coroutine[Any, Any, list[Any]]:
        """Run a child task for each item, and wait for all of them without holding a worker.

        Args:
            task: A task that takes one argument.
            items: Any number of arguments. Up to 1,000 children are queued at a time.
            return_exceptions: Put a `TaskFailed` in place of a failed child's result, instead of raising it.

        Returns:
            The results, in the order of `items`.

        Raises:
            TaskFailed: A child is dead or was cancelled. Raised once all children have ended.
        """
        wait = self._children(task, (((item,), {}) for item in items))
        return self._wait(wait, partial(_results, return_exceptions=return_exceptions))

    async def _wait(self, wait: Wait, finish: Callable[[Any], T]) -> T:
        (call, check), execution = wait, self._execution
        with execution.working():
            execution.check()
            result = await execution.on_loop(check())
            if not isinstance(result, PENDING):
                await self._waits.take_turn(call)
                return finish(result)
            self._waits.pending[call.key] = result
        if execution.when_idle is None:  # an event loop inside a synchronous task function
            execution.interruption = Suspended()
            raise execution.interruption
        self._waits.blocked.append(forever := asyncio.get_running_loop().create_future())
        try:
            return await forever  # the function is cancelled and replayed
        finally:
            del self._waits.pending[call.key]


class SyncTaskContext(BaseContext):
    """A synchronous task function's access to durable steps and waits.

    The methods are those of `TaskContext`, without `await`. When the task has to wait, for example in
    `sleep`, the method exits the task function by raising an exception that `except Exception` does not
    catch. The function is replayed after the wait.
    """

    @property
    def asynchronous(self) -> TaskContext:
        """An async version of this context, for coroutines that the task runs with `asyncio.run`."""
        return TaskContext(self._execution, self._waits)

    @overload
    def step(
        self, name: str, function: Callable[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> T: ...
    @overload
    def step(self, name: str, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T: ...
    def step(self, name: str, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        """Call a function and record its result, or return the result that is already recorded.

        Args:
            name: The step's name. Names need not be unique.
            function: The function, which runs in the calling thread.
            *args: The function's arguments. Only a hash is stored, to recognise the step on a replay.
            **kwargs: The function's keyword arguments.

        Returns:
            The result, converted to JSON and back so that it is the same on every replay.

        Raises:
            CodeChanged: An earlier attempt recorded a different step at this point.
            Failed: The result cannot be converted to JSON.
        """
        return self._step(name, function, args, kwargs).run_blocking()

    def sleep(self, seconds: Duration) -> None:
        """Sleep without holding a worker. The wake-up time is recorded, so a replay keeps it.

        Args:
            seconds: How long to wait, in seconds or as a `timedelta`. There is no upper limit.
        """
        self._wait(self._sleep(seconds))

    @overload
    def approval(self, question: str, *, timeout: Duration | None = None) -> bool: ...
    @overload
    def approval(self, question: str, answer_type: type[T], *, timeout: Duration | None = None) -> T: ...
    @overload
    def approval(self, question: str, answer_type: Any, *, timeout: Duration | None = None) -> Any: ...
    def approval(self, question: str, answer_type: Any = bool, *, timeout: Duration | None = None) -> Any:
        """Ask a person and wait for the answer without holding a worker.

        The question appears in `tessera questions list --open`, and in the web UI with a form for the answer.

        Args:
            question: The question, up to 8 KiB.
            answer_type: The type of the answer, such as a dataclass or a Pydantic model.
            timeout: How long to wait, in seconds or as a `timedelta`. By default there is no limit.

        Returns:
            The answer.

        Raises:
            ApprovalTimeout: No answer arrived in time.
        """
        return _answer(self._wait(self._approval(question, answer_type, timeout)))

    def call(self, task: Task[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run another task as a child, and wait for its result without holding a worker.

        Args:
            task: A function that is decorated with `@app.task`.
            *args: Its arguments.
            **kwargs: Its keyword arguments.

        Returns:
            The child's result.

        Raises:
            TaskFailed: The child is dead or was cancelled.
        """
        return _only_result(self._wait(self._children(task, [(args, kwargs)])))

    def enqueue(self, task: Task[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Handle[T]:
        """Start another task without waiting for it. A replay, a crash or a retry does not start it again.

        The new task is not a child, so it continues if this task ends or is cancelled.

        Args:
            task: A function that is decorated with `@app.task`. Use `task.options(delay=...)` for a delay.
            *args: Its arguments.
            **kwargs: Its keyword arguments.

        Returns:
            A handle for the new task.
        """
        task_id = self._enqueue(task, args, kwargs).run_blocking()
        return task.handle(task_id)

    @overload
    def map(self, task: OneArgumentTask[Item, T], items: Iterable[Item]) -> list[T]: ...
    @overload
    def map(
        self, task: OneArgumentTask[Item, T], items: Iterable[Item], *, return_exceptions: Literal[True]
    ) -> list[T | TaskFailed]: ...
    def map(self, task: Any, items: Iterable[Any], *, return_exceptions: bool = False) -> list[Any]:
        """Run a child task for each item, and wait for all of them without holding a worker.

        Args:
            task: A task that takes one argument.
            items: Any number of arguments. Up to 1,000 children are queued at a time.
            return_exceptions: Put a `TaskFailed` in place of a failed child's result, instead of raising it.

        Returns:
            The results, in the order of `items`.

        Raises:
            TaskFailed: A child is dead or was cancelled. Raised once all children have ended.
        """
        wait = self._children(task, (((item,), {}) for item in items))
        return _results(self._wait(wait), return_exceptions)

    def _wait(self, wait: Wait) -> Any:
        (call, check), execution = wait, self._execution
        result = execution.blocking(check())
        if isinstance(result, PENDING):
            self._waits.pending[call.key] = result
            execution.interruption = execution.interruption or Suspended()
            raise execution.interruption
        return result
