"""split: turn one task into children, and wait for them."""

from __future__ import annotations

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.core.canonical_json import json_text
from tessera.core.clock_and_chance import Runtime
from tessera.core.errors import InvalidRequest, ScopeDenied
from tessera.core.limits import DESCENDANTS_UNFINISHED_MAX, NESTING_LEVELS_MAX
from tessera.core.names import EFFECT_RANK, LITE
from tessera.limits import resources, task_groups
from tessera.queue import (
    brief_details,
    briefs,
    leases,
    removed_tasks,
    requirements,
    tasks,
    titles,
    transitions,
)
from tessera.queue.models import Child, Children, Split
from tessera.queue.rows import QueueRow, TaskRow
from tessera.queue.transitions import NewTask
from tessera.storage.port import Transaction


def split(tx: Transaction, runtime: Runtime, caller: Caller, ask: Split) -> Children:
    """Create the children, end the lease, and let the parent wait until every child has ended."""
    documents = _briefs(ask)
    parent, queue = leases.held(tx, caller, ask.task_id, ask.fencing_token)
    if parent.depth >= NESTING_LEVELS_MAX:
        raise InvalidRequest(f"children: nesting stops at {NESTING_LEVELS_MAX} levels")
    task_ids = tuple(child.task_id or runtime.new_id("t_") for child in ask.children)
    chosen = [child.task_id for child in ask.children if child.task_id is not None]
    if tasks.named(tx, chosen) or removed_tasks.of_tasks(tx, chosen):
        raise InvalidRequest("children: a task id is in use already")
    trace = briefs.trace_of(tx, runtime, parent.task_id)
    children = [
        _child(tx, caller, parent, queue, task_ids, index, child, documents[index], trace)
        for index, child in enumerate(ask.children)
    ]
    _refuse_too_many(tx, parent, len(children))
    lanes = tasks.missing_lanes(tx, {(child.queue, child.kind, child.effect) for child in children})
    unlimited = task_groups.unlimited(tx, children)
    children, asked = requirements.inherited(tx, parent, children)
    runtime.reach("split.read")

    tasks.add_lanes(tx, lanes)
    task_groups.limit(tx, unlimited)
    requirements.add(tx, asked)
    born = dict.fromkeys(task_ids, json_text({"parent": parent.task_id}))
    tasks.add_all(tx, children, "enqueued", caller.key_id, born)
    after = transitions.split(parent, tx.now, len(children))
    tasks.move(tx, parent, after, "split", caller.key_id, children=len(children))
    runtime.reach("split.written")
    return Children(children=list(task_ids))


def _briefs(ask: Split) -> list[str]:
    """The children's briefs, if all that can be said of the request without the store is in order."""
    named = [child.task_id for child in ask.children if child.task_id is not None]
    if len(set(named)) < len(named):
        raise InvalidRequest("children: a task id is given twice")
    for index, child in enumerate(ask.children):
        if child.after and any(not 0 <= earlier < index for earlier in child.after):
            raise InvalidRequest(f"children[{index}].after: not the index of an earlier child")
    return [briefs.accepted(child.brief, f"children[{i}].brief") for i, child in enumerate(ask.children)]


def _refuse_too_many(tx: Transaction, parent: TaskRow, children: int) -> None:
    unfinished = tx.one("unfinished_under_root", serial=parent.serial).value
    if unfinished + children > DESCENDANTS_UNFINISHED_MAX:
        raise InvalidRequest(
            f"children: more than {DESCENDANTS_UNFINISHED_MAX:,} unfinished descendants under one root"
        )


def _child(
    tx: Transaction,
    caller: Caller,
    parent: TaskRow,
    queue: QueueRow,
    task_ids: tuple[str, ...],
    index: int,
    child: Child,
    brief: str,
    trace: str | None,
) -> NewTask:
    """Fill in what the parent supplies, and refuse what it may not hand on."""
    effect = parent.effect if child.effect_class is None else EFFECT_RANK[child.effect_class]
    home, queue = queue, queue if child.queue is None else tasks.queue_known(tx, caller, child.queue)
    kind = child.kind or parent.kind
    grants.covers_task(caller, queue.name, kind)
    grants.holds_effect(caller, effect)
    if effect > parent.effect:
        raise ScopeDenied(f"children[{index}].effect_class: broader than the parent's")
    _refuse_leaving(home, queue, kind, brief, f"children[{index}]")
    depends_on = tuple(task_ids[earlier] for earlier in dict.fromkeys(child.after))
    return NewTask(
        task_id=task_ids[index],
        queue=queue.queue,
        kind=kind,
        effect=effect,
        priority=parent.priority if child.priority is None else child.priority,
        brief=brief,
        sha256=briefs.digest(brief),
        now=tx.now,
        depends_on=depends_on,
        pending_deps=len(depends_on),
        parent=parent.serial,
        depth=parent.depth + 1,
        title=titles.of_task(child.title, brief),
        traceparent=trace,
        uses=_uses(parent, child),
    )


def _uses(parent: TaskRow, child: Child) -> str | None:
    """What a child uses: what its parent does, unless it names something itself."""
    if child.uses is None and child.alone is None:
        return parent.uses
    return resources.kept(child.uses or [], child.alone or [])


def _refuse_leaving(home: QueueRow, queue: QueueRow, kind: str, brief: str, place: str) -> None:
    """A workspace's tasks have children of its own: in its queues, of its kind, with a brief that its agents
    can be told; and no other task has.
    """
    if queue.workspace_id != home.workspace_id:
        raise InvalidRequest(f"{place}.queue: belongs to another workspace than its parent's")
    if home.workspace_id is None:
        return
    if kind != LITE:
        raise InvalidRequest(f"{place}.kind: in a workspace every task is {LITE}")
    brief_details.of_brief(brief, place)
