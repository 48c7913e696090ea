"""Declare the locks that limits and budgets need on PostgreSQL.

The storage engine reads the `Hints` at the end. They map the name of an operation or an SQL statement to a
function that yields its locks, given the request or the statement's parameters.

A label's budget has two locks. `rule LABEL` serializes questions, waits and grants, without blocking charges.
Charges take `total LABEL` in shared mode, and it is taken exclusively while the recorded costs are added up.

Why: docs/decisions/postgres.md#locks-belong-to-resources
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

import msgspec

from tessera.storage.hints import Hints, Kind, Lock, Locks, Planner

SHARED_RULES: Final = Lock(Kind.SHARED_RULES, ("shared",))  # no shared limit changes while this is held


def charge_locks(charged: Any) -> Iterator[Lock]:
    """Yield the locks for charging the task `charged.task_id`."""
    yield Lock(Kind.BUDGET_NAMES, ("task", charged.task_id))
    yield Lock(Kind.BUDGETS, ("task", charged.task_id))


def _add_locks(locks: Locks, planner: Planner, operation: str, request: Any) -> None:
    if operation == "update_waits":
        if request.await_budget:  # the parent gets a workflow's question
            locks.ending.add(request.task_id)
    elif operation in ("claim", "claim_batch", "submit_and_claim") and _may_share(planner, request):
        locks.others.add(SHARED_RULES)


def _waiter_locks(request: Any) -> Iterator[Lock]:
    """Keep a task that waits for a limit from missing the notice of its turn while it is being suspended."""
    if request.await_limit:
        yield from (SHARED_RULES, Lock(Kind.PERMITS, ("waiter", request.task_id)))


def _line_locks(params: Any) -> Iterator[Lock]:
    for name in msgspec.json.decode(params.resources):
        yield from (SHARED_RULES, Lock(Kind.PERMITS, ("resource", name)))


def _may_share(planner: Planner, claim: Any) -> bool:
    """Return True if cached rows show that a limit across all queues may apply to the claim."""
    rules = planner.recall("shared_rules")
    queues = (planner.recall("queue_named", name=name) for name in (claim.queue, *(claim.queues or ())))
    return bool(rules and rules.value != "[]" and any(queue and queue.limited for queue in queues))


def _shared_rules(params: Any) -> Iterator[Lock]:
    yield Lock(Kind.SHARED_RULES, ("exclusive",)) if params.exclusive else SHARED_RULES


def _shared_resources(params: Any) -> Iterator[Lock]:
    for name in msgspec.json.decode(params.resources):
        yield Lock(Kind.SHARED_LIMITS, (name,))


def _budget_rule_locks(params: Any) -> Iterator[Lock]:
    """Lock the rule for `KEY` or `KEY=VALUE`. The latter also keeps the rule for its key unchanged."""
    for name in msgspec.json.decode(params.names):
        yield Lock(Kind.BUDGET_NAMES, ("shared", f"rule {name.partition('=')[0]}"))
        yield Lock(Kind.BUDGET_NAMES, ("exclusive", f"rule {name}"))


def _spending_locks(params: Any) -> Iterator[Lock]:
    """Exclude the charges of a label, or those of a queue and its landing queue."""
    name = params.queue.name.replace(".landing", "") if params.queue else params.name
    yield Lock(Kind.BUDGET_NAMES, ("exclusive", f"total {name}"))
    if params.queue and not params.queue.has_budgets:
        yield Lock(Kind.BUDGET_FLAGS, (None, params.queue.queue))


def _budget_locks(params: Any) -> Iterator[Lock]:
    yield Lock(Kind.BUDGETS, ("budget", params.budget))


def _group_locks(row: Any) -> Iterator[Lock]:
    yield Lock(Kind.GROUPS, (row.queue, row.kind, row.effect, row.priority, row.uses))


def _usage_row_locks(row: Any) -> Iterator[Lock]:
    if resource := getattr(row, "resource", ""):
        yield Lock(Kind.RESOURCE_USAGE, (row.queue, resource))
    else:
        yield Lock(Kind.QUEUE_USAGE, (row.queue,))


def _resource_locks(params: Any) -> Iterator[Lock]:
    for name in msgspec.json.decode(params.resources):
        yield Lock(Kind.RESOURCE_USAGE, (params.queue, name))


POSTGRES = Hints(
    locks=(_add_locks,),
    request_locks={"update_waits": _waiter_locks},
    notifying_writes=frozenset({"wake_called"}),
    tasks_of_writes={"wake_called": "called_sleepers"},
    operation_locks={
        "hold_shared_rules": _shared_rules,
        "first_of_lanes": _line_locks,
        "label_budgets_to_change": _budget_rule_locks,
        "budget_to_change": _budget_locks,
        **dict.fromkeys(("spending_of_label", "spending_of_queue", "spending_of_family"), _spending_locks),
    },
    statement_locks={
        "shared_states": _shared_resources,
        "charge_named_budgets": charge_locks,
        "save_budget": _budget_locks,
        **dict.fromkeys(("open_groups", "remove_idle_group"), _group_locks),
        **dict.fromkeys(("queue_states", "limit_state"), _usage_row_locks),
        **dict.fromkeys(("free_resource", "note_lane_claimed", "pause_starts"), _usage_row_locks),
        **dict.fromkeys(("resource_states", "flag_lines"), _resource_locks),
    },
    takes_free_locks={
        "next_groups": Kind.GROUPS,
        **dict.fromkeys(("next_grouped", "limits_due", "resource_states_unless_locked"), Kind.RESOURCE_USAGE),
    },
)
D1 = Hints(may_change=frozenset({"budgets_to_review", "lines_of_queues", "first_of_lanes"}))
