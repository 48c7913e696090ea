"""The `Report` that describes how an attempt at a task ended, and the listeners that receive it."""

from __future__ import annotations

import logging
import sys
from collections.abc import Callable
from typing import Any, Final, Protocol

from msgspec import Struct

from tessera.core.errors import TesseraError
from tessera.core.loggers import get_logger
from tessera.core.text.safe_text import visible
from tessera.queue.models import Lease, Receipt

log = get_logger("tessera.worker")
TRACEBACK: Final = "tessera_traceback"  # in a log record's `extra`, beside `exc_info`

DONE = "done"
FAILED = "failed"
SPLIT = "split"
PARKED = "parked"
RELEASED = "released"
LOST = "lost"  # the lease ended while the handler was running
HANDED_ON = "handed on"  # another worker continues the task
CANCELLED = "cancelled"
HANDED_BACK = "handed back"  # the handler ended the lease itself


class Report(Struct, frozen=True):
    """The outcome of one attempt at a task.

    Attributes:
        lease: The lease under which the attempt ended.
        word: How the attempt ended: "done", "failed", or one of these:
            - "split": The task is waiting for child tasks.
            - "parked": The task is waiting for input.
            - "released": The worker put the task back in its queue.
            - "lost": The lease ended before a result was accepted.
            - "handed back": The handler ended the lease with its own call to the store, such as `submit`.
            - "handed on", "cancelled": A team's worker has passed the task to the next one, or stopped it.
        seconds: The duration of the attempt.
        why: Details, such as the error message. May be empty.
        receipt: The receipt, if a result was submitted.
        result_lost: True if the handler produced a result but the store never confirmed it.
        output: The handler's return value if the task is done, otherwise None.
        traceback: The traceback of the handler's exception, with secrets redacted. May be empty.
        exception: That exception, for error trackers. None if it or the task's input contains a secret.
    """

    lease: Lease
    word: str
    seconds: float
    why: str = ""
    receipt: Receipt | None = None
    result_lost: bool = False
    output: Any = None
    traceback: str = ""
    exception: BaseException | None = None


class Listener(Protocol):
    """Callbacks that receive a worker's events. Pass an implementation as `Worker(listener=...)`.

    The methods run on the worker's event loop, so they must return quickly and must not raise.

    A listener may also define `cannot_hand_in(lease, seconds)`. The worker calls it when a result could not
    be submitted yet and is still being retried. By default, this goes to the `tessera.worker` logger.
    """

    def settled(self, report: Report) -> None:
        """Handle the end of an attempt.

        Args:
            report: The attempt's outcome.
        """

    def cannot_claim(self, trouble: TesseraError) -> None:
        """Handle a claim that failed temporarily. The worker keeps retrying.

        Args:
            trouble: The `Unavailable` or `RateLimited` error.
        """


def log_level(report: Report) -> int:
    """Return the level at which to log an attempt. Error trackers collect ERROR, which a retry is not."""
    is_final_failure = report.word == FAILED and report.receipt is not None and report.receipt.state == "dead"
    if is_final_failure or report.result_lost:
        return logging.ERROR
    return logging.WARNING if report.word in (FAILED, LOST) else logging.INFO


def log_attempt(report: Report, line: str, write: Callable[..., None] = log.log) -> None:
    """Log a line about an attempt, with its fields and any traceback. `write` is called like `Logger.log`."""
    level = log_level(report)
    fields = {name: getattr(report.lease, name) for name in ("task_id", "queue", "kind")}
    fields |= {"attempt": report.lease.attempts, "outcome": report.word}
    traceback = visible(report.traceback.rstrip())
    if level == logging.ERROR and report.exception is not None:
        write(level, line, exc_info=report.exception, extra=fields | {TRACEBACK: traceback})
    else:
        write(level, f"{line}\n{traceback}" if traceback else line, extra=fields)


def _with_own_traceback(record: logging.LogRecord) -> bool:
    """Make formatters print an attempt's stored traceback, which omits the worker's frames."""
    if (traceback := vars(record).pop(TRACEBACK, None)) and record.exc_info:
        record.exc_text = traceback
    return True


log.addFilter(_with_own_traceback)


def announce(line: str) -> None:
    """Log a line that the user should see. If logging is not configured, write it to standard error."""
    if log.hasHandlers():
        log.info(line)
    elif sys.stderr is not None:
        sys.stderr.write(f"{line}\n")


class Log:
    """The default listener, which writes to the `tessera.worker` logger."""

    def started(self, line: str) -> None:
        """Log that the worker has started. If logging is not configured, write to standard error."""
        announce(line)

    def settled(self, report: Report) -> None:
        """Log how an attempt ended.

        A task's final failure and a result that could not be submitted are logged as errors. Other failures
        and lost leases are warnings, and the remaining outcomes have the level INFO.
        """
        if not log.isEnabledFor(log_level(report)):
            return
        lease = report.lease
        details = f"{lease.kind}, attempt {lease.attempts}, {report.seconds:.1f} s"
        why = report.why and f": {report.why}"
        log_attempt(report, f"{report.word}: {lease.task_id} ({details}){why}")

    def cannot_claim(self, trouble: TesseraError) -> None:
        """Log a warning that a claim failed and will be retried."""
        log.warning("could not claim a task (%s: %s); retrying", trouble.code, trouble)

    def cannot_hand_in(self, lease: Lease, seconds: float) -> None:
        """Warn that the store has not accepted a result yet, and that the worker will keep trying."""
        log.warning("could not submit task %s; retrying for at least %.0f s", lease.task_id, seconds)
