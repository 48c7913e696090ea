"""What a verb or a look is about to read, as far as its request tells: all of it is asked for in one round
trip. A wrong guess costs a read that nobody uses.

Why: docs/decisions/d1.md#what-a-verb-will-read-is-guessed
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.errors import TesseraError
from tessera.core.models import Model
from tessera.core.names import EFFECT_RANK
from tessera.queue import removed_tasks, similar_claims
from tessera.queue.models import Claim, Submit, SubmitBatch, TaskBatch, TaskSpec
from tessera.queue.rows import QueueRow
from tessera.storage.d1.database import Database
from tessera.storage.d1.reads import Of
from tessera.storage.d1.statements import Read
from tessera.storage.port import Verb
from tessera.storage.verb_jobs import Job, grouped

# What some verbs read of the task that they name, by which of its columns; in brackets if by a list of them.
_SHOWN: Final = (("brief_of", "serial"), ("id_of", "parent"))
_VIEWED: Final = (*_SHOWN, ("dependency_ids", "serial"), ("child_ids", "serial"))
_OF_TASK: Final[Mapping[str, Sequence[tuple[str, str]]]] = {
    "heartbeat": _SHOWN, "task": _VIEWED, "results": (("results_of", "serial"),),
    "park": (*_SHOWN, ("jobs_running", "[serial]")), "release": (*_SHOWN, ("jobs_running", "[serial]")),
    "split": (
        ("traceparent_of", "task_id"), ("unfinished_under_root", "serial"), ("lane_of", "queue kind effect"),
    ),
    "resume": (*_SHOWN, ("schema_of_park", "serial parks"), ("question_of_park", "serial parks")),
    "cancel": (
        *_SHOWN, ("unfinished_under", "serial"), ("awaiting", "[serial]"), ("jobs_running", "[serial]"),
    ),
}  # fmt: skip


def of_jobs(database: Database, jobs: list[Job]) -> Iterator[Read]:
    """The reads of some verbs."""
    for _, together in grouped(jobs):
        yield from of_verb(database, together[0].verb, [job.args for job in together])


def of_verb(database: Database, verb: Verb, requests: Sequence[tuple[Any, ...]]) -> Iterator[Read]:
    """The reads of one verb, or look, for some callers."""
    asks = [args for args in requests if len(args) == 2 and isinstance(args[0], Caller)]
    if not asks:
        return
    for key_id in {caller.key_id for caller, _ in asks} - {None}:
        yield Read("key_standing", (key_id,))
    _, ask = asks[0]
    if getattr(verb, "__name__", "") == "reap":
        yield from (Read("catch_up_from", ()), Read("retention_terms", ()))
    if isinstance(ask, Submit | SubmitBatch):
        yield from _submits(database, [one for _, one in asks])
    elif isinstance(ask, Claim):
        yield from _claims(database, asks)
    elif isinstance(ask, TaskSpec | TaskBatch):
        yield from _enqueues([one for _, one in asks])
    else:
        for _, one in asks:
            yield from _named(one, _OF_TASK.get(getattr(verb, "__name__", ""), ()))


def _named(ask: Model, more: Sequence[tuple[str, str]]) -> Iterator[Read]:
    """What most verbs begin with: the queue, the blob or the task that they name, and more of that task."""
    queue, task_id = getattr(ask, "queue", None), getattr(ask, "task_id", None)
    sha256 = getattr(ask, "sha256", None)
    if isinstance(sha256, str):
        yield Read("blob_named", (sha256,))
    if isinstance(queue, str):
        yield Read("queue_named", (queue,))
    if isinstance(task_id, str):
        task = Read("task_named", (task_id,))
        yield task
        yield Read("queue_numbered", (Of(task, "queue"),))
        for name, columns in more:
            given = [Of(task, one.strip("[]"), as_list=one.startswith("[")) for one in columns.split()]
            yield Read(name, tuple(given))


def _enqueues(asks: Sequence[Any]) -> Iterator[Read]:
    """The settings of each queue, and the place of each kind and effect class in it."""
    specs: list[TaskSpec] = [
        one for ask in asks for one in (ask.tasks if isinstance(ask, TaskBatch) else [ask])
    ]
    for queue, kind, effect in {(one.queue, one.kind, one.effect_class) for one in specs}:
        named = Read("queue_named", (queue,))
        yield named
        yield Read("lane_of", (Of(named, "queue"), kind, EFFECT_RANK[effect]))
    for ask in asks:
        tasks = ask.tasks if isinstance(ask, TaskBatch) else [ask]
        if wanted := sorted(
            {one for task in tasks for one in (task.task_id, *task.depends_on) if one is not None}
        ):
            yield Read("tasks_named", (json_text(wanted),))
            yield Read("removal_has_begun", ())


def _submits(database: Database, asks: Sequence[Any]) -> Iterator[Read]:
    submits: list[Submit] = [
        one for ask in asks for one in (ask.submits if isinstance(ask, SubmitBatch) else [ask])
    ]
    keys = [submit.idempotency_key for submit in submits if submit.idempotency_key is not None]
    if len(keys) == 1:
        yield Read("result_keyed", (keys[0],))
    elif keys:
        yield Read("results_keyed", (json_text(keys),))
    if keys:
        yield Read("removal_has_begun", ())
        begun = database.recall("removal_has_begun")
        if begun is not None and begun.value:
            yield Read("removed_tasks_keyed", (removed_tasks.asked_for(keys),))
    if len(submits) == 1:
        task = Read("task_named", (submits[0].task_id,))
        held_back = Read("awaiting", (Of(task, "serial", as_list=True),))
        yield from (task, Read("queue_numbered", (Of(task, "queue"),)), held_back)
        yield Read("task_numbered", (Of(held_back, "serial"),))
    else:
        tasks = Read("each_task_named", (json_text([submit.task_id for submit in submits]),))
        yield from (tasks, Read("queue_numbered", (Of(tasks, "queue"),)))


def _claims(database: Database, asks: Sequence[tuple[Caller, Claim]]) -> Iterator[Read]:
    """The settings of the queue, and its first tasks with all that their leases will show. The queue's number
    is known from the claim before.
    """
    caller, ask = asks[0]
    names = dict.fromkeys(
        name for _, one in asks for name in (one.queue, *(one.queues or ())) if name is not None
    )
    for name in names:
        yield Read("queue_named", (name,))
    queues: list[QueueRow] = [
        row for name in names if (row := database.recall("queue_named", name=name)) is not None
    ]
    numbers = {queue.name: queue.queue for queue in queues}
    for who, one in asks:
        if one.idempotency_key is not None:
            among = [
                numbers[name] for name in dict.fromkeys((one.queue, *(one.queues or ()))) if name in numbers
            ]
            yield Read(
                "tasks_claimed_under",
                _bound(
                    database,
                    "tasks_claimed_under",
                    claim_key=one.idempotency_key,
                    key_id=who.key_id,
                    queues=json_text(among),
                ),
            )
    try:
        kinds, effects = (None if one is None else json_text(one) for one in grants.may_claim(caller, ask))
    except TesseraError:
        return
    looks = similar_claims.looks(caller, ask)
    limit = sum(
        similar_claims.limit(other) for whose, other in asks if similar_claims.looks(whose, other) == looks
    )
    for queue in queues:
        yield Read("earliest_due", (queue.queue,))
        yield Read("slot_clock", (queue.queue,))
        if queue.limited:
            yield from _limited(database, queue.queue, kinds, effects)
            continue
        if kinds is None and effects is None:
            first = Read("next_ready", _bound(database, "next_ready", queue=queue.queue, limit=limit))
        else:
            matching = Read(
                "lanes_matching",
                _bound(database, "lanes_matching", queue=queue.queue, kinds=kinds, effects=effects),
            )
            yield matching
            lanes = Of(matching, "value")
            first = Read(
                "next_ready_in_lanes", _bound(database, "next_ready_in_lanes", lanes=lanes, limit=limit)
            )
        yield first
        if limit == 1:
            for name in ("children_of", "dependencies_of", "inputs_of"):
                yield Read(name, (Of(first, "serial"),))
            yield Read("id_of", (Of(first, "parent"),))


def _limited(database: Database, queue: int, kinds: str | None, effects: str | None) -> Iterator[Read]:
    """What a claim reads of a queue with limits before it looks closer."""
    matching = Read(
        "lanes_matching",
        _bound(database, "lanes_matching", queue=queue, kinds=kinds, effects=effects),
    )
    yield from (matching, Read("limits_of", (queue,)), Read("queue_states", (queue,)))
    yield Read("next_grouped", _bound(database, "next_grouped", queue=queue, lanes=Of(matching, "value")))


def _bound(database: Database, name: str, /, **params: object) -> tuple[object, ...]:
    return database.prepared[name].bind(params)
