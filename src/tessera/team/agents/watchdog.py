"""Watch a running agent: flag it while it is idle, and stop it at its time limit."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Final

from tessera.changes.names import original_id
from tessera.changes.problems import Kind, kind_of
from tessera.core.errors import TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.times.timestamps import rfc3339
from tessera.landing.lifecycle.agent_checkpoint import Checkpoint
from tessera.repository.config import Agents
from tessera.repository.transcript import recording
from tessera.worker import Context, Failed

POLL_SECONDS: Final = 1.0


@dataclass
class Watchdog:
    """Watches one run of an agent. The time during which it waits for a person's answer does not count."""

    context: Context
    saved: Checkpoint
    block: Agents
    title: str
    runtime: Runtime
    say: Callable[[str], object]
    _volume: int = 0
    _idle_seconds: float = 0

    @asynccontextmanager
    async def watching(self) -> AsyncIterator[None]:
        """Watch during the `with` block. At the time limit, cancel the block and raise `Failed`."""
        try:
            async with asyncio.timeout(None) as limit:
                watcher = asyncio.ensure_future(self._watch(limit))
                yield
        except TimeoutError:
            if not limit.expired():
                raise
            raise Failed(
                f"the agent was stopped at its time limit of {self.block.timeout_seconds:g} s. To allow"
                " more, raise `timeout_seconds` under [[agents]]"
            ) from None
        finally:
            watcher.cancel()
            with suppress(TesseraError):  # the lease has ended
                if self._idle_seconds >= self.block.idle_seconds:
                    self._idle_seconds = 0
                    await asyncio.to_thread(self._poll, 0)
                if self.block.timeout_seconds:
                    await asyncio.to_thread(self.saved.save, self.context)

    async def _watch(self, limit: asyncio.Timeout) -> None:
        now_us = self.runtime.elapsed_us()
        while self.saved.seconds < (self.block.timeout_seconds or float("inf")):
            await asyncio.sleep(POLL_SECONDS)
            last_us, now_us = now_us, self.runtime.elapsed_us()
            with suppress(TesseraError):  # the next poll tries again
                await asyncio.to_thread(self._poll, (now_us - last_us) / SECOND_US)
        limit.reschedule(0)

    def _poll(self, seconds: float) -> None:
        """Account for the `seconds` since the last poll, and raise or withdraw the idle flag."""
        context = self.context
        lease = self.context.lease
        volume = recording.current().volume
        if context.store.task(lease.task_id).state == "cancelled":
            context.progress("stopping")  # its heartbeat fails, so the agent is stopped without delay
        questions = context.store.questions(task_id=lease.task_id, open=True).questions
        kinds = {kind_of(each): each for each in questions}
        if volume != self._volume or None not in kinds:
            self.saved.seconds += seconds
        was_idle = self._idle_seconds >= self.block.idle_seconds
        self._idle_seconds = 0 if volume != self._volume or None in kinds else self._idle_seconds + seconds
        self._volume = volume
        if self._idle_seconds < self.block.idle_seconds:
            if flag := kinds.get(Kind.IDLE):
                context.store.answer(flag.question_id, None, withdraw=True)
        elif not was_idle:
            since_us = self.runtime.now_us() - int(self._idle_seconds * SECOND_US)
            text = f"{self.title}: no output from its agent since {rfc3339(since_us)[11:16]} UTC"
            context.ask(
                text,
                purpose="problem",
                subject={"kind": Kind.IDLE.value, "seconds": f"{self._idle_seconds:.0f}"},
            )
            self.say(f"idle: {text}. To see its last steps: tessera logs {original_id(lease.task_id)}")
