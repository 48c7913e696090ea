"""Read, define and remove "targets": the limits and schedules that an app declares in code.

When a declaration is deleted from the code, its limit or schedule must be removed from the store. Anything
that an operator created by hand must stay. So the store keeps a list of what each app has declared, and only
listed targets are removed.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from types import GenericAlias
from typing import Any, Final, NamedTuple

import msgspec

from tessera import models
from tessera.core.errors import Forbidden, NotFound, ScopeDenied, VersionConflict
from tessera.core.names import APP_DECLARATIONS
from tessera.durable.costs.pauses import Limit
from tessera.library import Tessera

LIMIT = "limit"
SHARED_LIMIT = "shared limit"
SCHEDULE = "schedule"
BUDGET = "budget"
RETRIES: Final = "retries"  # a queue's `max_attempts`, raised for a task's retries
RECORD: Final = (APP_DECLARATIONS, "limits-and-schedules")
_FLAGS: Final = {"effect_class": "effect", "cancel_after_seconds": "cancel-after", "every_seconds": "every"}

Settings = dict[str, Any]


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


def read_targets(
    store: Tessera, queues: Iterable[str], known: Collection[SettingName]
) -> dict[SettingName, Settings]:
    """Read the current settings of limits and schedules from the store.

    Every schedule that the API key can see is included.

    Args:
        queues: The queues whose per-function limits to read.
        known: The shared limits and budgets to read. Other targets are ignored.
    """
    found = {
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
        found |= {
            SettingName(LIMIT, limit.kind, queue): limit_settings(limit) for limit in limits if limit.kind
        }
    for target in (each for each in known if each.form == BUDGET):
        for rule in store.budgets(*target.name.split("=", 1)).rules:
            found[target] = {"usd": rule.usd, "tokens": rule.tokens, "per": rule.per}
    for resource in (each.name for each in known if each.form == SHARED_LIMIT):
        shared = store.shared_limits(resource).limits
        found |= {SettingName(SHARED_LIMIT, limit.resource): limit_settings(limit) for limit in shared}
    return found


def are_same(first: Settings | None, second: Settings) -> bool:
    """Return True if two limits or schedules have equal settings once defaults are filled in."""
    return first is not None and _normal(first) == _normal(second)


def is_named_like_declared(target: SettingName, settings: Settings, queues: Collection[str]) -> bool:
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


def remove_target(store: Tessera, target: SettingName) -> None:
    """Remove `target`, a limit or schedule, from the store. Do nothing if it is already gone."""
    with suppress(NotFound):
        if target.form in (LIMIT, BUDGET):
            define_target(store, target, {}, None)
        elif target.form == SHARED_LIMIT:
            store.remove_shared_limit(target.name)
        else:
            store.remove_schedule(target.name)


def define_command(target: SettingName, settings: Settings) -> str:
    """Return the `tessera` shell command that creates or updates a limit or schedule."""
    if target.form == LIMIT:
        return _command("limits define", target.queue, kind=target.name, **settings)
    if target.form == SHARED_LIMIT:
        return _command("limits define --all-queues", resource=target.name, **settings)
    if target.form == BUDGET:
        return _command("limits budget", target.name, **settings)
    times = {name: value for name, value in settings.items() if name != "task" and value != "UTC"}
    return _command("schedules define", target.name, **times, **settings["task"] | {"brief": "{}"})


def remove_command(target: SettingName) -> str:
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


def read_record(store: Tessera) -> list[Declared] | None:
    """Read the stored list of the limits and schedules that all apps have declared.

    Return None if the API key has no permission to read records.
    """
    try:
        return read_list(store, *RECORD, Declared)[0]
    except (Forbidden, ScopeDenied):
        return None


def write_record(store: Tessera, replaces: Callable[[Declared], bool], entries: list[Declared]) -> None:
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


def limit_settings(limit: models.QueueLimit | models.SharedLimit | Limit) -> Settings:
    """Return a limit's settings. Earlier releases recorded them without `tokens_per_minute`."""
    tokens = getattr(limit, "tokens_per_minute", None)
    return {"at_once": limit.at_once, "per_minute": limit.per_minute} | (
        {"tokens_per_minute": tokens} if tokens else {}
    )


def _normal(settings: Settings) -> Settings:
    if "task" not in settings:
        return settings
    spec = msgspec.json.decode(msgspec.json.encode(settings["task"]), type=models.TaskSpec)
    return settings | {"task": spec}
