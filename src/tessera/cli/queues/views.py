"""Views of queues, tasks, leases and the log."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

import msgspec

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Shown, Text
from tessera.cli.queues import limit_views as show_limits
from tessera.cli.tasks import batch_views as show_batches
from tessera.core.names import LITE
from tessera.core.safe_text import visible

STATES: Final = ", ".join(models.QueueCounts.__struct_fields__)


def _queue(answer: models.QueueConfig) -> Shown:
    return _queues(models.Queues([answer], next=None))


def _backlog(answer: models.Backlog) -> Shown:
    row = (answer.queue, answer.ready, answer.leased, answer.waiting, answer.parked, answer.held_back)
    return text_layout.table("queue, ready, leased, waiting, parked, held back", [row], none="")


def _queues(answer: models.Queues) -> Shown:
    rows = (
        (
            q.name,
            "paused" if q.paused else "open",
            f"{q.heartbeat_seconds} s",
            q.miss_limit,
            f"{q.lease_seconds} s",
            q.max_attempts,
            f"{q.backoff_base_seconds} to {q.backoff_cap_seconds} s",
            q.weight,
        )
        for q in answer.queues
    )
    columns = "queue, state, heartbeat, misses, lease, attempts, backoff, weight"
    return text_layout.table(columns, rows, none="Nothing here. Make a queue: tessera queues define NAME")


def _enqueued(answer: models.Enqueued) -> Shown:
    return Text(answer.task_id)


def _children(answer: models.Children) -> Shown:
    return Text("\n".join(answer.children))


def _tasks(answer: models.Tasks) -> Shown:
    rows = (
        (
            t.task_id,
            t.queue,
            t.kind,
            t.state,
            t.wait_reason,
            t.priority,
            t.attempts,
            t.failures,
            t.worker,
            text_layout.moment(t.updated_at),
        )
        for t in answer.tasks
    )
    columns = "task, queue, kind, state, waits for, priority, attempts, failures, worker, updated"
    return text_layout.table(columns, rows, none="No such tasks.")


def _task(answer: models.TaskView) -> Shown:
    facts = {
        "queue": _place(answer),
        "tried": text_layout.counted(attempt=answer.attempts, failure=answer.failures, park=answer.parks),
        **_why(answer),
        "parent": answer.parent_id,
        "children": "\n".join(answer.children),
        "depends on": "\n".join(answer.depends_on),
        "requeued from": answer.requeued_from,
        "last error": answer.last_error,
        "created": answer.created_at,
        "updated": answer.updated_at,
        "brief": text_layout.pretty(answer.brief),
        "next": "\n".join(_next_steps(answer)),
    }
    return text_layout.Facts(f"{answer.task_id}: {answer.state}", facts, answer.state)


def _why(task: models.TaskView) -> dict[str, str | None]:
    """What a task waits for, or who holds it."""
    waits = {
        "children": f"{task.pending_children} of its children to end",
        "dependencies": f"{task.pending_deps} of its dependencies to end",
        "input": f"input since park {task.parks}: {task.park_reason}",
    }
    held = f"{task.worker}, token {task.fencing_token}, until {task.expires_at}"
    return {
        "waits for": waits.get(task.wait_reason or ""),
        "comes back": task.resume_at,
        "not before": task.not_before,
        "lease": held if task.worker else None,
        "cancelled": task.cancel_reason,
    }


def _next_steps(task: models.TaskView) -> list[str]:
    """The commands that lead on from here."""
    name = task.task_id
    if task.wait_reason == "input":
        return [f"tessera resume {name} INPUT --park {task.parks}", f"tessera cancel {name} REASON"]
    claim = f"tessera claim {task.queue} --worker NAME"
    if task.kind == LITE:
        claim = f"tessera lite claim-next {task.queue} --agent AGENT --idempotency-key KEY"
    steps = {
        "ready": [claim, f"tessera cancel {name} REASON"],
        "leased": [f"tessera tasks wait {name}", f"tessera cancel {name} REASON"],
        "waiting": [f"tessera tasks wait {name}", f"tessera cancel {name} REASON"],
        "done": [f"tessera tasks results {name}"],
        "dead": [f"tessera tasks results {name}", f"tessera requeue {name}"],
    }
    return steps.get(task.state, [])


def _lease(answer: models.Lease) -> Shown:
    handle = f"{answer.task_id} {answer.fencing_token}"
    facts = {
        "queue": _place(answer),
        "worker": f"{answer.worker}, token {answer.fencing_token}, attempt {answer.attempts}",
        "lapses": f"{answer.expires_at} without a heartbeat every {answer.heartbeat_seconds} s; "
        f"{answer.hard_expires_at} at the latest",
        "parent": answer.parent_id,
        "children": _outcomes(answer.children),
        "dependencies": _outcomes(answer.dependencies),
        "inputs": "\n".join(f"park {i.park}: {text_layout.short(i.input)}" for i in answer.inputs),
        **_handed_over(answer),
        "brief": text_layout.pretty(answer.brief),
        "next": f"tessera heartbeat {handle}\ntessera submit {handle} OUTPUT\n"
        f"tessera submit {handle} --failed --error TEXT",
    }
    return text_layout.Facts(f"{answer.task_id}: leased", facts, "leased")


def _handed_over(lease: models.Lease) -> dict[str, str | None]:
    """What others pass on, if that was asked for."""
    if not isinstance(lease.handover, models.Handover):
        return {}
    from tessera.cli.handover.views import facts

    return facts(lease.handover)


def _lease_text(answer: models.LeaseText) -> Shown:
    return Text(visible(answer.text))


def _empty(answer: models.Empty) -> Shown:
    return Text(f"Nothing is ready. Ask again in {answer.retry_after_seconds} s.")


def _receipt(answer: models.Receipt) -> Shown:
    facts = {
        "outcome": "ok" if answer.ok else "failed",
        "task is now": answer.state,
        "token": str(answer.fencing_token),
        "key": answer.idempotency_key,
        "submitted": answer.submitted_at,
        "replayed": "yes: this is the first receipt, nothing was stored" if answer.replayed else None,
        "sha256": answer.sha256,
    }
    return text_layout.Facts(f"Receipt for {answer.task_id}", facts, answer.state)


def _results(answer: models.Results) -> Shown:
    if not answer.results:
        return Text("Nothing was submitted yet.")
    return Group(*map(_result, answer.results))


def _result(answer: models.Result) -> Shown:
    facts = {
        "by": f"{answer.worker}, token {answer.fencing_token}, {text_layout.moment(answer.submitted_at)}",
        "error": answer.error,
        "output": None if answer.output is None and not answer.ok else text_layout.pretty(answer.output),
    }
    outcome = "ok" if answer.ok else "failed"
    return text_layout.Facts(f"{answer.result_id}: {outcome}", facts, "done" if answer.ok else "dead")


def _reaped(answer: models.Reaped) -> Shown:
    return Text(f"{answer.reaped} settled.")


def _counts(answer: models.Counts) -> Shown:
    recount = answer.recount if isinstance(answer.recount, dict) else {}
    rows: list[tuple[object, ...]] = []
    for name in sorted({*answer.queues, *recount}):
        kept = answer.queues.get(name, models.QueueCounts())
        rows.append((name, *msgspec.structs.astuple(kept)))
        if name in recount and recount[name] != kept:
            rows.append((f"{name} (recounted)", *msgspec.structs.astuple(recount[name])))
    table = text_layout.table(f"queue, {STATES}", rows, none="No queues yet.")
    if not isinstance(answer.agree, bool):
        return table
    return Group(table, _verdict(answer.agree, "The recount agrees.", "The recount DISAGREES."))


def _health(answer: models.Health) -> Shown:
    rows = (
        (
            name,
            queue.ready,
            queue.leased,
            queue.waiting,
            queue.done,
            queue.dead,
            queue.cancelled,
            text_layout.seconds(queue.oldest_ready_age_seconds),
            queue.expired_leases,
        )
        for name, queue in sorted(answer.queues.items())
    )
    verdict = _verdict(answer.db_ok, "The store answers.", "The database is NOT well.")
    facts = Text(f"version {answer.version}, {answer.time}, last reaped {answer.reaper_last_run or 'never'}")
    table = text_layout.table(f"queue, {STATES}, oldest ready, expired leases", rows, none="No queues yet.")
    return Group(verdict, facts, table)


def _events(answer: models.Events) -> Shown:
    rows = (
        (
            e.seq,
            text_layout.moment(e.at),
            e.type,
            e.queue,
            e.task_id,
            e.worker,
            e.fencing_token,
            e.key_id,
            text_layout.short_or_none(e.data),
        )
        for e in answer.events
    )
    columns = "seq, at, type, queue, task, worker, token, key, data"
    return text_layout.table(columns, rows, none="Nothing has happened since.")


def _event(answer: models.Event) -> Shown:
    token = "" if answer.fencing_token is None else f"token {answer.fencing_token}"
    words = (
        answer.seq,
        answer.at,
        answer.type,
        answer.queue,
        answer.task_id,
        answer.worker,
        token,
        answer.key_id,
        text_layout.short_or_none(answer.data),
    )
    return Text("  ".join(visible(str(word)) for word in words if word))


def _verdict(good: bool, yes: str, no: str) -> Text:
    return Text(yes, "green") if good else Text(no, "bold red")


def _place(task: models.TaskView | models.Lease) -> str:
    return f"{task.queue}, kind {task.kind}, effect {task.effect_class}, priority {task.priority}"


def _outcomes(outcomes: Iterable[models.Outcome]) -> str:
    return "\n".join(f"{o.task_id} {o.state}: {text_layout.short(o.output)}" for o in outcomes)


VIEWS: Final[Mapping[type[Any], Callable[[Any], Shown]]] = {
    **show_batches.VIEWS,
    **show_limits.VIEWS,
    models.LeaseText: _lease_text,
    models.QueueConfig: _queue,
    models.Backlog: _backlog,
    models.Queues: _queues,
    models.Enqueued: _enqueued,
    models.Children: _children,
    models.Tasks: _tasks,
    models.TaskView: _task,
    models.Lease: _lease,
    models.Empty: _empty,
    models.Receipt: _receipt,
    models.Results: _results,
    models.Reaped: _reaped,
    models.Counts: _counts,
    models.Health: _health,
    models.Events: _events,
    models.Event: _event,
}
