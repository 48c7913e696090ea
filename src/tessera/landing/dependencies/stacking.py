"""Let a change's own branch start from the work that it needs, which may land after the branch is created."""

from __future__ import annotations

from tessera.changes.calls import call_in
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.repository import Repository
from tessera.repository.git.target_branch import TargetBranch
from tessera.worker import Context


def catch_up_with_base(context: Context, repository: Repository) -> None:
    """Move a target without own commits to its base's tip, if the task has waited for others."""
    change = call_in(context.lease.brief).change
    if not (change and change.base and context.store.task(context.lease.task_id).depends_on):
        return
    checkout = repository.checkout
    tip = repository.local_target()
    base = checkout.git.resolve(HEADS + change.base)
    if base and base != tip and checkout.git.is_ancestor(tip, base) and repository.clone.import_commit(base):
        TargetBranch(checkout, repository.clone, repository.branch, repository.runtime).fast_forward(
            tip, base
        )
