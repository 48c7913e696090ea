"""Monitor the store: task counts, current leases and notable events."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Final

from examples.stdlib_swarm.swarm import Swarm
from tessera.library import Tessera
from tessera.models import Event, QueueCounts, TaskView

PAGE: Final = 10_000  # maximum number of events per poll
STALL_SECONDS: Final = 120  # twice the longest lease


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The state of the store at one moment."""

    seconds: float
    expected: int
    queues: dict[str, QueueCounts]
    doing: dict[str, str]  # worker name -> label of its current task
    news: list[str]  # notable events since the previous poll

    @property
    def done(self) -> int:
        """The number of tasks that are done."""
        return sum(counts.done for counts in self.queues.values())

    @property
    def unfinished(self) -> int:
        """The number of tasks that are ready, leased or waiting."""
        return sum(counts.ready + counts.leased + counts.waiting for counts in self.queues.values())


class Stalled(Exception):
    """The task counts have not changed for `STALL_SECONDS`."""


class Watcher:
    """A poller that takes snapshots of the store and describes notable events."""

    def __init__(self, owner: Tessera, swarm: Swarm, expected: int) -> None:
        self._owner = owner
        self._swarm = swarm
        self._expected = expected
        self._start = time.monotonic()
        self._seq = 0
        self._lapsed: set[str] = set()
        self._notes: list[str] = []
        # The time of the last change in the counts, and the counts at that time.
        self._last_change: tuple[float, dict[str, QueueCounts]] = (0.0, {})

    def poll(self) -> Snapshot:
        """Return a snapshot of the store."""
        leased = {task.worker: label(task) for task in self._owner.tasks(state="leased").tasks}
        snapshot = Snapshot(
            seconds=time.monotonic() - self._start,
            expected=self._expected,
            queues=self._owner.counts().queues,
            doing={worker: leased.get(worker, "") for worker in self._swarm.workers},
            news=self._news(),
        )
        self._raise_if_stalled(snapshot)
        return snapshot

    def note(self, message: str) -> None:
        """Add a message to the next snapshot, for something that is not in the event log."""
        self._notes.append(message)

    def _raise_if_stalled(self, snapshot: Snapshot) -> None:
        since, queues = self._last_change
        if snapshot.queues != queues:
            self._last_change = snapshot.seconds, snapshot.queues
        elif snapshot.seconds - since > STALL_SECONDS:
            raise Stalled(f"no progress for {STALL_SECONDS} s")

    def _news(self) -> list[str]:
        notes, self._notes = self._notes, []
        events = self._owner.events(after=self._seq, limit=PAGE)
        self._seq = events[-1].seq if events else self._seq
        return notes + [message for event in events if (message := self._describe(event))]

    def _describe(self, event: Event) -> str:
        """Describe a notable event. Return an empty string for any other event."""
        match event.type:
            case "submitted" if not event.data["ok"]:
                return f"{event.worker} failed on {self._label(event)}; the task will be retried"
            case "parked":
                return f"{self._label(event)} is parked, waiting for the reviewer"
            case "resumed":
                return f"the reviewer answered; {self._label(event)} resumes"
            case "lease_lapsed":
                self._lapsed.add(event.task_id or "")
                return f"{event.worker}'s lease on {self._label(event)} expired, token {event.fencing_token}"
            case "claimed" if event.task_id in self._lapsed:
                return f"{event.worker} took over {self._label(event)}, token {event.fencing_token}"
            case "dead_lettered":
                return f"{self._label(event)} was dead-lettered"
            case _:
                return ""

    def _label(self, event: Event) -> str:
        assert event.task_id is not None
        return label(self._owner.task(event.task_id))


def label(task: TaskView) -> str:
    """Return a short label for a task."""
    match task.kind:
        case "file":
            return str(task.brief["file"])
        case "imports":
            return f"imports of {task.brief['package']}"
        case "package":
            return f"package {task.brief['package']}"
        case kind:
            return kind
