"""Compare a store's contents with the model, through the public interface only."""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Callable, Iterable
from itertools import pairwise
from typing import Any

import msgspec

from tessera import Tessera
from tessera.core.errors import TesseraError
from tests.support.streams import events_of
from tests.system.model.event_rules import TRANSITIONS
from tests.system.model.expect import Fields, expect, require
from tests.system.model.spec import Model
from tests.system.model.spec.applications import stream_view
from tests.system.model.spec.entities import KINDS, SECOND, STATES, Event, sha256, wire_time
from tests.system.model.spec.handover import handover_view, instructions_view, note_view, question_view
from tests.system.model.spec.jobs import job_view
from tests.system.model.spec.lineage import open_failures
from tests.system.model.spec.schedules import schedule_view
from tests.system.model.spec.steps import MODEL
from tests.system.model.spec.views import task_view

PAGE = 1_000
# occurs in every brief, input, output, error and reason, and must not reach the event log
PRIVATE = "private"


def plain(value: Any) -> Any:
    """Convert a result to JSON values."""
    return msgspec.to_builtins(value, enc_hook=TesseraError.problem)


def compare_tasks(model: Model, read_again: Callable[[str], dict[str, Any]] | None) -> None:
    """Compare all tasks. If the observed ones may be outdated, `read_again` fetches those that differ."""
    expect("task ids", list(model.observed.tasks), list(model.tasks))
    for task_id, task in model.tasks.items():
        actual = model.observed.tasks[task_id]
        expected = task_view(task, model.now)
        if list(map(actual.get, expected)) == list(expected.values()):
            continue
        if read_again:
            actual = read_again(task_id)
        expect("task", actual, expected, task_id)


def compare_counts(model: Model, counts: dict[str, Any]) -> None:
    expected = {queue: dict.fromkeys(STATES, 0) for queue in model.queues}
    for task in model.tasks.values():
        expected[task.queue][task.state] += 1
    expect("counts", counts, Fields(queues=expected, recount=expected))


def compare_events(model: Model) -> None:
    """Compare the events of one step, per task."""
    logged: dict[str, list[Event]] = defaultdict(list)
    for event in model.observed.events:
        require(PRIVATE not in str(event["data"]), "events contain no user text", event)
        if event["type"] in TRANSITIONS:
            token = event["fencing_token"] if event["worker"] else None
            logged[event["task_id"]].append(Event(event["type"], event["worker"], token))
    for task_id in sorted({*logged, *model.events}):
        expect("events", _essential(logged[task_id]), _essential(model.events[task_id]), task_id)
    queue_events = [
        (entry["type"], entry["queue"]) for entry in model.observed.events if "queue_" in entry["type"]
    ]
    expect("queue events", queue_events, model.queue_events)


def _essential(events: list[Event]) -> list[Event]:
    """Omit an unblocking that the same step cancels: it depends on the order of simultaneous deadlines."""
    return [
        event
        for event, following in pairwise([*events, None])
        if not (event.type in ("parent_ready", "dependencies_met") and following == ("cancelled", None, None))
    ]


def compare_everything(model: Model, store: Tessera) -> None:
    """Compare what is too expensive to read after every step."""
    expect("queues", plain(store.queues()), [{"name": n, **model.queues[n]} for n in sorted(model.queues)])
    for queue in model.queues:
        expected = instructions_view(model, queue, [None, *KINDS], on_lease=False)
        expect("instructions", plain(store.instructions(queue)), expected, queue)
    expect("notes", plain(store.notes(limit=PAGE).notes), [note_view(note) for note in model.notes])
    questions = plain(store.questions(limit=PAGE).questions)
    expect("questions", questions, [question_view(question) for question in model.questions])
    expect("jobs", plain(store.jobs(limit=PAGE).jobs), [job_view(model, job) for job in model.jobs])
    schedules = [schedule_view(name, model.schedules[name]) for name in sorted(model.schedules)]
    expect("schedules", plain(store.schedules()), schedules)
    expect("records", read_versions(store, model.records), model.versions())
    compare_workflows(model, store)
    _compare_results(model, store)
    _compare_steps(model, store)
    _compare_streams_and_budgets(model, store)
    _compare_tombstones(model, store)
    _compare_health(model, store)
    for task_id, task in model.removed.items():
        kept = [receipt.sha256 for receipt in store.removed_task(task_id).receipts if receipt.sha256]
        expect("receipts of a removed task", kept, [result.sha256 for result in task.results], task_id)
    findings = store.verify().findings
    damaged = {f"task {task.task_id}" for task in model.tasks.values() if task.damaged}
    require(
        {finding.thing for finding in findings} == damaged,
        "verify finds exactly the damaged briefs",
        findings,
    )


def _compare_results(model: Model, store: Tessera) -> None:
    for task_id, task in model.tasks.items():
        if task.attempts:
            expected = [
                Fields(idempotency_key=result.key, sha256=result.sha256, worker=result.worker, ok=result.ok)
                if result.emptied
                else Fields(
                    idempotency_key=result.key, sha256=result.sha256, output=result.output, error=result.error
                )
                for result in task.results
            ]
            expect("results", plain(store.results(task_id)), expected, task_id)


def _compare_steps(model: Model, store: Tessera) -> None:
    for task_id, task in model.tasks.items():
        if task.attempts or task.requeued_from:
            steps = plain(store.steps(task_id, limit=PAGE).steps)
            expected = list(task.steps.values())
            expect("steps", steps, [Fields(step) for step in expected], task_id)
            texts = [json.dumps([step["output"] for step in each]) for each in (steps, expected)]
            expect("outputs of steps are verbatim", *texts, task_id)
        for digest, data in task.step_blobs.items():
            expect("step blob", store.step_blob(task_id, digest), data, task_id)
    charged = sum(cost.cost_usd for cost in store.costs().models if cost.name == MODEL)
    expect("every step is charged once", charged, model.step_costs)


def _compare_streams_and_budgets(model: Model, store: Tessera) -> None:
    for task_id, task in model.tasks.items():
        if any(member.stream_key for member in model.lineage(task)):
            events = [(event.type, event.step, event.data) for event in events_of(store, task_id)]
            expect("stream", events, stream_view(model, task), task_id)
        if budget := task.budget:
            question_id = budget.question and budget.question.question_id
            expected = Fields(usd=budget.allowed, spent_usd=budget.spent, question_id=question_id)
            expect("budget", plain(store.workflow_cost(task_id).budget), expected, task_id)


def compare_workflows(model: Model, store: Tessera) -> None:
    """Compare what the removal of other tasks must not change: handovers, lineages and open failures."""
    for task_id, task in model.tasks.items():
        current = model.current(task)
        if task is not current:
            expect("follow", store.task(task_id, follow=True).task_id, current.task_id, task_id)
        elif task.state != "done":
            expect("handover", plain(store.handover(task_id)), handover_view(model, task), task_id)
    expected = [task.task_id for task in open_failures(model)]
    found = store.find_tasks(state="dead", unresolved=True, sort="oldest", limit=PAGE).tasks
    expect("unresolved failures", [task.task_id for task in found], expected)
    expect("grouped failures", sum(group.count for group in store.failures()), len(expected))


def _compare_tombstones(model: Model, store: Tessera) -> None:
    tombstones = {
        record.key: record.value for record in store.list_records("negative.knowledge", limit=PAGE).records
    }
    dead = [task for task in model.tasks.values() if task.state == "dead"]
    expect("tombstones", sorted(tombstones), sorted(task.task_id for task in dead))
    for task in dead:
        tombstone = Fields(
            queue=task.queue,
            kind=task.kind,
            brief_sha256=sha256(task.brief),
            failures=task.failures,
            last_error=task.last_error,
            dead_at=wire_time(task.ended_at),
        )
        expect("tombstone", tombstones[task.task_id], tombstone, task.task_id)


def read_versions(store: Tessera, names: Iterable[tuple[str, str]]) -> dict[tuple[str, str, int], Any]:
    """Return the value of every stored version of some records."""
    return {
        (*name, record.version): record.value
        for name in names
        for record in store.record_history(*name, limit=PAGE).versions
    }


def _compare_health(model: Model, store: Tessera) -> None:
    health = store.health()
    expect("reaper's last run", health.reaper_last_run, wire_time(model.reaped_at))
    for name, queue in health.queues.items():
        tasks = model.tasks_in(name)
        expired = sum(task.lease.expires_at <= model.now for task in tasks if task.lease)
        expect("expired leases", queue.expired_leases, expired, name)
        since = [t.claimable_at for t in tasks if t.state == "ready" and (t.not_before or 0) <= model.now]
        limited = (
            model.limits or model.pauses or any(task.uses or task.alone for task in tasks if not task.ended)
        )
        if None not in since and not limited:
            oldest = (model.now - min(since)) / SECOND if since else None
            expect("age of the oldest ready task", queue.oldest_ready_age_seconds, oldest, name)
