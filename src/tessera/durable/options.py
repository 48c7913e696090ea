"""Define and validate the options of tasks, of their calls and of steps.

A *resource* is a name, such as "provider:openai", on which the store can enforce a limit. The option `uses`
lists the resources that a task or step counts against, and `alone` those that it locks.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from difflib import get_close_matches
from functools import cache
from typing import Any, Final, Protocol, TypedDict

import msgspec

from tessera import models
from tessera.core import needs
from tessera.core.canonical_json import strict_json
from tessera.core.errors import InvalidRequest
from tessera.core.limits import BATCH_BYTES_MAX, RESOURCES_PER_TASK_MAX, SECOND_US, TASKS_PER_BATCH_MAX
from tessera.core.loggers import get_logger
from tessera.core.names import NAME_PATTERN
from tessera.core.runtime import Runtime
from tessera.core.text import label_text
from tessera.core.text.text_sizes import fitting
from tessera.durable.costs.rate_limits import ExceptionClasses, Limit, retry_after
from tessera.worker.outcomes import Failed

RETRIES_MAX: Final = 19
_DURATIONS: Final = {
    "delay": "delay_seconds",
    "cancel_after": "cancel_after_seconds",
    "unique_for": "unique_seconds",
}
_ADVICE: Final = {"timeout": "limit a step with context.options(timeout=...).step(...)"}
_warn_once: Final = cache(get_logger("tessera").warning)
BUDGET_NAMES: Final = ("budget_usd", "budget_tokens")
_SAME_NAMES: Final = (
    "queue",
    "task_id",
    "priority",
    "title",
    "effect_class",
    "needs",
    "after",
    "depends_on",
    "labels",
    *BUDGET_NAMES,
)
BACKOFF_SECONDS_MAX: Final = 60.0
RETRY_AFTER_SECONDS_MAX: Final = 600.0  # the worker keeps its lease meanwhile


class Timedelta(Protocol):
    """The type of any object with a `total_seconds` method, such as a `datetime.timedelta`."""

    def total_seconds(self) -> float:
        """Return the duration in seconds."""


Duration = float | Timedelta
Resources = str | Limit | Sequence[str | Limit]


class CommonOptions(TypedDict, total=False):
    """The task options that both `@app.task(...)` and `Task.options(...)` accept."""

    queue: str
    priority: int
    uses: Resources
    alone: str | Sequence[str]
    effect_class: str
    cancel_after: Duration
    unique_for: Duration
    budget_usd: float
    budget_tokens: int


class CallOptions(CommonOptions, total=False):
    """The arguments of `Task.options`."""

    task_id: str
    title: str
    delay: Duration
    unique_key: str
    needs: Sequence[str]
    after: Sequence[str]
    depends_on: Sequence[str]
    labels: Mapping[str, str]
    connection: Any


class TaskOptions(CommonOptions, total=False):
    """The arguments of `App.task`."""

    name: str
    retries: int
    no_retry: ExceptionClasses
    at_once: int
    per_minute: int
    unique: bool | Callable[..., object]
    cron: str
    timezone: str
    every: Duration
    rerun_changed: bool
    reuse_changed: bool


def check_names(options: Mapping[str, Any], known: Sequence[str] | frozenset[str], where: str) -> None:
    """Raise `TypeError` for an unknown option, and suggest the closest one."""
    for name in options.keys() - set(known):
        similar = get_close_matches(name, sorted(known), n=2)
        advice = (
            f"did you mean {' or '.join(similar)}?"
            if similar
            else f"the options are {', '.join(sorted(known))}"
        )
        raise TypeError(f"{where} has no option {name}; {_ADVICE.get(name, advice)}")


def check_request(model: type[models.Model], where: str, **fields: Any) -> None:
    """Raise `ValueError` now if the store would later reject a request with these fields."""
    try:
        models.decode(strict_json(fields), model)
        label_text.check_count(fields.get("labels", {}))
    except InvalidRequest as error:
        raise ValueError(f"{where}: {error.detail}") from None


def task_name(function: Callable[..., Any], given: str | None) -> str:
    """Return a task's validated name: `given`, or else the function's name in lowercase.

    The name is stored in the task's `kind` field. It never depends on the function's module.
    """
    name = getattr(function, "__name__", "").lower().lstrip("_") if given is None else given
    if not isinstance(name, str) or not re.match(NAME_PATTERN, name):
        raise ValueError(
            f"{name!r} cannot be a task's name. Write @app.task(name=...) with up to 64 lowercase letters, "
            "digits, dots, hyphens and underscores"
        )
    return name


def seconds(duration: Any) -> Any:
    """Convert a `timedelta` to seconds. Return any other value unchanged."""
    return duration.total_seconds() if hasattr(duration, "total_seconds") else duration


def spec_fields(options: Mapping[str, Any]) -> dict[str, Any]:
    """Convert task options to keyword arguments for `Tessera.enqueue`.

    The caller must add `unique_key`, which can depend on the call's arguments.
    """
    fields = {name: options[name] for name in _SAME_NAMES if name in options}
    fields |= {field: seconds(options[name]) for name, field in _DURATIONS.items() if name in options}
    for name in options.keys() & {"uses", "alone"}:
        fields[name] = resource_names(options[name])
    return needs.request_fields(fields)


def combined(
    declared: Mapping[str, Any], declared_budget: Mapping[str, Any], options: Mapping[str, Any]
) -> dict[str, Any]:
    """Return the fields of a call whose `options` remove no declared lock, and no other unit's budget."""
    given = spec_fields(options)
    fields = {**declared, **given}
    if "alone" in given:
        fields["alone"] = list(dict.fromkeys([*declared.get("alone", ()), *given["alone"]]))
    if not given.keys().isdisjoint(BUDGET_NAMES):
        return {**declared_budget, **fields}
    return fields


def batches(specs: list[dict[str, Any]]) -> Iterator[list[dict[str, Any]]]:
    """Split the fields of tasks into lists that each fit in one request."""
    while specs:
        sizes = (len(msgspec.json.encode(spec)) for spec in specs[:TASKS_PER_BATCH_MAX])
        count = fitting(sizes, BATCH_BYTES_MAX) if len(specs) > 1 else 1
        yield specs[:count]
        specs = specs[count:]


def resource_names(given: Resources) -> list[str]:
    """Return the names of one or several limits or resources."""
    listed: Any = given if isinstance(given, list | tuple) else [given]
    return [item.resource if isinstance(item, Limit) else item for item in listed]


def keep_limits(where: str, uses: list[str], declared: Sequence[str], limits: Collection[str]) -> list[str]:
    """Return a call's resources, `uses`, together with the task's `declared` ones that are app `limits`.

    A call that names a limit itself, for example a fallback provider's, replaces them with a warning.
    """
    omitted = [name for name in declared if name in limits and name not in uses]
    if omitted and (any(name in limits for name in uses) or len(uses + omitted) > RESOURCES_PER_TASK_MAX):
        _warn_once(
            f"{where}: .options(uses=...) drops the limit on {', '.join(omitted)}. To keep it, list it too."
        )
        return uses
    return uses + omitted


@dataclass(frozen=True)
class StepOptions:
    """A call's explicit key, and a step's retries, timeout and resources. Durations are in seconds."""

    key: str | None = None
    retries: int | None = None
    timeout: float | None = None
    backoff: float = 1.0
    no_retry: tuple[type[BaseException], ...] = ()
    uses: tuple[str, ...] = ()
    record_inputs: bool | None = None
    stoppable: bool = False
    ignore_budget: bool = False

    def is_retryable(self, error: Exception) -> bool:
        """Return True unless `error` rules out another try."""
        return not isinstance(error, self.no_retry) and (not isinstance(error, Failed) or error.retry)

    def pause(self, failures: int, error: Exception, runtime: Runtime) -> float:
        """Return the seconds until the next try: exponential backoff, or longer if the error asks for it."""
        backoff = min(self.backoff * 2 ** min(failures - 1, 32), max(self.backoff, BACKOFF_SECONDS_MAX))
        requested_seconds = retry_after(error, runtime.now_us() / SECOND_US) or 0
        return max(backoff * runtime.uniform(0.5, 1.0), min(requested_seconds, RETRY_AFTER_SECONDS_MAX))
