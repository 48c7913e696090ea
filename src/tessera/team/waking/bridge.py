"""The loop of `tessera wake bridge`. It applies all rules, and outlasts outages of either service.

The bridge reads the task store, and has the wake service send *wakes*: prompts to idle agents. An *endpoint*
is an agent's session in that service. `EventWakes` sends one wake for each event that matches a rule.
The position in the event log, and any unsent wakes, are saved in a file. After a crash, a send may be
repeated, which the wake service ignores because the idempotency key is the same.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.core.errors import NotFound, RateLimited, TesseraError, Unavailable
from tessera.core.limits import KEY_REMINDER_SECONDS, SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.core.system.disk_writes import write_atomically
from tessera.library import Tessera
from tessera.queue.models import Event
from tessera.team.waking.ready_work import ReadyWork
from tessera.team.waking.rules import READY, SENDER, Rule, recipients, reports_busy
from tessera.wake import presence
from tessera.wake.client import Client
from tessera.wake.errors import AmbiguousEndpoint, AmbiguousRepo, InvalidRequest, UnknownRepo, WakeError
from tessera.wake.presence import Presence, Route, RunningBridge, store_id, this_process

log = get_logger("tessera.wake")
POLL_SECONDS: Final = 1.0
PAGE: Final = 500
WAITING_MAX: Final = 1_000
# Errors that the user can fix while the wake waits.
FIXABLE_ERRORS: Final = (AmbiguousEndpoint, AmbiguousRepo, UnknownRepo)
_IDENTITY: Final = (
    "seq", "at", "type", "queue", "task_id", "worker", "fencing_token", "key_id", "data"
)  # fmt: skip


class Bridge:
    """Wakes agents for one store.

    Args:
        source: Identifies the store, for example by its URL.
        directory: The wake service's state directory.
        from_start: On the first run, also apply the rules for events to the store's past events.
        on_problems: Called with all current problems whenever they change.
    """

    def __init__(
        self,
        store: Tessera,
        source: str,
        client: Client,
        rules: Sequence[Rule],
        directory: Path,
        runtime: Runtime,
        *,
        from_start: bool = False,
        on_problems: Callable[[list[str]], object] = id,
    ) -> None:
        self._on_problems = on_problems
        self._client = client
        self._runtime = runtime
        self._work = [
            (rule, ReadyWork(store, source, client, rule, runtime))
            for rule in rules
            if READY in rule.triggers
        ]
        has_events = any(rule.triggers - {READY} for rule in rules)
        self._events = EventWakes(store, client, rules, directory, from_start) if has_events else None
        self._report = presence.problems_path(directory, repr([source, *(rule.name for rule in rules)]))
        self._problems: list[str] = []
        self._key_reminder = KeyReminder(store, runtime)

    def run(self) -> None:
        """Apply the rules until interrupted. Only an error that needs a restart is raised."""
        while True:
            try:
                if self.step():
                    continue
            except (Unavailable, RateLimited) as error:
                if getattr(error, "permanent", False):
                    raise
                self._note([f"waiting for the store: {error.detail}"])
            self._runtime.sleep(POLL_SECONDS)

    def step(self) -> bool:
        """Apply each rule once. Return True if there may be more events to read."""
        problems: list[str] = []
        with _collecting(problems, "waiting for the wake service"):
            live = self._client.call("endpoints", live=True)["endpoints"] if self._work else []
            for rule, work in self._work:
                with _collecting(problems, f"rule {rule.name}"):
                    problems += [f"rule {rule.name}: {trouble}" for trouble in work.step(live)]
        has_more = self._events is not None and self._events.step(problems)
        self._note(list(dict.fromkeys(problems)))
        self._key_reminder.check()
        return has_more

    def _note(self, problems: list[str]) -> None:
        """Log the new problems, and save all of them for `tessera wake doctor`."""
        for problem in problems:
            if problem not in self._problems:
                log.warning("%s", problem)
        if self._problems and not problems:
            log.info("all rules are working")
        if problems != self._problems:
            self._on_problems(problems)
        self._problems = problems
        presence.save_problems(self._report, problems)


@contextmanager
def announced(directory: Path, url: str, rules: Sequence[Rule]) -> Iterator[Callable[[list[str]], None]]:
    """List this process as a bridge for the store `url`. Yield a function that publishes its problems."""
    entries = Presence(directory)
    process = this_process()
    routes = [
        Route(rule.queue, rule.kind, rule.wake, rule.endpoint) for rule in rules if READY in rule.triggers
    ]
    entry = RunningBridge(str(process.pid), store_id(url), routes, process)

    def report(problems: list[str]) -> None:
        with suppress(OSError):  # a full disk must not stop the wakes
            entries.save(replace(entry, problems=problems))

    for killed in [bridge for bridge in entries.all(RunningBridge) if not bridge.process.is_running()]:
        entries.remove(killed)
    report([])
    try:
        yield report
    finally:
        entries.remove(entry)


@contextmanager
def _collecting(problems: list[str], subject: str) -> Iterator[None]:
    """Add an error to `problems`, if the user can fix it while the bridge is running."""
    try:
        yield
    except (WakeError, NotFound) as error:
        problems.append(f"{subject}: {error.code}: {error.detail}")


class KeyReminder:
    """Logs a warning once an hour while the key with which `store` was opened is about to expire."""

    def __init__(self, store: Tessera, runtime: Runtime) -> None:
        self._store = store
        self._runtime = runtime
        self._next_us = 0

    def check(self) -> None:
        """Query the store, if that is due."""
        now_us = self._runtime.elapsed_us()
        if now_us < self._next_us:
            return
        self._next_us = now_us + KEY_REMINDER_SECONDS * SECOND_US
        with suppress(TesseraError):  # other requests will report it
            for key in self._store.expiring_keys(own=True).keys:
                log.warning("%s", key.warning)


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
            least_busy = min(agents, key=lambda agent: (reports_busy(agent), agent["pending"]))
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
