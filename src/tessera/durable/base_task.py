"""`BaseTask`: validate the calls of a task function, and enqueue them.

A call becomes a *spec*, the dict of fields for `Tessera.enqueue`. Its `brief` is the task's input: the
arguments as a JSON object. `_send` passes specs to the store. With the `connection` option, `_insert` writes
them in the application's own database transaction instead.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, Final, Generic, ParamSpec, Protocol, Self, TypeVar, Unpack, cast

from msgspec.structs import replace

from tessera import models
from tessera.core import redaction, running_labels
from tessera.core.documents.plain_json import InvalidValue
from tessera.core.errors import Forbidden, IdempotencyConflict, NotFound, ScopeDenied
from tessera.core.limits import TITLE_CHARS_MAX
from tessera.core.text import label_text
from tessera.durable import options
from tessera.durable.arguments.encoding import TaskInput
from tessera.durable.base_app import BaseApp
from tessera.durable.costs.usage import idempotency_key
from tessera.durable.declaration import Declaration
from tessera.durable.errors import invalid_arguments
from tessera.durable.handle import Handle, refuse_in_task
from tessera.durable.options import CallOptions
from tessera.durable.stored import results
from tessera.durable.validation import values
from tessera.library import Tessera
from tessera.monitoring.triage.paging import full_page
from tessera.queue.state import titles

if TYPE_CHECKING:
    from tessera.durable.deploying.app_transaction import AppTransaction

P = ParamSpec("P")
R = TypeVar("R", covariant=True)
_Argument = TypeVar("_Argument", contravariant=True)
Item = TypeVar("Item")
Result = TypeVar("Result")

_READABLE_KEY: Final = re.compile(r"[\x21-\x7e]{1,150}")
_NOT_FOR_CHILDREN: Final = (
    "delay",
    "cancel_after",
    "unique_key",
    "unique_for",
    "needs",
    "after",
    "depends_on",
    "connection",
    *options.BUDGET_NAMES,
)
_KEYWORD_OPTIONS: Final = CallOptions.__optional_keys__ - {"connection"}
_CHILD_FIELDS: Final[tuple[str, ...]] = (
    "queue",
    "kind",
    "priority",
    "effect_class",
    "task_id",
    "title",
    "uses",
    "alone",
    "labels",
)


class OneArgumentTask(Protocol[_Argument, R]):
    """A task that can be called with one argument. It may have further, optional parameters."""

    def enqueue(self, item: _Argument, /) -> Handle[R]:
        """Add the task to its queue."""


class BaseTask(Generic[P, R]):
    """A declared function, and the options with which it is enqueued. Every instance is a `Task`."""

    def __init__(
        self, app: BaseApp, declaration: Declaration, given: Mapping[str, Any] | None = None
    ) -> None:
        self._app = app
        self._declaration = declaration
        self._options = given or {}
        self._connection = self._options.get("connection")
        self._fields = options.combined(declaration.fields, declaration.budget, self._options)
        self.__doc__ = declaration.function.__doc__

    def __repr__(self) -> str:
        return f"<task {self.name}>"

    if not TYPE_CHECKING:  # so that type checkers report the call too

        def __call__(self, *args, **kwargs):
            raise TypeError(
                f"task {self.name} cannot be called directly. Use {self.name}.enqueue(...) to queue it, "
                f"context.call({self.name}, ...) inside another task, or {self.name}.function(...) to run "
                "it here"
            )

    @property
    def name(self) -> str:
        """The task's name, which is its `kind` in the store."""
        return self._declaration.name

    @property
    def function(self) -> Callable[..., Any]:
        """The undecorated function."""
        return self._declaration.function

    def options(self, **given: Unpack[CallOptions]) -> Self:
        """Return a copy of this task that is enqueued with the given options.

        Args:
            **given: Any of the following. Durations are seconds or a `timedelta`.
                task_id: Your own id. Reusing it with the same arguments returns the existing task.
                title: A name for task lists. Derived from the arguments by default.
                labels: Up to 8 pairs, such as `{"tenant": "acme"}`. All tasks that it starts inherit them.
                    Inside a task, pass `{}` to enqueue shared work without that task's labels.
                delay: How long to wait before the task can start, up to 30 days.
                unique_key: Skip the enqueue while an unfinished task of this function has the same key
                    and labels.
                needs: The ids of up to 100 tasks that must succeed first.
                after: The ids of up to 100 tasks that must end first, even if they fail.
                depends_on: Another name for `needs`.
                queue: The queue to use instead of the declared one.
                priority: From -1,000 to 1,000. Higher priorities start first.
                uses: The limits or resources that the task uses. They replace the declared ones, except that
                    declared limits from `App.limit` stay unless you name another such limit or pass `[]`.
                alone: Resources on which the task holds an exclusive lock while it runs, besides the
                    declared ones.
                effect_class: The task's allowed side effects, such as "read" or "write-repo".
                cancel_after: Cancel the task if it has not ended this long after it was enqueued.
                unique_for: How long to keep skipping duplicates after the task has succeeded.
                budget_usd: The dollars that the task and its children may spend before a person is asked.
                budget_tokens: The same limit in tokens. A declared limit in the other unit stays.
                connection: Your connection to the store's PostgreSQL database, from psycopg, SQLAlchemy or
                    Django. The task is enqueued only if its transaction commits.

        Returns:
            A task to enqueue, or to pass to `context.call` or `context.map`.

        Raises:
            TypeError: An option is unknown.
            ValueError: An option's value is not valid.

        Example:
            report.options(task_id="report-1", priority=5).enqueue(docs)
        """
        where = f"task {self.name}"
        declared = self._declaration
        options.check_names(given, CallOptions.__optional_keys__, where)
        task = type(self)(self._app, declared, {**self._options, **given})
        options.check_request(models.TaskSpec, where, brief={}, **task._fields)
        if uses := task._fields.get("uses"):
            limits = self._app._limits
            task._fields["uses"] = options.keep_limits(where, uses, declared.fields.get("uses", ()), limits)
        if declared.limit and task._fields["queue"] != declared.queue:
            raise ValueError(
                f"{where}: .options(queue=...) would bypass the task's `at_once` or `per_minute` limit, "
                f"which applies only in queue {declared.queue}. For a limit across queues, use app.limit"
            )
        if declared.fields.get("alone") and task._fields["queue"] != declared.queue:
            raise ValueError(
                f"{where}: .options(queue=...) would bypass the task's lock, which applies only in queue "
                f"{declared.queue}. For a lock across queues, use app.limit with at_once=1"
            )
        return task

    def enqueue(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        """Validate the arguments and add the task to its queue. A missing queue is created.

        Args:
            *args: The function's arguments, without the context.
            **kwargs: The function's keyword arguments. Options such as `priority` also work here, unless the
                function has such a parameter. Prefer `Task.options`, which type checkers accept.

        Returns:
            A handle for the new task, or for the existing one with the same `task_id` or unique key.
            With `connection`, a duplicate has its own id, which leads to the existing task.

        Raises:
            InvalidValue: An argument does not match its annotation, or would reach the task changed.
            TypeError: An argument is missing or unknown.
            IdempotencyConflict: The `task_id` is taken by a task with a different function or arguments.
            TesseraError: The store rejected the task, for example because the arguments exceed 1 MiB.
        """
        spec = self._spec_of_call(args, kwargs)
        return self._send_one(spec) if self._connection is None else self._insert([spec])[0]

    async def enqueue_async(self, /, *args: P.args, **kwargs: P.kwargs) -> Handle[R]:
        """Validate the arguments and add the task to its queue, without blocking the event loop.

        Args:
            *args: The function's arguments, without the context.
            **kwargs: Its keyword arguments.

        Returns:
            A handle, which can be awaited for the result.

        Raises:
            InvalidValue: An argument does not match its annotation, or would reach the task changed.
            IdempotencyConflict: The `task_id` is taken by a task with a different function or arguments.
        """
        spec = self._spec_of_call(args, kwargs)
        if self._connection is None:
            return await asyncio.to_thread(self._send_one, spec)
        return (await self._insert_async([spec]))[0]

    def enqueue_many(self: OneArgumentTask[Item, Result], items: Iterable[Item]) -> list[Handle[Result]]:
        """Add one task for each item. All items are validated first.

        Each batch of up to 1,000 tasks or 2 MiB is added atomically.

        Args:
            items: The argument of each call. For several arguments, let the function take a dataclass.

        Returns:
            The handles, in the order of `items`.

        Raises:
            InvalidValue: An item does not match the annotation. No task is added.
            ValueError: `.options()` set a `task_id` or `unique_key`, which several tasks cannot share.
        """
        task = cast("BaseTask[..., Result]", self)
        specs = task._specs_of_items(items)
        return task._send(specs) if task._connection is None else task._insert(specs)

    async def enqueue_many_async(
        self: OneArgumentTask[Item, Result], items: Iterable[Item]
    ) -> list[Handle[Result]]:
        """Add one task for each item, without blocking the event loop. All items are validated first.

        Args:
            items: The argument of each call.

        Returns:
            The handles, in the order of `items`.

        Raises:
            InvalidValue: An item does not match the annotation. No task is added.
        """
        task = cast("BaseTask[..., Result]", self)
        specs = await asyncio.to_thread(task._specs_of_items, items)
        if task._connection is None:
            return await asyncio.to_thread(task._send, specs)
        return await task._insert_async(specs)

    def handle(self, task_id: str) -> Handle[R]:
        """Return a handle for a task that was enqueued earlier, for example by another process.

        Args:
            task_id: The task's id. It is checked when the handle is used.

        Returns:
            The handle.
        """
        return Handle(self._app, self._declaration, task_id)

    def runs(
        self,
        labels: Mapping[str, str],
        *,
        state: str | None = None,
        limit: int = 100,
        after: str | None = None,
    ) -> models.FoundTasks:
        """List the runs of this function that have all the given labels, newest first, without children.

        A requeued run is listed once, at the time of its requeue, with the id that it was enqueued with.

        Args:
            labels: The labels, such as `{"user": "ada"}`.
            state: Only runs in this state, such as "done".
            limit: The maximum number of runs per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `tasks`, each with its `task_id`, `title` and `state`, and the `next` cursor or None.

        Raises:
            InvalidRequest: A label is not valid.
        """
        find = partial(self._app.store.find_tasks, kind=self.name, labels=labels, state=state, runs=True)
        page = full_page(find, limit, after)
        runs = [replace(run, task_id=run.original_id or run.task_id) for run in page.tasks]
        return replace(page, tasks=runs)

    def child(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        """Build the fields of a child task that calls this function, for `context.call` and `map`.

        Child tasks cannot be delayed, deduplicated, given a deadline or given dependencies. A child does not
        inherit such options from `@app.task`.

        Args:
            args: The function's arguments, without the context.
            kwargs: Its keyword arguments.

        Returns:
            The child's fields.

        Raises:
            InvalidValue: The arguments are not valid, or `Task.options` set `delay`, `cancel_after`,
                `unique_key`, `unique_for`, `needs`, `after`, `connection` or a budget.
        """
        spec, refusal = self._child(args, kwargs)
        if refusal is not None:
            raise refusal
        return spec

    def _child(
        self, args: tuple[Any, ...], kwargs: Mapping[str, Any]
    ) -> tuple[dict[str, Any], InvalidValue | None]:
        """Return a child's fields, and the `TaskInput.refusal` of its arguments."""
        if unsupported := [name for name in _NOT_FOR_CHILDREN if name in self._options]:
            raise InvalidValue("a child task cannot have this option").inside(unsupported[0])
        try:
            encoded = self._declaration.parameters.encode(args, kwargs)
        except TypeError as error:
            raise InvalidValue(str(error).removeprefix(f"task {self.name}: ")).inside("arguments") from None
        fields = {name: self._fields[name] for name in _CHILD_FIELDS if name in self._fields}
        return {"uses": [], **self._default_title(encoded.brief), **fields, **encoded.fields}, encoded.refusal

    def decode_result(self, data: Any) -> R:
        """Convert a stored output to the function's return type.

        Args:
            data: The output, as plain JSON.

        Returns:
            The result.

        Raises:
            InvalidValue: The output does not match the return type.
        """
        return self._restore(data, None)

    def _restore(self, output: Any, exact: Any) -> R:
        """Return the result that a stored output, and what `results.pack` added to it, stand for."""
        return cast(R, results.unpack(self._declaration.parameters, output, exact))

    def _arguments(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        """Return a valid call's arguments by name, without options such as `priority`."""
        names = self._declaration.parameters.signature.parameters
        return dict(zip(names, args, strict=False)) | {name: kwargs[name] for name in names if name in kwargs}

    @cached_property
    def _redactor(self) -> redaction.Redactor:
        """The redactor for titles. Checking the environment at every enqueue would be too slow."""
        return redaction.for_process()

    def _default_title(self, brief: Mapping[str, Any]) -> dict[str, str]:
        """Return a `title` field with the function's name and main arguments, such as "index (docs: 120)"."""
        title = titles.of_call(self.name, brief)
        if self._redactor.may_quote_secret(title):  # the store cannot recognise a value from this environment
            title = self._redactor.redact(title)[:TITLE_CHARS_MAX]
        return {"title": title}

    def _enqueuer(
        self, args: tuple[Any, ...], kwargs: Mapping[str, Any], inherited: Mapping[str, str]
    ) -> partial[str]:
        """Validate the arguments, and return a step function that enqueues the task.

        Running the returned function again creates no duplicate: unless a `task_id` was given, the id comes
        from the running step's idempotency key. `inherited` has the caller's labels.
        """
        if self._connection is not None:
            raise InvalidValue("open the transaction in a step, and call enqueue there").inside("connection")
        task, kwargs = self._with_keyword_options(kwargs)
        label_text.extended(inherited, task._fields.get("labels", {}))  # refuses another tenant
        encoded = self._declaration.parameters.encode(args, kwargs)
        spec = task._spec(encoded, args, kwargs, inherited)

        def enqueue(*identity: object) -> str:
            if encoded.refusal is not None:
                raise invalid_arguments(self.name, encoded.refusal)
            if "task_id" in spec:
                return self._send_one(spec).task_id
            return self._send([{"task_id": f"t_{idempotency_key()}", **spec}])[0].task_id

        # `enqueue` ignores these arguments. They identify the step, and `context.py` reads the second.
        return partial(enqueue, spec["brief"], spec.get("task_id"), spec.get("unique_key"))

    def _spec_of_call(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        task, kwargs = self._with_keyword_options(kwargs)
        encoded = self._declaration.parameters.encode(args, kwargs)
        encoded.require_exact()
        return task._spec(encoded, args, kwargs, running_labels.current())

    def _with_keyword_options(self, kwargs: Mapping[str, Any]) -> tuple[Self, Mapping[str, Any]]:
        """Separate options such as `priority` from the function's keyword arguments."""
        names = (kwargs.keys() & _KEYWORD_OPTIONS) - self._declaration.parameters.signature.parameters.keys()
        if not names:
            return self, kwargs
        task = self.options(**{name: kwargs[name] for name in names})
        return task, {name: value for name, value in kwargs.items() if name not in names}

    def _insert(self, specs: list[dict[str, Any]]) -> list[Handle[R]]:
        task_ids = self._transaction(specs).enqueue(self._connection)
        return [self.handle(task_id) for task_id in task_ids]

    async def _insert_async(self, specs: list[dict[str, Any]]) -> list[Handle[R]]:
        transaction = await asyncio.to_thread(self._transaction, specs)
        return [self.handle(task_id) for task_id in await transaction.enqueue_async(self._connection)]

    def _transaction(self, specs: list[dict[str, Any]]) -> AppTransaction:
        from tessera.durable.deploying.app_transaction import AppTransaction  # only `connection` needs it

        self._refuse_in_task()
        return AppTransaction(self._app, self._declaration, specs, self._require_same)

    def _send_one(self, spec: dict[str, Any]) -> Handle[R]:
        """Enqueue one task. If its `task_id` was already taken, check that it is the same call."""
        (handle,) = self._send([spec])
        if handle.task_id == spec.get("task_id"):
            with suppress(NotFound, Forbidden, ScopeDenied):
                view = self._app.store.task(handle.task_id)
                self._require_same(spec, view.kind, view.labels or {}, self._briefs(view))
        return handle

    def _briefs(self, view: models.TaskView) -> Iterator[Any]:
        """Yield a task's input, and then its original input, because an operator may have edited it."""
        yield view.brief
        yield self._app.store.task(view.task_id, original=True).brief

    def _require_same(
        self, spec: Mapping[str, Any], kind: str, labels: Mapping[str, str], briefs: Iterable[Any]
    ) -> None:
        """Raise `IdempotencyConflict` unless the task that has the spec's id is the same call.

        The other arguments describe that task. One of its `briefs` must match, or be None for unreadable.
        """
        parameters = self._declaration.parameters
        if kind != self.name:
            difference = f"as a call of {kind}, not {self.name}"
        elif labels != (spec.get("labels") or {}):
            difference = "with other labels (inside a task, `labels={}` turns off their inheritance)"
        elif any(brief is None or parameters.are_same(brief, spec["brief"]) for brief in briefs):
            return
        else:
            difference = "with other arguments"
        raise IdempotencyConflict(
            f"task {spec['task_id']} already exists {difference}, so nothing was enqueued. Use a new "
            "task_id for this call, or omit task_id to start a new task each time"
        )

    def _specs_of_items(self, items: Iterable[Any]) -> list[dict[str, Any]]:
        if shared := self._options.keys() & {"task_id", "unique_key"}:
            raise ValueError(
                f"task {self.name}: enqueue_many cannot give every task the same `{min(shared)}`; call "
                "enqueue once per task, each with its own value"
            )
        specs: list[dict[str, Any]] = []
        for item in items:
            try:
                specs.append(self._spec_of_call((item,), {}))
            except InvalidValue as error:
                raise error.inside(len(specs)).inside("items") from None
        return specs

    def _spec(
        self,
        encoded: TaskInput,
        args: tuple[Any, ...],
        kwargs: Mapping[str, Any],
        inherited: Mapping[str, str],
    ) -> dict[str, Any]:
        spec = {**self._default_title(encoded.brief), **self._fields, **encoded.fields}
        if inherited:
            spec["labels"] = running_labels.merged(inherited, spec.get("labels"))
        key = self._unique_key(args, kwargs)
        if key is not None:
            labels = spec.get("labels")  # without them, one tenant could get another's task
            spec["unique_key"] = self._key([key, label_text.encode(labels)]) if labels else key
        return spec

    def _unique_key(self, args: tuple[Any, ...], kwargs: Mapping[str, Any]) -> str | None:
        if "unique_key" in self._options:
            return self._key(self._options["unique_key"])
        unique = self._declaration.unique
        if not unique:
            return None
        call = self._declaration.parameters.signature.bind(*args, **kwargs)
        call.apply_defaults()
        return self._key(unique(*call.args, **call.kwargs) if callable(unique) else call.arguments)

    def _key(self, value: object) -> str:
        """Build a `unique_key` from `value`, prefixed with the task's name to avoid collisions."""
        if isinstance(value, str) and _READABLE_KEY.fullmatch(value):
            return f"{self.name}:{value}"
        digest, opaque = values.fingerprint(value)
        if opaque or value is None:  # different calls would share the key
            kind = type(opaque[0] if opaque else value).__name__
            raise InvalidValue(f"{kind} cannot be part of a unique key").inside("unique")
        return f"{self.name}#{digest}"

    def _refuse_in_task(self) -> None:
        refuse_in_task(
            f"use context.enqueue({self.name}, ...), or context.call to wait for the result: "
            f"{self.name}.enqueue() in a task would add the task again on every replay"
        )

    def _send(self, specs: list[dict[str, Any]]) -> list[Handle[R]]:
        self._refuse_in_task()
        signature = self._app._signature(self._declaration)
        signature.publish(is_worker=False)
        signature.publish_in(self._fields["queue"])
        task_ids: list[str] = []
        for batch in options.batches(specs):
            try:
                task_ids += self._enqueue(batch)
            except NotFound:
                self._app._store_setup().create_queue(batch[0]["queue"])
                task_ids += self._enqueue(batch)
        return [self.handle(task_id) for task_id in task_ids]

    def _create_queue(self, store: Tessera) -> None:
        self._app._store_setup(store).create_queue(self._fields["queue"])

    def _enqueue(self, batch: list[dict[str, Any]]) -> list[str]:
        store = self._app.store
        return [store.enqueue(batch[0])] if len(batch) == 1 else store.enqueue_batch(batch)
