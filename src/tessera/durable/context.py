"""The context that a task function uses to record steps and to wait.

A *step* is a call whose result is saved in the task's history, as an `Entry`. A *wait* is a sleep, question,
message or child task. After a crash or a wait, the function is *replayed*: it runs again from the top, and
its calls return what was saved.

The classes here check arguments and convert results. The `Dispatcher` in `_calls` matches each call with the
history, and `_execution` is the state of the current run.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from contextvars import ContextVar
from dataclasses import replace
from functools import partial
from typing import Any, Final, Literal, NoReturn, ParamSpec, Self, SupportsFloat, TypeVar, overload

import msgspec

from tessera import models
from tessera.core import task_addresses
from tessera.core.documents.plain_json import InvalidValue, plain_json
from tessera.core.errors import InvalidRequest, TaskFailed
from tessera.core.limits import DETAIL_CHARS_MAX, RESOURCES_PER_TASK_MAX
from tessera.core.names import DEFAULT_MAILBOX, NAME_PATTERN, RESOURCE_PATTERN
from tessera.durable.base_task import BaseTask, OneArgumentTask
from tessera.durable.costs import usage
from tessera.durable.costs.rate_limits import ExceptionClasses, exception_classes
from tessera.durable.errors import (
    ApprovalTimeout,
    ContinueAsNew,
    InvalidMessage,
    MessageTimeout,
    invalid_arguments,
)
from tessera.durable.handle import Handle
from tessera.durable.history import entries
from tessera.durable.history.entries import Entry
from tessera.durable.history.stream_writer import PART_BYTES_MAX
from tessera.durable.inputs.comparison import Inputs
from tessera.durable.options import Duration, Resources, StepOptions, resource_names
from tessera.durable.running.await_guard import GuardedCall, tracked
from tessera.durable.running.dispatch import Dispatcher
from tessera.durable.running.steps import StepCall
from tessera.durable.running.waits import REJECTED, Children, Question, Receive, Sleep, Wait
from tessera.durable.validation import values
from tessera.library import Tessera
from tessera.worker.claim_loop import active_runs
from tessera.worker.outcomes import Failed

P = ParamSpec("P")
T = TypeVar("T")
Item = TypeVar("Item")
AnyWait = TypeVar("AnyWait", bound=Wait)
_NO_OPTIONS: Final = StepOptions()

current: ContextVar[TaskContext | SyncTaskContext | None] = ContextVar("tessera_context", default=None)


def current_context() -> TaskContext | SyncTaskContext | None:
    """Return the context of the task function that is running.

    A new thread does not inherit it. Pass the context as an argument, or start the thread's function with
    `contextvars.copy_context().run`, as `asyncio.to_thread` does.

    Returns:
        The context, or None outside a task.
    """
    return current.get()


def record_cost(
    usd: float | object | None = None,
    *,
    model: str | None = None,
    input_tokens: int | None = None,
    output_tokens: int | None = None,
    provider: str | None = None,
) -> None:
    """Record the cost of one LLM call for the running task, without needing the task's context.

    Outside a task, this does nothing. A thread that a step starts needs a copy of the step's context
    variables, which `asyncio.to_thread` and `contextvars.copy_context().run` provide.

    Args:
        usd: The call's response, or its cost in US dollars.
        model: The model's name.
        input_tokens: The number of tokens sent.
        output_tokens: The number of tokens received.
        provider: The provider's id in genai-prices, such as `groq`, if several offer the model.

    Raises:
        TypeError: `usd` is neither a number nor a response.
        ValueError: An amount is negative or not finite.
    """
    step = usage.running_step.get()
    if step is not None:
        step.usage.add(usd, model, input_tokens, output_tokens, provider)
    elif (context := current.get()) is not None:
        context.cost(
            usd, model=model, input_tokens=input_tokens, output_tokens=output_tokens, provider=provider
        )
    elif any(run.running for run in active_runs.copy()):
        usage.warn_once(
            "record_cost was called outside a task, so the cost is not counted. In a thread of a step, "
            "use pool.submit(contextvars.copy_context().run, function) or asyncio.to_thread"
        )


def emit(chunk: Any) -> None:
    """Add a chunk, such as a model's next token, to the running task's stream. This does not block.

    Call it inside a step. If the step fails or is interrupted, readers get a reset that withdraws its chunks.
    Outside a task, this does nothing.

    Args:
        chunk: A JSON value, a dataclass or a model, of up to 64 KiB as JSON.

    Raises:
        Failed: No step is running, or the chunk is not valid.
        asyncio.CancelledError: The step was cancelled or has timed out, and must stop.
    """
    step = usage.running_step.get()
    if step is None:
        if current.get() is not None:
            raise Failed(
                "emit must be called inside a step, or each replay would repeat the chunk", retry=False
            )
        return
    try:
        text = msgspec.json.encode(chunk if type(chunk) is str else plain_json(chunk))
    except (InvalidValue, UnicodeEncodeError) as error:
        raise Failed(f"step {step.name!r} cannot emit this chunk: {error}", retry=False) from error
    if len(text) >= PART_BYTES_MAX:
        raise Failed(f"step {step.name!r} cannot emit more than 64 KiB at once: split the chunk", retry=False)
    step.emit(text)


class BaseContext:
    """The base class of `TaskContext` and `SyncTaskContext`: task details, progress and costs."""

    def __init__(self, calls: Dispatcher, options: StepOptions = _NO_OPTIONS) -> None:
        self._calls = calls
        self._execution = calls.execution
        self._options = options

    @property
    def task_id(self) -> str:
        """The task's id. A retry, a rerun or a clean-up that keeps its recorded steps also keeps this id.

        `lease.task_id` is the id of the task that is running now.
        """
        return self._calls.task_id()

    @property
    def labels(self) -> dict[str, str]:
        """The task's labels, including inherited ones. They never change."""
        return dict(self.lease.labels or {})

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

    def emit(self, chunk: Any) -> None:
        """Add a chunk to the task's stream, from inside a step. `Handle.stream` reads it in any process.

        Args:
            chunk: A JSON value, a dataclass or a model, of up to 64 KiB as JSON.

        Raises:
            Failed: No step is running, or the chunk is not valid.
        """
        emit(chunk)

    def cost(
        self,
        usd: float | object | None = None,
        *,
        model: str | None = None,
        input_tokens: int | None = None,
        output_tokens: int | None = None,
        provider: str | None = None,
    ) -> None:
        """Record the cost of an LLM call, so that it appears in `tessera steps` and `tessera costs`.

        Inside a step, the amounts are added to that step. Outside a step, they get their own entry, named
        "cost", as does each further model of a step. Running the task function again does not count them
        twice.

        Args:
            usd: The call's response, or its cost in US dollars.
            model: The model's name.
            input_tokens: The number of tokens sent.
            output_tokens: The number of tokens received.
            provider: The provider's id in genai-prices, such as `groq`, if several offer the model.

        Raises:
            TypeError: `usd` is neither a number nor a response.
            ValueError: An amount is negative or not finite.
        """
        step = usage.running_step.get()
        execution = self._execution
        amounts = usage.Usage(execution.charged) if step is None else step.usage
        amounts.add(usd, model, input_tokens, output_tokens, provider)
        if step is None:
            rows = amounts.take_rows()
            # The key must not depend on the price list, which may change before the function runs again.
            names = ["cost_usd"] if isinstance(usd, SupportsFloat) else []
            names += ["input_tokens", "output_tokens", "model"]
            for row in rows:
                key = self._calls.keys.next("cost", *((name, row[name]) for name in names if name in row))
                generation = execution.history.generation
                key += f":{generation}" if generation else ""
                execution.journal.add({"key": key, "name": "cost", **row})

    def options(
        self,
        *,
        retries: int | None = None,
        timeout: Duration | None = None,
        backoff: Duration | None = None,
        no_retry: ExceptionClasses | None = None,
        key: str | None = None,
        uses: Resources | None = None,
        record_inputs: bool | None = None,
        stoppable: bool | None = None,
        ignore_budget: bool | None = None,
    ) -> Self:
        """Return a copy of this context whose steps have the given options.

        Args:
            retries: How often a step that raises runs again, before the task function sees the exception.
                These retries replace the task's own, and a try that a crash interrupts counts too.
            timeout: How long each try may take before it raises `TimeoutError`. An async function is
                cancelled. A synchronous one keeps running in its thread, and its result is ignored.
            backoff: The longest pause before the first retry. It doubles each time, up to a minute, and is
                extended for a Retry-After header. Default: 1 second.
            no_retry: Exception classes that are not retried.
            key: Identifies a step or a wait within its task. A replay then uses the recorded outcome, even
                if the call's name, function or place has changed. Its data must be the same.
            uses: Limits from `App.limit` that count each try of a step, across all workers. A step waits
                for its turn before its `timeout` starts.
            record_inputs: Whether to store a step's inputs for people to read. Default: as for the app.
            stoppable: Let `Handle.stop` end a step as a timeout would. The step then raises `StepStopped`,
                and its chunks stay in the stream.
            ignore_budget: Start a step even if a budget is spent, for example to save a paid result. Any
                cost is still charged. Steps inside it need the option too.

        Returns:
            The new context.

        Raises:
            Failed: A value is not valid.

        Example:
            text = await context.options(retries=5, timeout=60).step("draft", ask_model, prompt)
        """
        if retries is not None and (type(retries) is not int or retries < 0):
            raise Failed(f"a step's retries must be an integer of at least 0, not {retries!r}", retry=False)
        values_by_name: dict[str, Any] = {
            "retries": retries,
            "timeout": None if timeout is None else _duration("a step's timeout", timeout),
            "backoff": None if backoff is None else _duration("a step's backoff", backoff),
            "no_retry": None if no_retry is None else exception_classes(no_retry, "no_retry"),
            "key": None if key is None else str(key),
            "uses": None if uses is None else _resources(uses),
            "record_inputs": record_inputs,
            "stoppable": stoppable,
            "ignore_budget": ignore_budget,
        }
        changes = {name: value for name, value in values_by_name.items() if value is not None}
        return type(self)(self._calls, replace(self._options, **changes))

    def patched(self, name: str) -> bool:
        """Choose between new code and the old code that unfinished tasks have already run.

        Args:
            name: A name for the change. A task gets the same result for it on every call and every replay.

        Returns:
            False if the task got past this point before the change was deployed, and otherwise True.

        Example:
            if context.patched("proofread"):
                draft = await context.step("proofread", proofread, draft)
        """
        self._refuse_in_step("call context.patched")
        return self._calls.patched(name)

    def continue_as_new(self, /, *args: Any, **kwargs: Any) -> NoReturn:
        """Start the task function again with new arguments and an empty history.

        A replay takes longer as the history grows, so call this every few turns of a long conversation. The
        task keeps its id, and its result is that of the last run.

        Args:
            *args: The function's new arguments, without the context. They may exceed 1 MiB.
            **kwargs: Its new keyword arguments.

        Returns:
            Never. Like `return`, it leaves the function through its `finally` blocks.

        Raises:
            Failed: The arguments are not valid.
        """
        self._refuse_in_step("continue as new")
        try:
            encoded = self._execution.policy.encode_arguments(args, kwargs)
            encoded.require_exact()
        except (InvalidValue, TypeError) as error:
            raise invalid_arguments("continue_as_new", error) from error
        raise ContinueAsNew(encoded.brief, encoded.layout)

    def _step(self, name: str, function: Callable[..., Any], args: Any, kwargs: Any) -> StepCall:
        if not callable(function):
            if asyncio.iscoroutine(function):
                function.close()
            raise Failed(
                f"step {name!r} was given a {type(function).__name__} instead of a function. Write "
                "context.step('name', function, *args), not context.step('name', function(*args)).",
                retry=False,
            )
        owner = getattr(function, "__self__", None)
        if isinstance(owner, BaseTask) and function.__name__.startswith("enqueue"):
            raise Failed(
                f"step {name!r} cannot call {function.__name__}, because a task handle cannot be saved as a "
                f"step's result; use context.enqueue({owner.name}, ...) instead. "
                "Nothing was enqueued",
                retry=False,
            )
        return StepCall(self._calls, name, partial(function, *args, **kwargs), self._options)

    def _enqueue(self, task: BaseTask[..., Any], args: Any, kwargs: Any) -> StepCall:
        _check_task(task)
        try:
            enqueue = task._enqueuer(args, kwargs, task_addresses.shown_labels(self.labels))
        except (InvalidValue, InvalidRequest, TypeError) as error:
            raise invalid_arguments(task.name, error) from error
        # `enqueue.args[1]` is the `task_id` that the caller has chosen, or None.
        inputs = Inputs.of_data([task._arguments(args, kwargs), enqueue.args[1]])
        return StepCall(self._calls, f"enqueue {task.name}", enqueue, self._options, inputs)

    def _refuse_in_step(self, action: str, advice: str = "Do that") -> None:
        step = usage.running_step.get()
        if step is not None:
            message = f"step {step.name!r} cannot {action}. {advice} in the task function, between steps."
            self._execution.interrupt(Failed(message, retry=False))

    def _placed(self, wait: AnyWait, legacy_identity: Callable[[], list[str]]) -> AnyWait:
        """Give a wait its position and key among the function's calls, so that a replay can find it.

        `legacy_identity` returns what identifies the wait in a history of the first format.
        """
        # Waiting suspends the task, so the unfinished step would run again from its start.
        self._refuse_in_step(f"wait for {wait.name!r}: waiting is not allowed inside a step", "Wait")
        self._calls.place(wait, legacy_identity)
        self._calls.set_key(wait, self._options.key)
        return wait

    def _sleep(self, seconds: Duration) -> Sleep:
        return self._placed(Sleep(_duration("sleep", seconds)), lambda: ["sleep"])

    def _question(self, text: str, hint: Any, timeout: Duration | None, remark: str = "") -> Question:
        seconds = None if timeout is None else _duration("an approval's timeout", timeout)
        return self._placed(Question(text, hint, seconds, remark), lambda: ["approval", text + remark])

    def _answer(self, question: Question, entry: Entry) -> Any:
        """Return the answer in `entry`, or the question to ask again if the answer is not valid."""
        if isinstance(entry.event, entries.Expired):
            raise self._execution.raising(ApprovalTimeout(f"no answer in time: {question.text}"), entry)
        try:
            return values.from_json(entry.output, question.hint)
        except InvalidValue as error:  # a validator can be stricter than the schema
            remark = REJECTED + str(error)[:DETAIL_CHARS_MAX]
        again = self._question(question.text, question.hint, None, remark)
        again.until_us = question.until_us
        return again

    def _receive(self, hint: Any, mailbox: str, timeout: Duration | None) -> Receive:
        if not isinstance(mailbox, str) or not re.match(NAME_PATTERN, mailbox):
            raise Failed(
                f"{mailbox!r} cannot name a mailbox: use lowercase letters, digits and `._-`", retry=False
            )
        seconds = None if timeout is None else _duration("the timeout of receive", timeout)
        return self._placed(Receive(mailbox, hint, seconds), lambda: ["receive", mailbox])

    def _message(self, wait: Receive, entry: Entry) -> Any:
        """Return the message in `entry`, or raise if it did not arrive in time or has the wrong type."""
        event = entry.event
        if isinstance(event, entries.Expired):
            raise self._execution.raising(
                MessageTimeout(f"no message arrived within {wait.seconds or 0:g} s"), entry
            )
        try:
            value = values.from_json(entry.output, wait.hint)
            problem = "it has an earlier type"
        except InvalidValue as error:
            value = None
            problem = str(error)[:DETAIL_CHARS_MAX]
            if not isinstance(event, entries.Refused):
                self._execution.changed(
                    f"a message that was received earlier does not fit its type: {problem}"
                )
        if isinstance(event, entries.Refused):
            raise self._execution.raising(
                InvalidMessage(f"message {event.number} is not valid: {problem}", entry.output), entry
            )
        return value

    def _children(self, task: BaseTask[..., Any], calls: list[tuple[Any, Any]]) -> Children:
        """Return the wait for one child task per `(args, kwargs)` in `calls`."""
        _check_task(task)
        try:
            children = [task._child(args, kwargs) for args, kwargs in calls]
        except InvalidValue as error:
            raise invalid_arguments(task.name, error) from error
        specs = [spec for spec, _ in children]
        wait = Children(task.name, specs, Inputs.of_data([task._arguments(*call) for call in calls]))
        wait.refusal = next((refusal for _, refusal in children if refusal), None)
        wait.create_queue = task._create_queue
        return self._placed(wait, partial(self._calls.waits.family.name_as_legacy, wait))

    def _results(
        self, task: BaseTask[..., Any], wait: Children, entry: Entry, return_exceptions: bool
    ) -> Any:
        if isinstance(entry.event, entries.Abandoned):
            self._execution.changed(f"{task.name} was cancelled in an earlier attempt, but is awaited now")
        if len(entry.output) != len(wait.specs):
            self._execution.changed(f"{task.name} had {len(entry.output):,} items in an earlier attempt")
        results = [self._result(task, child, entry) for child in entry.output]
        failed = [result for result in results if isinstance(result, TaskFailed)]
        if failed and not return_exceptions:
            if len(results) > 1:
                failed[0].add_note(f"{len(failed):,} of {len(results):,} children failed")
            raise failed[0]
        return results

    def _result(self, task: BaseTask[..., Any], child: dict[str, Any], entry: Entry) -> Any:
        """Return a child's result, or its `TaskFailed` without raising it."""
        if "error" in child:
            return self._execution.raising(
                TaskFailed(child["task_id"], child["state"], child["error"]), entry
            )
        try:
            return task._restore(child["output"], child.get("exact"))
        except InvalidValue as error:
            difference = f"the result of child {child['task_id']} does not fit the type of {task.name}"
            self._execution.changed(f"{difference}: {error}")


def _resources(uses: Resources) -> tuple[str, ...]:
    names = resource_names(uses)
    if len(names) > RESOURCES_PER_TASK_MAX or not all(
        re.match(RESOURCE_PATTERN, str(name)) for name in names
    ):
        raise Failed(f"a step cannot use {names!r}: name a few resources, without patterns", retry=False)
    return tuple(sorted(set(names)))


def _check_task(task: object) -> None:
    if not hasattr(task, "_child"):  # the call of a coding agent is not a `BaseTask`
        raise Failed(
            f"{task!r} is not a task; decorate it with @app.task, or run it with context.step", retry=False
        )


async def _handle(task: BaseTask[..., T], step: StepCall) -> Handle[T]:
    return task.handle(await step.run())


def _duration(what: str, seconds: Any) -> float:
    seconds = seconds.total_seconds() if hasattr(seconds, "total_seconds") else seconds
    if not isinstance(seconds, int | float) or not math.isfinite(seconds):
        raise Failed(f"{what} needs a finite number of seconds, not {seconds!r}", retry=False)
    return max(0.0, seconds)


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
            *args: The function's arguments. They are stored shortened and redacted, for people to read.
            **kwargs: The function's keyword arguments.

        Returns:
            A copy of the result, restored from its record so that it is the same on every replay.

        Raises:
            CodeChanged: An earlier attempt recorded a different step at this point.
            Failed: The result cannot be recorded.
        """
        return tracked(self._calls, f"step {name!r}", self._step(name, function, args, kwargs).run())

    def sleep(self, seconds: Duration) -> Coroutine[Any, Any, None]:
        """Sleep without holding a worker. The wake-up time is recorded, so a replay keeps it.

        Args:
            seconds: How long to wait, in seconds or as a `timedelta`. There is no upper limit.

        Returns:
            An awaitable.
        """
        return self._tracked_wait(self._sleep(seconds), lambda entry: None)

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

        The question appears in `tessera answer`, and in the web UI with a form for the answer.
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
        problem = "an approval was used without `await`; write `await context.approval(...)`"
        asking = tracked(
            self._calls, "an approval", self._ask(self._question(question, answer_type, timeout))
        )
        return GuardedCall(asking, self._execution, problem)

    @overload
    def receive(
        self, message_type: type[T], *, mailbox: str = ..., timeout: Duration | None = None
    ) -> Coroutine[Any, Any, T]: ...
    @overload
    def receive(
        self, message_type: Any = Any, *, mailbox: str = ..., timeout: Duration | None = None
    ) -> Coroutine[Any, Any, Any]: ...
    def receive(
        self, message_type: Any = Any, *, mailbox: str = DEFAULT_MAILBOX, timeout: Duration | None = None
    ) -> Coroutine[Any, Any, Any]:
        """Take the next message that `Handle.send` has sent, waiting for one without holding a worker.

        Messages are kept in order from the moment that the task is enqueued. A call that is cancelled or
        times out takes none.

        Args:
            message_type: The type of the message, such as a dataclass or a Pydantic model.
            mailbox: The name of a mailbox, to keep different kinds of message apart.
            timeout: How long to wait, in seconds or as a `timedelta`. By default there is no limit.

        Returns:
            The message.

        Raises:
            MessageTimeout: No message arrived in time.
            InvalidMessage: The next message has another type.
        """
        wait = self._receive(message_type, mailbox, timeout)
        return self._tracked_wait(wait, partial(self._message, wait))

    def call(self, task: BaseTask[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Coroutine[Any, Any, T]:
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
        wait = self._children(task, [(args, kwargs)])
        return self._tracked_wait(
            wait, lambda entry: self._results(task, wait, entry, return_exceptions=False)[0]
        )

    def enqueue(
        self, task: BaseTask[P, T], /, *args: P.args, **kwargs: P.kwargs
    ) -> Coroutine[Any, Any, Handle[T]]:
        """Start another task without waiting for it. A replay, a crash or a retry does not start it again.

        The new task is not a child, so it continues if this task ends or is cancelled. It inherits labels.

        Args:
            task: A function that is decorated with `@app.task`. Use `task.options(delay=...)` for a delay.
            *args: Its arguments.
            **kwargs: Its keyword arguments.

        Returns:
            A handle for the new task.
        """
        step = self._enqueue(task, args, kwargs)
        return tracked(self._calls, f"step {step.name!r}", _handle(task, step))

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
            items: Any number of arguments.
            return_exceptions: Put a `TaskFailed` in place of a failed child's result, instead of raising it.

        Returns:
            The results, in the order of `items`.

        Raises:
            TaskFailed: A child is dead or was cancelled. Raised once all children have ended.
        """
        wait = self._children(task, [((item,), {}) for item in items])
        return self._tracked_wait(
            wait, partial(self._results, task, wait, return_exceptions=return_exceptions)
        )

    def _tracked_wait(self, wait: Wait, finish: Callable[[Entry], T]) -> Coroutine[Any, Any, T]:
        return tracked(self._calls, f"the call of {wait.name!r}", self._calls.result(wait, finish))

    async def _ask(self, answer: Any) -> Any:
        while isinstance(answer, Question):
            answer = self._answer(answer, await self._calls.wait(answer))
        return answer


class SyncTaskContext(BaseContext):
    """A synchronous task function's access to durable steps and waits.

    The methods are those of `TaskContext`, without `await`. When the task has to wait, for example in
    `sleep`, the method exits the task function by raising an exception that `except Exception` does not
    catch. The function is replayed after the wait.
    """

    @property
    def asynchronous(self) -> TaskContext:
        """An async version of this context, for coroutines that the task runs with `asyncio.run`."""
        return TaskContext(self._calls, self._options)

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
            *args: The function's arguments. They are stored shortened and redacted, for people to read.
            **kwargs: The function's keyword arguments.

        Returns:
            A copy of the result, restored from its record so that it is the same on every replay.

        Raises:
            CodeChanged: An earlier attempt recorded a different step at this point.
            Failed: The result cannot be recorded.
        """
        return self._step(name, function, args, kwargs).run_blocking()

    def sleep(self, seconds: Duration) -> None:
        """Sleep without holding a worker. The wake-up time is recorded, so a replay keeps it.

        Args:
            seconds: How long to wait, in seconds or as a `timedelta`. There is no upper limit.
        """
        self._calls.result_blocking(self._sleep(seconds), lambda entry: None)

    @overload
    def approval(self, question: str, *, timeout: Duration | None = None) -> bool: ...
    @overload
    def approval(self, question: str, answer_type: type[T], *, timeout: Duration | None = None) -> T: ...
    @overload
    def approval(self, question: str, answer_type: Any, *, timeout: Duration | None = None) -> Any: ...
    def approval(self, question: str, answer_type: Any = bool, *, timeout: Duration | None = None) -> Any:
        """Ask a person and wait for the answer without holding a worker.

        The question appears in `tessera answer`, and in the web UI with a form for the answer.

        Args:
            question: The question, up to 8 KiB.
            answer_type: The type of the answer, such as a dataclass or a Pydantic model.
            timeout: How long to wait, in seconds or as a `timedelta`. By default there is no limit.

        Returns:
            The answer.

        Raises:
            ApprovalTimeout: No answer arrived in time.
        """
        answer: Any = self._question(question, answer_type, timeout)
        while isinstance(answer, Question):
            answer = self._answer(answer, self._calls.wait_blocking(answer))
        return answer

    @overload
    def receive(self, message_type: type[T], *, mailbox: str = ..., timeout: Duration | None = None) -> T: ...
    @overload
    def receive(
        self, message_type: Any = Any, *, mailbox: str = ..., timeout: Duration | None = None
    ) -> Any: ...
    def receive(
        self, message_type: Any = Any, *, mailbox: str = DEFAULT_MAILBOX, timeout: Duration | None = None
    ) -> Any:
        """Take the next message that `Handle.send` has sent, waiting for one without holding a worker.

        Args:
            message_type: The type of the message, such as a dataclass or a Pydantic model.
            mailbox: The name of a mailbox, to keep different kinds of message apart.
            timeout: How long to wait, in seconds or as a `timedelta`. By default there is no limit.

        Returns:
            The message.

        Raises:
            MessageTimeout: No message arrived in time.
            InvalidMessage: The next message has another type.
        """
        wait = self._receive(message_type, mailbox, timeout)
        return self._calls.result_blocking(wait, partial(self._message, wait))

    def call(self, task: BaseTask[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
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
        wait = self._children(task, [(args, kwargs)])
        return self._calls.result_blocking(
            wait, lambda entry: self._results(task, wait, entry, return_exceptions=False)[0]
        )

    def enqueue(self, task: BaseTask[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Handle[T]:
        """Start another task without waiting for it. A replay, a crash or a retry does not start it again.

        The new task is not a child, so it continues if this task ends or is cancelled. It inherits labels.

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
            items: Any number of arguments.
            return_exceptions: Put a `TaskFailed` in place of a failed child's result, instead of raising it.

        Returns:
            The results, in the order of `items`.

        Raises:
            TaskFailed: A child is dead or was cancelled. Raised once all children have ended.
        """
        wait = self._children(task, [((item,), {}) for item in items])
        return self._calls.result_blocking(
            wait, lambda entry: self._results(task, wait, entry, return_exceptions)
        )
