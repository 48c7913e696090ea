"""Drive a real worker on a fake clock until one task has ended, and answer the task's questions.

A task that asks a question *parks*: it gives up its lease until the answer arrives. A question's `park`
numbers that wait.
"""

from __future__ import annotations

import inspect
from collections import defaultdict, deque
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum
from typing import Any, Final, Generic, TypeVar

import msgspec
from msgspec.structs import replace

from tessera import models
from tessera.core.documents.plain_json import plain_json
from tessera.core.errors import InvalidRequest, TaskFailed, TesseraError
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.paging import all_items
from tessera.core.states import ENDED_STATES
from tessera.core.timestamps import instant_us
from tessera.durable.running.interception import interceptor
from tessera.durable.running.waits import REJECTED
from tessera.library import Tessera
from tessera.testing import django_connections
from tessera.testing.functions import Functions
from tessera.testing.inbox import deliver_pending
from tessera.testing.world import World
from tessera.worker import Report, Worker, reports

R = TypeVar("R", covariant=True)
RUNS_PER_TASK_MAX: Final = 500
PAUSES_IN_A_ROW_MAX: Final = 20
FOLLOW_UP_ROUNDS: Final = 10  # generations of enqueued tasks to run, because one may enqueue itself forever
WORKER_SETTINGS: Final[dict[str, Any]] = {"name": "test", "parallel": 1, "poll_seconds": 0}
Approvals = Sequence[Any] | Mapping[str, Any] | Callable[[str], Any]


@dataclass(frozen=True)
class TaskRun(Generic[R]):
    """What happened while a task and its children ran in a test.

    Attributes:
        result: The task's result.
        steps: The recorded steps of all tasks in order, including failed steps. Replays add none.
        questions: The questions that the tasks asked, in order.
        errors: The exceptions of failed attempts, including attempts that were retried successfully.
        cost_usd: The total cost that was reported.
        elapsed_seconds: The time that passed on the fake clock.
        enqueued: The tasks started with `context.enqueue`, each with its `kind`, `brief` and `state`.
        prompts: The prompts that coding agents got, in order.
        landed: The titles of the agents' work that has landed, in order.
        unpriced_calls: The number of model calls that `cost_usd` leaves out, because their cost is unknown.
        doubts: Always empty, because a replay that may be inexact stops instead.
    """

    result: R
    steps: list[models.Step]
    questions: list[str]
    errors: list[BaseException]
    cost_usd: float
    elapsed_seconds: float
    enqueued: list[models.TaskView]
    prompts: list[str] = field(default_factory=list)
    landed: list[str] = field(default_factory=list)
    unpriced_calls: int = 0
    doubts: list[models.Doubt] = field(default_factory=list)

    @property
    def step_names(self) -> list[str]:
        """The names of all recorded steps, in order."""
        return [step.name for step in self.steps]


class Simulation:
    """Runs a test's tasks one attempt at a time, on a fake clock.

    Whenever no task can start, the clock jumps to the next due time.
    """

    def __init__(self, store: Tessera, world: World, approvals: Approvals, functions: Functions) -> None:
        self._store = store
        self._world = world
        self._functions = functions
        self._answers = Answers(store, approvals)
        self._report: Report | None = None
        self._has_claimed = False
        self._steps: list[models.Step] = []
        self._cursors: defaultdict[str, int] = defaultdict(int)
        self._errors: list[BaseException] = []
        self._last_errors: dict[str, BaseException | None] = {}
        self._pauses: defaultdict[str, int] = defaultdict(int)  # by task, since its last successful step
        self._awaited: list[str] = []
        self._earlier_tasks = {task.task_id for task in self._tasks(None)}  # of a prepared store
        self._queues: Collection[str] = ()

    async def run(
        self, worker: Worker, task_id: str, follow_up_rounds: int = 0, beside: Collection[str] = ()
    ) -> TaskRun[Any]:
        """Run `worker` until the task `task_id` and those `beside` it have ended, and return what happened.

        If the task succeeds, the tasks that it enqueued run too, then those that they enqueued, for up to
        `follow_up_rounds` generations. Create the worker with `listener=` set to this simulation.
        """
        self._awaited = [task_id, *beside]
        rounds = iter(range(follow_up_rounds))
        self._queues = worker._settings.queues
        earlier_costs = self._store.costs()
        start_us = self._world.elapsed_us

        async def before_claim() -> float:
            deliver_pending(self._store)
            if await self._advance():
                if self._store.task(task_id).state == "done" and next(rounds, None) is not None:
                    others = self._enqueued(task_id)
                    self._awaited = [task.task_id for task in others if task.state not in ENDED_STATES]
                if not self._awaited:
                    worker.finish()
            return 0

        worker._handlers = {kind: self._functions.watched(each) for kind, each in worker._handlers.items()}
        worker.ask_before_claims(before_claim)
        token = interceptor.set(self._functions)
        try:
            with django_connections.shared(await django_connections.in_transaction_async()):
                await worker.serve()
        finally:
            interceptor.reset(token)
        enqueued = self._enqueued(task_id)
        unused = self._functions.unused_fakes()
        for ended in (task_id, *beside, *(task.task_id for task in enqueued if task.state == "dead")):
            error = self._last_errors.get(ended)
            if error is not None:
                if unused is not None:
                    error.add_note(unused)
                raise error
        result = self._store.result(task_id, timeout=0)
        if unused is not None:
            raise AssertionError(unused)
        costs = self._store.costs()
        return TaskRun(
            result=result,
            enqueued=enqueued,
            steps=self._steps,
            questions=self._answers.questions,
            errors=self._errors,
            cost_usd=costs.total_usd - earlier_costs.total_usd,
            unpriced_calls=costs.unpriced - earlier_costs.unpriced,
            elapsed_seconds=(self._world.elapsed_us - start_us) / SECOND_US,
        )

    def settled(self, report: Report) -> None:
        """Save the worker's report of a finished attempt, for the simulation loop to process."""
        self._report = report

    def cannot_claim(self, trouble: TesseraError) -> None:
        """Fail the test by raising the error from a failed claim.

        A real worker would retry, but a test's local store has no outages, so the error would only recur.
        """
        raise trouble

    def _enqueued(self, task_id: str) -> list[models.TaskView]:
        known = {task_id, *self._earlier_tasks}
        return [task for task in self._tasks(None) if task.parent_id is None and task.task_id not in known]

    def _takes_part(self, task: models.TaskView) -> bool:
        """Return False for a task that a prepared store holds for another worker."""
        return task.queue in self._queues or task.task_id not in self._earlier_tasks

    async def _advance(self) -> bool:
        """Move the simulation forward before the worker's next claim.

        If an attempt has just ended, handle its outcome. If the worker found no task to run, advance the
        clock. Return True once all the tasks that the test is waiting for have ended.
        """
        report, self._report = self._report, None
        if report is not None:
            await self._after_attempt(report)
        elif self._has_claimed:
            self._pass_time()
        self._has_claimed = True
        while self._awaited and self._store.task(self._awaited[-1]).state in ENDED_STATES:
            self._awaited.pop()
        return not self._awaited

    async def _after_attempt(self, report: Report) -> None:
        lease = report.lease
        functions = self._functions
        if functions.violation is not None:
            raise functions.violation
        error, functions.error = functions.error, None
        if isinstance(error, TaskFailed) and error.__cause__ is None:
            error.__cause__ = self._last_errors.get(error.task_id)  # shows the child's traceback too
        self._last_errors[lease.task_id] = error if report.word == reports.FAILED else None
        if error is not None and report.word == reports.FAILED:
            self._errors.append(error)
        entries = list(self._new_entries(lease.task_id))
        self._steps += [self._with_output(lease.task_id, entry) for entry in entries if entry.kind == "step"]
        if any(entry.kind == "step" and entry.error is None for entry in entries):
            self._pauses[lease.task_id] = 0
        if error is not None and report.word == reports.RELEASED:
            self._count_pause(lease, error)
        if report.word == reports.PARKED:
            await self._answers.answer(self._store.task(lease.task_id))
        if lease.attempts >= RUNS_PER_TASK_MAX and report.word != reports.DONE:
            raise AssertionError(
                f"task {lease.kind} has not ended after {lease.attempts} runs; check it for an endless loop "
                "of sleeps, questions or `Release` results"
            ) from error

    def _count_pause(self, lease: models.Lease, error: BaseException) -> None:
        self._pauses[lease.task_id] += 1
        if self._pauses[lease.task_id] >= PAUSES_IN_A_ROW_MAX:
            raise AssertionError(
                f"task {lease.kind} raised {type(error).__name__} {PAUSES_IN_A_ROW_MAX} times in a row. That "
                "exception is in a limit's `pause_on`, so the task would be retried forever. Make the "
                "failing call succeed eventually, for example with Mock(side_effect=[error, result])"
            ) from error

    def _new_entries(self, task_id: str) -> Iterator[models.Step]:
        more = True
        while more:
            page = self._store.steps(task_id, after=self._cursors[task_id], limit=PAGE_MAX)
            self._cursors[task_id] = page.cursor
            more = page.more
            yield from page.steps

    def _with_output(self, task_id: str, step: models.Step) -> models.Step:
        text = b"".join(self._store.step_blob(task_id, sha256) for sha256 in step.blobs)
        return replace(step, output=msgspec.json.decode(text)) if text else step

    def _pass_time(self) -> None:
        """Move the clock to the next time at which a task may be able to start."""
        now_us = self._world.now_us
        ready = list(filter(self._takes_part, self._tasks("ready")))
        times_us = []
        for task in (*ready, *self._tasks("waiting")):
            stamps = (task.not_before, task.resume_at, task.cancel_at)
            times_us += [instant_us(stamp) for stamp in stamps if isinstance(stamp, str)]
        if due := [task for task in ready if instant_us(task.not_before or task.created_at) <= now_us]:
            # Either a limit holds these tasks back, or the worker has no handler for them.
            response = self._store.claim_or_wait(sorted({task.queue for task in due}), "test")
            if isinstance(response, models.Lease):
                raise AssertionError(
                    f"the test has no handler for {response.kind} in queue {response.queue}; declare that "
                    "task on the app or worker under test"
                )
            times_us.append(now_us + response.retry_after_seconds * SECOND_US)
        next_us = min((time_us for time_us in times_us if time_us > now_us), default=None)
        if next_us is None:
            raise AssertionError(
                "the task is stuck, and advancing the test's clock would not help. Check whether it waits "
                "for a task or an answer that the test never provides"
            )
        self._world.now_us = next_us
        self._world.elapsed_us += next_us - now_us
        self._store.reap()

    def _tasks(self, state: str | None) -> Iterator[models.TaskView]:
        return all_items(self._store.tasks, state=state, limit=PAGE_MAX)


class _Special(Enum):
    TIMEOUT = "TIMEOUT"


TIMEOUT: Final = _Special.TIMEOUT  # in place of an answer: let the question time out


class Answers:
    """Gives scripted answers to the questions that tasks ask in a test.

    `script` is the `approvals` argument of `run_task`. `questions` lists what the tasks asked, in order.
    """

    def __init__(self, store: Tessera, script: Approvals) -> None:
        if isinstance(script, str) or not (callable(script) or isinstance(script, Sequence | Mapping)):
            raise TypeError(f"`approvals` must be a list, dict or function; write approvals=[{script!r}]")
        self.questions: list[str] = []
        self._store = store
        self._script = script
        self._remaining = deque(script if isinstance(script, Sequence) else ())
        self._handled: set[str] = set()  # the ids of questions
        self._answered: dict[tuple[str, str], Any] = {}  # by task and question

    async def answer(self, task: models.TaskView) -> None:
        """Answer the first question that `task` waits for and that the test does not let time out."""
        for question in self._store.questions(task.task_id, open=True, limit=PAGE_MAX).questions:
            if question.park is not None and question.question_id not in self._handled:
                self._handled.add(question.question_id)
                if await self._answer(task, question.question, question.park):
                    return

    async def _answer(self, task: models.TaskView, question: str, park: int) -> bool:
        text, is_repeated, _ = question.partition(REJECTED)
        if is_repeated:
            raise AssertionError(
                f"task {task.kind} rejected the test's answer {self._answered[task.task_id, text]!r} and "
                f"asked again; correct the answer in `approvals`. The question: {question}"
            )
        self.questions.append(question)
        answer = self._next(task.kind, question)
        answer = self._answered[task.task_id, text] = await answer if inspect.isawaitable(answer) else answer
        if answer is TIMEOUT:
            if task.resume_at is None and not task.pending_children:
                raise AssertionError(
                    f"the test answers {question!r} with TIMEOUT, but the question has no timeout and would "
                    "wait forever. Give the question a timeout, or replace TIMEOUT with a real answer"
                )
            return False
        try:
            self._store.resume(task.task_id, plain_json(answer), park=park)
        except InvalidRequest as error:
            raise AssertionError(
                f"{answer!r} is not a valid answer to {question!r}: {error.detail}"
            ) from None
        return True

    def _next(self, kind: str, question: str) -> Any:
        script = self._script
        if isinstance(script, Mapping):
            if matching := [part for part in script if part in question]:
                return script[max(matching, key=len)]
        elif callable(script):
            return script(question)
        elif self._remaining:
            return self._remaining.popleft()
        raise AssertionError(
            f"task {kind} asked {question!r}, but the test has no answer for it. Add one to `approvals`, or "
            "add tessera.testing.TIMEOUT to let the question time out"
        )
