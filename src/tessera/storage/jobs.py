"""Jobs: operations that are waiting for their turn on the database. All storage engines use them.

A job calls `verb(tx, runtime, *args)`, where `verb` is the operation's function and `args` is normally
`(caller, request)`. Its result or error becomes `outcome`, which is passed to the callback `answer`.
*Overdue* work is expired leases and due retries, which may have to be processed first.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from operator import attrgetter
from typing import TYPE_CHECKING, Any, Final

from tessera.core.limits import READERS_MAX
from tessera.core.loggers import logger
from tessera.storage.port import Overdue, Verb

if TYPE_CHECKING:
    import asyncio
    from concurrent.futures import Future

log = logger("tessera.storage")
_is_low_priority = attrgetter("low_priority")
AGAIN = object()  # an outcome: commit the processed overdue work, then retry in the next transaction
# The sizes of a service's thread pools (*lanes*) for queries. Long and short searches have one each, so that
# they do not delay other queries. Ranking holds the GIL, so more threads would be no faster.
READ_THREADS: Final = {None: READERS_MAX, "long": 1, "short": 1}


class Backlog:
    """The maintenance that must finish before an operation can run, such as ending expired leases.

    It can take several transactions, so the remaining steps are kept on the operation's `Job`.
    """

    __slots__ = ("passed_over", "steps")

    def __init__(self, overdue: Overdue) -> None:
        self.steps = deque((overdue.settle, *overdue.more))
        self.passed_over: set[int] = set()  # queues whose overdue work cannot be processed now


class Job:
    """A queued operation, with its arguments, scheduling state and outcome."""

    __slots__ = (
        "answer",
        "args",
        "awaits_inbox",
        "backlog",
        "has_conflicted",
        "is_large",
        "low_priority",
        "number",
        "outcome",
        "overdue_processed",
        "provisional",
        "since",
        "until",
        "urgent",
        "verb",
    )  # fmt: skip

    def __init__(
        self, verb: Verb, args: tuple[Any, ...], answer: Callable[[Any], None] | None = None
    ) -> None:
        self.verb = verb
        self.args = args
        self.answer = answer
        self.outcome: Any = None
        # These optional attributes of the function are described at `port.Engine.submit`.
        self.provisional = getattr(verb, "provisional", False)
        self.low_priority = getattr(verb, "low_priority", False)
        self.urgent = getattr(verb, "urgent", False)
        self.has_conflicted = False  # on PostgreSQL, an earlier transaction of the job lost a race
        self.is_large = False  # on PostgreSQL, the job runs beside others instead of in their transaction
        self.awaits_inbox = False  # on PostgreSQL, it must see the tasks that applications have committed
        self.number = 0  # the commit that must be on disk before the outcome is delivered
        self.overdue_processed = 0
        self.backlog: Backlog | None = None  # set between the operation's transactions
        self.since: int | None = None  # when the job first found the store locked by another process
        self.until: int | None = None  # deadline for waiting on an unreachable database


def name_of(verb: Verb) -> str:
    """Return the name of an operation."""
    return str(getattr(verb, "__name__", verb))


def lane_of(args: tuple[Any, ...]) -> str | None:
    """Return the key in `READ_THREADS` for a query with these arguments. A search's request names it."""
    return getattr(args[-1], "_read_lane", None) if args else None


def answer(jobs: list[Job]) -> None:
    """Deliver each job's outcome, low-priority jobs last. A failing callback is logged and skipped."""
    for job in sorted(jobs, key=_is_low_priority):
        assert job.answer is not None
        try:
            job.answer(job.outcome)
        except Exception:
            log.exception("could not deliver the result of %s", name_of(job.verb))


def resolve(future: Future[Any] | asyncio.Future[Any], outcome: Any) -> None:
    """Set `outcome` as the future's result, or as its exception if `outcome` is an exception."""
    if future.done():  # the caller cancelled it
        return
    if isinstance(outcome, Exception):
        future.set_exception(outcome)
    else:
        future.set_result(outcome)


def run_grouped(jobs: list[Job], run: Callable[[Job, Verb, tuple[Any, ...]], Any]) -> None:
    """Run each job by calling `run(job, function, args)`, and store the result in `job.outcome`.

    Jobs with the same function share one call if that function has a batch version. `run` then receives a
    list of the jobs' arguments. It must return a list of results, or one result for all.
    """
    if len(jobs) == 1:
        (job,) = jobs
        job.outcome = run(job, job.verb, job.args)
        return
    for verb, similar in grouped(jobs):
        if len(similar) == 1:
            similar[0].outcome = run(similar[0], similar[0].verb, similar[0].args)
            continue
        outcomes = run(similar[0], verb, ([job.args for job in similar],))
        per_job = outcomes if isinstance(outcomes, list) else [outcomes] * len(similar)
        for job, outcome in zip(similar, per_job, strict=True):
            job.outcome = outcome


def grouped(jobs: list[Job]) -> list[tuple[Verb, list[Job]]]:
    """Group queued operations for batching, and return `(function to call, jobs)` pairs.

    Jobs for the same operation form one group if it has a batch version (`for_many`). Every other job gets a
    group of its own. Reordering is safe, because the jobs were submitted concurrently.
    """
    if len(jobs) == 1:
        return [(jobs[0].verb, jobs)]
    groups: dict[object, tuple[Verb, list[Job]]] = {}
    for index, job in enumerate(jobs):
        group = groups.get(id(job.verb))
        if group is not None:
            group[1].append(job)
        elif (batch_verb := getattr(job.verb, "for_many", None)) is not None:
            groups[id(job.verb)] = (batch_verb, [job])
        else:
            groups[index] = (job.verb, [job])
    return list(groups.values())
