"""Start a repository's supervisor once the store's owner or an admin has added, answered or retried a task.

A store is given an `AutoStart` when it is opened, if a repository uses it. Its transport, or its service's
engine, calls that after each write, so every interface behaves alike. Other stores have no hook to call.

A process that only reads, such as `tessera status` after a reboot, starts no agent. Nor does a key with fewer
rights, because the agents run on this machine, with the user's accounts.

Why: docs/decisions/team.md#a-decision-starts-the-team
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from tessera import models
from tessera.access.grants import Caller, sees_queue
from tessera.api.operations import OPERATIONS
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.locations.git_layout import is_agents_process
from tessera.core.locations.repository_store import TEAM_CONSENT, Repository
from tessera.core.loggers import logger
from tessera.core.names import TEAM_QUEUE
from tessera.core.runtime import Runtime

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.opening import StartHook
    from tessera.storage.port import AsyncEngine, Verb

RETRY_SECONDS: Final = 10  # after a failed start, so that a loop of requests does not repeat it each time
_DECISIONS: Final = (
    *("enqueue", "enqueue_batch", "answer", "resume", "requeue", "requeue_tasks", "advance_code_change"),
    *("cancel", "cancel_tasks", "edit_tasks", "resume_queue"),
)
Environ = Callable[[], Mapping[str, str]]
log = logger("tessera.team")
_terminal: Environ | None = None  # set in an agent's MCP server


def serve_agent(environ: Environ) -> None:
    """Let this MCP server start the supervisor, in the environment of its agent's terminal.

    An agent's own commands start nothing, because they may run in its sandbox. Its MCP server runs outside.
    """
    global _terminal
    _terminal = environ


class AutoStart:
    """The hook of one repository's store. Its methods are thread-safe."""

    def __init__(self, repository: Repository, runtime: Runtime) -> None:
        self._repository = repository
        self._runtime = runtime
        self._retry_at_us = 0

    def applies(self, caller: Caller, request: object) -> bool:
        """Return True if the caller's write may give the team something to do."""
        return caller.admin and sees_queue(caller, TEAM_QUEUE) and self._is_decision(request)

    def after_request(self, store: Tessera, verb: str, ask: bytes) -> None:
        """Follow up a successful request to a service, whose client does not know its key's rights."""
        if verb in _DECISIONS and self._is_decision(models.decode(ask, OPERATIONS[verb].request)):
            with suppress(TesseraError):
                store.keys_page(limit=1)  # only an admin may
                self.start(store)

    def start(self, store: Tessera) -> None:
        """Start the supervisor if a task waits for it. A failure is logged, as the write has succeeded."""
        from tessera.agent_programs import marker_in
        from tessera.team.started.launching import start_supervisor
        from tessera.team.started.records import Records
        from tessera.team.started.stalls import unfinished

        records = Records(self._repository)
        is_barred = is_agents_process() or (_terminal is None and marker_in(os.environ))
        if is_barred or records.running() or self._runtime.elapsed_us() < self._retry_at_us:
            return
        with suppress(TesseraError, OSError):
            if all(task.wait_reason == "input" for task in unfinished(records, store)):
                return
            if problem := start_supervisor(records, _terminal() if _terminal else os.environ):
                self._retry_at_us = self._runtime.elapsed_us() + RETRY_SECONDS * SECOND_US
                log.warning("no agent continues the work. %s", problem)

    def _is_decision(self, request: Any) -> bool:
        if type(request) not in _decision_types() or getattr(request, "fencing_token", None):
            return False
        tasks = request.tasks if isinstance(request, models.TaskBatch) else [request]
        if all(isinstance(task, models.TaskSpec) and task.queue != TEAM_QUEUE for task in tasks):
            return False
        return (self._repository.state / TEAM_CONSENT).exists()


class StartingEngine:
    """The engine of a service, with the hook after its writes."""

    def __init__(self, engine: AsyncEngine, hook: StartHook, open_store: Callable[[], Tessera]) -> None:
        self._engine = engine
        self._hook = hook
        self._open_store = open_store

    def __getattr__(self, name: str) -> Any:
        return getattr(self._engine, name)

    def submit(self, verb: Verb, *args: Any) -> Awaitable[Any]:
        """Run an operation. The response to a decision waits until the supervisor runs."""
        pending = self._engine.submit(verb, *args)
        match args:
            case (Caller() as caller, request) if self._hook.applies(caller, request):
                return self._then_start(pending)
        return pending

    async def _then_start(self, pending: Awaitable[Any]) -> Any:
        import asyncio

        response = await pending
        await asyncio.to_thread(self._start)
        return response

    def _start(self) -> None:
        with suppress(TesseraError, OSError), self._open_store() as store:
            self._hook.start(store)


@cache
def _decision_types() -> frozenset[type]:
    return frozenset(OPERATIONS[verb].request for verb in _DECISIONS)
