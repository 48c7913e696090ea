"""Run a step and record its result, or replay what an earlier attempt recorded."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
import threading
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final

import msgspec

from tessera import models
from tessera.core.limits import SECOND_US
from tessera.durable import values
from tessera.durable.errors import CodeChanged
from tessera.durable.execution import Execution
from tessera.durable.interception import interceptor
from tessera.durable.journal import Entry
from tessera.durable.replay import Call, digest
from tessera.durable.shape_builder import shape_of
from tessera.durable.step_failures import FAILED, Failure, describe_error, rebuild_error, text_of
from tessera.durable.usage import RunningStep, running_step
from tessera.triage.causes import truncate_error
from tessera.worker.attempt import is_async
from tessera.worker.outcomes import Failed

# A step that was cancelled, usually by a timeout, is given this much longer to be cancelled again.
CANCEL_MARGIN_SECONDS: Final = 1.0


class Step:
    """One call of `context.step`.

    Identical steps are told apart by the order in which their `Step` objects are created. So `context.step`
    must create the object immediately: an `await` before that could change the order on a replay.
    """

    def __init__(
        self, execution: Execution, name: str, function: partial[Any], branch: object = None
    ) -> None:
        execution.check()
        self._execution = execution
        self._function = function
        target, outer = function.func, running_step.get()
        with execution.interrupting():
            if not isinstance(name, str) or not name:
                raise Failed("a step needs a name: context.step('name', function, *args)", retry=False)
            inputs, opaque = values.fingerprint([list(function.args), function.keywords])
            self._call = execution.replay.identify(
                name,
                getattr(target, "__name__", type(target).__name__),
                inputs,
                "" if outer is None else outer.key,
                opaque=[target, *opaque],
                nested=outer is not None,
                branch=branch,
            )
        self._caught = execution.failures.before(self._call)
        self._measured: dict[str, Any] = {}
        self._failure_detail: dict[str, Any] = {}

    @property
    def call(self) -> Call:
        """The step's name, its position in the task function, and the key of its recorded result."""
        return self._call

    async def run(self) -> Any:
        """Run the step and record its result, or return the result that is already recorded.

        A synchronous step function runs in its own thread.
        """
        execution = self._execution
        with execution.working():
            execution.check()
            if not execution.number:
                await execution.on_loop(execution.open())
            if (entry := execution.find(self._call)) is not None and entry.detail.get("cancelled"):
                await self._expect_cancellation(entry)
                entry = execution.journal.recorded.get(self._call.key)
            if entry is None:
                return await self._run_and_record()
            loading = None
            if entry.blobs:
                loading = asyncio.create_task(execution.on_loop(execution.journal.large_output(entry)))
            await execution.take_turn(entry.detail, loading)
            return self._replay(entry, entry.output if loading is None else loading.result())

    async def _run_and_record(self) -> Any:
        execution = self._execution
        if execution.may_be_stale:
            await execution.on_loop(execution.confirm_lease())
        start_us = execution.elapsed_us()
        try:
            with self._running() as step:
                function = self._function_to_run()
                value = function() if is_async(inspect.unwrap(function.func)) else await _in_thread(function)
                value = await value if inspect.isawaitable(value) else value
        except Exception:
            await execution.take_turn(self._failure_detail)
            raise
        entries, result = self._convert(value, step)
        try:
            await execution.take_turn(entries[-1]["detail"], execution.on_loop(execution.record(entries)))
        except asyncio.CancelledError as error:  # the function never sees this result, so a replay must not
            self._measured = {"duration_seconds": (execution.elapsed_us() - start_us) / SECOND_US}
            self._note_failure(error, {})
            raise
        return result

    def run_blocking(self) -> Any:
        """Run or replay the step from a synchronous task function, and return its result."""
        execution = self._execution
        if not execution.number:
            execution.blocking(execution.open())
        if (entry := execution.find(self._call)) is not None and not entry.detail.get("cancelled"):
            large = entry.blobs and execution.blocking(execution.journal.large_output(entry))
            return self._replay(entry, large if entry.blobs else entry.output)
        if execution.may_be_stale:
            execution.blocking(execution.confirm_lease())
        with self._running() as step:
            value = self._function_to_run()()
            value = asyncio.run(value) if inspect.iscoroutine(value) else value
        entries, result = self._convert(value, step)
        execution.record_blocking(entries)
        return result

    def _function_to_run(self) -> partial[Any]:
        test = interceptor.get()
        return self._function if test is None else test.step_function(self._call.name, self._function)

    async def _expect_cancellation(self, entry: models.Step) -> None:
        """Replay a step that was cancelled last time, by sleeping so that the same timeout can fire again.

        The sleep lasts a little longer than the earlier run did. If nothing cancels the sleep, the caller
        runs the step normally.
        """
        try:
            await asyncio.sleep(entry.detail["run_seconds"] + CANCEL_MARGIN_SECONDS)
        except asyncio.CancelledError as error:
            self._execution.failures.add(Failure(entry.key, self._call.branch, error, None))
            raise

    def _replay(self, entry: models.Step, output: Any) -> Any:
        execution = self._execution
        execution.latest_result = max(execution.latest_result, entry.detail["run"])
        if entry.error is not None:
            error = rebuild_error(output)
            execution.failures.add(Failure(entry.key, self._call.branch, error, None))
            raise error
        execution.deferred += execution.failures.handled(self._caught)
        with execution.interrupting():
            try:
                if "type" in entry.detail:
                    return values.from_json(output, values.resolve(entry.detail["type"]))
                return values.from_json(output, values.return_hint(self._function))
            except values.InvalidValue as error:
                difference = f"the recorded result of step {entry.name!r} does not fit its type: {error}"
                raise CodeChanged(execution.held.lease.task_id, difference) from None

    @contextmanager
    def _running(self) -> Iterator[RunningStep]:
        """Context manager that times a step's function and remembers any exception that it raises."""
        execution, call = self._execution, self._call
        execution.check()
        with execution.interrupting():
            execution.worker.check()
        step = RunningStep(call.key, call.name, digest(execution.journal.scope, call.key))
        token, start_us = running_step.set(step), execution.elapsed_us()
        try:
            try:
                yield step
            finally:
                running_step.reset(token)
                self._measured = {"duration_seconds": (execution.elapsed_us() - start_us) / SECOND_US}
                for index, fields in enumerate(
                    list(step.usage.other_models.values())
                ):  # a step has one model
                    key, detail = f"{call.key}:cost:{execution.number}:{index}", {"run": execution.number}
                    execution.deferred.append({"key": key, "name": "cost", "detail": detail, **fields})
        except (Exception, asyncio.CancelledError) as error:
            self._note_failure(error, step.usage.fields)
            raise

    def _note_failure(self, error: BaseException, usage: Mapping[str, Any]) -> None:
        execution, call = self._execution, self._call
        key = f"{call.key}{FAILED}{execution.number}"
        cancelled = {"cancelled": True, "run_seconds": execution.run_seconds()}
        entry = execution.entry(
            call,
            "step",
            key=key,
            error=truncate_error(f"{type(error).__name__}: {text_of(error)}"),
            output=describe_error(error),
            detail=cancelled if isinstance(error, asyncio.CancelledError) else execution.next_turn(),
            **self._measured,
            **usage,
        )
        self._failure_detail = entry["detail"]
        execution.failures.add(Failure(key, call.branch, error, entry))

    def _convert(self, value: Any, step: RunningStep) -> tuple[list[Entry], Any]:
        """Convert a step's return value to JSON for recording.

        Return the step records to write to the store, and a copy of the value decoded from the JSON. The task
        function gets the copy, so that the first run and every replay see the same value.
        """
        execution = self._execution
        execution.latest_result = execution.number
        step.usage.complete_from(value)
        with execution.interrupting():
            try:
                output, result, detail = _round_trip(value, values.return_hint(self._function))
                _require_unicode(output)
            except values.InvalidValue as error:
                self._note_failure(error, step.usage.fields)
                if type(value).__module__ == "tessera.durable.handle":  # which imports this module
                    raise Failed(
                        f"step {step.name!r} returned a task handle, which cannot be saved as a result. "
                        "Instead of enqueuing in a step, use context.enqueue(task, ...). The step has "
                        f"already enqueued {value.task_id}. Unless you chose that id, cancel that task "
                        "before you retry, to avoid a duplicate",
                        retry=False,
                    ) from None
                raise Failed(
                    f"the result of step {step.name!r} cannot be recorded: {error}. Return JSON values, "
                    "dataclasses or models, then retry the task.",
                    retry=False,
                ) from None
        fields = self._measured | step.usage.fields
        entry = execution.entry(
            self._call, "step", output=output, detail=detail | execution.next_turn(), **fields
        )
        # Another branch's failure may have led to this step, too.
        return [*execution.failures.handled(self._caught), *execution.failures.unrecorded(), entry], result


def _round_trip(value: Any, hint: Any) -> tuple[Any, Any, dict[str, Any]]:
    """Convert a step's result to JSON and back. Return `(json, decoded copy, metadata)`.

    If the result does not match `hint`, it is converted according to its actual type, which is described in
    the metadata. Failing instead would discard work that may have cost money, such as an LLM call.
    """
    if hint is not Any:
        with suppress(values.InvalidValue):
            return *values.round_trip(value, shape_of(hint)), {}
    described = values.describe(value)
    return *values.round_trip(value, shape_of(values.resolve(described))), {"type": described}


def _require_unicode(output: Any) -> None:
    """Raise `InvalidValue` for a lone surrogate, which a model's truncated JSON can contain."""
    try:
        msgspec.json.encode(output)
    except UnicodeEncodeError:
        raise values.InvalidValue("contains a lone surrogate, which is not valid Unicode") from None


async def _in_thread(function: Callable[[], Any]) -> Any:
    """Run a function in a new daemon thread, and await its result.

    This avoids `asyncio.to_thread`, whose small thread pool would limit concurrent LLM calls and delay the
    worker's shutdown.
    """
    future: Future[Any] = Future()

    def run() -> None:
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(function())
            except (StopIteration, SystemExit) as error:  # these would hang or stop the event loop
                future.set_exception(RuntimeError(f"{type(error).__name__}: {error}"))
            except BaseException as error:  # raised in the caller
                future.set_exception(error)

    threading.Thread(target=contextvars.copy_context().run, args=(run,), daemon=True).start()
    return await asyncio.wrap_future(future)
