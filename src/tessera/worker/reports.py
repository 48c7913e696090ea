"""The `Report` that describes how an attempt at a task ended, and the listeners that receive it."""

from __future__ import annotations

import logging
import sys
from typing import Any, Protocol

from msgspec import Struct

from tessera.core.errors import TesseraError
from tessera.core.loggers import get_logger
from tessera.queue.models import Lease, Receipt

log = get_logger("tessera.worker")

DONE = "done"
FAILED = "failed"
SPLIT = "split"
PARKED = "parked"
RELEASED = "released"
LOST = "lost"  # the lease ended while the handler was running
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
        seconds: The duration of the attempt.
        why: Details, such as the error message. May be empty.
        receipt: The receipt, if a result was submitted.
        result_lost: True if the handler produced a result but the store never confirmed it.
        output: The handler's return value if the task is done, otherwise None.
        traceback: The traceback of the handler's exception, with secrets redacted. May be empty.
    """

    lease: Lease
    word: str
    seconds: float
    why: str = ""
    receipt: Receipt | None = None
    result_lost: bool = False
    output: Any = None
    traceback: str = ""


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


def log_fields(report: Report) -> dict[str, object]:
    """Return the `extra` attributes for an attempt's log record."""
    fields = {name: getattr(report.lease, name) for name in ("task_id", "queue", "kind")}
    return fields | {"attempt": report.lease.attempts, "outcome": report.word}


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

        Failures and lost leases are logged as warnings, with any traceback. Other outcomes are logged at INFO
        level.
        """
        is_routine = report.word not in (FAILED, LOST)
        if is_routine and not log.isEnabledFor(logging.INFO):
            return
        lease = report.lease
        why = f": {report.why}" if report.why else ""
        if report.traceback:
            why += f"\n{report.traceback.rstrip()}"
        log.log(
            logging.INFO if is_routine else logging.WARNING,
            "%s: %s (%s, attempt %d, %.1f s)%s",
            report.word,
            lease.task_id,
            lease.kind,
            lease.attempts,
            report.seconds,
            why,
            extra=log_fields(report),
        )

    def cannot_claim(self, trouble: TesseraError) -> None:
        """Log a warning that a claim failed and will be retried."""
        log.warning("could not claim a task (%s: %s); retrying", trouble.code, trouble)

    def cannot_hand_in(self, lease: Lease, seconds: float) -> None:
        """Warn that the store has not accepted a result yet, and that the worker will keep trying."""
        log.warning("could not submit task %s; retrying for at least %.0f s", lease.task_id, seconds)
