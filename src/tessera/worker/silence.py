"""Report a command that has been silent for long, and withdraw the report when it shows life.

Silence does not prove a hang, so a person decides. The report is a question of the kind `IDLE`, as for a
team's agents, which `status`, the web UI and alerts show.

Why: docs/decisions/clients-and-workers.md#the-worker-enforces-a-commands-time-limit
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from tessera.changes.problems import Kind, kind_of
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.text.safe_text import shortened
from tessera.core.timestamps import rfc3339
from tessera.worker.held_lease import QUERY_SECONDS, HeldLease
from tessera.worker.reports import log

REPORT_SECONDS_MIN: Final = 600
CHECK_SECONDS: Final = 1.0  # between two looks at the command's output
POLL_SECONDS: Final = 15.0  # between two requests about a silent command
TITLE_CHARS_MAX: Final = 60


class SilenceReport:
    """Watches one command. It shows life by printing, or by reporting progress to the store."""

    def __init__(
        self, held: HeldLease, printed_bytes: Callable[[], int], limit: Callable[[], Awaitable[float | None]]
    ) -> None:
        """`limit` returns the seconds after which a silent command is stopped anyway, or None."""
        self._held = held
        self._store = held.link.store
        self._now_us = held.link.runtime.elapsed_us
        self._printed_bytes = printed_bytes
        self._limit = limit
        self._active_us = self._now_us()
        self._progress_at = held.lease.claimed_at  # an earlier attempt's progress does not count
        self._is_reported = False
        self._may_be_open = held.lease.attempts > 1  # a killed worker may have left its report

    async def watch(self) -> None:
        """Run until cancelled."""
        printed = 0
        next_poll_us = 0
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            if printed != self._printed_bytes():
                printed = self._printed_bytes()
                self._note_activity()
            is_outdated = self._may_be_open and not self._is_reported
            is_long = self._silent_seconds >= REPORT_SECONDS_MIN
            if not (is_outdated or is_long) or self._now_us() < next_poll_us:
                continue
            next_poll_us = self._now_us() + round(POLL_SECONDS * SECOND_US)
            if is_outdated:
                await self._withdraw()
            if is_long:
                with suppress(TesseraError, TimeoutError):  # the next poll tries again
                    async with asyncio.timeout(POLL_SECONDS):
                        await self._poll()

    async def close(self) -> None:
        """Withdraw the report when the command has ended. Its task may wait for a retry."""
        if self._may_be_open:
            await self._withdraw()

    @property
    def _silent_seconds(self) -> float:
        return (self._now_us() - self._active_us) / SECOND_US

    def _note_activity(self) -> None:
        self._active_us = self._now_us()
        self._is_reported = False

    async def _poll(self) -> None:
        """Report the silence, unless the command has reported progress or was given more time."""
        handover = await self._store.handover(self._held.lease.task_id)
        progress = handover.progress
        if progress and progress.told_at > self._progress_at:
            self._progress_at = progress.told_at
            self._note_activity()
        elif not self._is_reported and self._silent_seconds >= (await self._limit() or 0) / 2:
            await self._report(handover.title)

    async def _report(self, title: str) -> None:
        lease = self._held.lease
        seconds = round(self._silent_seconds)
        since = rfc3339(self._held.link.runtime.now_us() - seconds * SECOND_US)
        problem = f"no output from its command since {since[11:16]} UTC. If it hangs, cancel the task"
        self._may_be_open = True
        await self._store.ask(
            lease.task_id,
            lease.fencing_token,
            f"{shortened(title, TITLE_CHARS_MAX)}: {problem}",
            purpose="problem",
            subject={"kind": Kind.IDLE.value, "seconds": str(seconds)},
        )
        self._is_reported = True
        log.warning("%s: %s", lease.task_id, problem)

    async def _withdraw(self) -> None:
        with suppress(TesseraError, TimeoutError):  # the report ends with its task at the latest
            async with asyncio.timeout(QUERY_SECONDS):
                page = await self._store.questions(self._held.lease.task_id, open=True)
                for question in page.questions:
                    if kind_of(question) is Kind.IDLE:
                        await self._store.answer(question.question_id, None, withdraw=True)
                self._may_be_open = False
