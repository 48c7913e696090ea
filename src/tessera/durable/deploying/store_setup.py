"""Update a store's queues, limits and schedules to match what an app declares in code.

Settings that the code does not declare are left as they are. If the API key does not allow a change, the user
is shown the command that an administrator must run.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from typing import Any, Final

from msgspec import to_builtins

from tessera import models
from tessera.core.errors import Forbidden, NotFound, ScopeDenied
from tessera.core.limits import APP_HEARTBEAT_SECONDS
from tessera.core.loggers import get_logger
from tessera.durable.costs.pauses import Limit
from tessera.durable.declaring.declaration import Declaration
from tessera.durable.deploying import targets
from tessera.durable.deploying.targets import (
    LIMIT,
    RETRIES,
    SCHEDULE,
    SHARED_LIMIT,
    Declared,
    SettingName,
    Settings,
    _command,
)
from tessera.library import Tessera
from tessera.queue import queue_settings

log = get_logger("tessera")

# A killed worker's lease expires after 20 s, and its task is retried after another 10 s.
NEW_QUEUE: Final = {
    "heartbeat_seconds": APP_HEARTBEAT_SECONDS,
    "miss_limit": 4,
    "backoff_base_seconds": 5,
    "lease_seconds": 3_600,
}
MAX_CRASHES: Final = 4


class StoreSetup:
    """Creates, updates and removes a store's queues, limits and schedules to match one app's code."""

    def __init__(
        self,
        store: Tessera,
        owner: str,
        settings: Mapping[str, Any],
        tasks: Collection[Declaration],
        limits: Iterable[Limit],
        budgets: Mapping[SettingName, Settings],
    ) -> None:
        """Prepare to save an app's queues, limits and schedules. Nothing is written until `apply`.

        `owner` identifies the app. `settings` are the queue settings for all of the app's queues.
        """
        self._store = store
        self._owner = owner
        self._settings = settings
        self._most_attempts = max((task.attempts or 0 for task in tasks), default=0)
        self._queues = {queue.name: queue for queue in store.queues()}
        self._usual_attempts: dict[str, int] = {}  # by queue, for tasks that declare no retries
        self._missing: list[str] = []  # commands without which the app cannot run as declared
        self._different: list[str] = []
        self._of_tasks: dict[SettingName, Settings | None] = {}  # None if the task declares no such thing
        for task in tasks:
            self._of_tasks[SettingName(LIMIT, task.name, task.queue)] = task.limit
            self._of_tasks[SettingName(SCHEDULE, task.schedule_name, task.queue)] = task.schedule
        self._wanted = {target: settings for target, settings in self._of_tasks.items() if settings} | {
            SettingName(SHARED_LIMIT, limit.resource): targets.limit_settings(limit) for limit in limits
        }
        self._wanted |= budgets

    def create_queue(self, name: str) -> None:
        """Create a queue if it does not exist.

        If the queue is missing and the API key may not create it, raise `NotFound`. The message shows the
        command with which an admin can create the queue.
        """
        if name not in self._queues:
            self._define_queue(name, is_needed=True)
        if self._missing:
            raise NotFound(_advice(f"queue {name} does not exist", self._missing))

    def apply(self, queues: Collection[str], served: Collection[str]) -> None:
        """Create or update the app's `queues`, limits and schedules in the store.

        `served` names the queues from which this process will run tasks.

        Raises:
            NotFound: This process needs a queue, limit or schedule that does not exist, and the API key may
                not create it. A setting that is merely outdated causes only a warning.
        """
        names = [*dict.fromkeys([*served, *queues])]
        recorded = targets.read_record(self._store)
        applied = {
            entry.target
            for entry in recorded or ()
            if entry.is_applied and self._is_mine(entry) and entry.settings == self._wanted.get(entry.target)
        }
        entries: list[Declared] = []
        for name in names:
            max_attempts, raised = self._cover_retries(name, recorded or [])
            self._define_queue(name, is_needed=name in served, max_attempts=max_attempts)
            entries += raised
        known = [*self._wanted, *(entry.target for entry in recorded or () if self._is_mine(entry))]
        current = targets.read_targets(
            self._store,
            self._queues.keys() & {*names, *(target.queue for target in known)},
            set(known),
        )
        entries += self._remove_stale(current, recorded, names)
        if recorded is not None:  # before the definitions, so that a crash cannot leave one unrecorded
            self._record(applied, entries)
        for target, settings in self._wanted.items():
            found = current.get(target)
            if target in applied and _is_overridden(target, found, recorded or []):
                log.warning(
                    "Kept %s, which was changed by hand. To restore the declared limit, run: %s",
                    target,
                    targets.define_command(target, settings),
                )
            elif targets.are_same(found, settings) or self._define(
                target, settings, found, target.queue in ("", *served)
            ):
                applied.add(target)
        if recorded is not None:
            self._record(applied, entries)
        if self._missing:
            raise NotFound(_advice("the store is not set up for this app", self._missing + self._different))
        if self._different:
            log.warning("%s", _advice("the store's settings differ from the app's", self._different))

    @property
    def max_attempts(self) -> dict[str, int]:
        """The `max_attempts` of each queue."""
        return {name: queue.max_attempts for name, queue in self._queues.items()}

    def attempts(self, task: Declaration) -> dict[str, int]:
        """Return `{queue name: attempts}` wherever `task` gets fewer attempts than the queue allows.

        The store enforces only the queue's `max_attempts`, so the worker has to enforce the task's lower
        limit.
        """
        attempts = {name: task.attempts or usual for name, usual in self._usual_attempts.items()}
        return {
            name: attempts[name]
            for name, queue in self._queues.items()
            if attempts.get(name, queue.max_attempts) < queue.max_attempts
        }

    def _cover_retries(self, name: str, recorded: list[Declared]) -> tuple[int, list[Declared]]:
        """Compute a `max_attempts` for the queue `name` that is high enough for every task's `retries`.

        Args:
            name: The queue's name.
            recorded: The settings that apps have declared in the store so far.

        Returns:
            The new `max_attempts`, and a list of declarations to save. These remember the queue's original
            limit if this app exceeds it, so that the limit can be restored later.
        """
        target = SettingName(RETRIES, name, name)
        default = queue_settings.defaults()["max_attempts"]
        current = self._queues[name].max_attempts if name in self._queues else default
        entries = [entry for entry in recorded if entry.target == target]
        raised = [entry.settings["usual"] for entry in entries if entry.settings["needed"] == current]
        usual = self._usual_attempts[name] = self._settings.get("max_attempts", min(raised, default=current))
        if usual == self._most_attempts and not raised and "max_attempts" not in self._settings:
            self._usual_attempts[name] = min(usual, default)  # raised without a record
        others = [entry.settings["needed"] for entry in entries if entry.owner != self._owner]
        entry = Declared(target, self._owner, {"usual": usual, "needed": self._most_attempts})
        return max(usual, self._most_attempts, *others), [entry] if self._most_attempts > usual else []

    def _define_queue(self, name: str, *, is_needed: bool, **more: int) -> None:
        current: models.QueueConfig | None = self._queues.get(name)
        wanted = {**({} if current else NEW_QUEUE), **self._settings, **more}
        stored = to_builtins(current) or {}
        changes: Any = {key: value for key, value in wanted.items() if stored.get(key) != value}
        has_crash_limit = "max_crashes" in wanted or (current and current.max_crashes)
        budget: Any = {} if has_crash_limit else {"max_crashes": MAX_CRASHES}
        if not (changes or budget):
            return
        try:
            self._queues[name] = self._store.define_queue(name, **changes | budget)
        except (Forbidden, ScopeDenied):
            if is_needed:
                (self._different if current else self._missing).append(
                    _command("queues define", name, **changes | budget)
                )

    def _define(
        self, target: SettingName, settings: Settings, current: Settings | None, is_needed: bool
    ) -> bool:
        has_queue = not target.queue or target.queue in self._queues
        if has_queue:
            with suppress(Forbidden, ScopeDenied):
                targets.define_target(self._store, target, settings, current)
                if current is not None:
                    log.warning("Changed %s to what the app declares.", target)
                return True
        if is_needed:
            (self._different if current else self._missing).append(targets.define_command(target, settings))
        return False

    def _record(self, applied: Collection[SettingName], more: list[Declared]) -> None:
        entries = [
            Declared(each, self._owner, wanted, each in applied) for each, wanted in self._wanted.items()
        ]
        targets.write_record(self._store, self._is_mine, entries + more)

    def _is_mine(self, entry: Declared) -> bool:
        return entry.owner == self._owner or entry.target in self._of_tasks

    def _remove_stale(
        self,
        current: Mapping[SettingName, Settings],
        recorded: list[Declared] | None,
        queues: Collection[str],
    ) -> list[Declared]:
        """Remove the limits and schedules that the app no longer declares.

        Return the declarations that could not be removed because the API key lacks permission.
        """
        remaining = []
        for target in sorted(current.keys() - self._wanted.keys()):
            entries = [entry for entry in recorded or () if entry.target == target]
            mine = [entry for entry in entries if self._is_mine(entry)]
            others = ", ".join(entry.owner for entry in entries if not self._is_mine(entry))
            if recorded is None:
                if target in self._of_tasks or targets.is_named_like_declared(
                    target, current[target], queues
                ):
                    _warn_of(target, "the app does not declare it")
            elif others:
                if mine or target.queue in queues:
                    _warn_of(target, f"only the app {others} declares it")
            elif mine and not targets.are_same(current[target], mine[0].settings):
                _warn_of(target, "the app no longer declares it. It is kept because it was changed by hand")
            elif mine:
                try:
                    targets.remove_target(self._store, target)
                    log.warning("Removed %s, which the app no longer declares.", target)
                except (Forbidden, ScopeDenied):
                    self._different.append(targets.remove_command(target))
                    remaining += mine
        return remaining


def new_queue(name: str, settings: Mapping[str, Any]) -> models.DefineQueue:
    """Return the definition of a missing queue, for an app with these queue settings."""
    fields: dict[str, Any] = {**NEW_QUEUE, "max_crashes": MAX_CRASHES, **settings}
    return models.DefineQueue(name=name, **fields)


def _is_overridden(target: SettingName, current: Settings | None, recorded: list[Declared]) -> bool:
    """Return True if `target` is a limit whose `current` settings no app has declared."""
    declared = [entry.settings for entry in recorded if entry.target == target]
    return target.form != SCHEDULE and current is not None and current not in declared


def _warn_of(target: SettingName, remark: str) -> None:
    log.warning(
        "The store has %s, but %s. If it is obsolete, run: %s", target, remark, targets.remove_command(target)
    )


def _advice(problem: str, commands: list[str]) -> str:
    return f"{problem}. With an admin key, call app.setup() or run:\n  " + "\n  ".join(commands)
