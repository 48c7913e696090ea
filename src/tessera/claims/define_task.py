"""The operation that adds a task to a workspace's queue."""

from __future__ import annotations

import msgspec

from tessera.access.grants import Caller, require_admin, require_task_access
from tessera.claims import workspace_views
from tessera.claims.models import LiteTaskSpec
from tessera.core.canonical_json import canonical
from tessera.core.errors import IdempotencyConflict, NotFound
from tessera.core.limits import BRIEF_BYTES_MAX
from tessera.core.names import EFFECT_RANK, LITE
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED
from tessera.queue.creating import requirements
from tessera.queue.models import Details, Enqueued, EnqueuedBefore
from tessera.queue.rows import NamedTask, QueueRow
from tessera.queue.state import new_tasks, removed_tasks, task_facts, tasks
from tessera.storage.port import Transaction

READ = EFFECT_RANK["read"]


def define_lite_task(tx: Transaction, runtime: Runtime, caller: Caller, request: LiteTaskSpec) -> Enqueued:
    """Add a task to a queue that belongs to a workspace (tenant).

    Only agents with the required role and capabilities can claim the task. If the queue already has a task
    with this id, nothing changes.
    """
    details = msgspec.json.encode(Details(title=request.title, brief=request.brief, input=request.input))
    brief = canonical(details, "", BRIEF_BYTES_MAX)
    require_admin(caller)
    queue = _task_queue(tx, caller, request)
    known = tasks.named(tx, (request.task_id, *request.depends_on))
    if request.task_id in known:
        if known[request.task_id].queue != queue.queue:
            raise IdempotencyConflict("the task id is already in use: choose another")
        return EnqueuedBefore(task_id=known[request.task_id].task_id)
    if request.task_id is not None and removed_tasks.of_tasks(tx, [request.task_id]):
        raise IdempotencyConflict(
            "this id belonged to a task that has since been deleted, and ids cannot be reused: choose a "
            "different id"
        )
    depends_on = _dependencies(tx, request, known)
    requirement_key = (
        queue.queue,
        request.required_role_id,
        requirements.capabilities_text(request.required_capabilities),
    )
    numbers, missing = requirements.numbered(tx, [requirement_key])
    task_id = request.task_id or runtime.new_id("task_")
    task = msgspec.structs.replace(
        new_tasks.build(tx, task_facts.stored(request), task_id, queue, LITE, READ, brief),
        depends_on=tuple(depends_on),
        pending_deps=sum(state not in ENDED for state in depends_on.values()),
        requirement=numbers[requirement_key],
    )
    lanes = tasks.missing_lanes(tx, {(queue.queue, LITE, READ)})
    runtime.reach("define_lite_task.read")

    tasks.add_lanes(tx, lanes)
    requirements.add(tx, missing)
    tasks.add_all(tx, [task], "enqueued", caller.key_id, {})
    runtime.reach("define_lite_task.written")
    return Enqueued(task_id=task.task_id)


def _task_queue(tx: Transaction, caller: Caller, request: LiteTaskSpec) -> QueueRow:
    """Return the queue that `request` adds a task to.

    Raises `NotFound` if the queue or `required_role_id` does not belong to the tenant `workspace_id`.
    """
    workspace_views.require_workspace(tx, caller, request.workspace_id)
    queue = tasks.get_queue(tx, caller, request.queue_id)
    require_task_access(caller, queue.name, LITE)
    if queue.workspace_id != request.workspace_id:
        raise NotFound(
            f"queue {request.queue_id} is not in workspace {request.workspace_id}: add it with `tessera "
            "lite queue assign`"
        )
    if tx.one("role_named", workspace_id=request.workspace_id, role_id=request.required_role_id) is None:
        raise NotFound(
            "required_role_id: the role does not exist in the workspace: create the role with `tessera "
            "lite role define`"
        )
    return queue


def _dependencies(tx: Transaction, request: LiteTaskSpec, known: dict[str, NamedTask]) -> dict[str, int]:
    """Return the state of each dependency, keyed by task id.

    Raises `NotFound` if a dependency is not in the workspace.
    """
    for index, task_id in enumerate(request.depends_on):
        if task_id not in known or known[task_id].workspace_id != request.workspace_id:
            raise NotFound(f"depends_on[{index}]: the task does not exist: enqueue it first")
    current = known | tasks.replacements(tx, known.values())
    return {current[task_id].task_id: current[task_id].state for task_id in request.depends_on}
