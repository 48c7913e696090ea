"""The expected contents of a store after an import or a restore."""

from __future__ import annotations

from tests.system.model.expect import require
from tests.system.model.spec.state import Model


def imported(model: Model) -> None:
    """Turn the model of an exported store into that of the store which imported it."""
    tasks = model.tasks.values()
    for task in (*tasks, *model.removed.values()):
        task.stopping_until = 0
    model.reach("an export has instructions", any(text for _, text in model.instructions.values()))
    model.reach("an export has 8 records", len(model.records) >= 8)
    model.reach("an export has model jobs", model.jobs)
    model.reach("an export has inherited steps", any(t.step_blobs and t.requeued_from for t in tasks))
    model.reach("an export has a record without version 1", any(1 not in v for v in model.records.values()))
    model.reach("an export has removed tasks", model.removed)
    model.reach("an export has removed outputs", any(r.emptied for task in tasks for r in task.results))
    model.reach("an export has an unfinished successor", any(t.requeued_from and not t.ended for t in tasks))
    model.reach(
        "an export has records and several resource groups",
        model.records and len({task.uses for task in tasks if task.state == "ready" and task.uses}) > 1,
    )
    _end_leases(model)
    for task in tasks:
        task.claimable_at = None
        task.unused_blobs = {}
        if task.awaited:  # it runs again to check
            model.reach("an export has a task that waits for a message or for budget", not task.ended)
            task.not_before = None
            task.suspended_for = set()
        if task.state == "ready" and task.not_before and task.not_before <= model.now:
            task.not_before = None
    # An export lists these with their tasks, and the notes on queues last.
    model.notes.sort(key=lambda note: note.task.serial if note.task else model.serial + 1)
    model.questions.sort(key=lambda question: question.task.serial)
    model.jobs = dict(sorted(model.jobs.items(), key=lambda item: item[1].task.serial))
    model.results = {
        result.key: result for task in (*model.removed.values(), *tasks) for result in task.results
    }
    model.instructions = {name: value for name, value in model.instructions.items() if value[1]}
    model.first_token = 0
    model.starts = []
    for limit in model.limits.values():
        limit.first_start = 0
    model.retention = {}
    model.changes = {}
    model.last_claims = {}
    model.reaped_at = None


def restored(model: Model, epoch: int, highest_token: int) -> None:
    """Turn the model as of a backup into that of the restored store."""
    require(epoch > highest_token, "a restore raises tokens above all earlier ones", epoch)
    model.first_token = epoch
    model.reach("a restore ends leases", any(task.lease for task in model.tasks.values()))
    model.reach("a restore has a lineage", any(task.requeued_from for task in model.tasks.values()))
    for task in model.tasks.values():
        if task.lease:
            model.stop_jobs(task)
        if not task.ended:
            task.token = epoch
    _end_leases(model)


def _end_leases(model: Model) -> None:
    for task in model.tasks.values():
        task.wanted_at = 0
        if task.lease:
            model.make_ready(task)
