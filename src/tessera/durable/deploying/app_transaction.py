"""Enqueue tasks in the application's own database transaction.

The tasks are inserted into the store's *inbox* table on the application's connection, and are delivered to
their queue after the commit. The checks that the store would make are made here, against *facts*: a snapshot
of the queue, the API key and any task with the same id.

The logic is an `Exchange`, a generator that yields statements and receives their results, so that it serves
both synchronous and asynchronous connections.

Why: docs/decisions/postgres.md#applications-enqueue-through-an-inbox
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, cast

import msgspec
from msgspec.structs import replace

from tessera.access.grants import OWNER, Caller
from tessera.api.operations import OPERATIONS
from tessera.core.canonical_json import encode_with_models
from tessera.core.errors import Unauthorized
from tessera.core.names import APP_SIGNATURES
from tessera.core.text import label_text
from tessera.durable import options
from tessera.durable.base_app import BaseApp
from tessera.durable.declaration import Declaration
from tessera.durable.deploying.signatures import Signature, Version, is_listed, version_of
from tessera.durable.deploying.store_setup import new_queue
from tessera.opening import LocalTransport, decode_operation
from tessera.queue.inbox import entries
from tessera.queue.inbox.delivery import Prerequisites
from tessera.queue.inbox.entries import ExistingTask, Lookup, StoreSnapshot, read_snapshot
from tessera.queue.models import TaskBatch, TaskSpec
from tessera.queue.state.removed_tasks import packed
from tessera.storage.app_connections import Exchange, Visibility, is_async


class AppTransaction:
    """One call's tasks, which share their queue, kind and dependencies. Only a lone task can have an id."""

    def __init__(
        self, app: BaseApp, task: Declaration, specs: list[dict[str, Any]], require_same: Callable[..., None]
    ) -> None:
        """`require_same` gets a spec, and the kind, labels and inputs of the task that has its id."""
        self._app = app
        self._connection = app._connection
        self._inbox = app._connection.inbox
        self._task = task
        self._specs = specs
        self._require_same = require_same
        self._task_ids: list[str] = []

    def enqueue(self, connection: Any) -> list[str]:
        """Add the tasks on a synchronous connection, and return their ids."""
        if is_async(connection):
            raise TypeError("connection: it is asynchronous, so use enqueue_async or enqueue_many_async")
        exchange = self._exchange()
        reply = None
        while (request := _advance(exchange, reply)) is not None:
            reply = self._inbox.run(connection, request)
        return self._task_ids

    async def enqueue_async(self, connection: Any) -> list[str]:
        """Add the tasks on an asynchronous connection. The work between its statements runs in a thread."""
        if not is_async(connection):
            raise TypeError("connection: it is synchronous, so call enqueue or enqueue_many in its thread")
        exchange = self._exchange()
        reply = None
        while (request := await asyncio.to_thread(_advance, exchange, reply)) is not None:
            reply = await self._inbox.run_async(connection, request)
        return self._task_ids

    def _exchange(self) -> Exchange[None]:
        """Check the tasks and insert them into the inbox, collecting their ids in `_task_ids`."""
        batches = [_validated(batch) for batch in options.batches(self._specs)]
        if not batches:
            return
        first = batches[0][0]
        lookup = self._wanted(first)
        visibility = yield from self._inbox.locate(lambda: self._transport().engine)
        facts = yield from self._facts(lookup, visibility)
        caller = self._caller(facts) if lookup.key_sha256 else OWNER
        OPERATIONS["enqueue_batch"].authorize(caller)
        columns = self._set_up(facts, visibility, caller, first)
        entries.authorize(facts, caller, first)
        if existing := entries.existing(facts, first):
            self._compare(existing)
            self._task_ids.append(str(first.task_id))
            return
        runtime = self._connection.runtime
        for batch in batches:
            rows = [replace(entries.entry(facts, runtime, caller, spec), **columns) for spec in batch]
            yield from self._inbox.insert(rows, first.queue)
            self._task_ids += [row.task_id for row in rows]

    def _compare(self, task: ExistingTask) -> None:
        """Raise `IdempotencyConflict` if the task that has the requested id is a different call."""
        if task.kind is not None:
            texts = filter(None, (task.brief or "null", task.original_brief))
            briefs = map(msgspec.json.decode, texts)
            self._require_same(self._specs[0], task.kind, label_text.decode(task.labels), briefs)

    def _wanted(self, spec: TaskSpec) -> Lookup:
        """Return which facts must be read to enqueue a task."""
        packed_ids = {
            task_id: packed(task_id).hex() for task_id in (spec.task_id, *spec.dependency_ids) if task_id
        }
        signatures = APP_SIGNATURES, self._task.schedule_name
        return Lookup(spec.queue, spec.task_id, packed_ids, self._connection.key_sha256, signatures)

    def _facts(self, lookup: Lookup, visibility: Visibility) -> Exchange[StoreSnapshot]:
        """Read the facts on the application's connection, and ask the store for those that it cannot see."""
        if not visibility.may_read:
            return self._ask_store(lookup) if lookup.packed_ids or lookup.key_sha256 else StoreSnapshot()
        facts = msgspec.json.decode((yield from self._inbox.facts(lookup)), type=StoreSnapshot)
        seems_new = lookup.task_id and lookup.task_id not in facts.tasks and not facts.undelivered
        if seems_new and not visibility.is_current:
            current = self._connection.side_calls.attempt(lambda: self._ask_store(lookup))
            facts = replace(current or facts, signatures=facts.signatures)
        runtime = self._connection.runtime
        return replace(facts, now=runtime.now_us()) if runtime.scripted else facts

    def _caller(self, facts: StoreSnapshot) -> Caller:
        try:
            return entries.authenticate(facts)
        except Unauthorized:  # the key may be newer than the snapshot, or its file may have been rotated
            caller = self._connection.side_calls.attempt(lambda: self._transport().caller())
            if caller is None:
                raise
            return caller

    def _set_up(
        self, facts: StoreSnapshot, visibility: Visibility, caller: Caller, spec: TaskSpec
    ) -> dict[str, Any]:
        """Create the queue, and publish the version of the function's parameters.

        Return extra columns for the inbox rows. Their `problem` lists what delivery must still set up.
        """
        prepared = self._connection.prepared
        target = self._task, spec.queue
        if facts.queue and (target in prepared or is_listed(self._version(), facts.signatures)):
            prepared.add(target)
            return {}

        def prepare() -> bool:
            store = self._connection.store
            Signature(self._task, store, self._connection.runtime).publish(is_worker=False)
            self._app._store_setup(store).create_queue(spec.queue)
            entries.authorize(self._ask_store(self._wanted(spec)), caller, spec)
            prepared.add(target)
            return True

        if facts.queue is None and not caller.admin:
            prepare()  # its error shows the command for an admin
        queue = new_queue(spec.queue, self._app._settings) if caller.admin else None
        if target in prepared and not visibility.may_read:  # the queue may have been removed since then
            return {"problem": Prerequisites(queue).as_problem()}
        if self._connection.side_calls.attempt(prepare):
            return {}
        signatures = {self._task.schedule_name: msgspec.to_builtins(self._version())}
        return {"action": None, "problem": Prerequisites(queue, signatures).as_problem()}

    def _version(self) -> Version:
        return version_of(self._task, self._connection.runtime.now_us())

    def _ask_store(self, lookup: Lookup) -> StoreSnapshot:
        return self._transport().engine.read(read_snapshot, lookup)

    def _transport(self) -> LocalTransport:
        return cast(LocalTransport, self._connection.store.door)


def _validated(batch: list[dict[str, Any]]) -> list[TaskSpec]:
    _, request = decode_operation("enqueue_batch", encode_with_models({"tasks": batch}))
    assert isinstance(request, TaskBatch)
    entries.validate(request.tasks)
    return request.tasks


def _advance(exchange: Exchange[None], reply: object) -> object:
    """Return an exchange's next request, or None at its end."""
    try:
        return exchange.send(reply)
    except StopIteration:
        return None
