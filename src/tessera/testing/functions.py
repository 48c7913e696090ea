"""Intercept task and step functions in a test, to apply fakes, capture exceptions and check replays.

A *replay* runs a task function again from the top, while its recorded steps return their results. It must run
no step and give the same result. `Restart` forces replays between steps, and `FakeAgents` stands in for
coding agents.
"""

from __future__ import annotations

import asyncio
import hashlib
import inspect
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final, Literal

from tessera import models
from tessera.changes.assignments import CHECK_KIND, CORRECTION, assignment_in
from tessera.core.canonical_json import json_text
from tessera.core.documents.plain_json import InvalidValue, plain_json
from tessera.core.names import CALL_KIND, LANDING_KIND
from tessera.durable.costs.usage import running_step
from tessera.durable.declaration import Declaration
from tessera.durable.errors import CodeChanged, ContinueAsNew, Rerun, Suspended
from tessera.durable.history.calls import Call
from tessera.durable.running.execution import Execution
from tessera.durable.stored.changes import adapted
from tessera.durable.validation import values
from tessera.worker import Context, Failed, Park, Release, Split, Worker
from tessera.worker.attempt import Handler, is_async
from tessera.worker.outcomes import Suspend

ReplayCheck = bool | Literal["every_step"]
_ADVICE: Final = (
    "A task runs again from its first line after every wait or crash. Use the time, random numbers and "
    "external data only inside steps, and pass data out of a step only as its result"
)
_WAITS: Final = (Suspend, Split, Park, Release)


class Functions:
    """Wraps task and step functions in a test, to substitute mocks, capture exceptions and check replays.

    Only one attempt may run at a time.

    Attributes:
        error: The exception that the current attempt raised, or None.
        violation: The first problem found, or None: a replay that differed, or a mock that returned a value
            of the wrong type.
    """

    def __init__(self, steps: Mapping[Any, Any], tasks: Mapping[str, Any], *, replay: ReplayCheck) -> None:
        if isinstance(replay, str) and replay != "every_step":
            raise ValueError(f'check_replay must be True, False or "every_step", not {replay!r}')
        self.error: BaseException | None = None
        self.violation: AssertionError | None = None
        self._steps = steps
        self._tasks = tasks
        self._checks_replay = replay
        self._replaying: str | None = None  # the kind of the task that is being checked
        self._used_steps: set[Any] = set()  # keys of `steps`
        self._step_names: dict[str, None] = {}
        self._task_names: dict[str, None] = {}
        self._runs: Counter[str] = Counter()  # by task id

    def unused_fakes(self) -> str | None:
        """Return an error message that lists the fakes that were never used, or None if all were used."""
        steps = [getattr(key, "__name__", key) for key in self._steps if key not in self._used_steps]
        tasks = [name for name in self._tasks if name not in self._task_names]
        for what, unused, ran in (("step", steps, self._step_names), ("task", tasks, self._task_names)):
            if unused:
                return (
                    f"fake_{what}s has {', '.join(map(repr, unused))}, but no such {what} ran. Correct or "
                    f"remove the fake. The {what}s that ran: {', '.join(ran) or 'none'}"
                )
        return None

    def call_task(self, task: Declaration, arguments: Mapping[str, Any], context: Any) -> Any:
        """Call a task's function or its fake. For an async function, return an awaitable."""
        self._task_names[task.name] = None
        self.error = None
        if self._checks_replay == "every_step":
            self._runs[context.lease.task_id] += 1
            restart = Restart(context._execution, self._runs[context.lease.task_id])
            context._execution.attach_probe(restart)
        if task.name in self._tasks:
            call = task.parameters.signature.bind_partial()
            call.arguments.update(arguments)
            call.apply_defaults()
            fake = _fake_call(self._tasks[task.name], call.args, call.kwargs)
            function = self._typed(fake, f"task {task.name}", task.parameters.result_type[0])
        else:
            function = partial(task.parameters.call, arguments, context)
        if task.parameters.is_async:
            return self._call_async(function)
        with self._keeping_error():
            result = function()
            return asyncio.run(result) if inspect.iscoroutine(result) else result

    async def _call_async(self, function: Callable[[], Any]) -> Any:
        with self._keeping_error():
            result = function()
            return await result if inspect.isawaitable(result) else result

    def step_function(self, name: str, function: partial[Any]) -> partial[Any]:
        """Return the test's fake for the step `name`, or the real `function` if the step has no fake."""
        if self._replaying is not None:
            raise self._differs(
                self._replaying, f"a replay ran the step {name!r} again instead of using a recorded result"
            )
        self._step_names[name] = None
        keys = [key for key in self._steps if key in (name, function.func)]
        if not keys:
            return function
        self._used_steps.update(keys)
        fake = _fake_call(self._steps[keys[0]], function.args, function.keywords)
        hint = values.return_hint(function)
        if hint is Any:
            return fake
        return self._typed(fake, f"step {name!r}", hint)

    def _typed(self, fake: partial[Any], what: str, hint: Any) -> partial[Any]:
        """Wrap a fake step or task function, converting its result to the real function's return type."""

        def convert(value: Any) -> Any:
            try:
                return adapted(value, hint)
            except InvalidValue as error:
                message = f"the fake for {what} does not match the function's return type: {error}"
                self.violation = self.violation or AssertionError(message)
                raise self.violation from None

        async def convert_later(value: Awaitable[Any]) -> Any:
            return convert(await value)

        def call() -> Any:
            value = fake()
            return convert_later(value) if inspect.isawaitable(value) else convert(value)

        return partial(call)

    def watched(self, handler: Handler) -> Handler:
        """Wrap a task handler so that any exception is saved in `self.error`.

        If replay checks are on, the wrapper also runs a successful task a second time, to check that it is
        deterministic.
        """

        async def on_loop(lease: models.Lease, context: Context) -> Any:
            with self._attempt(lease):
                output = await handler(lease, context)
                self._check_wait(output)
                if self._begin_replay(context, output):
                    self._compare(lease, output, await handler(lease, context))
                return output

        def in_thread(lease: models.Lease, context: Context) -> Any:
            with self._attempt(lease):
                output = handler(lease, context)
                self._check_wait(output)
                if self._begin_replay(context, output):
                    self._compare(lease, output, handler(lease, context))
                return output

        return on_loop if is_async(handler) else in_thread

    @contextmanager
    def _keeping_error(self) -> Iterator[None]:
        try:
            yield
        except (Suspended, ContinueAsNew, asyncio.CancelledError):
            raise
        except BaseException as error:  # includes the outcomes of test frameworks, such as `pytest.fail`
            self.error = self.error or error
            raise

    @contextmanager
    def _attempt(self, lease: models.Lease) -> Iterator[None]:
        try:
            with self._keeping_error():
                yield
        except Exception as error:
            if self._replaying is not None or isinstance(error, CodeChanged):
                self._differs(lease.kind, f"a replay raised {type(error).__name__}", error)
            raise
        finally:
            self._replaying = None

    def _check_wait(self, output: Any) -> None:
        """Fail the test if its task starts to wait for something that cannot happen in a test."""
        fields = output.fields if isinstance(output, Suspend) else {}
        if fields.get("await_budget"):
            self.violation = AssertionError("the task has spent its budget; raise it with task.options(...)")
        elif (
            fields.get("mailboxes")
            and fields["wake_in"] is None
            and not (fields["groups"] or fields["questions"])
        ):
            self.violation = AssertionError("the task waits for a message that is not in `send_messages`")

    def _begin_replay(self, context: Context, output: Any) -> bool:
        """Switch to replay mode if the task should be checked for determinism. Return True if so.

        Only a finished task with at least one recorded step is checked, and only if replay checks are on.
        """
        if not self._checks_replay or isinstance(output, _WAITS):
            return False
        if context.store.steps(context.lease.task_id, limit=1).steps:
            self._replaying = context.lease.kind
        return self._replaying is not None

    def _compare(self, lease: models.Lease, output: Any, replayed: Any) -> None:
        if isinstance(replayed, _WAITS):
            self._differs(lease.kind, "a replay began a new wait")
        elif replayed != output:
            self._differs(lease.kind, f"it returned {output!r}, but a replay returned {replayed!r}")

    def _differs(self, kind: str, difference: str, cause: BaseException | None = None) -> AssertionError:
        """Record that a task is not deterministic, and return the first recorded violation."""
        if self.violation is None:
            self.violation = AssertionError(f"task {kind} is not deterministic: {difference}. {_ADVICE}")
            self.violation.__cause__ = cause
        return self.violation


def _fake_call(fake: Any, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> partial[Any]:
    """Turn a fake into a callable. The fake is a function, an exception to raise or a value to return."""
    if isinstance(fake, BaseException) or (isinstance(fake, type) and issubclass(fake, BaseException)):
        return partial(_raise, fake)
    return partial(fake, *args, **kwargs) if callable(fake) else partial(lambda: fake)


def _raise(error: BaseException | type[BaseException]) -> None:
    raise error


class Restart:
    """Ends one run of a task function at its first new call after a step. A replay follows immediately.

    Ending the run that late includes the effects of the code between the two calls. Overlapping steps all
    finish first, so that no step runs twice and none waits for a step that cannot start.
    """

    def __init__(self, execution: Execution, run_number: int) -> None:
        self._execution = execution
        self._run_number = run_number
        self._steps: list[Call] = []

    def before_call(self, call: Call) -> None:
        """End the run if it has started steps and they have all ended."""
        if running_step.get() is not None:
            return
        if self._steps and all(step.end for step in self._steps):
            self._execution.interrupt(Rerun())
        if call.kind == "step":
            self._steps.append(call)

    def before_raise(self, error: BaseException) -> None:
        """Add a frame to the traceback of a step's exception in every second run.

        In production, a replay's traceback differs from the original. Here, the steps after a failure only
        ever see replays, so those must differ from each other to expose a step that depends on a traceback.
        """
        if self._run_number % 2 == 0:
            with suppress(BaseException):
                raise error


class FakeAgents:
    """Handles a workflow's calls of coding agents, in place of a team.

    Each prompt gets the fake's output and a made-up commit, and all work *lands*: it counts as merged.

    Attributes:
        prompts: The prompts that the agents got, in order.
        landed: The titles of the work that has landed, in order.
    """

    def __init__(self, agent: Any, check: Any, fail: Callable[[AssertionError], object]) -> None:
        """`agent` and `check` are fakes that take a prompt. `fail` receives a mistake in the test."""
        self.prompts: list[str] = []
        self.landed: list[str] = []
        self._agent = agent
        self._check = check
        self._fail = fail
        self._prompt_of: dict[str, str] = {}  # by commit

    def serve(self, worker: Worker) -> None:
        """Add the handlers to a worker, unless its app has tasks of the same names."""
        for kind, handler in (
            (CALL_KIND, self._run),
            (CHECK_KIND, self._run_check),
            (LANDING_KIND, self._land),
        ):
            if kind not in worker._handlers:
                worker.handles(kind)(handler)

    def _run(self, lease: models.Lease, context: Context) -> Any:
        prompt = lease.brief["prompt"]
        assignment = assignment_in(lease.brief, lease.kind)
        commit = _commit(lease.task_id)
        if self._agent is None:
            self._fail(AssertionError("the task runs a coding agent, so pass `fake_agent` to run_task"))
        self.prompts.append(self._prompt_of.setdefault(commit, prompt))
        requests = [text for text in (*assignment.prompts, prompt) if not text.startswith(CORRECTION)]
        try:
            output = _fake_call(self._agent, (requests[-1],), {})()
        except Exception as error:
            raise Failed(f"the agent gave up: {error}", retry=False) from error
        is_text = isinstance(output, str) and (
            "```json block" not in prompt or output.startswith(tuple("[{`"))
        )
        answer = output if is_text else f"```json\n{json_text(plain_json(output))}\n```"
        work = {"branch": None} if assignment.is_read_only else {"branch": commit, "commit": commit}
        return {"answer": answer, "task": lease.task_id, "cost_usd": 0, **work}

    def _run_check(self, lease: models.Lease, context: Context) -> Any:
        prompt = self._prompt_of.get((lease.brief["work"] or {}).get("commit", ""), "")
        passed = bool(_fake_call(self._check, (prompt,), {})())
        return {"passed": passed, "output": "" if passed else "The fake check fails."}

    def _land(self, lease: models.Lease, context: Context) -> Any:
        self.landed.append(context.handover.title.removeprefix("Land: "))
        return {"landed": _commit(lease.brief["task"])}


def _commit(task_id: str) -> str:
    return hashlib.sha256(task_id.encode()).hexdigest()[:40]
