"""From a store's log to wakes, by rules: each event wakes once for each rule that fits it.

The bridge reads the log through a callable it is handed and knows nothing else of the store. How far it
has read, and which wakes still wait for an endpoint, is kept in a file; the wakes' idempotency keys make
a crash between the two harmless.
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
PAGE: Final = 500
WAITING_MAX: Final = 1_000
WAITED_OUT: Final = (
    AmbiguousEndpoint,
    AmbiguousRepo,
    UnknownRepo,
)  # refusals that somebody can mend meanwhile
PLACEHOLDERS: Final = "{event}, {queue}, {task_id} and {seq} are there"
_IDENTITY: Final = (
    "seq", "at", "type", "queue", "task_id", "worker", "fencing_token", "key_id", "data"
)  # fmt: skip
TEXT: Final = "Task {task_id} on queue {queue}: {event}."


class Event(Protocol):
    """What the bridge reads of a line of the log."""

    seq: int
    type: str
    queue: str | None
    task_id: str | None


class Rule(Struct, frozen=True, forbid_unknown_fields=True):
    """Which events wake whom, and with which words."""

    name: Annotated[str, Meta(pattern=r"^[a-z0-9][a-z0-9_.-]{0,63}$")]
    wake: Annotated[str, Meta(min_length=1, max_length=200)]
    on: str | list[str] = "ready"
    queue: str | None = None
    kind: str | None = None
    text: Annotated[str, Meta(min_length=1, max_length=4_000)] = TEXT

    def types(self) -> frozenset[str]:
        """The event types; `ready` stands for every way in which a task becomes claimable."""
        named = [self.on] if isinstance(self.on, str) else self.on
        return frozenset(one for name in named for one in (READY_EVENTS if name == "ready" else (name,)))


class Rules(Struct, frozen=True, forbid_unknown_fields=True):
    """The rules file: a list of `[[rule]]`."""

    rule: Annotated[list[Rule], Meta(min_length=1, max_length=100)]


class Waiting(Struct, frozen=True):
    """A wake that no endpoint takes yet."""

    key: str
    repo: str
    body: str
    correlation: str


class Place(Struct):
    """How far the log was read, and what still waits."""

    after: int | None = None
    waiting: list[Waiting] = []


def load_rules(path: Path) -> list[Rule]:
    """The rules of a TOML file. Refuses what does not fit, two rules of one name, and unknown
    placeholders in texts.
    """
    try:
        rules = msgspec.convert(parse_toml(decoded(path.read_bytes())), Rules).rule
        for rule in rules:
            if unknown := rule.types() - {*EVENT_TYPES}:
                raise ValueError(f"on: no event is called {min(unknown)!r}: ready, {', '.join(EVENT_TYPES)}")
            words(rule, "enqueued", "queue", "task", 1)
    except OSError as error:
        raise InvalidRequest(f"cannot read {path}: {error.strerror}") from error
    except (LookupError, AttributeError, TypeError) as error:
        raise InvalidRequest(f"{path}: text: no placeholder {error}: {PLACEHOLDERS}") from error
    except (msgspec.ValidationError, ValueError) as error:
        raise InvalidRequest(f"{path}: {error}") from error
    if len({rule.name for rule in rules}) != len(rules):
        raise InvalidRequest(f"{path}: two rules have one name")
    return rules


def words(rule: Rule, event: str, queue: str, task_id: str, seq: int) -> str:
    """The text of a wake."""
    text = rule.text.format_map({"event": event, "queue": queue, "task_id": task_id, "seq": seq})
    return text.encode()[:BODY_BYTES_MAX].decode(errors="ignore")


class Bridge:
    """One store, some rules. `read(after, limit)` gives the log's lines, `kind_of(task_id)` a task's kind."""

    def __init__(
        self,
        client: Client,
        rules: Sequence[Rule],
        read: Callable[[int, int], Sequence[Event]],
        kind_of: Callable[[str], str | None],
        folder: Path,
    ) -> None:
        self._client, self._rules, self._read, self._kind_of = client, rules, read, kind_of
        self._store = self._identity()
        self._path = folder / f"bridge-{self._store}.json"
        self._place = self._kept()
        self._told: set[str] = set()  # the wakes of which the log says that they wait

    def begin(self, *, at_start: bool) -> None:
        """Where to read from when this store was never followed before: from its first line, or from now."""
        if self._place.after is not None:
            return
        after = 0
        while not at_start and (lines := self._read(after, PAGE)):
            after = lines[-1].seq
        self._place.after = after
        self._keep()

    def step(self) -> int:
        """Read what is new and send what fits; how many lines were read. A wake that is refused for now
        waits.
        """
        waiting = [one for one in self._place.waiting if not self._sent(one)]
        lines = self._read(self._place.after or 0, PAGE)
        for line in lines:
            waiting += [one for one in self._wakes(line) if not self._sent(one)]
        if len(waiting) > WAITING_MAX:
            log.warning("%d wakes are given up: too many wait", len(waiting) - WAITING_MAX)
        before = (self._place.after, self._place.waiting)
        self._place = Place(lines[-1].seq if lines else self._place.after, waiting[-WAITING_MAX:])
        if (self._place.after, self._place.waiting) != before:
            self._keep()
        return len(lines)

    def _wakes(self, line: Event) -> list[Waiting]:
        fitting = [
            rule
            for rule in self._rules
            if line.type in rule.types()
            and rule.queue in (None, line.queue)
            and (rule.kind is None or (line.task_id is not None and self._kind_of(line.task_id) == rule.kind))
        ]
        return [
            Waiting(
                key=f"{self._store}:{line.seq}:{rule.name}",
                repo=rule.wake,
                correlation=f"{self._store}:{line.seq}",
                body=words(rule, line.type, line.queue or "", line.task_id or "", line.seq),
            )
            for rule in fitting
        ]

    def _sent(self, one: Waiting) -> bool:
        """Whether this wake is done with: admitted, or refused for good."""
        try:
            self._client.call(
                "send",
                client_id=CLIENT_ID,
                idempotency_key=one.key,
                correlation_id=one.correlation,
                sender_repo="operator",
                target_repo=one.repo,
                body=one.body,
                provenance="bridge",
            )
        except WakeError as refusal:
            waits = refusal.retryable or isinstance(refusal, WAITED_OUT)
            if not waits or (one.key not in self._told and not isinstance(refusal, Unavailable)):
                self._told.add(one.key)
                what = "waits" if waits else "is refused"
                log.warning("the wake %s %s: %s: %s", one.key, what, refusal.code, refusal.detail)
            return not waits
        return True

    def _identity(self) -> str:
        """Names the store by its first line, which never changes. Nor may the text that is hashed: the
        place and the keys of wakes that were sent are found by it.
        """
        lines = self._read(0, 1)
        if not lines:
            raise InvalidRequest("the store has no log yet: define a queue first")
        said = ", ".join(f"{name}={getattr(lines[0], name)!r}" for name in _IDENTITY)
        return hashlib.sha256(f"Event({said})".encode()).hexdigest()[:16]

    def _kept(self) -> Place:
        try:
            return msgspec.json.decode(self._path.read_bytes(), type=Place)
        except FileNotFoundError:
            return Place()
        except msgspec.MsgspecError as error:
            raise InvalidRequest(
                f"{self._path}, which says how far the log was read, is damaged: remove it and start with "
                "--from-start; no wake is sent twice"
            ) from error

    def _keep(self) -> None:
        """Durably, in one go."""
        with atomic_write(self._path) as file:
            file.write(msgspec.json.encode(self._place))
