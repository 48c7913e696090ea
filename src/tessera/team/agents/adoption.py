"""Bind a change without a lead to this repository and its current branch, before its agent starts.

Several repositories may share the team's queue, and the user may switch branches while a change waits. An
adopted change has the same addresses and target as a lead's, and the next claim starts its agent.
"""

from __future__ import annotations

from collections.abc import Callable

from tessera.changes.assignments import Delivery
from tessera.changes.events import Adopted
from tessera.changes.git_history import reflog
from tessera.changes.git_history.reader import Reader
from tessera.changes.problems import Kind
from tessera.core.errors import InvalidRequest
from tessera.core.names import TEAM_QUEUE
from tessera.core.task_addresses import recipient_of, reserved_address, team_of
from tessera.landing.lifecycle import held_change
from tessera.landing.lifecycle.team_tasks import leased_title
from tessera.repository import blockers
from tessera.repository.git.checkout import Checkout
from tessera.repository.worker_spec import WorkerSpec
from tessera.team.started.records import ANY
from tessera.worker import Context, Release
from tessera.worker.outcomes import HandOn


def adopt(
    spec: WorkerSpec, checkout: Checkout, say: Callable[[str], object], context: Context
) -> HandOn | Release | None:
    """Return the outcome that adopts the held change, or None if its agent may start."""
    found = held_change.held(context)
    assignment = found.change.assignment
    is_unbound = assignment.delivery is Delivery.MERGE and not assignment.merge.lander
    has_begun = context.handover.checkpoint is not None  # before an upgrade; the event would discard that
    if not (spec.lander and context.lease.queue == TEAM_QUEUE and is_unbound) or has_begun:
        return None
    try:
        target = assignment.merge.target or spec.landing.into or checkout.current_branch()
    except InvalidRequest as error:  # as during a rebase
        blocked = blockers.Blocked(Kind.CHECKOUT, error.detail)
        return blockers.report(context, blocked, f"blocked: {leased_title(context)}", say)
    recipient = recipient_of(found.task.labels) or reserved_address(ANY, team_of(spec.lander))
    last_rename = reflog.last_rename_time(Reader(checkout.git_dir), target)
    return held_change.report(Adopted(recipient, spec.lander, target, last_rename))
