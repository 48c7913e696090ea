"""The `split` and `fan_out` operations, which create child tasks and make the parent wait for them.

In a workspace's private queue, a child inherits its parent's *requirement*: the role and capabilities that an
agent needs to claim it. Many tasks have the same requirement, so each distinct one is stored once per queue
and has a numeric id.

A task's *brief* is its input.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from tessera.access.grants import Caller, require_effect_class, require_task_access
from tessera.core import task_addresses
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, ScopeDenied
from tessera.core.names import EFFECT_RANK, LITE
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED
from tessera.core.text import label_text
from tessera.core.trace_context import well_formed
from tessera.queue.lifecycle import leases
from tessera.queue.limits import resources, task_groups
from tessera.queue.models import Child, Children, FanOut, Split
from tessera.queue.rows import QueueRow, RequirementRow, TaskRow
from tessera.queue.state import briefs, new_tasks, removed_tasks, routes, tasks, transitions
from tessera.queue.state.transitions import NewTask
from tessera.storage.port import Transaction

NESTING_LEVELS_MAX: Final = 4
DESCENDANTS_UNFINISHED_MAX: Final = 10_000
Requirement = tuple[int, str, str]  # queue number, role id, and capabilities as a JSON array


def split(tx: Transaction, runtime: Runtime, caller: Caller, request: Split) -> Children:
    """Create child tasks and end the lease. The parent waits until every child has finished."""
    return _create_children(tx, runtime, caller, request)


def fan_out(tx: Transaction, runtime: Runtime, caller: Caller, request: FanOut) -> Children:
    """Create up to 10,000 child tasks and end the lease. The parent waits until every child has finished.

    Use this for large workflows. Unlike `split`, it allows more than 10,000 unfinished tasks under one
    top-level task. That cap still applies in a tenant's private queues, to bound how many tasks the tenant's
    agents can create.
    """
    return _create_children(tx, runtime, caller, request)


def _create_children(tx: Transaction, runtime: Runtime, caller: Caller, request: Split | FanOut) -> Children:
    child_briefs = accepted_briefs(request.children)
    parent, _ = leases.require_held(tx, caller, request.task_id, request.fencing_token)
    new_children = NewChildren(tx, runtime, caller, parent, request.children, child_briefs, omitted={})
    if isinstance(request, Split):
        _check_descendant_limit(tx, parent, len(child_briefs))
    runtime.crash_point("split.read")

    new_children.write(tx, caller.key_id)
    after = transitions.split(parent, tx.now, len(child_briefs))
    tasks.move(tx, parent, after, "split", caller.key_id, children=len(child_briefs))
    runtime.crash_point("split.written")
    return Children(children=[child.task_id for child in new_children.tasks])


class NewChildren:
    """The validated children to create for a leased task. The constructor only reads.

    `omitted` has the ids of the entries that must not be created. Its values are the existing tasks that
    stand for them as dependencies, if any.
    """

    def __init__(
        self,
        tx: Transaction,
        runtime: Runtime,
        caller: Caller,
        parent: TaskRow,
        entries: Sequence[Child],
        documents: Sequence[str],
        omitted: Mapping[str, TaskRow | None],
        traceparent: str | None = None,
    ) -> None:
        if parent.depth >= NESTING_LEVELS_MAX:
            raise InvalidRequest(
                f"children: tasks cannot be nested more than {NESTING_LEVELS_MAX} levels deep"
            )
        task_ids = tuple(child.task_id or runtime.new_id("t_") for child in entries)
        chosen = [child.task_id for child in entries if child.task_id and child.task_id not in omitted]
        if tasks.named(tx, chosen) or removed_tasks.of_tasks(tx, chosen):
            raise InvalidRequest(
                "children: the `task_id` of a child is already in use: choose new ids, or omit them"
            )
        queue = tasks.queue_of(tx, parent)
        trace = well_formed(traceparent) or briefs.trace_of(tx, runtime, parent.task_id)
        children = [
            _child(tx, caller, parent, queue, task_ids, index, child, documents[index], trace)
            for index, child in enumerate(entries)
            if task_ids[index] not in omitted
        ]
        if omitted:
            children = [_with_existing_dependencies(child, omitted) for child in children]
        # A workspace's agents cannot enqueue, so this limit is all that bounds the tasks that they create.
        if queue.workspace_id is not None:
            _check_descendant_limit(tx, parent, len(children))
        self._lanes = tasks.missing_lanes(tx, {(child.queue, child.kind, child.effect) for child in children})
        self._missing_checks = task_groups.missing_checks(tx, children)
        self._event_data = dict.fromkeys(task_ids, json_text({"parent": parent.task_id}))
        self.tasks, self._requirements = _inherit_requirement(tx, parent, children)

    def write(self, tx: Transaction, key_id: str | None) -> None:
        """Insert the children. The parent's row is not changed."""
        tasks.add_lanes(tx, self._lanes)
        task_groups.enable_checks(tx, self._missing_checks)
        add_requirements(tx, self._requirements)
        tasks.add_all(tx, self.tasks, "enqueued", key_id, self._event_data)


def accepted_briefs(children: Sequence[Child]) -> list[str]:
    """Validate the children's ids, order and inputs, and return the inputs as canonical JSON."""
    named = [child.task_id for child in children if child.task_id is not None]
    if len(set(named)) < len(named):
        raise InvalidRequest("children: two children have the same task id")
    for index, child in enumerate(children):
        if child.after and any(not 0 <= earlier < index for earlier in child.after):
            raise InvalidRequest(f"children[{index}].after: must contain only indexes of earlier children")
    return [briefs.accepted(child.brief, f"children[{i}].brief") for i, child in enumerate(children)]


def _with_existing_dependencies(
    child: transitions.NewTask, omitted: Mapping[str, TaskRow | None]
) -> transitions.NewTask:
    """Replace a child's dependencies on omitted entries with the existing tasks for them, or drop them."""
    is_pending = {task_id: True for task_id in child.depends_on if task_id not in omitted}
    is_pending |= {row.task_id: row.state not in ENDED for row in map(omitted.get, child.depends_on) if row}
    return replace(child, depends_on=tuple(is_pending), pending_deps=sum(is_pending.values()))


def _check_descendant_limit(tx: Transaction, parent: TaskRow, children: int) -> None:
    unfinished = tx.one("unfinished_under_root", serial=parent.serial).value
    if unfinished + children > DESCENDANTS_UNFINISHED_MAX:
        raise InvalidRequest(
            f"children: a top-level task can have at most {DESCENDANTS_UNFINISHED_MAX:,} unfinished "
            "descendants: create fewer children at a time"
        )


def _child(
    tx: Transaction,
    caller: Caller,
    parent: TaskRow,
    parent_queue: QueueRow,
    task_ids: tuple[str, ...],
    index: int,
    child: Child,
    brief: str,
    trace: str | None,
) -> transitions.NewTask:
    """Build a child task with defaults from its parent, and check that the caller may create it."""
    effect = parent.effect if child.effect_class is None else EFFECT_RANK[child.effect_class]
    queue = parent_queue if child.queue is None else tasks.get_queue(tx, caller, child.queue)
    kind = child.kind or parent.kind
    require_task_access(caller, queue.name, kind)
    require_effect_class(caller, effect)
    if effect > parent.effect:
        raise ScopeDenied(
            f"children[{index}].effect_class: must not be broader than the parent's (from narrowest to "
            "broadest: read, write-internal, write-repo, public)"
        )
    _check_workspace(parent_queue, queue, kind, brief, f"children[{index}]")
    if child.labels and queue.workspace_id is not None:  # its agents could charge other tenants' budgets
        raise InvalidRequest(f"children[{index}].labels: a task in a workspace cannot have labels: omit them")
    depends_on = tuple(task_ids[earlier] for earlier in dict.fromkeys(child.after)) if child.after else ()
    labels = _labels(parent, child) if child.labels or parent.labels else None
    facts = tasks.fact_values(child, parent)
    uses = _uses(parent, child)
    return replace(
        new_tasks.build(tx, facts, task_ids[index], queue, kind, effect, brief, child.title, uses, labels),
        depends_on=depends_on,
        pending_deps=len(depends_on),
        parent=parent.serial,
        depth=parent.depth + 1,
        traceparent=trace,
        layout=child.layout or None,
        budget=parent.budget,
    )


def _labels(parent: TaskRow, child: Child) -> str | None:
    child_labels = task_addresses.with_addresses(child.labels, sender=None, recipient=None)
    return label_text.encode(label_text.extended(label_text.decode(parent.labels), child_labels))


def _uses(parent: TaskRow, child: Child) -> str | None:
    """Return the encoded list of resources, such as `account:acme`, that a child task uses or locks.

    A child that specifies no resources inherits those of its parent.
    """
    if child.uses is None and child.alone is None:
        return routes.own_uses(parent)
    return resources.encode(child.uses or [], child.alone or [])


def _check_workspace(parent_queue: QueueRow, queue: QueueRow, kind: str, brief: str, place: str) -> None:
    """Raise `InvalidRequest` if a child task breaks the rules of workspaces (tenants).

    The child must be in the same workspace as its parent, or both must be in none. Workspaces allow only one
    task kind, named `lite`, and only inputs that `briefs.parse_details` can parse.
    """
    if queue.workspace_id != parent_queue.workspace_id:
        raise InvalidRequest(f"{place}.queue: must be in the same workspace as the parent's queue")
    if parent_queue.workspace_id is None:
        return
    if kind != LITE:
        raise InvalidRequest(
            f"{place}.kind: must be `{LITE}`, the only task kind allowed in a workspace's queue"
        )
    briefs.parse_details(brief, place)


def capabilities_text(capabilities: Iterable[str]) -> str:
    """Serialize the capability names that a task requires of an agent, as a sorted JSON array."""
    return json_text(sorted(set(capabilities)))


def number_requirements(
    tx: Transaction, wanted: Iterable[Requirement]
) -> tuple[dict[Requirement, int], list[RequirementRow]]:
    """Look up or assign a numeric id for each task requirement in `wanted`.

    A requirement is the role and capabilities that an agent needs to claim a task in a given queue. Return
    `(ids, rows)`. `rows` holds the new requirements, which the caller must insert.
    """
    numbers: dict[Requirement, int] = {}
    missing: list[RequirementRow] = []
    for queue, role_id, capabilities in sorted(set(wanted)):
        known: RequirementRow | None = tx.one(
            "requirement_like", queue=queue, role_id=role_id, capabilities=capabilities
        )
        if known is None:
            number = tx.one("next_requirement").value + len(missing)
            known = RequirementRow(number, queue, role_id, capabilities)
            missing.append(known)
        numbers[queue, role_id, capabilities] = known.requirement
    return numbers, missing


def _inherit_requirement(
    tx: Transaction, parent: TaskRow, children: list[NewTask]
) -> tuple[list[NewTask], list[RequirementRow]]:
    """Make `children` require the same agent role and capabilities as `parent`.

    Return the updated children, and any new `requirements` rows that the caller must insert. These rows are
    stored per queue, so a child in another queue may need a new one.
    """
    if parent.requirement is None:
        return children, []
    required: RequirementRow = tx.one("requirement_numbered", requirement=parent.requirement)
    wants = [(child.queue, required.role_id, required.capabilities) for child in children]
    numbers, missing = number_requirements(tx, wants)
    updated = [replace(child, requirement=numbers[want]) for child, want in zip(children, wants, strict=True)]
    return updated, missing


def add_requirements(tx: Transaction, missing: Sequence[RequirementRow]) -> None:
    """Insert rows that state the role and capabilities needed to claim a task."""
    for row in missing:
        tx.save("add_requirement", row)
