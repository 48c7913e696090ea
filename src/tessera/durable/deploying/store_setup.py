"""Update a store's queues, limits and schedules to match what an app declares in code.

Settings that the code does not declare are left as they are. If the API key does not allow a change, the user
is shown the command that an administrator must run.

A *target* is one limit, budget or schedule. When its declaration is deleted from the code, it must be removed
from the store, but anything that an operator created by hand must stay. So the store keeps a list of what
each app has declared, and only listed targets are removed.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from types import GenericAlias
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import to_builtins

from tessera import models
from tessera.core.errors import Forbidden, NotFound, ScopeDenied, VersionConflict
from tessera.core.limits import APP_HEARTBEAT_SECONDS
from tessera.core.loggers import get_logger
from tessera.core.names import APP_DECLARATIONS
from tessera.durable.costs.rate_limits import Limit
from tessera.durable.declaration import Declaration
from tessera.library import Tessera
from tessera.queue.state import queue_settings

log = get_logger("tessera")
# A killed worker's lease expires after 20 s, and its task is retried after another 10 s.
NEW_QUEUE: Final = {
    "heartbeat_seconds": APP_HEARTBEAT_SECONDS,
    "miss_limit": 4,
    "backoff_base_seconds": 5,
    "lease_seconds": 3_600,
}
MAX_CRASHES: Final = 4
LIMIT = "limit"
SHARED_LIMIT = "shared limit"
SCHEDULE = "schedule"
BUDGET = "budget"
RETRIES: Final = "retries"  # a queue's `max_attempts`, raised for a task's retries
RECORD: Final = (APP_DECLARATIONS, "limits-and-schedules")
_FLAGS: Final = {"effect_class": "effect", "cancel_after_seconds": "cancel-after", "every_seconds": "every"}
Settings = dict[str, Any]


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
        self._missing_commands: list[str] = []  # commands without which the app cannot run as declared
        self._outdated_commands: list[str] = []  # commands that would correct existing settings
        self._of_tasks: dict[SettingName, Settings | None] = {}  # None if the task declares no such thing
        for task in tasks:
            self._of_tasks[SettingName(LIMIT, task.name, task.queue)] = task.limit
            self._of_tasks[SettingName(SCHEDULE, task.schedule_name, task.queue)] = task.schedule
        self._wanted = {target: settings for target, settings in self._of_tasks.items() if settings} | {
            SettingName(SHARED_LIMIT, limit.resource): _limit_settings(limit) for limit in limits
        }
        self._wanted |= budgets

    def create_queue(self, name: str) -> None:
        """Create a queue if it does not exist.

        If the queue is missing and the API key may not create it, raise `NotFound`. The message shows the
        command with which an admin can create the queue.
        """
        if name not in self._queues:
            self._define_queue(name, is_needed=True)
        if self._missing_commands:
            raise NotFound(_advice(f"queue {name} does not exist", self._missing_commands))

    def apply(self, queues: Collection[str], served: Collection[str]) -> None:
        """Create or update the app's `queues`, limits and schedules in the store.

        `served` names the queues from which this process will run tasks.

        Raises:
            NotFound: This process needs a queue, limit or schedule that does not exist, and the API key may
                not create it. A setting that is merely outdated causes only a warning.
        """
        names = [*dict.fromkeys([*served, *queues])]
        recorded = _read_record(self._store)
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
        current = _read_targets(
            self._store,
            self._queues.keys() & {*names, *(target.queue for target in known)},
            set(known),
        )
        entries += self._remove_stale(current, recorded, names)
        if recorded is not None:  # before the definitions, so that a crash cannot leave one unrecorded
            self._record(applied, entries)
        for target, settings in self._wanted.items():
            stored_settings = current.get(target)
            if target in applied and _is_overridden(target, stored_settings, recorded or []):
                log.warning(
                    "Kept %s, which was changed by hand. To restore the declared limit, run: %s",
                    target,
                    _define_command(target, settings),
                )
            elif _are_same(stored_settings, settings) or self._define(
                target, settings, stored_settings, target.queue in ("", *served)
            ):
                applied.add(target)
        if recorded is not None:
            self._record(applied, entries)
        if self._missing_commands:
            raise NotFound(
                _advice(
                    "the store is not set up for this app", self._missing_commands + self._outdated_commands
                )
            )
        if self._outdated_commands:
            log.warning("%s", _advice("the store's settings differ from the app's", self._outdated_commands))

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
        # An entry says that an app has raised the queue's limit from `usual` to `needed`.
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
        crash_limit: Any = {} if has_crash_limit else {"max_crashes": MAX_CRASHES}
        if not (changes or crash_limit):
            return
        try:
            self._queues[name] = self._store.define_queue(name, **changes | crash_limit)
        except (Forbidden, ScopeDenied):
            if is_needed:
                commands = self._outdated_commands if current else self._missing_commands
                commands.append(_command("queues define", name, **changes | crash_limit))

    def _define(
        self, target: SettingName, settings: Settings, current: Settings | None, is_needed: bool
    ) -> bool:
        """Apply a target's settings. Without permission, note the command for an admin and return False."""
        has_queue = not target.queue or target.queue in self._queues
        if has_queue:
            with suppress(Forbidden, ScopeDenied):
                define_target(self._store, target, settings, current)
                if current is not None:
                    log.warning("Changed %s to what the app declares.", target)
                return True
        if is_needed:
            (self._outdated_commands if current else self._missing_commands).append(
                _define_command(target, settings)
            )
        return False

    def _record(self, applied: Collection[SettingName], more: list[Declared]) -> None:
        entries = [
            Declared(target, self._owner, settings, target in applied)
            for target, settings in self._wanted.items()
        ]
        _write_record(self._store, self._is_mine, entries + more)

    def _is_mine(self, entry: Declared) -> bool:
        """Return True if this app has made a declaration, or now has the task that it is about."""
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
                if target in self._of_tasks or _is_named_like_declared(target, current[target], queues):
                    _warn_of(target, "the app does not declare it")
            elif others:
                if mine or target.queue in queues:
                    _warn_of(target, f"only the app {others} declares it")
            elif mine and not _are_same(current[target], mine[0].settings):
                _warn_of(target, "the app no longer declares it. It is kept because it was changed by hand")
            elif mine:
                try:
                    _remove_target(self._store, target)
                    log.warning("Removed %s, which the app no longer declares.", target)
                except (Forbidden, ScopeDenied):
                    self._outdated_commands.append(_remove_command(target))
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
        "The store has %s, but %s. If it is obsolete, run: %s", target, remark, _remove_command(target)
    )


def _advice(problem: str, commands: list[str]) -> str:
    return f"{problem}. With an admin key, call app.setup() or run:\n  " + "\n  ".join(commands)


# Reading, defining and removing one target


class SettingName(NamedTuple):
    """Identifies a limit, schedule or retry setting that an app declares in code.

    `form` is one of:

    - "limit": a limit on one task function in one queue.
    - "shared limit": a limit on a resource in all queues. `queue` is empty.
    - "budget": the amounts for the label `KEY` or `KEY=VALUE`. `queue` is empty.
    - "schedule": a recurring task.
    - "retries": a queue's `max_attempts`.
    """

    form: str
    name: str
    queue: str = ""

    def __str__(self) -> str:
        if self.form == SCHEDULE:
            return f"the schedule {self.name}"
        return f"the {self.form} on {self.name}" + (f" in queue {self.queue}" if self.queue else "")


class Declared(msgspec.Struct, frozen=True):
    """A stored note that the app `owner` declared a limit, a schedule or a retry count."""

    target: SettingName
    owner: str
    settings: Settings
    is_applied: bool = False  # the store has had these settings, so any difference is a later change


def _read_targets(
    store: Tessera, queues: Iterable[str], known: Collection[SettingName]
) -> dict[SettingName, Settings]:
    """Read the current settings of limits and schedules from the store.

    Every schedule that the API key can see is included.

    Args:
        queues: The queues whose per-function limits to read.
        known: The shared limits and budgets to read. Other targets are ignored.
    """
    targets = {
        SettingName(SCHEDULE, each.name, _task(each)["queue"]): {
            "task": _task(each),
            "cron": each.cron,
            "timezone": each.timezone,
            "every_seconds": each.every_seconds,
        }
        for each in store.schedules()
    }
    for queue in queues:
        limits = store.limits(queue, limit=1).limits
        targets |= {
            SettingName(LIMIT, limit.kind, queue): _limit_settings(limit) for limit in limits if limit.kind
        }
    for target in (each for each in known if each.form == BUDGET):
        for rule in store.budgets(*target.name.split("=", 1)).rules:
            targets[target] = {"usd": rule.usd, "tokens": rule.tokens, "per": rule.per}
    for resource in (each.name for each in known if each.form == SHARED_LIMIT):
        shared = store.shared_limits(resource).limits
        targets |= {SettingName(SHARED_LIMIT, limit.resource): _limit_settings(limit) for limit in shared}
    return targets


def _are_same(first: Settings | None, second: Settings) -> bool:
    """Return True if two limits or schedules have equal settings once defaults are filled in."""
    return first is not None and _normal(first) == _normal(second)


def _is_named_like_declared(target: SettingName, settings: Settings, queues: Collection[str]) -> bool:
    """Return True if `target` is a schedule whose name suggests that `@app.task` created it.

    For example, a task `report` in the queue `mail` gets the schedule "mail.report". Only schedules in
    `queues` count.
    """
    is_candidate = target.form == SCHEDULE and target.queue in queues
    return is_candidate and target.name == f"{target.queue}.{settings['task']['kind']}"


def define_target(store: Tessera, target: SettingName, settings: Settings, current: Settings | None) -> None:
    """Create or update a limit or schedule in the store. A paused schedule stays paused."""
    if target.form == LIMIT:
        store.define_limit(target.queue, kind=target.name, **settings)
    elif target.form == SHARED_LIMIT:
        store.define_shared_limit(target.name, **settings)
    elif target.form == BUDGET:
        store.define_budget(*target.name.split("=", 1), **settings)
    else:  # the store merges the task's fields with the old ones, and null removes a field
        task = dict.fromkeys(current["task"] if current else ()) | settings["task"]
        fields: Any = settings | {"task": task}
        store.define_schedule(target.name, **fields)


def _remove_target(store: Tessera, target: SettingName) -> None:
    """Remove `target`, a limit or schedule, from the store. Do nothing if it is already gone."""
    with suppress(NotFound):
        if target.form in (LIMIT, BUDGET):
            define_target(store, target, {}, None)
        elif target.form == SHARED_LIMIT:
            store.remove_shared_limit(target.name)
        else:
            store.remove_schedule(target.name)


def _define_command(target: SettingName, settings: Settings) -> str:
    """Return the `tessera` shell command that creates or updates a limit or schedule."""
    if target.form == LIMIT:
        return _command("limits define", target.queue, kind=target.name, **settings)
    if target.form == SHARED_LIMIT:
        return _command("limits define --all-queues", resource=target.name, **settings)
    if target.form == BUDGET:
        return _command("limits budget", target.name, **settings)
    times = {name: value for name, value in settings.items() if name != "task" and value != "UTC"}
    return _command("schedules define", target.name, **times, **settings["task"] | {"brief": "{}"})


def _remove_command(target: SettingName) -> str:
    """Return the `tessera` shell command that removes a limit or schedule."""
    if target.form == LIMIT:
        return _command("limits define", target.queue, kind=target.name)
    if target.form == BUDGET:
        return _command("limits budget --remove", target.name)
    return _command("limits unshare" if target.form == SHARED_LIMIT else "schedules remove", target.name)


def _command(words: str, *arguments: str, **options: Any) -> str:
    """Return a `tessera` command line. An option is left out if it is None, and repeated if it is a list."""
    parts = ["tessera", *words.split(), *arguments]
    for name, given in options.items():
        for value in given if isinstance(given, list) else [given]:
            if value is not None:
                parts += [f"--{_FLAGS.get(name, name.replace('_', '-'))}", str(value)]
    return shlex.join(parts)


def _read_record(store: Tessera) -> list[Declared] | None:
    """Read the stored list of the limits and schedules that all apps have declared.

    Return None if the API key has no permission to read records.
    """
    try:
        return read_list(store, *RECORD, Declared)[0]
    except (Forbidden, ScopeDenied):
        return None


def _write_record(store: Tessera, replaces: Callable[[Declared], bool], entries: list[Declared]) -> None:
    """Update the stored list of the limits and schedules that apps have declared.

    The list shows what to remove from the store when a declaration is deleted from the code. Existing entries
    for which `replaces` returns True are dropped, and `entries` are added.
    """
    while True:
        before, version = read_list(store, *RECORD, Declared)
        after = [entry for entry in before if not replaces(entry)] + entries
        after.sort(key=lambda entry: (entry.target, entry.owner))
        with suppress(VersionConflict):  # another worker is starting too
            if after != before:
                store.put_record(*RECORD, msgspec.to_builtins(after), version)
            return


def read_list(store: Tessera, record_store: str, key: str, item: type) -> tuple[list[Any], int | None]:
    """Return the list in a record, and the record's version. A missing or invalid record counts as empty."""
    version = None
    with suppress(NotFound, msgspec.ValidationError):  # the next write repairs a record edited by hand
        record = store.get_record(record_store, key)
        version = record.version
        return msgspec.convert(record.value, GenericAlias(list, item)), version
    return [], version


def _task(schedule: models.Schedule) -> Any:
    return schedule.task  # the library has decoded it


def _limit_settings(limit: models.QueueLimit | models.SharedLimit | Limit) -> Settings:
    """Return a limit's settings. Earlier releases recorded them without `tokens_per_minute`."""
    tokens = getattr(limit, "tokens_per_minute", None)
    return {"at_once": limit.at_once, "per_minute": limit.per_minute} | (
        {"tokens_per_minute": tokens} if tokens else {}
    )


def _normal(settings: Settings) -> Settings:
    """Return settings with the defaults of a schedule's task filled in."""
    if "task" not in settings:
        return settings
    spec = msgspec.json.decode(msgspec.json.encode(settings["task"]), type=models.TaskSpec)
    return settings | {"task": spec}
