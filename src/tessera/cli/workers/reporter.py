"""Progress lines that `tessera work` and `tessera land` print on stderr.

The holder of a task is the command or agent that runs it. It can end the attempt itself, for example by
asking a question, which the worker reports as "handed back".
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Any

import click

from tessera.core.errors import TesseraError
from tessera.core.text.safe_text import shortened
from tessera.queue.models import Lease
from tessera.worker import Context, Release, Report, reports
from tessera.worker.attempt import Handler
from tessera.worker.command_handler import LINE_CHARS, how_holder_ended

warn = partial(click.echo, err=True)


def _print(level: int, line: str, **options: Any) -> None:
    traceback = options.get("extra", {}).get(reports.TRACEBACK)
    warn(f"{line}\n{traceback}" if traceback else line)


class TerminalReporter:
    """A worker listener that prints one line per attempt."""

    def __init__(self, quiet: bool, log: Callable[..., None] = _print) -> None:
        """Create a reporter. `log` is called like `Logger.log`, and by default prints only the message."""
        self._log = log
        self._quiet = quiet
        self._lost_claimed_at: str | None = None
        self._holder = "command"
        self._agent_outcomes: dict[tuple[str, int], str] = {}  # by task id and attempt

    def watch(self, handler: Handler, *, is_agent: bool) -> Handler:
        """Wrap `handler` so that the progress output can show how an agent's attempt ended.

        An agent can end an attempt without a result, by pausing its task for input or by creating child
        tasks. Handlers that run no agent (`is_agent` is false) are returned unchanged.
        """
        if not is_agent:
            return handler
        self._holder = "agent"

        async def watched(lease: Lease, context: Context) -> Any:
            outcome = await handler(lease, context)
            if isinstance(outcome, Release) and not context.stopping:
                word = await asyncio.to_thread(how_holder_ended, context.store, lease)
                self._agent_outcomes[lease.task_id, lease.attempts] = word
            return outcome

        return watched

    @property
    def result_lost(self) -> bool:
        """True if the worker failed to submit a task's result.

        The flag is cleared once the worker claims another task and completes it successfully.
        """
        return self._lost_claimed_at is not None

    def settled(self, report: Report) -> None:
        """Print an attempt's outcome. In quiet mode, print only failures and lost leases."""
        lease = report.lease
        word = report.word
        if report.result_lost:
            self._lost_claimed_at = lease.claimed_at
        elif word == reports.DONE and lease.claimed_at > (self._lost_claimed_at or ""):
            self._lost_claimed_at = None
        by_holder = self._agent_outcomes.pop((lease.task_id, lease.attempts), reports.HANDED_BACK)
        if self._quiet and reports.log_level(report) == logging.INFO:
            return
        if word == reports.HANDED_BACK:
            word = f"{by_holder} by the {self._holder}"
        line = f"{word}: {lease.task_id} ({lease.kind}, attempt {lease.attempts}, {report.seconds:.1f} s)"
        why = report.why and f": {shortened(report.why, LINE_CHARS)}"
        reports.log_attempt(report, f"{line}{why}", self._log)

    def cannot_claim(self, trouble: TesseraError) -> None:
        """Print that a claim failed and will be retried."""
        self._log(logging.WARNING, f"could not claim a task ({trouble.code}: {trouble}); retrying")

    def cannot_hand_in(self, lease: Lease, seconds: float) -> None:
        """Print that a result could not be submitted and that the worker is retrying."""
        self._log(
            logging.WARNING,
            f"could not submit task {lease.task_id} (the store is not responding); retrying for at least"
            f" {seconds:.0f} s, even after SIGTERM or Ctrl-C. A second signal discards the result",
        )
