"""Predict which queries a queue operation will run, so that they can be sent in one round trip.

The remote storage engines, PostgreSQL and Cloudflare D1, read the `Hints` at the end. `calls` is a batch of
(caller, request) pairs for one operation. A `Read` names an SQL statement and its parameters, of which a
`ColumnOf` is taken from the result of another read. `planner.recall` returns a cached result, or None.

Why: docs/decisions/d1.md#reads-are-prefetched
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from tessera.access import grants
from tessera.core.canonical_json import json_text
from tessera.core.errors import TesseraError
from tessera.core.limits import PRIORITY_MAX
from tessera.core.names import EFFECT_RANK
from tessera.core.rows import Text
from tessera.core.task_addresses import ORIGIN, origin_of
from tessera.queue.claiming.candidates import addresses_of, claim_signature, tasks_wanted
from tessera.queue.limits import resources
from tessera.queue.limits.reservations import RESOURCE_LIMITS
from tessera.queue.limits.rows import GroupedRow
from tessera.queue.models import (
    Claim,
    ClaimBatch,
    HeartbeatBatch,
    Submit,
    SubmitAndClaim,
    SubmitBatch,
    TaskBatch,
    TaskSpec,
)
from tessera.queue.rows import BriefRow, QueueRow, ReadyRow
from tessera.queue.state import removed_tasks
from tessera.queue.submit_and_claim import BehindWaitingClaims, claim_of, without_claim
from tessera.storage.hints import Calls, ColumnOf, Hints, Planner, Read

# By operation, the statements that it runs for its task and the task columns that are their parameters.
# A column in brackets is passed as a JSON array.
_BASICS: Final = (("brief_of", "serial"), ("id_of", "parent"))
_JOBS: Final = ("jobs_running", "[serial]")
_TASK_READS: Final[Mapping[str, Sequence[tuple[str, str]]]] = {
    "heartbeat": _BASICS,
    "task": (*_BASICS, ("dependency_ids", "serial"), ("child_ids", "serial")),
    "results": (("results_of", "serial"),),
    "park": (*_BASICS, ("suspended_park", "serial"), _JOBS),
    "release": (*_BASICS, _JOBS),
    "split": (
        ("traceparent_of", "task_id"),
        ("unfinished_under_root", "serial"),
        ("lane_of", "queue kind effect"),
    ),
    "fan_out": (("traceparent_of", "task_id"), ("lane_of", "queue kind effect")),
    "resume": (
        *_BASICS,
        ("waits_of", "[serial]"),
        ("schema_of_park", "serial parks"),
        ("question_of_park", "serial parks"),
    ),
    "cancel": (
        *_BASICS,
        ("unfinished_under", "serial"),
        ("awaiting", "[serial]"),
        ("needing_cleanup", "[serial]"),
        _JOBS,
    ),
    "update_waits": (("listed_questions", "serial"), ("traceparent_of", "task_id"), _JOBS),
}


def _postgres_reads(planner: Planner, operation: str, calls: Calls) -> Iterator[Read]:
    _, request = calls[0]
    if isinstance(request, Submit | SubmitBatch | SubmitAndClaim):
        yield from _submit_reads(planner, calls)
        yield from _parent_reads(planner, calls)
        if claims := _chained_claims(calls):
            yield from _postgres_claim_reads(planner, claims, after_submits=True)
    elif isinstance(request, HeartbeatBatch):
        yield _tasks_read([entry.task_id for entry in request.heartbeats])
    elif isinstance(request, Claim):
        yield from _postgres_claim_reads(planner, calls)
    elif isinstance(request, TaskSpec | TaskBatch):
        specs = request.tasks if isinstance(request, TaskBatch) else [request]
        yield from (read for read in _enqueue_reads(specs) if read.name == "tasks_named")
    elif isinstance(getattr(request, "task_id", None), str):
        yield from (Read("task_named", (other.task_id,)) for _, other in calls)


def _d1_reads(planner: Planner, operation: str, calls: Calls) -> Iterator[Read]:
    _, first = calls[0]
    if isinstance(first, Submit | SubmitBatch | SubmitAndClaim):
        tasks, *key_reads = _submit_reads(planner, calls)
        yield from (*key_reads, tasks, Read("queue_numbered", (ColumnOf(tasks, "queue"),)))
        if key_reads:
            yield Read("removal_has_begun", ())
        if tasks.name == "task_named":
            waiters = Read("awaiting", (ColumnOf(tasks, "serial", as_list=True),))
            yield from (waiters, Read("task_numbered", (ColumnOf(waiters, "serial"),)))
        if claims := _chained_claims(calls):
            yield from _d1_claim_reads(planner, claims)
    elif isinstance(first, HeartbeatBatch):
        tasks = _tasks_read([entry.task_id for entry in first.heartbeats])
        yield from (tasks, Read("queue_numbered", (ColumnOf(tasks, "queue"),)))
    elif isinstance(first, Claim):
        yield from _d1_claim_reads(planner, calls)
    else:
        for _, request in calls:
            if isinstance(request, TaskSpec | TaskBatch):
                yield from _enqueue_reads(request.tasks if isinstance(request, TaskBatch) else [request])
            else:
                yield from _named_reads(operation, request)


def _named_reads(operation: str, request: object) -> Iterator[Read]:
    """Yield the queries that load the queue and the task that `request` refers to, if any."""
    queue = getattr(request, "queue", None)
    if isinstance(queue, str):
        yield Read("queue_named", (queue,))
    task_id = getattr(request, "task_id", None)
    if isinstance(task_id, str):
        task = Read("task_named", (task_id,))
        for name, columns in (("queue_numbered", "queue"), *_TASK_READS.get(operation, ())):
            values = (
                ColumnOf(task, column.strip("[]"), as_list=column[0] == "[") for column in columns.split()
            )
            yield from (task, Read(name, tuple(values)))
        if operation == "cancel":
            yield Read(
                "unfinished_parts", (json_text([origin_of(task_id)]), ORIGIN, ColumnOf(task, "serial"))
            )


def _enqueue_reads(specs: Sequence[TaskSpec]) -> Iterator[Read]:
    """Yield the queries to prefetch for an enqueue.

    Among other things, they look up each new task's queue and every task id in `specs`.
    """
    for name, kind, effect in {(spec.queue, spec.kind, spec.effect_class) for spec in specs}:
        queue = Read("queue_named", (name,))
        yield from (queue, Read("lane_of", (ColumnOf(queue, "queue"), kind, EFFECT_RANK[effect])))
    named = (id_ for spec in specs for id_ in (spec.task_id, *spec.dependency_ids))
    if ids := set(filter(None, named)):
        yield from (Read("tasks_named", (json_text(sorted(ids)),)), Read("removal_has_begun", ()))


def _submit_reads(planner: Planner, calls: Calls) -> Iterator[Read]:
    """Yield the queries to prefetch for `submit` requests: their tasks, then their idempotency keys."""
    submits: list[Submit] = [
        submit for _, request in calls for submit in getattr(request, "submits", [request])
    ]
    keys = [submit.idempotency_key for submit in submits if submit.idempotency_key is not None]
    yield _tasks_read([submit.task_id for submit in submits])
    if len(keys) == 1:
        yield Read("result_keyed", (keys[0],))
    elif keys:
        yield Read("results_keyed", (json_text(keys),))
    if keys and (begun := planner.recall("removal_has_begun")) is not None and begun.value:
        yield Read("removed_tasks_keyed", (removed_tasks.key_lookups(keys),))


def _parent_reads(planner: Planner, calls: Calls) -> Iterator[Read]:
    """Yield the queries about the parents of submitted tasks, whose siblings wait for the parent's lock."""
    submits = (submit for _, request in calls for submit in getattr(request, "submits", [request]))
    known = (planner.recall("task_named", task_id=submit.task_id) for submit in submits)
    if children := [task for task in known if task and task.parent]:
        serials = json_text([task.serial for task in children])
        parents = sorted({task.parent for task in children})
        yield from (Read("awaiting", (serials,)), Read("woken_by", (serials,)))
        yield Read("each_task_numbered", (json_text(parents),))
        yield from _parent_ids(children)


def _tasks_read(task_ids: list[str]) -> Read:
    """Return the query that loads tasks by id.

    It must equal the query that `tasks.tasks_by_id` runs later, or the prefetched rows go unused.
    """
    if len(task_ids) == 1:
        return Read("task_named", (task_ids[0],))
    return Read("each_task_named", (json_text(task_ids),))


def _chained_claims(calls: Calls) -> Calls:
    """Convert `submit_and_claim` requests to plain claim requests. Skip any that ask for no tasks."""
    return [
        (caller, claim_of(request))
        for caller, request in calls
        if isinstance(request, SubmitAndClaim) and request.limit
    ]


def _claim_filter(calls: Calls) -> tuple[str | None, str | None, int] | None:
    """Return `(kinds, effects, limit)`, the SQL parameters for prefetching claimable tasks.

    `calls` is a batch of claim requests, and the prefetch is tailored to the first one. `kinds` and `effects`
    are the task kinds and side effects that it accepts, as JSON arrays. `limit` is the total number of tasks
    wanted by all requests with the same API key and filters.

    Return None if the first request is not permitted.
    """
    try:
        kinds, effects = (
            None if names is None else json_text(names) for names in grants.may_claim(*calls[0])
        )
    except TesseraError:
        return None
    signature = claim_signature(*calls[0])
    similar = (request for caller, request in calls if claim_signature(caller, request) == signature)
    return kinds, effects, sum(map(tasks_wanted, similar))


def _queue_names(request: Claim) -> list[str]:
    return [name for name in dict.fromkeys((request.queue, *(request.queues or ()))) if name is not None]


def _postgres_claim_reads(planner: Planner, calls: Calls, *, after_submits: bool = False) -> Iterator[Read]:
    """Yield the queries to prefetch on PostgreSQL for the claim requests in `calls`.

    The prefetch covers one queue: the one in the first request. Nothing is yielded if that request names
    several queues, or if the queue's id is not cached yet.
    """
    names = _queue_names(calls[0][1])
    queue: QueueRow | None = planner.recall("queue_named", name=names[0]) if len(names) == 1 else None
    if queue is None or (queue.limited and after_submits):  # then the submits are written first
        return
    numbers = json_text([queue.queue])
    for caller, request in calls:
        key = request.idempotency_key
        if key is not None and _queue_names(request) == names:
            yield planner.read("tasks_claimed_under", claim_key=key, key_id=caller.key_id, queues=numbers)
    yield Read("earliest_due", (queue.queue,))
    if queue.paused or calls[0][1].addresses or (claim_filter := _claim_filter(calls)) is None:
        return
    kinds, effects, limit = claim_filter
    lanes = planner.recall("lanes_matching", queue=queue.queue, kinds=kinds, effects=effects)
    if kinds is None and effects is None:
        ungrouped = planner.read("next_ready", queue=queue.queue, limit=limit)
    elif lanes is None:
        return
    else:
        ungrouped = planner.read("next_ready_in_lanes", lanes=lanes.value, limit=limit)
    if not queue.limited:
        yield ungrouped
    elif lanes is None:
        return
    elif queue.limited == RESOURCE_LIMITS and limit == 1 and planner.recall("shared_rules") == Text("[]"):
        yield planner.read("next_grouped", queue=queue.queue, lanes=lanes.value)
    else:
        yield from (Read("hold_shared_rules", ()), Read("queue_states", (queue.queue,)), ungrouped)
        yield planner.read("next_groups", lanes=lanes.value, skip=None, limit=limit)
        for priority in (-PRIORITY_MAX - 1, 0):  # if the claim finds no task, or one of default priority
            yield planner.read("resources_with_more", queue=queue.queue, above=priority)


def _d1_claim_reads(planner: Planner, calls: Calls) -> Iterator[Read]:
    """Yield the queries to prefetch on Cloudflare D1 for the claim requests in `calls`.

    Each requested queue is looked up. The query for its next tasks needs the queue's id, so it is included
    only if that id is already cached.
    """
    queues: dict[str, QueueRow] = {}
    for caller, request in calls:
        names = _queue_names(request)
        for name in names:
            yield Read("queue_named", (name,))
            row = planner.recall("queue_named", name=name)
            if row is not None:
                queues[name] = row
        key = request.idempotency_key
        if key is not None:
            numbers = json_text([queues[name].queue for name in names if name in queues])
            yield planner.read("tasks_claimed_under", claim_key=key, key_id=caller.key_id, queues=numbers)
    claim_filter = _claim_filter(calls)
    if claim_filter is None:
        return
    kinds, effects, limit = claim_filter
    for row in queues.values():
        queue = row.queue
        yield from (Read("earliest_due", (queue,)), Read("slot_clock", (queue,)))
        matching = planner.read("lanes_matching", queue=queue, kinds=kinds, effects=effects)
        lanes = ColumnOf(matching, "value")
        if addresses := addresses_of(calls[0][1]):
            yield matching
            yield from _d1_address_reads(planner, queue, lanes, addresses, limit)
        elif row.limited:
            yield from (matching, Read("limits_of", (queue,)), Read("queue_states", (queue,)))
            yield Read("shared_rules", ())
            yield planner.read("next_grouped", queue=queue, lanes=lanes)
            continue
        if kinds is None and effects is None:
            candidates = planner.read("next_ready", queue=queue, limit=limit)
        else:
            yield matching
            candidates = planner.read("next_ready_in_lanes", lanes=lanes, limit=limit)
        yield candidates
        if limit == 1:
            for name in ("children_of", "dependencies_of", "inputs_of"):
                yield Read(name, (ColumnOf(candidates, "serial"),))
            yield Read("id_of", (ColumnOf(candidates, "parent"),))


def _d1_address_reads(
    planner: Planner, queue: int, lanes: ColumnOf, addresses: Sequence[str], limit: int
) -> Iterator[Read]:
    """Yield the further queries of a claim with addresses, which always checks the queue's limits."""
    yield from (Read("limits_of", (queue,)), Read("queue_states", (queue,)), Read("shared_rules", ()))
    yield planner.read("next_groups", lanes=lanes, skip=None, limit=limit)
    for key in map(resources.recipient_key, addresses):
        yield planner.read("next_ready_for", queue=queue, key=key, lanes=lanes, limit=limit)
    for priority in (-PRIORITY_MAX - 1, 0):
        yield planner.read("resources_with_more", queue=queue, above=priority)


def _briefs(rows: list[Any]) -> Iterator[tuple[Read, list[BriefRow]]]:
    """Yield `(query, result)` cache entries for the task inputs in `rows`, to save a round trip later.

    Rows do not include large inputs. If any row lacks its input, nothing is cached.
    """
    briefs = [
        BriefRow(row.serial, row.sha256, row.brief, row.traceparent, row.layout) for row in rows if row.sha256
    ]
    if all(brief.brief is not None for brief in briefs):
        yield Read("briefs_of", (json_text([row.serial for row in rows]),)), briefs
        for brief in briefs:
            yield Read("brief_of", (brief.serial,)), [brief]


def _parent_ids(rows: list[Any]) -> Iterator[Read]:
    return (Read("id_of", (row.parent,)) for row in rows if row.parent)


def _halved(claim: ClaimBatch) -> ClaimBatch | None:
    return replace(claim, limit=claim.limit // 2) if claim.limit > 1 else None


def _only_submits(request: SubmitAndClaim) -> SubmitAndClaim | None:
    return without_claim(request) if request.limit else None


_CHAINED: Final = (SubmitAndClaim, BehindWaitingClaims)
POSTGRES = Hints(
    prefetch=(_postgres_reads,),
    implied_reads={ReadyRow: _briefs, GroupedRow: _briefs},
    next_reads={ReadyRow: _parent_ids},
)
D1 = Hints(
    prefetch=(_d1_reads,),
    implied_reads={ReadyRow: _briefs},
    followed_by={"expired_in_queue": ("lapsed_in_queue", "due_in_queue")},
    shrink={ClaimBatch: _halved, **dict.fromkeys(_CHAINED, _only_submits)},
    after_conflict=dict.fromkeys(_CHAINED, without_claim),  # a contested claim must not fail the submits
)
