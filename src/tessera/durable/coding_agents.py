"""Run a team's coding agents from a durable task.

Each run of an agent, each check (the project's test command) and each *landing* (merging the work into the
target branch) is a child task, which the team's workers execute. A child's input is its `brief`. For an
agent, that has the prompt and an `Assignment`: the options that say which earlier work and conversation it
continues.

Why: docs/decisions/coding-agents.md#a-workflow-owns-the-tasks-of-its-calls
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field, replace
from functools import wraps
from typing import Any, Final, Generic, TypeVar, cast, overload
from weakref import WeakValueDictionary

import msgspec

from tessera.changes import proofs, stored
from tessera.changes.assignments import (
    ASSIGNMENT,
    CHECK_KIND,
    CORRECTION,
    JSON_BLOCK,
    Assignment,
    assignment_in,
)
from tessera.changes.change import RETURNED, Ending
from tessera.changes.lookups import find_change
from tessera.changes.names import WORK_FIELDS, derived_id
from tessera.core.canonical_json import json_text
from tessera.core.documents.plain_json import InvalidValue
from tessera.core.errors import InvalidRequest, TaskFailed
from tessera.core.names import CALL_KIND, CODING_QUEUE, LANDING_KIND, LANDING_QUEUE_SUFFIX
from tessera.core.text.safe_text import shortened
from tessera.durable.context import TaskContext, current_context
from tessera.durable.running.await_guard import GuardedCall
from tessera.durable.running.interception import interceptor
from tessera.durable.validation import values
from tessera.worker.outcomes import Failed

T = TypeVar("T")
Method = TypeVar("Method", bound=Callable[..., Coroutine[Any, Any, Any]])
Output = TypeVar("Output", covariant=True)
CORRECTIONS_MAX: Final = 2  # of an invalid output
TITLE_CHARS: Final = 72  # it becomes the subject of a commit
SUMMARY_CHARS: Final = 8_000
# Locks by the context's id and the work's task id, because only one call at a time can await a child.
_LANDING_LOCKS: Final[WeakValueDictionary[tuple[int, str], asyncio.Lock]] = WeakValueDictionary()
_READ_ONLY: Final = "Do not change any files. Put your findings in the message of your report."
_TYPED_OUTPUT_REQUEST: Final = (
    "End the message of your report with the result, in a ```json block that matches this JSON Schema. If you"
    " have no `report` tool, put that block in your final message.\n"
)


def _must_be_awaited(method: Method) -> Method:
    """Fail the task if a call lacks its `await`. A check would otherwise pass, or nothing would land."""

    @wraps(method)
    def guarded(*args: Any, **kwargs: Any) -> GuardedCall:
        execution = _context()._execution
        problem = f"`{method.__name__}` was called without `await`"
        return GuardedCall(method(*args, **kwargs), execution, problem, is_required=True)

    return cast(Method, guarded)


class CodingAgent:
    """The agents that `swarm.toml` defines for one queue. Use them inside an async task.

    Example:
        coder = tessera.CodingAgent()

        @app.task(budget_usd=10)
        async def fix(context: tessera.TaskContext, bug: str) -> str | None:
            work = await coder.run(f"Fix this bug: {bug}")
            return await work.land()
    """

    def __init__(self, queue: str = CODING_QUEUE) -> None:
        """Choose the agents.

        Args:
            queue: The `queue` of one or more `[[agents]]` blocks.
        """
        self._queue = queue

    @overload
    async def run(
        self,
        prompt: str,
        *,
        read_only: bool = False,
        after: Work[Any] | None = None,
        title: str | None = None,
        proof: str | None = None,
    ) -> Work[str]: ...
    @overload
    async def run(
        self,
        prompt: str,
        *,
        output: type[T],
        read_only: bool = False,
        after: Work[Any] | None = None,
        title: str | None = None,
        proof: str | None = None,
    ) -> Work[T]: ...
    @_must_be_awaited
    async def run(
        self,
        prompt: str,
        *,
        output: Any = str,
        read_only: bool = False,
        after: Work[Any] | None = None,
        title: str | None = None,
        proof: str | None = None,
    ) -> Work[Any]:
        """Run an agent in a new conversation and worktree, and wait for it without holding a worker.

        Args:
            prompt: What the agent should do.
            output: The type of the result, such as `list[str]` or a dataclass. The agent may correct an
                invalid result twice. Default: its answer as text.
            read_only: Discard any changes that the agent makes.
            after: Earlier work, whose files the agent starts from. Default: the target branch.
            title: The task's title and its commit's subject. Default: the prompt's first line.
            proof: A shell command that must fail without the work and pass with it. `land` runs it in the
                sandbox, also for a `follow_up` of this work.

        Returns:
            The agent's work, which has not landed.

        Raises:
            TaskFailed: The agent gave up or failed in each attempt, was cancelled, or gave no valid output.
        """
        title = title or shortened(prompt.strip().partition("\n")[0], TITLE_CHARS)
        call = Assignment(read_only, after._next_call().after if after else None)
        if proof is not None:
            call = _with_proof(call, proof)
        return await _run(self._queue, title, prompt, output, call)


@dataclass(frozen=True)
class Check:
    """The result of the `check` command in `swarm.toml`. It is true if the check has passed.

    Attributes:
        passed: Whether the command succeeded.
        output: Why it failed, with the end of its output. Empty if it has passed.
    """

    passed: bool
    output: str = ""

    def __bool__(self) -> bool:
        return self.passed


@dataclass(frozen=True)
class Work(Generic[Output]):
    """What a coding agent has done. It can be an argument or a result of steps and tasks.

    Attributes:
        output: The result, of the type that was requested.
        answer: The agent's whole final message.
        diff: The changes since the target branch, including those of earlier work, up to 200,000 characters.
        files: The names of the changed files.
        commit: The commit with those changes, or None if there are none.
        cost_usd: The cost of this run, with its retries and corrections.
        task_id: The id of the agent's task.
        origin: What Tessera needs to continue the work. Its contents are not public.
    """

    output: Output
    answer: str
    diff: str = field(repr=False)
    files: list[str]
    commit: str | None
    cost_usd: float
    task_id: str
    origin: dict[str, Any] = field(repr=False)

    @property
    def unpriced_calls(self) -> int:
        """The number of model calls that `cost_usd` leaves out, because their cost is unknown."""
        return int(self.origin.get("unpriced", 0))

    @overload
    async def follow_up(self, prompt: str, *, title: str | None = None) -> Work[str]: ...
    @overload
    async def follow_up(self, prompt: str, *, output: type[T], title: str | None = None) -> Work[T]: ...
    @_must_be_awaited
    async def follow_up(self, prompt: str, *, output: Any = str, title: str | None = None) -> Work[Any]:
        """Give the same conversation another prompt, with the files as this work left them.

        If the conversation is not available or has moved on, a new one gets the earlier prompts too.

        Args:
            prompt: What the agent should do next.
            output: The type of the result. Default: the answer as text.
            title: The task's title and the subject of the whole change. Default: this work's title.

        Returns:
            New work that includes this work. Land only the last one.

        Raises:
            TaskFailed: The agent gave up or failed in each attempt, was cancelled, or gave no valid output.
        """
        return await _run(
            self.origin["queue"], title or self.origin["title"], prompt, output, self._next_call()
        )

    @_must_be_awaited
    async def check(self) -> Check:
        """Run the `check` command of `swarm.toml` on this work, in the sandbox. Nothing lands.

        Returns:
            The result, which is true if the check has passed. Without changes, the target branch is checked.

        Raises:
            TaskFailed: No check is configured, or it could not run.
        """
        brief = {"work": self._next_call().after}
        return Check(**await self._in_landing_queue(CHECK_KIND, "Check", brief))

    @_must_be_awaited
    async def land(self, *, title: str | None = None) -> str | None:
        """Land this work through the gates, the review and the merge queue or a pull request.

        If the work conflicts, fails the check or needs changes, it goes back to the agent first. Calling
        this again lands nothing twice.

        Args:
            title: The subject of the commit, and the title of a pull request. Default: this work's title.

        Returns:
            The commit on the target branch. None if that branch needed no change, which a person must accept
            if the agent has changed nothing.

        Raises:
            TaskFailed: The work was refused or could not be repaired, or its landing was cancelled.
        """
        if assignment_in(self.origin["brief"], CALL_KIND).is_read_only:
            raise Failed(f"{self.origin['title']!r} was read-only, so it has nothing to land", retry=False)
        async with _LANDING_LOCKS.setdefault((id(_context()), self.task_id), asyncio.Lock()):
            return await self._land(shortened(title or "", 2 * TITLE_CHARS))

    async def _land(self, title: str) -> str | None:
        title_field = (
            {"title": title} if title else {}
        )  # an empty one would change the input of recorded calls
        origin = self.origin | title_field
        task_id = self.task_id
        while True:
            landing_id = derived_id("land", task_id)
            try:
                result = await self._in_landing_queue(
                    LANDING_KIND, "Land", {"task": task_id, **title_field}, task_id=landing_id
                )
            except TaskFailed as failed:
                if not await _was_rejected(failed):
                    raise
                result = msgspec.to_builtins(stored.Refused("", failed.error or ""))
            match stored.outcome_in(result):
                case stored.Landed(commit):
                    return commit
                case stored.Refused(_, why):
                    raise TaskFailed(landing_id, "refused", why)
                case stored.SentBack(next_id):
                    brief = origin["brief"] | {RETURNED: result[RETURNED]}
                    if "proof" in brief[ASSIGNMENT]:  # a person may have replaced or dropped it
                        brief[ASSIGNMENT] = brief[ASSIGNMENT] | {"proof": result.get("proof")}
                    repaired = await _child(
                        CALL_KIND, origin["queue"], origin["title"], brief, task_id=next_id
                    )
                    task_id = repaired["task"]
                case _:
                    return None

    async def _in_landing_queue(self, kind: str, verb: str, brief: Any, **fields: str) -> Any:
        title = f"{verb}: {brief.get('title', self.origin['title'])}"
        return await _child(kind, self.origin["queue"] + LANDING_QUEUE_SUFFIX, title, brief, **fields)

    def _next_call(self) -> Assignment:
        """Return the options of a call that continues this work and its conversation."""
        brief = self.origin["brief"]
        call = assignment_in(brief, CALL_KIND)
        return Assignment(
            call.is_read_only,
            call.after if call.is_read_only else self.origin["work"] or None,
            (*call.earlier, self.task_id),
            (*call.prompts, brief["prompt"]),
            call.summary or self.answer[:SUMMARY_CHARS],
            proof=call.proof,
        )


def _with_proof(call: Assignment, command: str) -> Assignment:
    """Return `call` with a proof. Fail the task if that is not valid."""
    if call.is_read_only:
        raise Failed("proof: read-only work never lands, so its proof would not run. Omit it", retry=False)
    try:
        return msgspec.structs.replace(call, proof=proofs.checked(command))
    except InvalidRequest as error:
        raise Failed(error.detail, retry=False) from None


async def _run(queue: str, title: str, prompt: str, hint: Any, call: Assignment) -> Work[Any]:
    """Run an agent, and continue its conversation until its output has the type `hint`."""
    try:
        request = "" if hint is str else _TYPED_OUTPUT_REQUEST + json_text(values.schema_of(hint))
    except InvalidValue as error:
        raise Failed(f"an agent cannot return this `output` type: {error}", retry=False) from error
    cost_usd = 0.0
    unpriced = 0
    tries = 0
    while True:
        tries += 1
        text = "\n\n".join(filter(None, (prompt, _READ_ONLY if call.is_read_only else "", request)))
        brief = msgspec.json.decode(msgspec.json.encode({"prompt": text, ASSIGNMENT: call}))
        result = await _child(CALL_KIND, queue, title, brief)
        answer = result["answer"]
        cost_usd = cost_usd + result["cost_usd"]
        branch = {name: result[name] for name in WORK_FIELDS if result["branch"] and name in result}
        origin = {"queue": queue, "title": title, "brief": brief, "work": branch}
        unpriced = unpriced + result.get("unpriced", 0)
        if unpriced:  # only then, because a new field would change recorded arguments
            origin["unpriced"] = unpriced
        changes = result.get("diff", ""), result.get("files", []), result.get("commit")
        work = Work(answer, answer, *changes, cost_usd, result["task"], origin)
        try:
            return work if hint is str else replace(work, output=values.from_json(_json_in(answer), hint))
        except (InvalidValue, msgspec.DecodeError) as error:
            prompt = f"{CORRECTION}: {error}. Report it again."
            call = work._next_call()
            problem = (
                f"the output of {title!r} is still not valid after {CORRECTIONS_MAX} corrections: {error}"
            )
        if tries % (1 + CORRECTIONS_MAX) == 0:
            await _fail_until_retried(TaskFailed(work.task_id, "refused", problem))


async def _fail_until_retried(error: TaskFailed) -> None:
    """Raise `error` from a step that succeeds after a requeue, so `tessera retry` asks the agent again."""
    context = _context()

    def give_up(_: str, failed_task: str) -> None:
        if context.lease.task_id == failed_task:
            raise error

    # Histories record the names of these functions and of the variables that they capture, so keep them.
    await context.step(
        "invalid output", give_up, error.task_id, await context.step("task id", _task_id, error.task_id)
    )


async def _was_rejected(landing: TaskFailed) -> bool:
    """Return True if a person has refused a landing, and not merely cancelled it."""
    context = _context()
    if landing.state != "cancelled" or not context.patched("tessera: rejected landings"):
        return False
    return await context.step("rejection", _is_rejected, landing.task_id)


def _is_rejected(task_id: str) -> bool:
    found = find_change(_context().store, task_id)
    return found is not None and found.change.ending is Ending.REJECTED


def _task_id(_: str) -> str:
    return _context().lease.task_id


def _context() -> TaskContext:
    context = current_context()
    if not isinstance(context, TaskContext):
        raise Failed("coding agents can be used only inside a task that is an `async def`", retry=False)
    return context


def _json_in(answer: str) -> Any:
    """Decode the last JSON block of an answer, or else the whole answer."""
    return msgspec.json.decode([answer, *JSON_BLOCK.findall(answer)][-1])


async def _child(kind: str, queue: str, title: str, brief: Any, **fields: str) -> Any:
    """Run a child task on a team's worker, and return its output."""
    spec = {"kind": kind, "title": shortened(title, 2 * TITLE_CHARS), "brief": brief, "uses": [], **fields}
    task: Any = _TeamTask(kind, spec if interceptor.get() else spec | {"queue": queue})  # a test has no team
    return await _context().call(task)


@dataclass(frozen=True)
class _TeamTask:
    """What `context.call` needs of a `Task`, for a child whose input and output are plain JSON."""

    name: str
    spec: dict[str, Any]

    _create_queue = None  # only a team creates its agents' queues

    def _child(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> tuple[dict[str, Any], None]:
        return dict(self.spec), None

    def _arguments(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> Any:
        return self.spec["brief"]

    def _restore(self, output: Any, exact: Any) -> Any:
        return output
