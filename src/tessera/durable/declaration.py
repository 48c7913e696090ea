"""What `@app.task` declares about a function: its options, its parameters and its return type.

A task's input, its *brief*, is a JSON object of arguments by parameter name. `Parameters` converts between
the two with *shapes*, the validators that `validation/` builds from type annotations.
"""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cached_property
from inspect import Parameter
from typing import Any, Final

from tessera import models
from tessera.core.annotations import signature_of
from tessera.core.documents.plain_json import InvalidValue
from tessera.core.errors import InvalidRequest
from tessera.durable import options
from tessera.durable.arguments import encoding
from tessera.durable.arguments.encoding import TaskInput
from tessera.durable.costs.rate_limits import exception_classes
from tessera.durable.history.replay import OnChange
from tessera.durable.options import RETRIES_MAX, TaskOptions
from tessera.durable.validation import values
from tessera.durable.validation.hints import evaluate, underlying
from tessera.durable.validation.shape_builder import result_shape, shape_of
from tessera.durable.validation.shapes import Field, Record, Shape
from tessera.queue.state.app_kinds import qualified_name
from tessera.worker.attempt import is_async

_CONTEXT_CLASS: Final = re.compile(r"\b(Sync)?TaskContext\b")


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
        return qualified_name(self.queue, self.name)

    def _attempts(self, retries: int | None) -> int | None:
        if retries is None:
            return None
        if type(retries) is not int or not 0 <= retries <= RETRIES_MAX:
            raise ValueError(f"{self._where}: retries must be an integer from 0 to {RETRIES_MAX}")
        return retries + 1

    def _on_change(self, given: TaskOptions) -> OnChange:
        if given.get("rerun_changed") and given.get("reuse_changed"):
            raise ValueError(f"{self._where}: specify either rerun_changed or reuse_changed, not both")
        if given.get("rerun_changed"):
            return "rerun"
        return "reuse" if given.get("reuse_changed") else "fail"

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
        if limit["at_once"] is None and limit["per_minute"] is None:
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
        if required := [parameter.name for parameter in parameters if parameter.default is parameter.empty]:
            raise TypeError(
                f"{self._where} is scheduled, so it gets no arguments; give {required[0]} a default"
            )
        template = {name: value for name, value in self.fields.items() if name != "unique_seconds"}
        return {"task": {**template, "brief": {}}, **times}

    def _check_times(self, times: dict[str, Any]) -> None:
        from tessera.core.cron_syntax import reject_oversized_steps
        from tessera.queue.schedules.slots import Times, checked  # imported lazily: only schedules need it

        try:
            checked(Times(**times))
            if times["cron"] is not None:
                reject_oversized_steps(times["cron"])
        except InvalidRequest as error:
            raise ValueError(f"{self._where}: {error.detail}") from None


class Parameters:
    """The parameters and the return type of a task function.

    Attributes:
        is_async: True if the function is a coroutine function.
        signature: The function's signature without its context parameter.
    """

    def __init__(self, function: Callable[..., Any], name: str, namespace: Mapping[str, Any]) -> None:
        """Inspect a function, and raise `TypeError` if it cannot be a task.

        `namespace` holds the local names that its annotations may use.
        """
        self._function = function
        self._name = name
        self._namespace = namespace
        self._owner = underlying(function)
        self._full_signature = signature_of(function)
        self.is_async = is_async(function)
        self._check_kind()
        self._context = self._find_context()
        self.takes_context = self._context is not None
        others = [
            parameter
            for parameter in self._full_signature.parameters.values()
            if parameter.name != self._context
        ]
        self.signature = self._full_signature.replace(parameters=others)
        with suppress(NameError):  # the class may be defined further down in its module
            self._shapes  # noqa: B018

    def check(self) -> None:
        """Raise `TypeError` if one of the function's annotations uses an undefined name."""
        try:
            self._shapes  # noqa: B018
        except NameError as error:
            raise TypeError(
                f"task {self._name}: an annotation cannot be evaluated: {error}. Import that name at the top "
                "of the module, outside `if TYPE_CHECKING`"
            ) from None

    def encode(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> TaskInput:
        """Validate a call's arguments, and return them as they are stored."""
        self.check()
        try:
            arguments = self.signature.bind(*args, **kwargs).arguments
        except TypeError as error:
            raise TypeError(f"task {self._name}: {error}") from None
        return encoding.encode(arguments, self._shapes[0])

    def arguments(self, brief: Any, layout: str | None = None) -> dict[str, Any]:
        """Convert `brief`, the task's JSON input, to the task function's arguments by name.

        Raise `InvalidValue` if the input does not match the function's signature.
        """
        self.check()
        return encoding.decode(brief, layout, self._shapes[0])

    def schema(self) -> dict[str, Any]:
        """Return a JSON Schema of the task's input. A parameter whose type has no schema accepts anything."""
        fields = self._shapes[0].fields
        properties: dict[str, Any] = {field.name: {} for field in fields}
        for field in fields:
            with suppress(Exception):  # a custom Pydantic type can raise anything
                properties[field.name] = field.shape.schema(())
        return {"properties": properties, "required": [field.name for field in fields if field.required]}

    def are_same(self, first: Any, second: Any) -> bool:
        """Return True if two JSON task inputs give equal arguments once defaults are filled in."""
        if values.fingerprint(first)[0] == values.fingerprint(second)[0]:
            return True
        defaults = {name: parameter.default for name, parameter in self.signature.parameters.items()}
        try:
            digests = {values.fingerprint(defaults | self.arguments(brief))[0] for brief in (first, second)}
        except InvalidValue:
            return False
        return len(digests) == 1

    def call(self, arguments: Mapping[str, Any], context: object) -> Any:
        """Call the function with decoded arguments, and with the context if it takes one."""
        named = dict(arguments) if self._context is None else {**arguments, self._context: context}
        positional = [named.pop(name, default) for name, default in self._positional_defaults.items()]
        return self._function(*positional, **named)

    @cached_property
    def _positional_defaults(self) -> dict[str, Any]:
        parameters = self._full_signature.parameters.values()
        return {
            parameter.name: parameter.default
            for parameter in parameters
            if parameter.kind is not Parameter.KEYWORD_ONLY
        }

    @cached_property
    def result_type(self) -> tuple[Any, Shape]:
        """The function's return annotation, and its `Shape`."""
        self.check()
        return self._hint(self._full_signature.return_annotation), self._shapes[1]

    @cached_property
    def _shapes(self) -> tuple[Record, Shape]:
        """The shape of the task's input, and that of its result."""
        brief = Record(dict, unknown="forbid")
        brief.fields = [
            Field(name, name, self._shape(name, parameter.annotation), parameter.default is Parameter.empty)
            for name, parameter in self.signature.parameters.items()
        ]
        return brief, self._shape("result", self._full_signature.return_annotation, result_shape)

    def _hint(self, annotation: Any) -> Any:
        hint = Any if annotation is Parameter.empty else evaluate(annotation, self._owner, self._namespace)
        return None if getattr(hint, "_name", None) in ("NoReturn", "Never") else hint

    def _shape(self, name: str, annotation: Any, build: Callable[..., Shape] = shape_of) -> Shape:
        try:
            return build(self._hint(annotation), self._namespace)
        except InvalidValue as error:
            raise TypeError(
                f"task {self._name}: {error.inside(name)}. Use plain data, a dataclass or a Pydantic model. "
                "Create clients and connections inside the task or at module level"
            ) from None

    def _check_kind(self) -> None:
        if inspect.isgeneratorfunction(self._owner) or inspect.isasyncgenfunction(self._owner):
            raise TypeError(f"task {self._name} is a generator; return a list instead of yielding")
        # A plain wrapper around a coroutine function returns its coroutine.
        self.is_async = self.is_async or inspect.iscoroutinefunction(self._owner)
        for index, parameter in enumerate(self._full_signature.parameters.values()):
            if parameter.kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD):
                raise TypeError(
                    f"task {self._name} takes {parameter}, but tasks do not support *args or **kwargs; take "
                    "a list or a dict as a single parameter instead"
                )
            if index == 0 and parameter.name in ("self", "cls"):
                raise TypeError(
                    f"task {self._name} is an unbound method; use a plain function, or create an "
                    "instance and call app.task(instance.method)"
                )

    def _find_context(self) -> str | None:
        """Return the name of the parameter that receives the context."""
        context_names = []
        for name, parameter in self._full_signature.parameters.items():
            annotation = parameter.annotation
            with suppress(NameError):  # a context class may be imported only for type checkers
                annotation = evaluate(annotation, self._owner, self._namespace)
            match = _CONTEXT_CLASS.search(str(annotation))
            # `match[1]` is "Sync" for `SyncTaskContext`.
            if match and bool(match[1]) is self.is_async:
                kind, expected = ("async", "") if self.is_async else ("synchronous", "Sync")
                raise TypeError(
                    f"task {self._name} has the wrong context type, because its function is {kind}; "
                    f"annotate {name} as tessera.{expected}TaskContext"
                )
            if match or (name == "context" and annotation in (Parameter.empty, Any)):
                context_names.append(name)
        if len(context_names) > 1:
            raise TypeError(
                f"task {self._name} has two context parameters; remove one, or annotate it with a type that "
                "is not a task context"
            )
        return next(iter(context_names), None)
