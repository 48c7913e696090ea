"""Send one wake for each event that matches a rule.

The position in the event log, and any unsent wakes, are saved in a file. After a crash, a send may be
repeated, which the wake service ignores because the idempotency key is the same.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from functools import cached_property
from pathlib import Path
from typing import Final

import msgspec

from tessera.core.errors import NotFound
from tessera.core.loggers import get_logger
from tessera.core.system.disk_writes import write_atomically
from tessera.library import Tessera
from tessera.queue.models import Event
from tessera.team.waking.rules import SENDER, Rule, recipients, reports_busy
from tessera.wake.client import Client
from tessera.wake.errors import (
    AmbiguousEndpoint,
    AmbiguousRepo,
    InvalidRequest,
    UnknownRepo,
    WakeError,
)

log = get_logger("tessera.wake")
PAGE: Final = 500
WAITING_MAX: Final = 1_000
# Errors that the user can fix while the wake waits.
FIXABLE_ERRORS: Final = (AmbiguousEndpoint, AmbiguousRepo, UnknownRepo)
_IDENTITY: Final = (
    "seq", "at", "type", "queue", "task_id", "worker", "fencing_token", "key_id", "data"
)  # fmt: skip


class Waiting(msgspec.Struct, frozen=True):
    """A prompt for an idle agent, which the event bridge keeps until it has been sent successfully."""

    key: str
    repo: str
    body: str
    correlation: str
    endpoint: str | None = None


class BridgeState(msgspec.Struct):
    """The saved progress of turning task events into wake-up prompts.

    `after` is the sequence number of the last event read, and `waiting` lists the prompts still to be sent.
    """

    after: int | None = None
    waiting: list[Waiting] = []


class EventWakes:
    """Applies the rules that name events. Reading the event log needs an admin key.

    Without a saved position, reading starts after the latest event, or at the first if `from_start` is set.
    """

    def __init__(
        self, store: Tessera, client: Client, rules: Sequence[Rule], directory: Path, from_start: bool
    ) -> None:
        self._store = store
        self._client = client
        self._rules = rules
        self._directory = directory
        self._from_start = from_start

    def step(self, problems: list[str]) -> bool:
        """Send the wakes for the next page of events, and return True if there were any events.

        A wake that cannot be sent yet is kept for the next call, and the reason is added to `problems`.
        """
        before = self._load()
        after = self._first_position() if before.after is None else before.after
        events = self._store.events(after, PAGE)
        wakes = [*before.waiting, *(wake for event in events for wake in self._wakes(event))]
        waiting = []
        blocked = set[tuple[str, str | None]]()
        for wake in wakes:
            if (wake.repo, wake.endpoint) in blocked or not self._try_send(wake, problems):
                blocked.add((wake.repo, wake.endpoint))
                waiting.append(wake)
        if len(waiting) > WAITING_MAX:
            log.warning("dropping the %d oldest wakes: too many are waiting", len(waiting) - WAITING_MAX)
        state = BridgeState(events[-1].seq if events else after, waiting[-WAITING_MAX:])
        if state != before:
            write_atomically(self._path, msgspec.json.encode(state))
        return bool(events)

    def _first_position(self) -> int:
        after = 0
        while not self._from_start and (events := self._store.events(after, PAGE)):
            after = events[-1].seq
        return after

    def _kind_of(self, task_id: str) -> str | None:
        try:
            return self._store.task(task_id).kind
        except NotFound:
            return None

    def _wakes(self, event: Event) -> list[Waiting]:
        matching = [
            rule
            for rule in self._rules
            if event.type in rule.triggers
            and rule.queue in (None, event.queue)
            and (
                rule.kind is None or (event.task_id is not None and self._kind_of(event.task_id) == rule.kind)
            )
        ]
        return [
            Waiting(
                key=f"{self._identity}:{event.seq}:{rule.name}",
                repo=rule.wake,
                endpoint=rule.endpoint,
                correlation=f"{self._identity}:{event.seq}",
                body=rule.render(event.type, event.queue or "", event.task_id or "", event.seq),
            )
            for rule in matching
        ]

    def _try_send(self, wake: Waiting, problems: list[str]) -> bool:
        """Try to send a wake. Return False if the send should be retried later."""
        try:
            agents = recipients(
                self._client.call("endpoints", live=True)["endpoints"], wake.repo, wake.endpoint
            )
            least_busy = min(agents, key=lambda each: (reports_busy(each), each["pending"]))
            self._client.call(
                "send",
                idempotency_key=wake.key,
                correlation_id=wake.correlation,
                target_repo=wake.repo,
                endpoint_id=least_busy["endpoint_id"],
                body=wake.body,
                **SENDER,
            )
        except WakeError as error:
            if error.retryable or isinstance(error, FIXABLE_ERRORS):
                problems.append(f"the wake {wake.key} is waiting: {error.code}: {error.detail}")
                return False
            log.warning("the wake %s was rejected: %s: %s", wake.key, error.code, error.detail)
        return True

    @property
    def _path(self) -> Path:
        return self._directory / f"bridge-{self._identity}.json"

    @cached_property
    def _identity(self) -> str:
        """Return a stable id for the task store, computed as a hash of the store's first event.

        Never change how the hash is computed. A different id would invalidate the bridge's saved position and
        idempotency keys, so prompts could be skipped or sent twice.
        """
        events = self._store.events(0, 1)
        if not events:
            raise InvalidRequest(
                "cannot watch the store for task events, because it is still empty: create a queue first"
            )
        fields = ", ".join(f"{name}={getattr(events[0], name)!r}" for name in _IDENTITY)
        return hashlib.sha256(f"Event({fields})".encode()).hexdigest()[:16]

    def _load(self) -> BridgeState:
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=BridgeState)
        except FileNotFoundError:
            return BridgeState()
        except msgspec.MsgspecError as error:
            raise InvalidRequest(
                f"the state file {self._path} is damaged: remove it and run `tessera wake bridge` again "
                "with --from-start; prompts that were already sent will be skipped"
            ) from error
