"""The public `Worker` class: handler registration, settings, starting and stopping.

`claim_loop.py` does the work of a running worker. The functions after the class turn on settings that only
Tessera's own workers use, and `Shutdown` handles signals.
"""

from __future__ import annotations

import asyncio
import gc
import os
import platform
import signal
import threading
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, nullcontext
from typing import Any, Final, TypeVar

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.annotations import signature_of
from tessera.core.errors import TesseraError
from tessera.core.limits import WORKER_CHARS_MAX
from tessera.core.locations.store_urls import Where
from tessera.core.runtime import Runtime, real_runtime
from tessera.library import Tessera
from tessera.opening import open as open_store
from tessera.worker import monitoring, outages, store_access
from tessera.worker.attempt import Handler
from tessera.worker.claim_loop import ANY, AppSettings, MayClaim, Settings, WorkerRun, active_runs
from tessera.worker.reports import Listener, Log, Report, log

YOUNG_OBJECTS_PER_SLOT: Final = 80  # more than an attempt allocates
YOUNG_OBJECTS_MAX: Final = 30_000
AnyHandler = TypeVar("AnyHandler", bound=Callable[..., Any])
SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)
APP_GRACE_SECONDS: Final = 60.0  # enough for an ordinary model call
# Counted from the end of the grace period:
SUBMIT_SECONDS: Final = 15.0  # then an app's worker discards the results that the store has not accepted
EXIT_SECONDS: Final = 20.0  # then the worker is abandoned
KILL_SECONDS: Final = 25.0  # then a supervised process is killed


def default_name() -> str:
    """Return the name of a worker that was given none: `HOST:PID`."""
    return f"{platform.node()}:{os.getpid()}"[:WORKER_CHARS_MAX]


class Worker:
    """A worker that claims tasks from one or more queues and runs a handler for each.

    A handler is called with the `Lease` and a `Context`. An `async` handler runs on the worker's event loop.
    A synchronous handler runs in its own thread. The worker sends heartbeats while the handler runs. Claims,
    results and heartbeats that are ready at the same time share a request.

    When the handler ends:

    - A return value is submitted as the task's output.
    - Returning `Split` creates child tasks, `Park` waits for input, and `Release` puts the task back in its
      queue.
    - An exception fails the attempt. The task is retried until it reaches the queue's `max_attempts`.

    Tasks run at least once, so a handler must be safe to run again after a crash.

    Example:
        worker = Worker("mail", "tessera.db", parallel=4)

        @worker.handles("count")
        def count(lease, context):
            return {"words": len(lease.brief["text"].split())}

        worker.run(drain=True)
    """

    def __init__(
        self,
        queues: str | Iterable[str],
        store: Tessera | Where | None = None,
        *,
        name: str | None = None,
        parallel: int = 1,
        effect_classes: Iterable[str] | None = None,
        addresses: Iterable[str] | None = None,
        only_addressed: Iterable[str] | None = None,
        wait_seconds: float = 20,
        poll_seconds: float = 1,
        grace_seconds: float = 5,
        listener: Listener | None = None,
        key: str | None = None,
        runtime: Runtime | None = None,
    ) -> None:
        """Configure a worker. Nothing is opened or claimed until it runs.

        Args:
            queues: The queue or queues to claim from.
            store: An open store, or a path or URL as accepted by `tessera.open`. Defaults to `TESSERA_STORE`,
                then to `./tessera.db` or the git repository's store. If you pass an open store, the worker
                does not close it.
            name: The worker's name in leases and events. Defaults to `HOST:PID`.
            parallel: The maximum number of handlers that run concurrently.
            effect_classes: Claim only tasks with these kinds of side effects, such as `["read"]`. Defaults to
                all that the API key allows.
            addresses: Also claim the tasks whose `recipient` is one of these names, and none whose `sender`
                is. At most 32. By default, the worker claims only tasks without a recipient.
            only_addressed: In these of its queues, claim only the tasks that are for one of `addresses`.
            wait_seconds: How long each claim waits for a task (long polling), from 0 to 30. Applies only when
                the store is a service.
            poll_seconds: The longest pause between claims when not long polling. With SQLite or PostgreSQL,
                a new task ends the pause, unless `ask_before_claims` is used.
            grace_seconds: How long handlers may keep running after the worker is asked to stop.
            listener: Receives a report for each attempt. By default, reports are logged to `tessera.worker`.
            key: The API key with which to open `store`.
            runtime: The source of time and randomness, for tests. See `tessera.testing.World`.

        Raises:
            ValueError: `parallel` is less than 1, or `key` is given with a store that is already open.
        """
        if parallel < 1:
            raise ValueError("parallel must be at least 1")
        if key is not None and isinstance(store, Tessera):
            raise ValueError(
                "`key` cannot be used with an open store; omit `key` and pass `store=store.as_key(key)`"
            )
        self._store = store
        self._key = key
        self._runtime = runtime or real_runtime()
        self._listener = listener or Log()
        self._handlers: dict[str, Handler] = {}
        self._parallel = parallel
        self._shutdown = Shutdown()
        self._is_stopped = False
        self._current_run: WorkerRun | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._may_claim: MayClaim | None = None
        self._settings = Settings(
            queues=[queues] if isinstance(queues, str) else list(queues),
            name=(name or default_name())[:WORKER_CHARS_MAX],
            effect_classes=None if effect_classes is None else list(effect_classes),
            wait_seconds=wait_seconds,
            poll_seconds=poll_seconds,
            grace_seconds=grace_seconds,
            addresses=(addresses,) if isinstance(addresses, str) else tuple(sorted({*(addresses or ())})),
            only_addressed=tuple(only_addressed or ()),
        )

    def handles(self, *kinds: str) -> Callable[[AnyHandler], AnyHandler]:
        """Register a handler for tasks of the given kinds.

        The worker claims only kinds that have a handler.

        Args:
            *kinds: The task kinds. If no kinds are given, the handler receives tasks of every kind that has
                no other handler.

        Returns:
            A decorator that registers a function `(lease, context)` and returns it unchanged.

        Raises:
            ValueError: One of the kinds already has a handler. Raised when the decorator is applied.
            TypeError: A kind is not a string, or the function cannot be called with two arguments.

        Example:
            @worker.handles("resize", "crop")
            async def edit_image(lease, context):
                return {"url": await transform(lease.kind, lease.brief)}
        """
        if not all(isinstance(kind, str) for kind in kinds):
            raise TypeError('kinds must be strings; write @worker.handles("KIND") or @worker.handles()')

        def register(handler: AnyHandler) -> AnyHandler:
            _check_signature(handler)
            for kind in kinds or (ANY,):
                if kind in self._handlers:
                    raise ValueError(f"kind {kind!r} already has a handler")
                self._handlers[kind] = handler
            return handler

        return register

    def ask_before_claims(self, seconds_to_wait: MayClaim) -> None:
        """Set a callback that is awaited before each claim and can delay or restrict the claim.

        The worker then claims tasks one at a time instead of in batches. When a task ends, the worker's
        `listener` is notified before the callback runs again, so the callback can take that outcome into
        account.

        Args:
            seconds_to_wait: An async function without arguments. If it returns 0, the claim proceeds. If it
                returns a positive number, the worker waits that many seconds and calls the function again. If
                it returns a list of some of the worker's queues, the worker claims only from those queues.
        """
        self._may_claim = seconds_to_wait

    def run(self, *, once: bool = False, drain: bool = False) -> None:
        """Process tasks until `stop` is called.

        When run in the main thread, the worker also stops on SIGTERM or Ctrl-C. On shutdown the worker stops
        claiming and notifies its handlers. Tasks that are still running after `grace_seconds` are released
        without counting a failure. A second signal releases them immediately, and a third terminates the
        process.

        Args:
            once: Wait for one task, process it and return.
            drain: Return when the queues have no ready, leased or waiting tasks.

        Raises:
            TesseraError: A claim failed permanently, for example because the API key was revoked.
                `Unavailable` and `RateLimited` are retried instead.
            Unfit: A handler reported that this worker cannot process any task.
            ValueError: No handler is registered.
            RuntimeError: The worker is already running, or this thread runs an event loop.
        """
        _check_no_loop("run", "await worker.serve()")
        try:
            asyncio.run(self._run(once=once, drain=drain))
        except TesseraError as error:  # the message is complete, and the worker's frames would bury it
            raise error.with_traceback(None) from None

    def run_once(self) -> Report | None:
        """Process one task if one is ready now, without waiting. Useful in tests.

        Returns:
            The attempt's report, or None if no task was claimed.

        Raises:
            TesseraError: The claim failed permanently, for example because the queue does not exist.
            Unfit: The handler reported that this worker cannot process any task.
            ValueError: No handler is registered.
            RuntimeError: The worker is already running, or this thread runs an event loop.
        """
        _check_no_loop("run_once", "await worker.serve(once=True)")
        return asyncio.run(self._serve(claim_once=True))

    async def serve(self, *, once: bool = False, drain: bool = False) -> None:
        """Process tasks on the caller's event loop until `stop` is called.

        Unlike `run`, this installs no signal handlers. Cancelling the coroutine immediately releases all of
        the worker's tasks.

        Args:
            once: Wait for one task, process it and return.
            drain: Return when the queues have no ready, leased or waiting tasks.

        Raises:
            TesseraError: A claim failed permanently, for example because the API key was revoked.
            Unfit: A handler reported that this worker cannot process any task.
            ValueError: No handler is registered.
            RuntimeError: The worker is already running.
        """
        await self._serve(once=once, drain=drain)

    def stop(self, *, at_once: bool = False) -> None:
        """Shut down a running worker, as SIGTERM does.

        This method returns immediately and is safe to call from any thread.

        Args:
            at_once: Skip the grace period and release running tasks immediately, as a second signal does.
        """
        current = self._current_run
        loop = self._loop
        self._is_stopped = True
        if current is not None and loop is not None:
            current.watchdog.stop_within(
                0 if at_once else self._settings.grace_seconds + self._shutdown.finish_seconds
            )
            loop.call_soon_threadsafe(self._stop, current, at_once)

    def finish(self) -> bool:
        """Stop claiming tasks, and exit once the running handlers have finished.

        Unlike `stop`, this method gives the handlers unlimited time. It returns immediately and is safe to
        call from any thread.

        Returns:
            True if the worker was running, otherwise False.
        """
        current = self._current_run
        loop = self._loop
        if current is None or loop is None:
            return False
        loop.call_soon_threadsafe(current.finish)
        return True

    async def _run(self, **mode: bool) -> None:
        in_main = threading.current_thread() is threading.main_thread()
        with (
            self._shutdown.handling_signals(self.stop, self._settings.grace_seconds)
            if in_main
            else nullcontext(),
            _collecting_garbage_after(YOUNG_OBJECTS_PER_SLOT * self._parallel) if in_main else nullcontext(),
        ):
            await self._serve(owns_loop=True, **mode)

    async def _serve(self, *, owns_loop: bool = False, **mode: bool) -> Report | None:
        if not self._handlers:
            raise ValueError("the worker has no handler; register one with @worker.handles()")
        if self._current_run is not None:
            raise RuntimeError("the worker is already running")
        if isinstance(self._listener, Log):
            monitoring.start()
        configured = self._store
        store = (
            configured
            if isinstance(configured, Tessera)
            else await self._open_store(configured, may_wait=not mode.get("claim_once"))
        )
        if store is None:
            return None
        async_store, waits = store_access.async_view(store, (lambda: run.running) if owns_loop else None)
        self._loop = asyncio.get_running_loop()
        run: WorkerRun = WorkerRun(
            replace(self._settings, on_stuck=self._shutdown.on_stuck, **mode),
            store,
            async_store,
            waits,
            self._handlers,
            self._listener,
            self._runtime,
            self._may_claim,
        )
        self._current_run = run
        active_runs.add(run)
        try:
            if isinstance(self._listener, Log) and not mode.get("claim_once"):
                self._listener.started(self._description())
            return await run.work(self._parallel)
        finally:
            active_runs.discard(run)
            self._current_run = None
            await async_store.close()
            if store is not configured:
                store.close()

    def _description(self) -> str:
        queues = ", ".join(self._settings.queues)
        kinds = "any" if ANY in self._handlers else ", ".join(sorted(self._handlers))
        name = self._settings.name
        return f"worker {name} started (queues: {queues}; kinds: {kinds}; parallel: {self._parallel})"

    async def _open_store(self, where: Where | None, may_wait: bool) -> Tessera | None:
        """Open the store, and wait while it is down. Return None if the worker is stopped first."""
        outage = outages.Outage()
        self._is_stopped = False
        while not self._is_stopped:
            with outage if may_wait else nullcontext():
                return open_store(where, key=self._key, runtime=self._runtime)
            await asyncio.sleep(outages.RETRY_SECONDS)
        return None

    def _stop(self, run: WorkerRun, at_once: bool) -> None:
        loop = asyncio.get_running_loop()
        grace = self._settings.grace_seconds
        if self._shutdown.finish_seconds and not at_once:
            run.finish()
            loop.call_later(self._shutdown.finish_seconds, run.stop)
        else:
            run.stop(at_once)
        if self._shutdown.is_bounded and not at_once:
            loop.call_later(grace + SUBMIT_SECONDS, run.stop, True)
            log.info("stopping: running steps get up to %g s to finish", grace)


@contextmanager
def _collecting_garbage_after(objects: int) -> Iterator[None]:
    """Raise the garbage collector's threshold, so that starting a batch of attempts does not trigger it."""
    previous = gc.get_threshold()[0]
    gc.set_threshold(previous and max(previous, min(objects, YOUNG_OBJECTS_MAX)))  # 0 means never
    try:
        yield
    finally:
        gc.set_threshold(previous)


def _check_signature(handler: Handler) -> None:
    try:
        signature = signature_of(handler, follow_wrapped=False)
    except ValueError:  # some built-in functions have no signature
        return
    try:
        signature.bind(None, None)
    except TypeError as error:
        name = getattr(handler, "__name__", "handler")
        raise TypeError(f"a handler takes two arguments ({error}); write {name}(lease, context)") from None


def _check_no_loop(method: str, alternative: str) -> None:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return
    raise RuntimeError(f"worker.{method}() cannot be called in a running event loop; use `{alternative}`")


def claim_with_handover(worker: Worker) -> None:
    """Make each lease include its task's instructions, notes and questions. Call this before running."""
    worker._settings = replace(worker._settings, handover=True)


def wake_on_arrival(worker: Worker, on_arrival: Callable[[], object] = lambda: None) -> None:
    """Make a new task call `on_arrival` and end the pause of a worker that uses `ask_before_claims`."""
    worker._settings = replace(worker._settings, on_arrival=on_arrival)


def survive_pauses(worker: Worker) -> None:
    """Make a worker's running programs continue after a pause of the machine. Call this before it runs.

    A pause counts no failure if the queues have `max_crashes`. This is for a team's workers, so it also
    tells the store that they wait for a dependency's branch to be merged themselves.
    """
    worker._settings = replace(worker._settings, survives_pauses=True, runner="swarm")


def run_unattended(worker: Worker, pause_seconds: Callable[[], float]) -> None:
    """Make a worker claim nothing while `pause_seconds` is positive, and keep its tasks through a sleep.

    Unlike `survive_pauses`, this leaves the heartbeats, and so a command's first token, as they are.
    """
    worker._settings = replace(worker._settings, pause_seconds=pause_seconds, runner="program")


def run_app(worker: Worker, app: AppSettings) -> None:
    """Make a worker's claims and announcements those of a Python app. Call this before it runs."""
    worker._settings = replace(worker._settings, runner="app", app=app)


def hang_up() -> tuple[signal.Signals, ...]:
    """Return the signal of a closed terminal, unless `nohup` ignores it or the application handles it."""
    return (signal.SIGHUP,) if signal.getsignal(signal.SIGHUP) == signal.SIG_DFL else ()


class Shutdown(Struct, frozen=True):
    """How a worker stops, apart from its grace period.

    Attributes:
        finish_seconds: How long handlers run undisturbed before they are asked to stop.
        is_bounded: Whether `SUBMIT_SECONDS` applies. Otherwise a result is retried while its lease lasts.
        is_supervised: Whether to ignore a repeated SIGTERM. Some platforms signal every process, and the
            supervisor forwards its own signal too.
        on_stuck: Ends the process, if it belongs to the worker. Called in another thread, with the reason.
        ends_with_terminal: Whether SIGHUP stops the worker too. An application may use it for other things.
        signals: The signals that have arrived.
    """

    finish_seconds: float = 0
    is_bounded: bool = False
    is_supervised: bool = False
    on_stuck: Callable[[str], None] | None = None
    ends_with_terminal: bool = False
    signals: list[int] = []

    @contextmanager
    def handling_signals(self, stop: Callable[..., None], grace_seconds: float) -> Iterator[None]:
        """Context manager that calls `stop` on a signal to stop, even while the event loop is blocked."""
        loop = asyncio.get_running_loop()
        received = self.signals
        received.clear()
        numbers = (*SIGNALS, *(hang_up() if self.ends_with_terminal else ()))
        previous = {number: signal.getsignal(number) for number in numbers}

        def on_signal(arrived: int, _: object) -> None:
            may_repeat = arrived == signal.SIGHUP or (self.is_supervised and arrived == signal.SIGTERM)
            if received and may_repeat:
                return
            received.append(arrived)
            stop(at_once=len(received) > 1)
            if len(received) > 1:  # a further signal gets the default behaviour
                for number in SIGNALS:
                    signal.signal(number, signal.SIG_DFL)
            elif self.on_stuck:  # never cancelled, because Python's exit waits for the application's threads
                timer = threading.Timer(
                    grace_seconds + EXIT_SECONDS, self.on_stuck, ["the shutdown timed out"]
                )
                timer.daemon = True
                timer.start()

        for number in numbers:
            loop.add_signal_handler(number, lambda: None)  # wakes the loop if another thread gets the signal
            signal.signal(number, on_signal)
        try:
            yield
        finally:
            for number in numbers:
                loop.remove_signal_handler(number)
                signal.signal(number, previous[number])
