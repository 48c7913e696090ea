"""Keep a problem with a worker's command, or with its account, from failing every task in the queue.

`CircuitBreaker` stops a worker whose command cannot run. `AgentAccount` pauses or stops one whose agent
program has hit a usage limit, an outage or a missing login. To *spare* or *excuse* a task is to put it back
in its queue without counting a failure.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from tessera.core import account_errors, retries
from tessera.core.account_errors import AccountError
from tessera.core.error_causes import cause_of
from tessera.core.errors import InvalidState, TesseraError
from tessera.core.limits import SECOND_US, WORKER_PAUSE_SECONDS_MAX
from tessera.core.names import WORKER_RESOURCE_PREFIX
from tessera.core.paging import all_pages
from tessera.core.runtime import Runtime
from tessera.core.timestamps import moment, rfc3339
from tessera.library import Tessera
from tessera.worker.context import Context
from tessera.worker.outcomes import Release

FAILURES_AT_FIRST: Final = 3  # similar failures allowed before the command's first success
FAILURES_LATER: Final = 10  # consecutive similar failures allowed after a success; some tasks may be at fault
PAUSE_SECONDS: Final = 1.0  # delay before a released task can be claimed again, so that others go first
FIRST_PAUSE_SECONDS: Final = 15  # without a reset time; it doubles while the problem lasts
SHORT_PAUSE_SECONDS_MAX: Final = 60  # even a worker that may not wait sits this out
OTHERS_FIRST_SECONDS: Final = 2  # after a pause, which shows whether a task itself causes a limit
POLL_SECONDS: Final = 2  # between two checks whether the user has ended a pause
_SPARED: Final = "No attempt was used."


class CircuitBreaker:
    """Stops a misconfigured worker before it fails every task in the queue.

    The worker runs a command for each task. The breaker counts that command's setup failures, such as a
    missing program.

    - If the command has never succeeded, the worker stops after 3 similar setup failures. They do not count
      against the tasks.
    - If the command has succeeded before, the worker stops after 10 similar setup failures in a row.
    """

    def __init__(self) -> None:
        self._has_succeeded = False
        self._cause = ""
        self._failures = 0

    @property
    def spares_tasks(self) -> bool:
        """True if a setup failure, such as a missing program, should not count against the task.

        This is the case if the worker has never completed a task, or if the same failure keeps repeating. The
        worker is then more likely to be at fault than the task.
        """
        return not self._has_succeeded or self.is_open

    @property
    def is_open(self) -> bool:
        """True if the worker must stop because its command keeps failing with the same setup problem."""
        return self._failures >= (FAILURES_LATER if self._has_succeeded else FAILURES_AT_FIRST)

    def succeeded(self) -> None:
        """Record that the command completed a task."""
        self._has_succeeded = True
        self._failures = 0

    def failed(self, error: str | None) -> None:
        """Record that the worker's command failed.

        If the worker itself seems to be at fault (for example, a program is missing), `error` describes the
        problem. Pass None for an ordinary task failure.
        """
        if error is None:
            if self._has_succeeded:
                self._failures = 0
            return
        cause = cause_of(error)
        self._failures = self._failures + 1 if cause == self._cause else 1
        self._cause = cause

    def reason(self, cause: str) -> str:
        """Explain why the worker stops and what to do. `cause` describes the last failure."""
        spared = "The last task was" if self._has_succeeded else "The tasks were"
        return (
            f"stopped after {self._failures} failures for the same reason: {cause}. {spared} released without"
            " counting a failure. If the tasks are at fault rather than this worker, use --keep-going"
        )


class ImmediateBreaker(CircuitBreaker):
    """A circuit breaker that reports a broken setup, such as a missing program, right away.

    If the worker has never completed a task, one setup failure opens the breaker. Otherwise it takes 10
    similar failures in a row. Workers that run under a supervisor use this breaker.
    """

    @property
    def is_open(self) -> bool:
        """True if the worker's setup seems to be broken, for example because a program is missing."""
        return super().is_open or (self._failures > 0 and not self._has_succeeded)

    def reason(self, cause: str) -> str:
        """Return the message to report when the breaker opens. `cause` describes the last failure."""
        return f"the command cannot run: {cause}"


class AgentAccount:
    """Keeps an agent program's usage limit, outage or missing login from using up the tasks' attempts.

    Attributes:
        problem: Why the worker has stopped claiming for good, if it has.
    """

    def __init__(
        self,
        finish: Callable[[], object],
        warn: Callable[[str], object],
        runtime: Runtime,
        *,
        program: str | None,
        may_wait: bool,
        may_stop: bool,
    ) -> None:
        """`finish` ends the worker after its running tasks. `program` is None for any wrapper script."""
        self._finish = finish
        self._warn = warn
        self._runtime = runtime
        self._program = program
        self._may_wait = may_wait
        self._may_stop = may_stop
        self._until_us = 0
        self._next_seconds = FIRST_PAUSE_SECONDS
        self._successes = 0
        self._limited_at: dict[str, int] = {}  # `_successes` at a task's first limit without a reset
        self._outages = retries.OutageBackoff()
        self._watcher: asyncio.Task[None] | None = None
        self.problem: InvalidState | None = None

    def pause_seconds(self) -> float:
        """Return for how long the worker must start nothing. The wall clock also runs during sleep."""
        return max(0, self._until_us - self._runtime.now_us()) / SECOND_US

    def succeeded(self, task_id: str) -> None:
        """Record that the command has completed a task."""
        self._successes += 1
        self._next_seconds = FIRST_PAUSE_SECONDS
        self._outages.reset(task_id)

    async def excuse(self, error: AccountError, context: Context) -> Release | None:
        """Return how to give back a task whose command has ended with `error`, or None if it has failed."""
        program = self._program or error.program
        if program and error.remedy:
            return self._needs_person(error, program)
        if program is None and not (self._may_stop and error.is_subscription_limit):
            return None  # any script can print the other messages
        task_id = context.lease.task_id
        reset_us = error.reset_us(self._runtime.now_us())
        delay = 0
        if reset_us is None:
            delay = (
                self._outages.next_seconds(task_id)
                if error.kind == "outage"
                else self._delay_after_limit(task_id)
            )
            if not delay:
                return None
        await self._pause(error, reset_us, context)
        if delay and not self.problem:
            delay += min(round(self.pause_seconds()), SHORT_PAUSE_SECONDS_MAX)
        reason = "provider outage" if error.kind == "outage" else "usage limit"
        return Release(0 if self.problem else delay, reason=reason)

    def _needs_person(self, error: AccountError, program: str) -> Release | None:
        if not self._may_stop:
            return None
        self._stop(f"the command cannot use its account. {_SPARED}\n{error.advice(program)}")
        return Release(reason=f"no {error.kind}")

    def _delay_after_limit(self, task_id: str) -> int:
        """Return a task's delay after a usage limit that names no reset time, or 0 to let the task fail.

        If other tasks have succeeded since this one first hit the limit, it is probably too large itself.
        """
        is_excused = self._limited_at.setdefault(task_id, self._successes) == self._successes
        return OTHERS_FIRST_SECONDS if is_excused and self._may_stop else 0

    async def _pause(self, error: AccountError, reset_us: int | None, context: Context) -> None:
        if self.pause_seconds():  # another command has met the same problem
            return
        self._until_us = reset_us or self._runtime.now_us() + self._next_seconds * SECOND_US
        self._next_seconds = min(2 * self._next_seconds, round(account_errors.UNKNOWN_RESET_SECONDS))
        until = moment(rfc3339(self._until_us))
        if not self._may_wait and self.pause_seconds() > SHORT_PAUSE_SECONDS_MAX:
            is_outage = error.kind == "outage"
            cause = "the provider is unavailable" if is_outage else f"the account is limited until {until}"
            self._stop(f"{cause}: {error.message}\n{_SPARED} Add --wait, or start the worker again later")
            return
        queue = context.lease.queue
        resource = WORKER_RESOURCE_PREFIX + context.lease.worker
        remedy = "start the worker again"
        if listed_until_us := await asyncio.to_thread(self._list_pause, context.store, queue, resource):
            remedy = "run: " + shlex.join(["tessera", "limits", "pause", queue, "0", "--resource", resource])
            self._watcher = asyncio.create_task(self._watch(context.store, queue, resource, listed_until_us))
        self._warn(f"pausing until {until}: {error.message}\nTo continue sooner, {remedy}")

    def _list_pause(self, store: Tessera, queue: str, resource: str) -> int:
        """List the pause in the store, for `status`. Return until when it is listed, or 0."""
        for seconds in (self.pause_seconds(), WORKER_PAUSE_SECONDS_MAX):  # a longer one needs an admin key
            until_us = self._runtime.now_us() + round(seconds * SECOND_US)
            with suppress(TesseraError):
                store.pause_starts(queue, seconds, resource=resource)  # no task uses this resource
                return until_us
        return 0

    async def _watch(self, store: Tessera, queue: str, resource: str, listed_until_us: int) -> None:
        """End the worker's pause when the user ends the listed one."""

        def is_listed() -> bool:
            used = (usage for page in all_pages(store.limits, queue) for usage in page.used)
            return any(usage.resource == resource and usage.paused_until for usage in used)

        while self._runtime.now_us() < listed_until_us:
            with suppress(TesseraError):
                if not await asyncio.to_thread(is_listed) and self._runtime.now_us() < listed_until_us:
                    self._until_us = 0
                    return
            await asyncio.sleep(POLL_SECONDS)

    def _stop(self, reason: str) -> None:
        self.problem = self.problem or InvalidState(f"stopped, because {reason}")
        self._finish()
