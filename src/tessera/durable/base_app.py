"""`BaseApp`: what tasks and handles need from their app to enqueue work and wait for it.

`App` in `app.py` adds the methods that declare tasks and start workers. `BackgroundWorker` is the thread
behind `app.background()`.
"""

from __future__ import annotations

import asyncio
import os
import shlex
import sys
import threading
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType

from tessera import models
from tessera.api.typed_arguments import QueueSettings
from tessera.core.limits import SECOND_US
from tessera.core.locations.store_urls import Where
from tessera.core.loggers import get_logger
from tessera.core.timestamps import instant_us
from tessera.durable.costs.rate_limits import Limit
from tessera.durable.declaration import Declaration
from tessera.durable.deploying.connection import Connection
from tessera.durable.deploying.deployment import Deployment
from tessera.durable.deploying.notices import Notices
from tessera.durable.deploying.signatures import Signature
from tessera.durable.deploying.sources import Code, Source, declaring_source
from tessera.durable.deploying.store_setup import StoreSetup
from tessera.durable.stream_reader import Poller
from tessera.durable.validation.hints import module_name
from tessera.library import Tessera
from tessera.monitoring.declarations import limit_settings
from tessera.queue.declared import LIMIT, SCHEDULE, SHARED_LIMIT, Settings, Target
from tessera.worker import Worker, claim_loop
from tessera.worker.attempt import SHUTDOWN_SECONDS
from tessera.worker.worker import run_app

log = get_logger("tessera")


class BaseApp:
    """An app's store, its declarations, and the state of its workers in this process."""

    def __init__(self, connection: Connection, queue: str, settings: QueueSettings, module: str) -> None:
        self._connection = connection
        self._queue = queue
        self._settings = settings
        self._module = module
        self._streams = Poller(lambda: self._connection)
        self._declarations: dict[str, Declaration] = {}
        self._limits: dict[str, Limit] = {}
        self._budgets: dict[Target, Settings] = {}
        self._declared: dict[Source, dict[Target, Settings | None]] = {}
        self._background: list[BackgroundWorker] = []
        self._signatures: dict[Declaration, Signature] = {}
        self._serving: dict[int, claim_loop.Settings] = {}  # the workers of `serve`, by thread
        self._has_warned = False
        self._notices = Notices(connection, self._declarations)

    @property
    def store(self) -> Tessera:
        """The open store, for operations such as `resume` and `requeue`."""
        return self._connection.store

    @property
    def location(self) -> str:
        """The store's absolute path, or its URL without credentials, for display."""
        return self._connection.location

    @property
    def queues(self) -> list[str]:
        """The app's default queue and the queues that its tasks declare."""
        return [*dict.fromkeys([self._queue, *(task.queue for task in self._declarations.values())])]

    @contextmanager
    def using(self, store: Tessera | Where | None, *, key: str | None = None) -> Iterator[Tessera]:
        """Use another store for the duration of a `with` block, in all threads. This is meant for tests.

        Args:
            store: An open store, or a path or URL. None stands for the app's own store.
            key: The API key with which to open it.

        Returns:
            A context manager that yields the open store.

        Example:
            with tessera.testing.temporary_store() as store, app.using(store), app.background():
                assert count.enqueue("one two").result() == 2
        """
        previous = self._connection
        replacement = (
            Connection(previous.given, key or previous.key) if store is None else Connection(store, key)
        )
        previous_notices, self._notices = self._notices, Notices(replacement, self._declarations)
        self._connection = replacement
        try:
            yield replacement.store
        finally:
            self._connection = previous
            self._notices = previous_notices
            replacement.close()

    def close(self) -> None:
        """Close the store, unless it was passed in already open. It is opened again if it is needed."""
        self._connection.close()

    def _store_setup(self, store: Tessera | None = None) -> StoreSetup:
        return StoreSetup(store or self.store, self._settings)

    def _note_declared(self, caller: FrameType, declared: dict[Target, Settings | None]) -> None:
        """Remember which module has declared some limits, budgets or schedules."""
        self._declared.setdefault(declaring_source(caller), {}).update(declared)

    def _note_limit(self, caller: FrameType, limit: Limit) -> None:
        self._note_declared(caller, {Target(SHARED_LIMIT, limit.resource): limit_settings(limit)})

    def _note_task(self, caller: FrameType, task: Declaration, replaced: Declaration | None) -> None:
        """Remember which module has declared a task function. In a notebook, it may replace another."""
        for declared in self._declared.values():
            for target in _targets_of(replaced) if replaced else ():
                declared.pop(target, None)
        self._note_declared(caller, _targets_of(task))

    def _deploy(self, served: Collection[str], *, is_worker: bool, rollback: bool = False) -> Deployment:
        """Create or update the app's queues, limits, budgets and schedules."""
        name = f"{module_name(self._module).rpartition('.')[2]}:{self._variable()} (queue {self._queue})"
        deployment = Deployment(self.store, Code(name, self._declared), served)
        commands = self._store_setup().define_queues(self.queues, served)
        deployment.apply(commands, is_worker=is_worker, rollback=rollback)
        return deployment

    def _prepare(self, worker: Worker, served: Collection[str]) -> None:
        """Set up the store for a worker, and make the worker keep it that way."""
        deployment = self._deploy(served, is_worker=True)
        # With `max_crashes`, the user has asked for crashes to be counted apart from `max_attempts`.
        usual = None if "max_crashes" in self._settings else self._settings.get("max_attempts")
        attempts = {name: task.attempts or usual for name, task in self._declarations.items()}
        max_attempts = {name: number for name, number in attempts.items() if number}
        run_app(worker, claim_loop.AppSettings(max_attempts, deployment.versions, deployment.check))

    def _signature(self, task: Declaration) -> Signature:
        """Return the object that publishes the version of a task's parameters in the current store."""
        if task not in self._signatures or self._signatures[task].store is not self.store:
            self._signatures[task] = Signature(task, self.store, self._connection.runtime)
        return self._signatures[task]

    def _check_background_workers(self) -> None:
        """Raise the error that has ended a worker of `app.background()`, if any."""
        for thread in self._background:
            if thread.error is not None:
                raise thread.error

    def _is_unserved(self, task: models.TaskView, seconds: float) -> bool:
        """Return True if `task` has been ready for `seconds` and its queue has no running task."""
        since_us = instant_us(max(task.updated_at, task.not_before or ""))
        if task.state != "ready" or self._connection.runtime.now_us() - since_us < seconds * SECOND_US:
            return False
        backlog = self.store.backlog(task.queue)
        return not (backlog.leased or backlog.held_back)

    def _warn_if_unserved(self, task: models.TaskView, seconds: float) -> None:
        """Warn, once only, if no worker seems to be running for a task's queue."""
        if self._has_warned or not self._is_unserved(task, seconds):
            return
        self._has_warned = True
        if any(queue.name == task.queue and queue.paused for queue in self.store.queues()):
            advice = f"Its queue is paused. Resume it with: tessera queues resume {task.queue}"
        else:
            queue = "" if task.queue in self.queues else f" --queue {task.queue}"
            advice = f"Start one with: tessera work {shlex.quote(self._address())}{queue}"
        log.warning(
            "No worker has taken task %s (%s) in %s. %s", task.task_id, task.kind, self.location, advice
        )

    def _variable(self) -> str:
        """Return the name that the app has in the module that creates it, or "" if it has none."""
        module_globals = getattr(sys.modules.get(self._module), "__dict__", {})
        return next((name for name, value in list(module_globals.items()) if value is self), "")

    def _address(self) -> str:
        """Return the app's `MODULE:NAME`, as `tessera work` takes it."""
        module_globals = getattr(sys.modules.get(self._module), "__dict__", {})
        variable = self._variable() or "app"
        file = module_globals.get("__file__")
        if file and not module_globals.get("__package__") and Path(file).resolve().parent != Path.cwd():
            return f"{os.path.relpath(file)}:{variable}"
        return f"{module_name(self._module) if file else 'MODULE'}:{variable}"


def _targets_of(task: Declaration) -> dict[Target, Settings | None]:
    limit = Target(LIMIT, task.name, task.queue)
    return {limit: task.limit, Target(SCHEDULE, task.schedule_name, task.queue): task.schedule}


class BackgroundWorker:
    """A worker on its own thread and event loop, in the program that enqueues the tasks.

    Attributes:
        error: The exception that ended the worker early, or None.
    """

    def __init__(self, worker: Worker) -> None:
        self.error: BaseException | None = None
        self._worker = worker
        self._started = threading.Event()
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._run, name="tessera-worker", daemon=True)

    def start(self) -> None:
        """Start the worker's thread, and block until the worker is running or has failed."""
        self._thread.start()
        self._started.wait()

    def stop(self, seconds: float) -> None:
        """Stop the worker as SIGTERM would, and wait up to `seconds`. Ctrl-C skips the grace period."""
        self._worker.stop()
        try:
            self._ended.wait(seconds)  # an interrupted `join` cannot be repeated before Python 3.13
        finally:
            self._worker.stop(at_once=True)
            self._thread.join(SHUTDOWN_SECONDS)

    def _run(self) -> None:
        try:
            asyncio.run(self._serve())
        except BaseException as error:  # raised again in the thread that waits for a result
            self.error = error
        finally:
            self._started.set()
            self._ended.set()

    async def _serve(self) -> None:
        asyncio.get_running_loop().call_soon(self._started.set)  # `serve` is running by its first `await`
        await self._worker.serve()
