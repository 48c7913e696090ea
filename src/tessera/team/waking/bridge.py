"""The loop of `tessera wake bridge`. It applies all rules, and outlasts outages of either service."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.core.errors import NotFound, RateLimited, TesseraError, Unavailable
from tessera.core.limits import KEY_REMINDER_SECONDS, SECOND_US
from tessera.core.loggers import get_logger
from tessera.core.runtime import Runtime
from tessera.library import Tessera
from tessera.team.waking.events import EventWakes
from tessera.team.waking.ready_work import ReadyWork
from tessera.team.waking.rules import READY, Rule
from tessera.wake import presence
from tessera.wake.client import Client
from tessera.wake.errors import WakeError
from tessera.wake.presence import Presence, Route, RunningBridge, store_id, this_process

log = get_logger("tessera.wake")
POLL_SECONDS: Final = 1.0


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
    own = RunningBridge(str(process.pid), store_id(url), routes, process)

    def report(problems: list[str]) -> None:
        with suppress(OSError):  # a full disk must not stop the wakes
            entries.save(replace(own, problems=problems))

    for killed in [each for each in entries.all(RunningBridge) if not each.process.is_running()]:
        entries.remove(killed)
    report([])
    try:
        yield report
    finally:
        entries.remove(own)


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
