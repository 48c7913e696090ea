"""Check new code before a deployment, by replaying unfinished tasks against it.

To *replay* a task is to run its function from the top while its steps return their recorded results. A dry
run does that under a made-up lease and on a read-only store, and ends where the recorded history ends. It
reports a `Problem` for each task that a real worker with this code could not continue.
"""

from __future__ import annotations

import asyncio
import glob
from collections import Counter
from collections.abc import Iterable
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace
from fnmatch import fnmatchcase
from functools import partial
from typing import Any, BinaryIO, Final

from msgspec import Struct, structs

from tessera import models
from tessera.api.durable_tasks import visible_doubts
from tessera.api.operations import OPERATIONS
from tessera.core.documents.plain_json import InvalidValue
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_items
from tessera.core.redaction import MARK
from tessera.durable.app import App
from tessera.durable.declaration import Declaration
from tessera.durable.errors import CodeChanged, Suspended
from tessera.durable.running.handler import TaskHandler, run_async, run_sync
from tessera.durable.running.threads import in_thread
from tessera.library import Door, Tessera
from tessera.worker import Context, failures
from tessera.worker.batches import HeartbeatBatcher
from tessera.worker.context import AttemptState
from tessera.worker.held_lease import HeldLease
from tessera.worker.link import Link, SharedTimer, StoreClock
from tessera.worker.slots import Slot
from tessera.worker.store_access import async_view

TIMEOUTS_PER_FUNCTION_MAX: Final = 3
_UNFINISHED: Final = ("ready", "leased", "waiting")
_NEXT_STEPS: Final = {
    "unknown_task": "Keep the old name with @app.task(name=...), or cancel the task.",
    "invalid_input": "Give new parameters and fields a default, or correct the input with `tessera edit`.",
    "code_changed": "Restore the earlier code, or let the task finish before you deploy.",
    "error": "Make the function accept the recorded results, or let the task finish before you deploy.",
    "not_checked": "Move slow work and writes into steps, or raise --timeout.",
}
_REMEDIES: Final = {
    "rerun": "Guard the change with context.patched(...), or declare the task with rerun_changed=True.",
    "reuse": "Declare reuse_changed=True only if the recorded results are still right.",
}


class _Finding(Struct, frozen=True):
    code: str
    reason: str
    next_step: str = ""  # by default, that of the code


class Problem(Struct, frozen=True):
    """Why a task would break, or could not be checked."""

    task_id: str
    title: str
    kind: str
    code: str
    reason: str
    next_step: str


class Doubted(Struct, frozen=True):
    """A warning that a task's replay may be inexact, which an earlier version of Tessera has stored."""

    task_id: str
    title: str
    kind: str
    reason: str


class WriteRefused(Exception):
    """The task function tried to change the store during a dry run."""


class ReadOnlyTransport:
    """A transport that passes on reads and refuses everything else."""

    def __init__(self, transport: Door) -> None:
        self._transport = transport
        self.runtime = getattr(transport, "runtime", None)

    def call(self, verb: str, ask: bytes, body: bytes | BinaryIO = b"") -> Any:
        """Run a read-only operation, or raise `WriteRefused`."""
        if not OPERATIONS[verb].reads:
            raise WriteRefused(f"the function calls `{verb}` outside a step, and a dry run cannot write")
        return self._transport.call(verb, ask, body)

    def as_key(self, secret: str) -> Door:
        """Return a read-only transport that authenticates with an API key."""
        return ReadOnlyTransport(self._transport.as_key(secret))

    def close(self) -> None:
        """Leave the store open for its owner."""


def unfinished(store: Tessera, queues: Iterable[str]) -> list[models.FoundTask]:
    """Return the tasks in `queues` that are ready, running or waiting."""
    tasks_by_id: dict[str, models.FoundTask] = {}
    for queue in queues:
        for state in (*_UNFINISHED, "ready"):  # a waiting task may have become ready meanwhile
            for task in all_items(store.find_tasks, queue=queue, state=state, sort="oldest", limit=PAGE_MAX):
                tasks_by_id[task.task_id] = task
    return list(tasks_by_id.values())


class DryRun:
    """Checks tasks one at a time. The app must be using a store with a `ReadOnlyTransport`.

    Task functions run in daemon threads, so that one that hangs can be left behind.
    """

    def __init__(self, app: App, timeout_seconds: float) -> None:
        self._app = app
        self._store = app.store
        self._seconds = timeout_seconds
        self._runtime = app._connection.runtime
        self._timeouts: Counter[str] = Counter()
        self._start_loop()

    def check(self, task: models.FoundTask) -> Problem | None:
        """Return the problem that a worker with this code would have with a task, if any."""
        with suppress(NotFound):  # it has ended and was removed
            view = self._store.task(task.task_id)
            if view.state in (*_UNFINISHED, task.state) and (finding := self._find_problem(view)):
                next_step = finding.next_step or _NEXT_STEPS[finding.code]
                return Problem(task.task_id, task.title, task.kind, finding.code, finding.reason, next_step)
        return None

    def doubts(self, task: models.FoundTask) -> list[Doubted]:
        """Return the stored warnings that a task's replay may be inexact."""
        texts = dict.fromkeys(doubt.text for doubt in visible_doubts(self._store, task.task_id).doubts)
        return [Doubted(task.task_id, task.title, task.kind, text) for text in texts]

    def close(self) -> None:
        """Stop the event loop, once no task function blocks it."""
        self._loop.call_soon_threadsafe(self._closed.set)

    def _start_loop(self) -> None:
        """Start a new event loop for replays in its own thread, with an async view of the store."""

        async def serve(closed: asyncio.Event) -> None:
            store, _ = async_view(self._store)
            started.set_result((asyncio.get_running_loop(), store))
            await closed.wait()
            await store.close()

        started: Future[Any] = Future()
        self._closed = asyncio.Event()
        in_thread(partial(asyncio.run, serve(self._closed)))
        self._loop, self._async_store = started.result()

    def _find_problem(self, view: models.TaskView) -> _Finding | None:
        task = self._app._declarations.get(view.kind)
        if task is None:
            return _Finding("unknown_task", f"the app has no task named {view.kind}")
        if not self._store.steps(view.task_id, limit=1).steps:
            try:
                task.parameters.arguments(view.brief, view.layout or None)
            except InvalidValue as error:
                return _Finding("invalid_input", f"invalid arguments for {task.name}: {error}")
            return None
        if self._timeouts[task.name] >= TIMEOUTS_PER_FUNCTION_MAX:
            return _Finding("not_checked", f"skipped, because other replays of {task.name} did not end")
        replay = asyncio.run_coroutine_threadsafe(self._replay(task, self._lease(view)), self._loop)
        try:
            return _explain(replay.result(self._seconds), view)
        except TimeoutError:
            self._timeouts[task.name] += 1
            self.close()
            self._start_loop()
            return _Finding("not_checked", f"the replay did not end within {self._seconds:g} s")

    async def _replay(self, task: Declaration, lease: models.Lease) -> BaseException | None:
        """Run a task's function as a worker would, and return the exception that ends it, if any."""
        clock = StoreClock()
        batcher = HeartbeatBatcher(self._async_store)
        clock.observe(self._runtime.elapsed_us(), lease.claimed_at)
        link = Link(
            self._async_store,
            results=batcher,
            heartbeats=batcher,
            runtime=self._runtime,
            clock=clock,
            timer=SharedTimer(),
        )
        context = Context(self._store, AttemptState(HeldLease(link, lease), Slot()))
        handler = TaskHandler(
            task,
            limits=(),
            runtime=self._runtime,
            signature=self._app._signature(task),
        )
        policy = replace(handler.policy(lease), is_dry_run=True)
        try:
            if task.parameters.is_async:
                await run_async(handler.call, context, policy)
            else:
                await asyncio.wrap_future(in_thread(partial(run_sync, handler.call, context, policy)))
        except (Exception, Suspended, SystemExit) as error:
            return error
        return None

    def _lease(self, view: models.TaskView) -> models.Lease:
        """Return a lease like the task's next one, with a fencing token that is never valid."""
        fields = {
            name: value
            for name, value in structs.asdict(view).items()
            if name in models.Lease.__struct_fields__
        }
        fields |= dict.fromkeys(("claimed_at", "expires_at", "hard_expires_at"), view.updated_at)
        fields |= {"worker": "replay", "fencing_token": 0, "attempts": view.attempts + 1}
        return models.Lease(**fields, heartbeat_seconds=1, inputs=self._answers(view) if view.parks else [])

    def _answers(self, view: models.TaskView) -> list[models.Input]:
        """Return the answers that a task has received, as its next lease would have them.

        A task *parks* when it gives up its lease to wait for an answer, and its parks are numbered. A retried
        task inherits the answers of the task that it replaces, unless it has parked under the same number.
        """
        answers: dict[int, models.Input] = {}
        with suppress(NotFound):
            if view.requeued_from:
                answers = {
                    earlier.park: earlier for earlier in self._answers(self._store.task(view.requeued_from))
                }
        for question in all_items(self._store.questions, view.task_id, limit=PAGE_MAX):
            answers.pop(question.park or 0, None)
            if question.park and (question.timed_out or question.answered_at):
                answer: Any = {"timed_out": True} if question.timed_out else question.answer
                answers[question.park] = models.Input(
                    question.park, answer, question.answered_at or question.asked_at
                )
        return list(answers.values())


def _explain(error: BaseException | None, view: models.TaskView) -> _Finding | None:
    """Return what the exception that ended a replay says about the new code, or None if it is harmless."""
    if isinstance(error, CodeChanged):
        remedies = " ".join(text for remedy, text in _REMEDIES.items() if remedy in error.remedies)
        options = " or ".join(
            "--rerun-changed" if each == "rerun" else "--reuse-changed" for each in error.remedies
        )
        later = f"Once it has stopped, `tessera retry` can continue it with {options}." if options else ""
        next_step = f"{error.advice}." if error.advice else remedies
        return _Finding("code_changed", error.difference, f"{next_step} {later}".strip())
    if isinstance(error, WriteRefused):
        return _Finding("not_checked", str(error))
    if str(error).startswith(f"invalid arguments for {view.kind}: "):
        return _Finding("invalid_input", str(error))
    text = f"{type(error).__name__}: {error}"
    shown = failures.storable_error(text, view.brief)
    message = failures.storable_error(str(error), view.brief)
    # A redacted part of the stored error matches any text: its worker may have had other secrets or rules.
    last_error_pattern = "*".join(map(glob.escape, (view.last_error or "").split(MARK)))
    is_repeated = last_error_pattern and any(
        fnmatchcase(form, last_error_pattern) for form in (text, str(error), shown, message)
    )
    # A task that is being retried after the same error is not broken by this code.
    if error is None or isinstance(error, Suspended) or is_repeated:
        return None
    return _Finding("error", f"the function raises {shown}")
