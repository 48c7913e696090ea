"""Everything that `@app.task` declares about a function, validated when the decorator is applied."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from typing import Any, Final

from tessera import models
from tessera.core.errors import InvalidRequest
from tessera.durable import options
from tessera.durable.costs.pauses import exception_classes
from tessera.durable.declaration import Parameters
from tessera.durable.history.replay import OnChange
from tessera.durable.options import RETRIES_MAX, TaskOptions

_NAME_CHARS_MAX: Final = 64


class Declaration:
    """A task function and its options.

    Attributes:
        fields: The fixed arguments for `Tessera.enqueue`, such as `queue` and `kind`.
        budget: The declared `budget_usd` and `budget_tokens`.
        records_inputs: True if the inputs of steps are stored for people to read.
        attempts: The number of failures after which the task is dead, or None to use the queue's
            `max_attempts`.
        limit: The concurrency and rate limits (`at_once`, `per_minute`), or None if neither is set.
        schedule: The arguments of `Tessera.define_schedule`, or None.
    """

    def __init__(
        self,
        function: Callable[..., Any],
        given: TaskOptions,
        queue: str,
        namespace: Mapping[str, Any],
        *,
        records_inputs: bool = True,
    ) -> None:
        options.check_names(given, TaskOptions.__optional_keys__, "@app.task")
        self.function = function
        self.name = options.task_name(function, given.get("name"))
        self._where = f"task {self.name}"
        self.parameters = Parameters(function, self.name, namespace)
        self.fields = {"queue": queue, "kind": self.name, **options.spec_fields(given)}
        options.check_request(models.TaskSpec, self._where, brief={}, **self.fields)
        # The worker sets it, so it also applies if a schedule, a command or a parent enqueues the task.
        self.budget: dict[str, Any] = {
            name: self.fields.pop(name) for name in options.BUDGET_NAMES if name in self.fields
        }
        self.records_inputs = records_inputs
        self.queue: str = self.fields["queue"]
        self.attempts = self._attempts(given.get("retries"))
        self.no_retry = exception_classes(given.get("no_retry", ()), "no_retry")
        self.on_change = self._on_change(given)
        self.unique = self._unique(given)
        self.limit = self._limit(given)
        self.schedule = self._schedule(given)

    @property
    def schedule_name(self) -> str:
        """The name of the task's schedule in the store."""
        name = f"{self.queue}.{self.name}"
        if len(name) <= _NAME_CHARS_MAX:
            return name
        return f"{name[: _NAME_CHARS_MAX - 9]}.{hashlib.sha256(name.encode()).hexdigest()[:8]}"

    def _attempts(self, retries: int | None) -> int | None:
        if retries is None:
            return None
        if type(retries) is not int or not 0 <= retries <= RETRIES_MAX:
            raise ValueError(f"{self._where}: retries must be an integer from 0 to {RETRIES_MAX}")
        return retries + 1

    def _on_change(self, given: TaskOptions) -> OnChange:
        if given.get("rerun_changed") and given.get("reuse_changed"):
            raise ValueError(f"{self._where}: specify either rerun_changed or reuse_changed, not both")
        return "rerun" if given.get("rerun_changed") else "reuse" if given.get("reuse_changed") else "fail"

    def _unique(self, given: TaskOptions) -> bool | Callable[..., object]:
        unique = given.get("unique", False)
        if not isinstance(unique, bool) and not callable(unique):
            raise TypeError(
                f"{self._where}: `unique` must be a bool or a function of the task's arguments. For a fixed "
                "key, use .options(unique_key=...)"
            )
        if "unique_for" in given and not unique:
            raise ValueError(f"{self._where}: unique_for needs unique=True")
        return unique

    def _limit(self, given: TaskOptions) -> dict[str, Any] | None:
        limit = {"at_once": given.get("at_once"), "per_minute": given.get("per_minute")}
        if limit["at_once"] is limit["per_minute"] is None:
            return None
        options.check_request(models.DefineLimit, self._where, queue=self.queue, **limit)
        return limit

    def _schedule(self, given: TaskOptions) -> dict[str, Any] | None:
        cron = given.get("cron")
        every = options.seconds(given.get("every"))
        if "timezone" in given and cron is None:
            raise ValueError(f"{self._where}: the `timezone` option requires the `cron` option")
        if cron is None and every is None:
            return None
        if cron is not None and every is not None:
            raise ValueError(f"{self._where}: specify either cron or every, not both")
        if isinstance(every, float) and every.is_integer():
            every = int(every)
        times = {"cron": cron, "timezone": given.get("timezone", "UTC"), "every_seconds": every}
        options.check_request(models.DefineSchedule, self._where, name=self.name, **times)
        self._check_times(times)
        parameters = self.parameters.signature.parameters.values()
        if required := [each.name for each in parameters if each.default is each.empty]:
            raise TypeError(
                f"{self._where} is scheduled, so it gets no arguments; give {required[0]} a default"
            )
        template = {name: value for name, value in self.fields.items() if name != "unique_seconds"}
        return {"task": {**template, "brief": {}}, **times}

    def _check_times(self, times: dict[str, Any]) -> None:
        from tessera.core.times.cron_syntax import reject_oversized_steps
        from tessera.queue.schedules.slots import Times, checked  # imported lazily: only schedules need it

        try:
            checked(Times(**times))
            if times["cron"] is not None:
                reject_oversized_steps(times["cron"])
        except InvalidRequest as error:
            raise ValueError(f"{self._where}: {error.detail}") from None
