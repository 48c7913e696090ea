"""Hold a command's lease for as long as it runs, and decide when it must stop.

Why: docs/decisions/clients-and-workers.md#the-worker-enforces-a-commands-time-limit
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX, SECOND_US
from tessera.core.times.durations import format_duration
from tessera.core.times.timestamps import instant_us
from tessera.worker.held_lease import QUERY_SECONDS, HeldLease
from tessera.worker.outcomes import Failed, Release
from tessera.worker.program import Program

CHECK_SECONDS: Final = 1.0
POLL_SECONDS: Final = 2  # between two requests for the cancelled tasks
RENEWAL_SECONDS_MAX: Final = 1.0  # before a lease's deadline, so that a command's first token lasts
DEFAULT_LEASE_SECONDS: Final = 600
AGENT_SILENCE_SECONDS: Final = 3_600  # agent programs may print nothing until they end
STDOUT_FILE_BYTES_MAX: Final = 1 << 30
Stop = asyncio.Future[Failed | Release]  # why a command must stop


class CommandLimits:
    """The limits of one worker's commands. With a `timeout` in seconds, they may be silent until then."""

    def __init__(self, timeout: float | None, *, is_agent: bool) -> None:
        self._timeout = timeout
        self._is_agent = is_agent
        self._reading = asyncio.Lock()
        self._read_us = 0
        self._running: set[str] = set()  # the worker's leased tasks, as of `_read_us`

    async def enforce(self, program: Program, held: HeldLease, stop: Stop) -> None:
        """Run until cancelled, and resolve `stop` if the command must stop."""
        await asyncio.gather(self._keep_lease(held, stop), self._watch(program, held, stop))

    async def _keep_lease(self, held: HeldLease, stop: Stop) -> None:
        """Renew each lease at its end, even while the command stops, so that no retry starts beside it."""
        term = (instant_us(held.lease.hard_expires_at) - instant_us(held.lease.claimed_at)) / SECOND_US
        allowed = AGENT_SILENCE_SECONDS if self._is_agent and term == DEFAULT_LEASE_SECONDS else term
        silent_seconds = 0.0
        silent_token = None  # of the last renewal without a sign of life
        tried = None  # the last deadline that this has tried to move
        while True:
            lease = held.lease
            # An earlier renewal outlasts a short outage, but shortens the life of the first token.
            is_early = self._timeout is not None or lease.fencing_token == silent_token
            margin = min(lease.heartbeat_seconds if is_early else RENEWAL_SECONDS_MAX, term / 3)
            seconds_left = held.hard_seconds_left
            if seconds_left > margin or tried == lease.hard_expires_at:
                await asyncio.sleep(min(CHECK_SECONDS, abs(seconds_left - margin)))
                continue
            tried = lease.hard_expires_at
            awake_seconds = (held.link.runtime.elapsed_us() - held.state.granted_us) / SECOND_US
            silent_seconds = awake_seconds + (silent_seconds if lease.fencing_token == silent_token else 0)
            is_active = await held.request_renewal()
            await asyncio.sleep(margin)
            if is_active or tried == held.lease.hard_expires_at:  # the command may have ended the lease
                continue
            silent_token = held.lease.fencing_token
            if self._timeout is None and silent_seconds + 2 * margin >= allowed:
                reason = _stopped("printed nothing", allowed)
                _resolve(stop, Failed(f"{reason}. To allow more, use --timeout"))

    async def _watch(self, program: Program, held: HeldLease, stop: Stop) -> None:
        elapsed_us = held.link.runtime.elapsed_us
        started_us = elapsed_us()
        is_leased: bool | None = True
        while True:
            await asyncio.sleep(min(CHECK_SECONDS, self._timeout or CHECK_SECONDS))
            seconds = (elapsed_us() - started_us) / SECOND_US
            if self._timeout is not None and seconds >= self._timeout:
                _resolve(stop, Failed(f"{_stopped('ran', self._timeout)}. To allow more, raise --timeout"))
            if program.stdout_bytes > STDOUT_FILE_BYTES_MAX:
                _resolve(stop, Failed("the command printed more than 1 GiB, and was stopped", retry=False))
            with suppress(TesseraError, TimeoutError):  # a heartbeat finds out later
                async with asyncio.timeout(QUERY_SECONDS):
                    await held.resume_after_pause(held.link)
                    if is_leased and seconds >= POLL_SECONDS and not await self._is_running(held):
                        state = (await held.link.store.task(held.lease.task_id)).state
                        is_leased = state == "leased"  # otherwise it may have parked, and be cleaning up
                        if state == "cancelled":
                            _resolve(stop, Release())

    async def _is_running(self, held: HeldLease) -> bool:
        """Look for a task among the worker's running ones, with one request for all its commands."""
        link = held.link
        async with self._reading:
            if link.runtime.elapsed_us() - self._read_us >= POLL_SECONDS * SECOND_US:
                self._read_us = link.runtime.elapsed_us()
                page = await link.store.find_tasks(state="leased", worker=held.lease.worker, limit=PAGE_MAX)
                self._running = {each.task_id for each in page.tasks}
        return held.lease.task_id in self._running


def _stopped(what: str, seconds: float) -> str:
    return f"the command {what} for {format_duration(round(seconds))}, and was stopped"


def _resolve(stop: Stop, outcome: Failed | Release) -> None:
    if not stop.done():
        stop.set_result(outcome)
