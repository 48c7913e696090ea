"""The engines for a store on D1: one for threads (library, command line), one for an event loop."""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any, Final

from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import TesseraError, Unavailable
from tessera.core.limits import D1_NEWS_SECONDS, D1_VERBS_MAX, READERS_MAX
from tessera.storage.d1.database import Database
from tessera.storage.d1.migrate import migrate
from tessera.storage.d1.readers import look_at
from tessera.storage.d1.statements import spelled
from tessera.storage.d1.worker import Away
from tessera.storage.d1.writer import Writer
from tessera.storage.forks import USED_BY_PARENT, keep, watch
from tessera.storage.port import Answer, News, NotThereYet, Verb
from tessera.storage.verb_jobs import Job, answer, resolve

# Verbs that stand in a line of their own: nobody's lease lapses because many claim.
_LINES: Final = {
    "claim": "claiming",
    "claim_batch": "claiming",
    "heartbeat": "holding",
    "submit": "holding",
    "submit_batch": "holding",
}

Answered = Callable[[list[Job]], None]


class Line:
    """Verbs that wait, and the thread that runs all of them together."""

    def __init__(self, database: Database, name: str, answered: Answered) -> None:
        self._database = database
        self._name = name
        self._answered = answered
        self._waiting: deque[Job] = deque()
        self._changed = threading.Condition()
        self._thread: threading.Thread | None = None
        self._closed = False

    def add(self, job: Job) -> None:
        """Let a verb stand in line."""
        with self._changed:
            if self._closed:
                raise Unavailable("the store is closed", definite=True)
            self._waiting.append(job)
            if self._thread is None:
                self._thread = threading.Thread(target=self._work, name=f"tessera-{self._name}", daemon=True)
                self._thread.start()
            self._changed.notify()

    def close(self) -> None:
        """Run what stands in line, then end the thread."""
        with self._changed:
            self._closed = True
            self._changed.notify()
        if self._thread is not None:
            self._thread.join()

    def _work(self) -> None:
        writer = Writer(self._database, self._name)
        while jobs := self._next():
            writer.run(list(jobs))
            self._answered(jobs)

    def _next(self) -> list[Job]:
        with self._changed:
            self._changed.wait_for(lambda: self._waiting or self._closed)
            return [self._waiting.popleft() for _ in range(min(len(self._waiting), D1_VERBS_MAX))]


class Lines:
    """Every line of one engine."""

    def __init__(self, database: Database, answered: Answered) -> None:
        self._lines = {name: Line(database, name, answered) for name in ("claiming", "holding", "other")}

    def add(self, job: Job) -> None:
        """Let a verb stand in its line."""
        self._lines[_LINES.get(getattr(job.verb, "__name__", ""), "other")].add(job)

    def close(self) -> None:
        """Run and answer what was asked before."""
        for line in self._lines.values():
            line.close()


class D1Engine:
    """Verbs from any thread, answered once they are stored."""

    def __init__(self, url: str, runtime: Runtime) -> None:
        self._database = opened(url, runtime)
        self._lines = Lines(self._database, answer)
        self._closing = threading.Lock()
        self._refusal: str | None = None  # why no verb runs any more
        watch(self)

    @property
    def database(self) -> Database:
        """What this process has of the store."""
        return self._database

    def submit(self, verb: Verb, *args: Any) -> Answer:
        """Run a verb; the future holds its answer or refusal."""
        self._check()
        future: Future[Any] = Future()
        self._lines.add(Job(verb, args, partial(resolve, future)))
        return future

    def read(self, look: Verb, *args: Any) -> Any:
        """Run a look beside the verbs."""
        self._check()
        return look_at(self._database, look, *args)

    def close(self) -> None:
        """Run what was asked before, then let go of the database. A second call does nothing."""
        with self._closing:
            if self._refusal is None:
                self._refusal = "the store is closed"
                self._lines.close()
                self._database.close()

    def stand_still(self) -> None:
        """A fork does no harm to what its child never touches."""

    def go_on(self) -> None:
        """Nor to the parent."""

    def forked(self) -> None:
        """In the child, which has none of the threads: the connections stay its parent's."""
        if self._refusal is None:
            self._refusal = USED_BY_PARENT
            self._closing = threading.Lock()
            keep(self._database, self._lines)

    def _check(self) -> None:
        if self._refusal is not None:
            raise Unavailable(self._refusal, definite=True)


class D1LoopEngine:
    """Verbs from one event loop, and news of what any process has committed. Call everything from the loop's
    thread. Refuses with `NotThereYet` while nothing answers: a network may come up after a service.
    """

    def __init__(self, url: str, runtime: Runtime, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        try:
            self._database = opened(url, runtime)
        except Away as gone:
            raise NotThereYet(gone.detail, definite=True, inside=gone.inside) from gone
        self.meter = self._database.meter
        self._lines = Lines(self._database, self._answer)
        self._pool = ThreadPoolExecutor(READERS_MAX, thread_name_prefix="tessera-read")
        self._watcher: threading.Thread | None = None
        self._refusal: str | None = None
        watch(self)

    def submit(self, verb: Verb, *args: Any) -> asyncio.Future[Any]:
        """Run a verb; the future holds its answer or refusal once that is stored."""
        future: asyncio.Future[Any] = self._loop.create_future()
        self.call(partial(resolve, future), verb, *args)
        return future

    def call(self, then: Callable[[Any], None], verb: Verb, *args: Any) -> None:
        """Run a verb; `then` is called with its answer or refusal once that is stored."""
        if self._refusal is not None:
            then(Unavailable(self._refusal, definite=True))
        else:
            self._lines.add(Job(verb, args, then))

    def read(self, look: Verb, *args: Any) -> asyncio.Future[Any]:
        """Run a look beside the verbs, in a thread."""
        return self.compute(partial(look_at, self._database, look, *args))

    def compute(self, work: Callable[[], Any]) -> asyncio.Future[Any]:
        """Compute something in a thread."""
        if self._refusal is not None:
            future: asyncio.Future[Any] = self._loop.create_future()
            future.set_exception(Unavailable(self._refusal, definite=True))
            return future
        return self._loop.run_in_executor(self._pool, work)

    def watch(self, tell: Callable[[News], None]) -> None:
        """From now on, call this on the loop after each commit, here or elsewhere, that changed something."""

        def on_loop(news: News) -> None:
            if self._refusal is None:
                self._loop.call_soon_threadsafe(tell, news)

        self._database.watch = on_loop
        self._watcher = threading.Thread(
            target=_look_for_others, args=(self._database, on_loop), name="tessera-news", daemon=True
        )
        self._watcher.start()

    def _answer(self, jobs: list[Job]) -> None:
        self._loop.call_soon_threadsafe(answer, jobs)

    def close(self) -> None:
        """Run and answer what was asked before, then let go of the database."""
        if self._refusal is not None:
            return
        self._refusal = "the store is closed"
        self._lines.close()
        self._pool.shutdown()
        self._database.closing.set()
        if self._watcher is not None:
            self._watcher.join()
        self._database.close()

    def stand_still(self) -> None:
        """A fork does no harm to what its child never touches."""

    def go_on(self) -> None:
        """Nor to the parent."""

    def forked(self) -> None:
        """In the child, which has none of the threads: the connections stay its parent's."""
        if self._refusal is None:
            self._refusal = USED_BY_PARENT
            keep(self._database, self._lines, self._pool)


def opened(url: str, runtime: Runtime) -> Database:
    """The database of a store's URL, brought to this version."""
    database = Database(url, runtime)
    try:
        migrate(database)
    except BaseException:
        database.close()
        raise
    return database


def _look_for_others(database: Database, tell: Callable[[News], None]) -> None:
    """Ask now and then whether other processes have written: D1 tells nobody."""
    statement = database.prepared["commits_of_others"]
    last: object = None
    while not database.closing.wait(D1_NEWS_SECONDS):
        try:
            found = database.ask([spelled(statement.text, (f"{database.node}.",))]).rows[0]
        except TesseraError:
            continue
        if found != last and last is not None:
            tell(News(foreign=True))
        last = found
