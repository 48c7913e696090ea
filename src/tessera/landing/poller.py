"""Poll a forge for issue and pull request changes, from only one process at a time.

Every merge worker runs a thread that tries to claim a shared polling task. The lease holder polls, and
another worker takes over when the lease ends.

The result of each poll is saved in that task's checkpoint. `tessera up --drain` reads it, to avoid exiting
before issues and pull requests show the tasks' final status.

A *forge* is the service that hosts the repository, such as GitHub. `Mirror` does the work of one poll.
"""

from __future__ import annotations

import asyncio
import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final

import msgspec

from tessera.changes import problems
from tessera.changes.names import POLLING_QUEUE_SUFFIX
from tessera.changes.problems import Kind
from tessera.core.errors import Forbidden, RateLimited, ScopeDenied, TesseraError, Unavailable
from tessera.core.limits import SECOND_US
from tessera.core.purposes import Purpose, Subject
from tessera.core.runtime import Runtime
from tessera.landing.issues.conversation import Conversation
from tessera.landing.issues.source import CANCEL, IssueSource
from tessera.landing.lifecycle import team_tasks
from tessera.landing.pull_requests.watcher import Watcher
from tessera.library import Tessera
from tessera.queue.models import Counts, Lease
from tessera.repository import blockers, transcript
from tessera.repository.forges.model import Forge, ForgeError, ForgeUnavailable
from tessera.repository.message_levels import Detail
from tessera.repository.processes import known_secrets
from tessera.repository.worker_spec import WorkerSpec
from tessera.worker import Context, Stopped, Worker, reports
from tessera.worker.worker import survive_pauses

KIND: Final = "poll"
SOON_SECONDS: Final = 5.0  # between polls that have steps left, and between offers to take over
FAILURES_MAX: Final = 5  # in a row, after which `--drain` gives up
TICK_SECONDS: Final = 1.0


class Progress(msgspec.Struct, frozen=True):
    """The result of the latest poll of the forge, as saved in the polling task's checkpoint."""

    at: str
    ended: int | None  # how many tasks had ended before it; None if it has left steps for the next one
    queues: tuple[str, ...]  # of the machine that polls; another machine may have others
    failures: int = 0

    def is_current(self, counts: Counts) -> bool:
        """Return True if this saved poll result is still up to date.

        `counts` holds the store's current task counts. The result is out of date if the poll left work
        undone, or if a task has ended since the poll, because that task's issue or pull request may need an
        update.
        """
        return self.ended == _ended_in(counts, self.queues)


def queue_for(queues: Sequence[str]) -> str:
    """Return the name of the queue, such as `tasks.forge`, through which workers take turns to poll."""
    return queues[0] + POLLING_QUEUE_SUFFIX


def progress_since(store: Tessera, queues: Sequence[str], since: str) -> Progress | None:
    """Return the result of the latest forge poll. Return None if no poll has run since `since`."""
    for task in store.tasks(queue_for(queues), "leased").tasks:
        with suppress(msgspec.ValidationError):
            progress = msgspec.convert(store.handover(task.task_id).checkpoint, Progress)
            return progress if progress.at >= since else None
    return None


def _ended_in(counts: Counts, queues: Sequence[str]) -> int:
    """Count the done, dead and cancelled tasks in `queues`, and in those of their workflows' landings."""
    names = (*queues, *map(team_tasks.queue_for, queues))
    return sum(each.done + each.dead + each.cancelled for name in names if (each := counts.queues.get(name)))


@contextmanager
def running(
    forge: Forge, store: Tessera, spec: WorkerSpec, say: Callable[[str], object], runtime: Runtime
) -> Iterator[None]:
    """Context manager that runs a background thread to poll the forge.

    Processes compete for the lease of a single polling task, so only one of them polls at a time. If the
    thread crashes, this process is sent SIGTERM so that the supervisor restarts it.
    """
    queue = queue_for(spec.queues)
    with suppress(Forbidden, ScopeDenied):
        store.define_queue(queue, heartbeat_seconds=10, miss_limit=6, backoff_cap_seconds=30, max_attempts=20)
    worker = Worker(
        queue,
        store,
        name=spec.name,
        wait_seconds=0,
        poll_seconds=SOON_SECONDS,
        listener=_Interruptions(say),
        runtime=runtime,
    )

    async def offer() -> float:
        task = {"queue": queue, "kind": KIND, "brief": {}, "title": f"Watch {forge.repository}"}
        await asyncio.to_thread(store.enqueue, task, unique_key=KIND)
        return 0

    @worker.handles()
    def poll(_: Lease, context: Context) -> dict[str, Any]:
        # A released task would look like work that no worker claims.
        with suppress(Stopped), transcript.attempt(context, known_secrets.of_worker(spec, runtime)):
            _Poller(forge, spec, context, say, runtime).run()
        return {}

    def run() -> None:
        try:
            worker.run()
        except BaseException:
            signal.raise_signal(signal.SIGTERM)
            raise

    survive_pauses(worker)
    worker.ask_before_claims(offer)
    thread = threading.Thread(target=run, name="poller")
    thread.start()
    try:
        yield
    finally:
        while thread.is_alive():
            worker.stop()
            thread.join(TICK_SECONDS)


class Mirror:
    """Keeps the store and the forge in agreement: pull requests, then issues, then questions."""

    def __init__(
        self, forge: Forge, store: Tessera, spec: WorkerSpec, say: Callable[[str], object], runtime: Runtime
    ) -> None:
        assert spec.forge is not None
        self._watcher = Watcher(forge, store, spec, say, runtime) if spec.forge.pull_requests else None
        self._issues = IssueSource(forge, store, spec, say, runtime) if spec.forge.issues else None
        self._conversation = Conversation(forge, store, spec, say)

    def poll(self, confirm: Callable[[str], bool]) -> bool:
        """Poll once. Return False if steps remain for the next poll. `confirm` is as for `IssueSource`."""
        threads = {each.number: each.updated_at for each in self._watcher.poll()} if self._watcher else {}
        is_in_sync = self._issues is None or self._issues.poll(confirm)
        if self._issues is not None:
            threads |= {number: each.updated_at for number, each in self._issues.listed.items()}
        self._conversation.poll(threads)
        return is_in_sync


class _Question:
    """A question of the polling task, which stays open for as long as its cause lasts."""

    def __init__(
        self, context: Context, purpose: Purpose, subject: Subject, schema: Any, say: Callable[[str], object]
    ) -> None:
        self._context = context
        self._say = say
        self._post = partial(context.ask, answer_schema=schema, purpose=purpose, subject=subject)
        earlier = (
            each for each in context.handover.questions if (each.purpose, each.subject) == (purpose, subject)
        )
        self._asked = next((each for each in earlier if not each.answered_at), None)

    @property
    def is_open(self) -> bool:
        return self._asked is not None

    def ask(self, text: str) -> Any:
        """Return a person's answer to `text`, or None. Any other text withdraws the question, as does ""."""
        if self._asked and self._asked.question == text:
            answered = self._context.answer_to(self._asked)
            return answered.answer if answered else None
        if asked := self._asked:
            self._asked = None
            blockers.withdraw(self._context.store, asked)
        if text:
            self._asked = self._post(text)
            self._say(f"{blockers.NEEDS_ANSWER}: {text}")
        return None


class _Interruptions:
    """Reports the end of a turn at polling, without naming the internal task that holds the turn."""

    def __init__(self, say: Callable[[str], object]) -> None:
        self._say = say

    def settled(self, report: reports.Report) -> None:
        if report.word == reports.FAILED:
            self._say(f"warning: polling the forge failed: {report.why}\n{report.traceback}".rstrip())
        elif report.word == reports.LOST:
            self._say(Detail("polling the forge was interrupted, and starts again"))

    def cannot_claim(self, trouble: TesseraError) -> None:
        self._say(f"could not start polling the forge ({trouble}); retrying")


class _Poller:
    """Polls the forge's issues and pull requests in a loop, until its lease is lost or it is stopped."""

    def __init__(
        self, forge: Forge, spec: WorkerSpec, context: Context, say: Callable[[str], object], runtime: Runtime
    ) -> None:
        assert spec.forge is not None
        self._name = forge.repository
        self._queues = spec.queues
        self._seconds = spec.forge.poll_seconds
        self._context = context
        self._say = say
        self._runtime = runtime
        self._mirror = Mirror(forge, context.store, spec, say, runtime)
        self._withdrawal = _Question(context, "closed_issues", subject={}, schema={"enum": [CANCEL]}, say=say)
        self._problem = _Question(
            context, "problem", subject={"kind": Kind.REMOTE.value}, schema=None, say=lambda _: None
        )
        self._failures = 0

    def run(self) -> None:
        self._context.shows_life(lambda: True)  # every request has its own time limit
        while True:
            self._context.check()
            try:
                self._poll_and_wait()
            except (Unavailable, RateLimited):  # the store
                self._context.wait(SOON_SECONDS)

    def _poll_and_wait(self) -> None:
        context = self._context
        counts = self._context.store.counts()
        ended = _ended_in(counts, self._queues)
        try:
            is_in_sync = self._mirror.poll(lambda text: self._withdrawal.ask(text) == CANCEL)
        except (Unavailable, RateLimited):
            raise
        except (ForgeError, TesseraError) as error:
            self._failures += 1
            if self._failures == 1:
                self._say(f"warning: cannot poll {self._name}, and will keep trying: {error}")
            is_lasting = self._failures >= FAILURES_MAX or not isinstance(error, ForgeUnavailable)
            if is_lasting and not self._problem.is_open:
                self._problem.ask(problems.text_of(f"cannot poll {self._name}", str(error)))
            context.progress(f"failing: {error}"[:200])
            context.checkpoint(
                msgspec.to_builtins(Progress(counts.as_of, None, self._queues, self._failures))
            )
            delay_min = error.retry_seconds if isinstance(error, ForgeUnavailable) else 0
            context.wait(max(delay_min, self._seconds))
            return
        if self._failures:
            self._say(f"polling {self._name} works again")
        self._failures = 0
        self._problem.ask("")  # withdraws the question, if it is open
        context.progress(f"polling every {self._seconds:g} s")
        progress = Progress(counts.as_of, ended if is_in_sync else None, self._queues)
        context.checkpoint(msgspec.to_builtins(progress))
        self._wait(self._seconds if is_in_sync else min(self._seconds, SOON_SECONDS), ended)

    def _wait(self, seconds: float, ended: int) -> None:
        """Wait up to `seconds` for the next poll.

        Return early if the queues are idle and a task has finished since the last poll, so that its issue is
        updated promptly. `ended` is the number of finished tasks at the last poll.
        """
        until_us = self._runtime.elapsed_us() + int(seconds * SECOND_US)
        while (left_us := until_us - self._runtime.elapsed_us()) > 0:
            self._context.wait(min(TICK_SECONDS, left_us / SECOND_US))
            counts = self._context.store.counts()
            names = (*self._queues, *map(team_tasks.queue_for, self._queues))
            is_busy = any(each.ready or each.leased for name in names if (each := counts.queues.get(name)))
            if not is_busy and _ended_in(counts, self._queues) != ended:
                return
