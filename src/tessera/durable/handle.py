"""`Handle`: a typed reference to an enqueued task.

Its methods wrap operations of the store, and `result` polls until the task has ended. Retrying a failed task
(a *requeue*) creates a new task with another id, so `_view` follows the original id to the latest one.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Generator
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Final, Generic, Literal, TypeVar

import msgspec

from tessera import models
from tessera.api.durable_tasks import rerun_key
from tessera.core.errors import Forbidden, InvalidRequest, InvalidState, NotFound
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.names import DEFAULT_MAILBOX, STOP_MAILBOX
from tessera.core.paging import all_items
from tessera.core.states import ENDED_STATES, state_word
from tessera.durable.base_app import BaseApp
from tessera.durable.costs.usage import running_step
from tessera.durable.declaration import Declaration
from tessera.durable.history.entries import RESULT
from tessera.durable.scheduling.loop_hooks import current_run
from tessera.durable.stored import results
from tessera.durable.stream_reader import Stream, respond
from tessera.durable.validation import values
from tessera.worker import Failed
from tessera.worker.outages import Outage

R = TypeVar("R", covariant=True)

POLL_SECONDS_MIN: Final = 0.005
POLL_SECONDS_MAX: Final = 1.0
POLL_SHARE: Final = 0.1  # of the time waited so far, so that polling adds at most this share to a wait
UNCLAIMED_SECONDS: Final = 3.0  # before a warning that no worker takes the task
_BLOCKS_WORKER: Final = (
    "handle.result() blocks the event loop on which app.serve() runs tasks; use `await handle` or "
    "`await handle.result_async(timeout)`"
)

is_loading_app: ContextVar[bool] = ContextVar("tessera_is_loading_app", default=False)  # in `tessera work`


def refuse_in_task(message: str) -> None:
    """Raise `Failed(message)` if called from a task function outside a step.

    This guards calls that are unsafe to replay or that would block a worker, such as `Handle.result`.
    """
    if current_run.get() is not None and running_step.get() is None:
        raise Failed(message, retry=False)


class Handle(Generic[R]):
    """A reference to an enqueued task, used to follow it, talk to it, get its result or cancel it.

    If the task is requeued under a new id, the handle refers to the new task. In async code, `await handle`
    returns the result.
    """

    def __init__(self, app: BaseApp, task: Declaration, task_id: str) -> None:
        self._app = app
        self._task = task
        self._task_id = task_id

    def __repr__(self) -> str:
        return f"<handle of {self._task.name} {self._task_id}>"

    def __await__(self) -> Generator[Any, None, R]:
        return self.result_async().__await__()

    @property
    def task_id(self) -> str:
        """The id that the task was enqueued with. Pass it to `Task.handle` to get the handle again."""
        return self._task_id

    def state(self) -> str:
        """Read the task's current state.

        Returns:
            "ready", "leased" (running), "waiting" (for children or an approval), "done", "dead" or
            "cancelled". A task that sleeps or waits for a retry is "ready".

        Raises:
            NotFound: The task does not exist.
        """
        return self._view().state

    def labels(self) -> dict[str, str]:
        """Read the task's labels, for example to check that it belongs to the user who asks for it.

        Returns:
            The labels, which never change.

        Raises:
            NotFound: The task does not exist.
        """
        return self._view().labels or {}

    def cancel(self, reason: str = "cancelled by its caller") -> bool:
        """Cancel the task and its unfinished children.

        Args:
            reason: Why the task is cancelled.

        Returns:
            True if the task was cancelled, and False if it had already ended.

        Raises:
            NotFound: The task does not exist.
        """
        try:
            self._app.store.cancel(self._view().task_id, reason)
        except InvalidState:
            return False
        return True

    def send(self, value: Any, *, mailbox: str = DEFAULT_MAILBOX, key: str | None = None) -> None:
        """Send the task a message, which it gets from `context.receive`. The message is durable on return.

        Args:
            value: A JSON value, a dataclass or a model, of up to 128 KiB as JSON.
            mailbox: The name of one of the task's mailboxes.
            key: Identifies the message, such as a webhook's delivery id. Sending it again adds nothing.

        Raises:
            InvalidState: The task has ended, or has 1,000 unread messages.
            InvalidRequest: The task is waiting for a message of another type.
            InvalidValue: The message is not data, or has a time whose zone is not a fixed offset.
            IdempotencyConflict: The key was used for a different message.
            NotFound: The task does not exist.
        """
        refuse_in_task(
            "send a message inside a step, with key=context.idempotency_key: each replay would send it again"
        )
        if key is None:  # the client can then repeat the request safely
            key = self._app._connection.runtime.new_id("m_")
        self._app.store.send_message(self._task_id, values.sendable(value), mailbox=mailbox, key=key)

    async def send_async(self, value: Any, *, mailbox: str = DEFAULT_MAILBOX, key: str | None = None) -> None:
        """Send the task a message as `send` does, without blocking the event loop.

        Args:
            value: A JSON value, a dataclass or a model.
            mailbox: The name of one of the task's mailboxes.
            key: Identifies the message. Sending it again adds nothing.
        """
        await asyncio.to_thread(self.send, value, mailbox=mailbox, key=key)

    def stop(self) -> None:
        """End the current reply, and keep what it has emitted. The task continues.

        Until the task receives its next message, the steps with `context.options(stoppable=True)` in it and
        in its children raise `StepStopped`. Stopping an idle or ended task has no effect.

        Raises:
            NotFound: The task does not exist.
        """
        with suppress(InvalidState):
            self.send(None, mailbox=STOP_MAILBOX)

    def waits(self) -> list[models.WorkflowWait]:
        """List what the task and its children, at any depth, wait for.

        Returns:
            The waits, oldest task first. Each has a `reason`, such as "question", "budget", "limit" or
            "timer". The list is empty if all unfinished tasks are running or wait for their children.

        Raises:
            NotFound: The task does not exist.
        """
        return list(all_items(self._app.store.workflow_waits, self._view().task_id, limit=PAGE_MAX))

    async def waits_async(self) -> list[models.WorkflowWait]:
        """List what the task and its children wait for, without blocking the event loop.

        Returns:
            The waits, as from `waits`.
        """
        return await asyncio.to_thread(self.waits)

    def questions(self, *, children: bool = False) -> list[models.Question]:
        """List the task's own open questions, such as those of `context.approval`.

        Tessera's questions about budgets and permissions are left out, because they are for an operator.

        Args:
            children: Include the questions of the task's children and of their descendants.

        Returns:
            The questions, oldest first.

        Raises:
            NotFound: The task does not exist.
        """
        if children:
            questions = sorted(
                (wait.question for wait in self.waits() if wait.question),
                key=lambda question: question.asked_at,
            )
        else:
            questions = list(all_items(self._app.store.questions, self._view().task_id, open=True))
        return [question for question in questions if question.purpose == "general"]

    def answer(self, question_id: str, value: Any, *, by: str | None = None, children: bool = False) -> None:
        """Answer one of the task's own questions. Repeating an answer has no effect.

        Args:
            question_id: The id of a question from `questions`. It may come from an untrusted client.
            value: A JSON value, a dataclass or a model.
            by: The name of the person who answers.
            children: Also accept a question of the task's children or of their descendants.

        Raises:
            NotFound: The question is not one of this task's own, or with `children`, of its workflow.
            InvalidState: The question has another answer, or the task no longer waits for one.
            InvalidRequest: The value has the wrong type.
        """
        refuse_in_task("answer a question inside a step: each replay would answer it again")
        question = self._app.store.question(question_id)
        is_own = self._includes(question.task_id) if children else question.task_id == self._view().task_id
        if not is_own or question.purpose != "general":
            raise NotFound("the question does not exist. For one about a budget, call allow_budget")
        self._app.store.answer(question_id, values.sendable(value), worker=by)

    async def answer_async(
        self, question_id: str, value: Any, *, by: str | None = None, children: bool = False
    ) -> None:
        """Answer a question as `answer` does, without blocking the event loop.

        Args:
            question_id: The question's id.
            value: A JSON value, a dataclass or a model.
            by: The name of the person who answers.
            children: Also accept a question of the task's children or of their descendants.
        """
        await asyncio.to_thread(self.answer, question_id, value, by=by, children=children)

    def allow_budget(self, question_id: str, *, by: str | None = None) -> None:
        """Allow a spent budget's amount again. Repeating this for the same question has no effect.

        Args:
            question_id: The id of the question of a "budget" wait from `waits`.
            by: The name of the person who allows it.

        Raises:
            NotFound: The question is not about a budget that this workflow waits for.
            InvalidState: The question was withdrawn.
        """
        refuse_in_task("allow a budget inside a step: each replay would allow it again")
        awaited = {wait.question.question_id for wait in self.waits() if wait.question}
        question = self._app.store.question(question_id)
        if question.purpose != "budget" or not (question.answered_at or question_id in awaited):
            raise NotFound("the question does not exist")
        self._app.store.answer(question_id, "allow", worker=by)

    async def allow_budget_async(self, question_id: str, *, by: str | None = None) -> None:
        """Allow more budget as `allow_budget` does, without blocking the event loop.

        Args:
            question_id: The id of the question of a "budget" wait from `waits`.
            by: The name of the person who allows it.
        """
        await asyncio.to_thread(self.allow_budget, question_id, by=by)

    def stream(self, after: str | None = None, *, children: bool = False, compact: bool = False) -> Stream:
        """Follow what the task's steps emit, until the task has ended. The wait continues during an outage.

        Args:
            after: The `id` of the last event that was received, or "latest" to start at the reply to the
                latest message. Default: start at the beginning.
            children: Include the events of the task's children and of their descendants.
            compact: Join each step's consecutive strings into one chunk, and include `step_end` events.

        Returns:
            The events, for `for` or `async for`. For a `chunk`, append its `data` to the output of its
            `step`. For a `reset`, clear that output, or all output if `step` is None.

        Example:
            for event in handle.stream(children=True):
                print(event.task_id, event.type, event.data)
        """
        self._check_may_wait()
        return Stream(self._app._streams, self._task_id, after, children=children, compact=compact)

    def stream_response(
        self, request: Any, *, after: str | None = None, children: bool = False, compact: bool = True
    ) -> Any:
        """Serve the task's stream as server-sent events, from a `def` or `async def` view.

        Args:
            request: The view's request, from FastAPI, Starlette or Django.
            after: Where to start, as for `stream`. The request's `Last-Event-ID` header overrides it.
            children: Include the events of the task's children and of their descendants.
            compact: Join each step's consecutive strings into one chunk, and include `step_end` events.

        Returns:
            The framework's response. Its last event is `end`, and a reconnection after that gets status 204.
            The status is 404 if this function has no task with the id, and 400 for an invalid cursor.

        Raises:
            TypeError: The request belongs to another framework.

        Example:
            return chat.handle(chat_id).stream_response(request, children=True)
        """
        return respond(
            request,
            self._app._streams,
            self._first_page,
            task_id=self._task_id,
            after=after,
            children=children,
            compact=compact,
        )

    def cost(self) -> models.WorkflowCost:
        """Add up the cost of the task, its retries and all their children.

        Returns:
            The dollars and tokens so far, and the state of the budget if there is one.

        Raises:
            NotFound: The task does not exist.
        """
        return self._app.store.workflow_cost(self._task_id)

    def retry(
        self, *, from_failure: bool = False, on_change: Literal["reuse", "rerun"] | None = None
    ) -> None:
        """Continue a failed or cancelled task, which this handle then follows. This needs admin permission.

        Nothing happens if the task is unfinished, so repeating the call is safe.

        Args:
            from_failure: Discard the steps that `except`, `finally` and `with` blocks ran after the failure.
                Their effects are not undone. `Tessera.preview_requeue` lists them.
            on_change: For a task that has stopped with `CodeChanged`, "reuse" continues with the
                recorded result. "rerun" runs the step again, which repeats its effects.

        Raises:
            InvalidState: The task has succeeded, or cannot continue. The message says why.
            NotFound: The task does not exist.
        """
        refuse_in_task("call retry inside a step: each replay would retry the task again")
        store = self._app.store
        view = self._view()
        if view.state == "dead":
            store.requeue(view.task_id, from_failure=from_failure, on_change=on_change)
        elif view.state in ENDED_STATES:
            result = store.requeue_tasks([view.task_id], from_failure=from_failure, on_change=on_change)
            if reason := result.passed_over.get(view.task_id):
                raise InvalidState(reason)

    async def retry_async(
        self, *, from_failure: bool = False, on_change: Literal["reuse", "rerun"] | None = None
    ) -> None:
        """Continue a failed or cancelled task as `retry` does, without blocking the event loop.

        Args:
            from_failure: Discard the steps that `except`, `finally` and `with` blocks ran after the failure.
            on_change: How the task gets past `CodeChanged`.
        """
        await asyncio.to_thread(self.retry, from_failure=from_failure, on_change=on_change)

    def rerun(self, from_step: str | None = None) -> Handle[R]:
        """Run the task again as a new task, in whatever state it is. This needs admin permission.

        Args:
            from_step: The name or key of the first step to run again. The results that were recorded before
                it are reused. Default: reuse none.

        Returns:
            A handle for the new task.

        Raises:
            NotFound: The task or the step does not exist.
            InvalidRequest: Several steps have the name.
        """
        refuse_in_task("call rerun inside a step: each replay would start another task")
        store = self._app.store
        task_id = self._view().task_id
        key = None if from_step is None else rerun_key(store, task_id, from_step)
        return Handle(self._app, self._task, store.rerun(task_id, key))

    def result(self, timeout: float | None = None) -> R:
        """Wait until the task has ended, and return its result.

        If no worker takes the task, a warning explains how to start one. If the task needs an approval, a log
        message shows the command with which to give it. The wait continues while the store is down.

        Args:
            timeout: The longest time to wait, in seconds. Default: unlimited.

        Returns:
            The function's result, converted to its return type.

        Raises:
            TaskFailed: The task is dead or was cancelled.
            TimeoutError: The task has not ended within `timeout`. It keeps running.
            InvalidValue: The stored result does not match the return type.
            RuntimeError: The wait blocks the event loop on which `App.serve` would run the task.
            NotFound: The task does not exist.
        """
        self._check_may_wait()
        runtime = self._app._connection.runtime
        outage = Outage()
        start_us = runtime.elapsed_us()
        while True:
            with outage:
                if self._has_ended((runtime.elapsed_us() - start_us) / SECOND_US, timeout):
                    return self._result()
            runtime.sleep(self._pause((runtime.elapsed_us() - start_us) / SECOND_US, timeout, outage))

    async def result_async(self, timeout: float | None = None) -> R:
        """Wait asynchronously for the task to end, and return its result.

        Cancelling the wait does not cancel the task. The wait continues while the store is down.

        Args:
            timeout: The longest time to wait, in seconds. Default: unlimited.

        Returns:
            The function's result, converted to its return type.

        Raises:
            TaskFailed: The task is dead or was cancelled.
            TimeoutError: The task has not ended within `timeout`. It keeps running.
        """
        self._check_may_wait()
        clock = asyncio.get_running_loop().time
        start = clock()
        outage = Outage()
        while True:
            with outage:
                if await asyncio.to_thread(self._has_ended, clock() - start, timeout):
                    return await asyncio.to_thread(self._result)
            await asyncio.sleep(self._pause(clock() - start, timeout, outage))

    def _check_may_wait(self) -> None:
        refuse_in_task(
            f"use context.call({self._task.name}, ...) or context.map: result() in a task would hold a "
            "worker while it waits"
        )
        if is_loading_app.get():
            raise RuntimeError(
                "the app's module waits for a task's result at import time, so the worker could never start. "
                'Move that code under `if __name__ == "__main__":`'
            )

    def _view(self) -> models.TaskView:
        view = self._app.store.task(self._task_id, follow=True)
        if view.kind != self._task.name:
            raise InvalidRequest(
                f"task {self._task_id} is a {view.kind} task, not {self._task.name}; check the id that "
                "was passed to .handle(...) or .options(task_id=...)"
            )
        return view

    def _includes(self, task_id: str) -> bool:
        """Return True for the id of this task or of one of its descendants."""
        store = self._app.store
        own_id = self._view().task_id
        view = store.task(task_id)
        while view.task_id != own_id and view.parent_id:
            view = store.task(view.parent_id, follow=True)
        return view.task_id == own_id

    def _first_page(self, **place: Any) -> models.StreamPage:
        try:
            self._view()
        except (Forbidden, InvalidRequest, NotFound):  # a client must not learn which other ids exist
            raise NotFound("the task does not exist") from None
        return self._app.store.stream(**place)

    def _has_ended(self, waited: float, timeout: float | None) -> bool:
        """Return True if the task has ended. Raise an exception if the wait cannot continue."""
        view = self._view()
        if view.state in ENDED_STATES:
            return True
        app = self._app
        app._check_background_workers()
        if view.wait_reason == "input":
            app._notices.parked(view.task_id, view.parks)
        # The settings of a worker that `app.serve()` runs in this very thread, which this wait would block.
        blocked_worker = app._serving.get(threading.get_ident())
        if waited >= UNCLAIMED_SECONDS:
            if blocked_worker is None or app._background or view.queue not in blocked_worker.queues:
                app._warn_if_unserved(view, UNCLAIMED_SECONDS)
            elif view.worker == blocked_worker.name or app._is_unserved(view, UNCLAIMED_SECONDS):
                raise RuntimeError(_BLOCKS_WORKER)  # no sooner, because another worker may run the task
        if timeout is not None and waited >= timeout:
            state = "waiting for an answer" if view.park_reason and view.state == "waiting" else view.state
            advice = f"; {_BLOCKS_WORKER}" if blocked_worker else ""
            raise TimeoutError(
                f"task {view.task_id} is still {state_word(state)} after {timeout:g} s{advice}"
            )
        return False

    def _pause(self, waited: float, timeout: float | None, outage: Outage) -> float:
        """Return the seconds until the next poll. Raise `TimeoutError` if an outage outlasts `timeout`."""
        if outage.error and timeout is not None and waited >= timeout:
            message = f"could not read task {self._task_id} within {timeout:g} s: {outage.error}"
            raise TimeoutError(message) from outage.error
        pause = min(max(POLL_SECONDS_MIN, waited * POLL_SHARE), POLL_SECONDS_MAX)
        return pause if timeout is None else min(pause, max(0, timeout - waited))

    def _result(self) -> R:
        """Return the ended task's result. A step has its exact copy if the JSON output cannot express it."""
        store = self._app.store
        view = self._view()
        output = store.result(view.task_id)
        exact = None
        for step in store.steps(view.task_id, limit=1, from_last=RESULT).steps:
            if step.key.startswith(RESULT) and step.attempt == view.attempts and not step.inherited:
                text = b"".join(store.step_blob(view.task_id, sha256) for sha256 in step.blobs)
                exact = msgspec.json.decode(text) if text else step.output
        return results.unpack(self._task.parameters, output, exact)
