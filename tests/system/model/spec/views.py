"""The expected form of tasks, leases and receipts in results."""

from __future__ import annotations

from unittest.mock import ANY

from tests.system.model.expect import Fields, NotAfter
from tests.system.model.spec.entities import BUDGET, Result, Task, in_list_order, wire_time


def _common(task: Task) -> Fields:
    return Fields(
        task_id=task.task_id,
        queue=task.queue,
        kind=task.kind,
        effect_class=task.effect_class,
        priority=task.priority,
        brief=None if task.damaged else task.brief,
        parent_id=task.parent and task.parent.task_id,
        depth=task.depth,
        attempts=task.attempts,
        failures=task.failures,
        parks=task.parks,
        fencing_token=task.token,
        worker=task.lease and task.lease.worker,
        claimed_at=task.lease and wire_time(task.lease.claimed_at),
        expires_at=task.lease and wire_time(task.lease.expires_at),
    )


def task_view(task: Task, now: int) -> Fields:
    view = Fields(
        state=task.state,
        wait_reason=task.wait_reason,
        depends_on=[dependency.task_id for dependency in in_list_order(task.dependencies)],
        children=[child.task_id for child in task.children],
        requeued_from=task.requeued_from and task.requeued_from.task_id,
        created_at=wire_time(task.created_at),
        park_reason=task.park_reason if task.parked else None,
        resume_at=wire_time(task.resume_at),
        last_error=task.last_error,
        cancel_reason=ANY if task.dismissed else task.cancel_reason,
        **_common(task),
    )
    if not task.ended:
        delayed = task.not_before and task.not_before > now
        if delayed and task.awaited:
            view["wait_reason"] = "budget" if BUDGET in task.awaited else "messages"
        elif delayed and task.suspended_in == task.attempts:
            view["wait_reason"] = "timer"
        view.update(
            pending_children=task.pending_children,
            pending_deps=task.pending_deps,
            cancel_at=wire_time(task.cancel_at),
            not_before=wire_time(task.not_before) if delayed else NotAfter(wire_time(now)),
        )
    return view


def lease_view(task: Task, heartbeat_seconds: int, *, with_inputs: bool) -> Fields:
    assert task.lease is not None
    view = Fields(
        _common(task),
        hard_expires_at=wire_time(task.lease.hard_expires_at),
        heartbeat_seconds=heartbeat_seconds,
        children=[],
        dependencies=[],
        inputs=[],
    )
    if with_inputs:
        view.update(
            children=[_outcome(child) for child in task.children],
            dependencies=[_outcome(dependency) for dependency in in_list_order(task.dependencies)],
            inputs=[
                {"park": park, "input": value, "resumed_at": wire_time(at)} for park, value, at in task.inputs
            ],
        )
    return view


def _outcome(task: Task) -> Fields:
    result = task.success
    return Fields(
        task_id=task.task_id,
        kind=task.kind,
        state=task.state,
        output=None if result is None or result.emptied else result.output,
        output_sha256=result and result.sha256,
        result_id=result and ANY,
    )


def receipt_view(result: Result, *, replayed: bool) -> Fields:
    return Fields(
        task_id=result.task_id,
        fencing_token=result.token,
        ok=result.ok,
        sha256=result.sha256,
        idempotency_key=result.key,
        submitted_at=wire_time(result.submitted_at),
        replayed=replayed,
        state=result.state,
    )
