"""Summarize a run and verify Tessera's guarantees.

The evidence is read from the store once. The checks are pure functions, so tests can pass them corrupted
evidence.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from examples.stdlib_swarm.plan import REPORT
from examples.stdlib_swarm.report import sha256
from examples.stdlib_swarm.swarm import KilledWorker
from tessera.canonical import canonical, strict_json
from tessera.library import Tessera
from tessera.models import Counts, Event, Result, TaskView

PAGE: Final = 1_000
DOCUMENT_BYTES_MAX: Final = 4 << 20  # larger than any outcome that the store accepts
ENDS: Final = {"lease_lapsed": "lapsed", "split": "split", "parked": "parked", "released": "released"}


class Check(NamedTuple):
    """A statement about the run, and whether it is true."""

    claim: str
    holds: bool


@dataclass(frozen=True, slots=True)
class Run:
    """Facts about the run that only the parent process knows."""

    expected: int  # number of tasks
    killed: KilledWorker | None
    reviewer_id: str
    seconds: float


@dataclass(frozen=True, slots=True)
class Evidence:
    """The tasks, results, events and counts that the store recorded."""

    tasks: list[TaskView]
    results: list[Result]
    events: list[Event]
    counts: Counts


def evidence(owner: Tessera) -> Evidence:
    """Read all tasks, results, events and counts from the store."""
    tasks: list[TaskView] = []
    after: str | None = None
    while True:
        page = owner.tasks(limit=PAGE, after=after)
        tasks += page.tasks
        if (after := page.next) is None:
            break
    events: list[Event] = []
    while more := owner.events(after=events[-1].seq if events else 0, limit=PAGE):
        events += more
    results = [result for task in tasks for result in owner.results(task.task_id)]
    return Evidence(tasks, results, events, owner.counts(recount=True))


def checks(recorded: Evidence, run: Run, directory: Path) -> Iterator[Check]:
    """Yield the result of each check."""
    yield _all_done(recorded, run.expected)
    yield Check("the counts match a recount of the tasks", recorded.counts.agree is True)
    yield _receipts(recorded)
    yield _one_winner(recorded)
    yield _none_lost(recorded)
    yield _one_success(recorded)
    yield _taken_over(recorded, run.killed)
    yield _retried(recorded)
    yield _approved(recorded, run.reviewer_id)
    yield _report_files(recorded, directory)


def figures(recorded: Evidence, run: Run) -> dict[str, str]:
    """Return the run's statistics as labelled lines."""
    states = Counter(task.state for task in recorded.tasks)
    failures = sum(task.failures for task in recorded.tasks)
    victim = f"{run.killed.worker} during {run.killed.what}" if run.killed else "none"
    rate = len(recorded.results) / run.seconds
    return {
        "tasks": _listed(states),
        "attempts": f"{sum(task.attempts for task in recorded.tasks)}: {_listed(_ends(recorded))}",
        "failures": f"{failures}, all retried",
        "killed": victim,
        "time": f"{run.seconds:.1f} s, {rate:.0f} results/s, {len(recorded.events):,} events",
    }


def receipt(result: Result) -> str:
    """Recompute a receipt's hash from the stored result, using the formula in the specification."""
    document = {
        "task_id": result.task_id,
        "fencing_token": result.fencing_token,
        "ok": result.ok,
        "output": result.output,
        "error": result.error,
    }
    return hashlib.sha256(
        canonical(strict_json(document), "outcome", DOCUMENT_BYTES_MAX).encode()
    ).hexdigest()


def _all_done(recorded: Evidence, expected: int) -> Check:
    done = sum(task.state == "done" for task in recorded.tasks)
    return Check(f"{done} of {expected} tasks are done", done == expected == len(recorded.tasks))


def _receipts(recorded: Evidence) -> Check:
    verified = sum(receipt(result) == result.sha256 for result in recorded.results)
    submits = sum(event.type == "submitted" for event in recorded.events)
    return Check(f"{verified} of {submits} receipts verify", verified == submits == len(recorded.results))


def _one_winner(recorded: Evidence) -> Check:
    """Check that each task's fencing tokens strictly increase, so no two workers shared a lease."""
    tokens: dict[str, list[int]] = {}
    for event in recorded.events:
        if event.type == "claimed":
            tokens.setdefault(event.task_id or "", []).append(event.fencing_token or 0)
    rising = all(sequence == sorted(set(sequence)) for sequence in tokens.values())
    claims = sum(map(len, tokens.values()))
    attempts = sum(task.attempts for task in recorded.tasks)
    return Check(f"{claims} claims had one winner each", rising and claims == attempts)


def _none_lost(recorded: Evidence) -> Check:
    """Check that the event log records one end for every claim."""
    claims = sum(event.type == "claimed" for event in recorded.events)
    ended = _ends(recorded).total()
    return Check(f"{ended} of {claims} leases have a recorded end", ended == claims)


def _ends(recorded: Evidence) -> Counter[str]:
    """Count the leases in the event log by how they ended."""
    ends: Counter[str] = Counter()
    for event in recorded.events:
        if event.type == "submitted":
            ends["succeeded" if event.data["ok"] else "failed"] += 1
        elif event.type in ENDS:
            ends[ENDS[event.type]] += 1
    return ends


def _listed(counts: Counter[str]) -> str:
    return ", ".join(f"{count} {word}" for word, count in counts.most_common())


def _one_success(recorded: Evidence) -> Check:
    successes = Counter(result.task_id for result in recorded.results if result.ok)
    done = {task.task_id for task in recorded.tasks if task.state == "done"}
    return Check(
        "every done task has exactly one success",
        successes.keys() == done and set(successes.values()) <= {1},
    )


def _taken_over(recorded: Evidence, killed: KilledWorker | None) -> Check:
    """Check that the killed worker's lease expired and another worker finished with a higher token."""
    if killed is None:
        return Check("a worker was killed while holding a lease", False)
    lapsed = {
        event.fencing_token
        for event in recorded.events
        if event.type == "lease_lapsed" and event.task_id == killed.task_id
    }
    winner = next(
        (result for result in recorded.results if result.task_id == killed.task_id and result.ok), None
    )
    holds = (
        killed.fencing_token in lapsed
        and winner is not None
        and winner.fencing_token > killed.fencing_token
        and winner.worker != killed.worker
    )
    finisher = f"{winner.worker} with token {winner.fencing_token}" if winner else "no worker"
    return Check(
        f"{killed.worker} was killed with token {killed.fencing_token} on {killed.what}; {finisher} finished",
        holds,
    )


def _retried(recorded: Evidence) -> Check:
    failed = {result.task_id for result in recorded.results if not result.ok}
    recovered = failed & {result.task_id for result in recorded.results if result.ok}
    return Check(
        f"{len(recovered)} of {len(failed)} tasks with a failed attempt succeeded later",
        bool(failed) and failed == recovered,
    )


def _approved(recorded: Evidence, reviewer_id: str) -> Check:
    parked = [event for event in recorded.events if event.type == "parked"]
    resumed = [event for event in recorded.events if event.type == "resumed"]
    holds = (
        len(parked) == len(resumed) == 1
        and parked[0].task_id == resumed[0].task_id
        and parked[0].key_id != resumed[0].key_id == reviewer_id
    )
    return Check("1 task was parked by one key and resumed by another", holds)


def _report_files(recorded: Evidence, directory: Path) -> Check:
    """Check that the report files on disk match the hashes covered by the report's receipt."""
    output = next(
        (result.output for result in recorded.results if result.task_id == REPORT and result.ok), None
    )
    files = output["files"] if output else {}
    same = [sha256((directory / name).read_bytes()) == file["sha256"] for name, file in files.items()]
    return Check(f"{sum(same)} report files match the hashes in their receipt", len(same) == 2 and all(same))
