"""Keep an agent program's usage limit or missing login from using up the attempts of a whole backlog."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Final

from tessera.core.errors import InvalidState, TesseraError
from tessera.core.failures import usage_limits
from tessera.core.limits import SECOND_US, WORKER_PAUSE_SECONDS_MAX
from tessera.core.names import WORKER_RESOURCE_PREFIX
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import moment, rfc3339
from tessera.worker.context import Context
from tessera.worker.outcomes import Release

FIRST_PAUSE_SECONDS: Final = 15  # without a reset time; it doubles while the limit lasts
SHORT_PAUSE_SECONDS_MAX: Final = 60  # even a worker that may not wait sits this out
OTHERS_FIRST_SECONDS: Final = 2  # after a pause, which shows whether a task itself causes a limit
_SPARED: Final = "No attempt was used"


class AgentAccount:
    """The state of the account that one worker's command uses.

    Attributes:
        problem: Why the worker has stopped claiming for good, if it has.
    """

    def __init__(
        self,
        finish: Callable[[], object],
        warn: Callable[[str], object],
        runtime: Runtime,
        *,
        is_agent: bool,
        may_wait: bool,
        may_stop: bool,
    ) -> None:
        """`finish` ends the worker after its running tasks. `is_agent` is false for any wrapper script."""
        self._finish = finish
        self._warn = warn
        self._runtime = runtime
        self._is_agent = is_agent
        self._may_wait = may_wait
        self._may_stop = may_stop
        self._until_us = 0
        self._next_seconds = FIRST_PAUSE_SECONDS
        self._successes = 0
        self._limited_at: dict[str, int] = {}  # `_successes` at a task's first limit without a reset
        self.problem: InvalidState | None = None

    def pause_seconds(self) -> float:
        """Return for how long the worker must start nothing. The wall clock also runs during sleep."""
        return max(0, self._until_us - self._runtime.now_us()) / SECOND_US

    def succeeded(self) -> None:
        """Record that the command has completed a task."""
        self._successes += 1
        self._next_seconds = FIRST_PAUSE_SECONDS

    async def excuse(self, last_lines: Iterable[str], context: Context) -> Release | None:
        """Return how to give back a task whose command has ended with the account's error, if it has."""
        for line in (each.removeprefix("ERROR: ") for each in last_lines):
            if usage_limits.is_limit(line) and (self._is_agent or self._is_passed_on(line)):
                return await self._limited(line, context)
            if self._is_agent and self._may_stop and usage_limits.lacks_login(line):
                self._stop(
                    f"the command cannot use its account: {line}\n{_SPARED}. Log in or add credit, and"
                )
                return Release(reason="no login")
        return None

    def _is_passed_on(self, line: str) -> bool:
        return self._may_stop and usage_limits.is_subscription_limit(line)

    async def _limited(self, message: str, context: Context) -> Release | None:
        reset_us = usage_limits.reset_of(message, self._runtime.now_us())
        if reset_us is None and not self._may_excuse(context.lease.task_id):
            return None
        await self._pause(message, reset_us, context)
        is_suspect = reset_us is None and not self.problem
        return Release(self.pause_seconds() + OTHERS_FIRST_SECONDS if is_suspect else 0, reason="usage limit")

    def _may_excuse(self, task_id: str) -> bool:
        """Return False if a limit without a reset counts, because the task may be too large for any limit."""
        return self._may_stop and self._limited_at.setdefault(task_id, self._successes) == self._successes

    async def _pause(self, message: str, reset_us: int | None, context: Context) -> None:
        if self.pause_seconds():  # another command has met the same limit
            return
        self._until_us = reset_us or self._runtime.now_us() + self._next_seconds * SECOND_US
        self._next_seconds = min(2 * self._next_seconds, round(usage_limits.UNKNOWN_SECONDS))
        until = moment(rfc3339(self._until_us))
        if not self._may_wait and self.pause_seconds() > SHORT_PAUSE_SECONDS_MAX:
            self._stop(f"the account is limited until {until}: {message}\n{_SPARED}. Add --wait, or later")
            return
        self._warn(f"pausing until {until}: {message}")
        await asyncio.to_thread(self._show_pause, context)

    def _show_pause(self, context: Context) -> None:
        """List the pause in the store, for `status`. No task uses its resource."""
        lease = context.lease
        for seconds in (self.pause_seconds(), WORKER_PAUSE_SECONDS_MAX):  # a longer one needs an admin key
            with suppress(TesseraError):
                context.store.pause_starts(
                    lease.queue, seconds, resource=WORKER_RESOURCE_PREFIX + lease.worker
                )
                return

    def _stop(self, reason: str) -> None:
        self.problem = self.problem or InvalidState(f"stopped, because {reason} start the worker again")
        self._finish()
