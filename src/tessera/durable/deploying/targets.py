"""Define, compare and remove one limit, budget or schedule, or name the command that does so."""

from __future__ import annotations

import shlex
from contextlib import suppress
from typing import Any, Final

import msgspec

from tessera import models
from tessera.core.errors import NotFound
from tessera.core.limits import UNLIMITED
from tessera.library import Tessera
from tessera.queue.declared import BUDGET, LIMIT, SHARED_LIMIT, Settings, Target

_FLAGS: Final = {"effect_class": "effect", "cancel_after_seconds": "cancel-after", "every_seconds": "every"}


def define(store: Tessera, target: Target, settings: Settings, current: Settings | None) -> None:
    """Create or update a target in the store. A paused schedule stays paused."""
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


def remove(store: Tessera, target: Target) -> None:
    """Remove a target from the store. Do nothing if it is already gone."""
    with suppress(NotFound):
        if target.form in (LIMIT, BUDGET):
            define(store, target, {}, None)
        elif target.form == SHARED_LIMIT:
            store.remove_shared_limit(target.name)
        else:
            store.remove_schedule(target.name)


def are_same(first: Settings | None, second: Settings | None) -> bool:
    """Return True if both settings exist, and are equal once defaults are filled in."""
    return first is not None and second is not None and _normal(first) == _normal(second)


def define_command(target: Target, settings: Settings, current: Settings | None) -> str:
    """Return the shell command that creates a target, or changes it from its `current` settings."""
    if current and target.form in (LIMIT, SHARED_LIMIT):
        existing = [name for name, value in current.items() if value is not None]
        settings = settings | {name: UNLIMITED for name in existing if settings.get(name) is None}
    if target.form == LIMIT:
        return command("limits define", target.queue, kind=target.name, **settings)
    if target.form == SHARED_LIMIT:
        return command("limits define --all-queues", resource=target.name, **settings)
    if target.form == BUDGET:
        return command("limits budget", target.name, **settings)
    times = {name: value for name, value in settings.items() if name != "task" and value != "UTC"}
    return command("schedules define", target.name, **times, **settings["task"] | {"brief": "{}"})


def command(words: str, *arguments: str, **options: Any) -> str:
    """Return a `tessera` command line. An option is left out if it is None, and repeated if it is a list."""
    parts = ["tessera", *words.split(), *arguments]
    for name, given in options.items():
        for value in given if isinstance(given, list) else [given]:
            if value is not None:
                parts += [f"--{_FLAGS.get(name, name.replace('_', '-'))}", str(value)]
    return shlex.join(parts)


def _normal(settings: Settings) -> Settings:
    """Return settings with the defaults of a schedule's task filled in."""
    if "task" not in settings:
        return settings
    spec = msgspec.json.decode(msgspec.json.encode(settings["task"]), type=models.TaskSpec)
    return settings | {"task": spec}
