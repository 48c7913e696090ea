"""The event bridge, which sends wake-up prompts to agents when task events match its rules.

Each event sends one prompt per matching rule. The bridge accesses the task store only through callbacks. It
saves its position in the event log, and any unsent prompts, in a file. After a crash, the bridge may repeat a
send, which the wake service ignores because the idempotency key is the same.
"""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Annotated, Final, Protocol

import msgspec
from msgspec import Meta, Struct

from tessera.core.atomic_write import atomic_write
from tessera.core.names import EVENT_TYPES
from tessera.core.runtime import Runtime
from tessera.core.text_decoding import decoded
from tessera.core.toml_documents import parse_toml
from tessera.wake.client import Client
from tessera.wake.errors import (
    AmbiguousEndpoint,
    AmbiguousRepo,
    InvalidRequest,
    Unavailable,
    UnknownRepo,
    WakeError,
)
from tessera.wake.limits import BODY_BYTES_MAX

log = logging.getLogger("tessera.wake")
CLIENT_ID: Final = "tessera-bridge"
READY_EVENTS: Final = (
    "enqueued", "retry_scheduled", "dependencies_met", "parent_ready", "resumed", "park_expired", "released",
    "requeued",
)  # fmt: skip
POLL_SECONDS: Final = 1.0
PAGE: Final = 500
WAITING_MAX: Final = 1_000
# Errors that the user can fix while the wake waits.
FIXABLE_ERRORS: Final = (AmbiguousEndpoint, AmbiguousRepo, UnknownRepo)
PLACEHOLDERS: Final = "use {event}, {queue}, {task_id} or {seq}"
_IDENTITY: Final = (
    "seq", "at", "type", "queue", "task_id", "worker", "fencing_token", "key_id", "data"
)  # fmt: skip
TEXT: Final = "Task {task_id} on queue {queue}: {event}."


class Event(Protocol):
    """The fields of a task event that are needed to match it against a rule."""

    seq: int
    type: str
    queue: str | None
    task_id: str | None


class Rule(Struct, frozen=True, forbid_unknown_fields=True):
    """A rule for waking an agent: which task events to match, which repository, and what text."""

    name: Annotated[str, Meta(pattern=r"^[a-z0-9][a-z0-9_.-]{0,63}$")]
    wake: Annotated[str, Meta(min_length=1, max_length=200)]
    on: str | list[str] = "ready"
    queue: str | None = None
    kind: str | None = None
    text: Annotated[str, Meta(min_length=1, max_length=4_000)] = TEXT

    def types(self) -> frozenset[str]:
        """Return the types of task event that trigger this rule's wake-up prompt.

        The name `ready` expands to all events that make a task claimable.
        """
        named = [self.on] if isinstance(self.on, str) else self.on
        return frozenset(
            event_type for name in named for event_type in (READY_EVENTS if name == "ready" else (name,))
        )


class Rules(Struct, frozen=True, forbid_unknown_fields=True):
    """The file of `[[rule]]` tables that says which task events wake up which agents."""

    rule: Annotated[list[Rule], Meta(min_length=1, max_length=100)]


class Waiting(Struct, frozen=True):
    """A prompt for an idle agent, which the event bridge keeps until it has been sent successfully."""

    key: str
    repo: str
    body: str
    correlation: str


class BridgeState(Struct):
    """The saved progress of turning task events into wake-up prompts.

    `after` is the sequence number of the last event read, and `waiting` lists the prompts still to be sent.
    """

    after: int | None = None
    waiting: list[Waiting] = []


def load_rules(path: Path) -> list[Rule]:
    """Load rules from a TOML file.

    Raises `InvalidRequest` for an invalid rule, a duplicate name or an unknown placeholder.
    """
    try:
        rules = msgspec.convert(parse_toml(decoded(path.read_bytes())), Rules).rule
        for rule in rules:
            if unknown := rule.types() - {*EVENT_TYPES}:
                raise ValueError(
                    f"unknown event {min(unknown)!r} in a rule's `on` field; valid events: ready, "
                    f"{', '.join(EVENT_TYPES)}"
                )
            render(rule, "enqueued", "queue", "task", 1)
    except OSError as error:
        raise InvalidRequest(f"cannot read {path}: {error.strerror}") from error
    except (LookupError, AttributeError, TypeError) as error:
        raise InvalidRequest(f"{path}: unknown placeholder {error} in `text`; {PLACEHOLDERS}") from error
    except (msgspec.ValidationError, ValueError) as error:
        raise InvalidRequest(f"{path}: {error}") from error
    if len({rule.name for rule in rules}) != len(rules):
        raise InvalidRequest(f"{path}: rule names must be unique")
    return rules


def render(rule: Rule, event: str, queue: str, task_id: str, seq: int) -> str:
    """Fill in a rule's prompt template for an event, truncating the text to the size limit."""
    text = rule.text.format_map({"event": event, "queue": queue, "task_id": task_id, "seq": seq})
    return text.encode()[:BODY_BYTES_MAX].decode(errors="ignore")


class Bridge:
    """Sends wake-up prompts to agents when a task store's events match `rules`.

    `read(after, limit)` must return the store's events, and `kind_of(task_id)` must return a task's kind.
    """

    def __init__(
        self,
        client: Client,
        rules: Sequence[Rule],
        read: Callable[[int, int], Sequence[Event]],
        kind_of: Callable[[str], str | None],
        directory: Path,
    ) -> None:
        self._client, self._rules, self._read, self._kind_of = client, rules, read, kind_of
        self._store = self._identity()
        self._path = directory / f"bridge-{self._store}.json"
        self._state = self._load()
        self._logged: set[str] = set()  # Keys of the wakes whose error was already logged.

    def begin(self, *, at_start: bool) -> None:
        """Choose where to start reading the event log, unless a position is already saved.

        Reading starts at the first event if `at_start` is set, and otherwise after the latest event.
        """
        if self._state.after is not None:
            return
        after = 0
        while not at_start and (events := self._read(after, PAGE)):
            after = events[-1].seq
        self._state.after = after
        self._save()

    def run(self, runtime: Runtime) -> None:
        """Process task events until interrupted, and sleep whenever there are none."""
        while True:
            if not self.step():
                runtime.sleep(POLL_SECONDS)

    def step(self) -> int:
        """Read the next page of task events, and send the wake-up prompts configured for them.

        Return the number of events read. Prompts that fail with a temporary error are retried on the next
        call.
        """
        waiting = [wake for wake in self._state.waiting if not self._try_send(wake)]
        events = self._read(self._state.after or 0, PAGE)
        for event in events:
            waiting += [wake for wake in self._wakes(event) if not self._try_send(wake)]
        if len(waiting) > WAITING_MAX:
            log.warning("dropping the %d oldest wakes: too many are waiting", len(waiting) - WAITING_MAX)
        before = self._state
        self._state = BridgeState(events[-1].seq if events else self._state.after, waiting[-WAITING_MAX:])
        if self._state != before:
            self._save()
        return len(events)

    def _wakes(self, event: Event) -> list[Waiting]:
        matching = [
            rule
            for rule in self._rules
            if event.type in rule.types()
            and rule.queue in (None, event.queue)
            and (
                rule.kind is None or (event.task_id is not None and self._kind_of(event.task_id) == rule.kind)
            )
        ]
        return [
            Waiting(
                key=f"{self._store}:{event.seq}:{rule.name}",
                repo=rule.wake,
                correlation=f"{self._store}:{event.seq}",
                body=render(rule, event.type, event.queue or "", event.task_id or "", event.seq),
            )
            for rule in matching
        ]

    def _try_send(self, wake: Waiting) -> bool:
        """Try to send a wake-up prompt. Return False if the send should be retried later."""
        try:
            self._client.call(
                "send",
                client_id=CLIENT_ID,
                idempotency_key=wake.key,
                correlation_id=wake.correlation,
                sender_repo="operator",
                target_repo=wake.repo,
                body=wake.body,
                provenance="bridge",
            )
        except WakeError as error:
            waits = error.retryable or isinstance(error, FIXABLE_ERRORS)
            if not waits or (wake.key not in self._logged and not isinstance(error, Unavailable)):
                self._logged.add(wake.key)
                outcome = "is waiting" if waits else "was rejected"
                log.warning("the wake %s %s: %s: %s", wake.key, outcome, error.code, error.detail)
            return not waits
        return True

    def _identity(self) -> str:
        """Return a stable id for the task store, computed as a hash of the store's first event.

        Never change how the hash is computed. A different id would invalidate the bridge's saved position and
        idempotency keys, so prompts could be skipped or sent twice.
        """
        events = self._read(0, 1)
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

    def _save(self) -> None:
        """Save the state atomically and durably."""
        with atomic_write(self._path) as file:
            file.write(msgspec.json.encode(self._state))
