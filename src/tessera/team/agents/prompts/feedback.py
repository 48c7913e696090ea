"""Send review comments to the same agent conversation that wrote the reviewed code.

Agent programs look up conversations by working directory. To resume the conversation, the agent needs a
worktree at the same path as the one in which it wrote the code.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from tessera.changes.calls import CALL_KIND, call_in
from tessera.changes.usage import used_by
from tessera.core.errors import NotFound
from tessera.landing.lifecycle import agent_checkpoint, call_branches
from tessera.landing.lifecycle import tasks as landing_tasks
from tessera.landing.lifecycle.work import Cause, split_brief
from tessera.repository.git.repository import Repository
from tessera.worker import Context


def author_of(context: Context, repository: Repository) -> agent_checkpoint.Checkpoint | None:
    """Return the saved state of the attempt that wrote the code which this task must revise.

    The agent can then read the review comments in its original conversation. Return None, to start a new
    conversation, if:

    - the task was not created by a reviewer's request for changes or a workflow's follow-up,
    - the task has already failed once, or has been moved to another agent, or
    - the conversation is not on this machine, or another follow-up has continued it.
    """
    store = context.store
    lease = context.lease
    returned = split_brief(lease.brief)[1]
    repairs = Cause.MERGE_QUEUE, Cause.CONFLICT
    has_author = returned.cause not in repairs if returned else bool(call_in(lease.brief).earlier)
    if not has_author or lease.failures or (returned and returned.is_moved):
        return None
    with suppress(NotFound):  # deleted after its retention period
        earlier = store.task(
            [*call_in(lease.brief).earlier, *landing_tasks.attempts_of(store.task(lease.task_id))][-2],
            follow=True,
        )
        if lease.kind == CALL_KIND and not call_branches.may_continue(
            repository, earlier.task_id, lease.task_id
        ):
            return None
        author = agent_checkpoint.read(store.handover(earlier.task_id).checkpoint)
        if author is not None and author.session:
            path = Path(author.worktree.path)
            return author if path.parent in [area / "worktrees" for area in repository.clone.areas] else None
    return None


def session_usd(context: Context, session: str) -> float:
    """Return an agent session's total cost in USD, across this task and its earlier review rounds."""
    store = context.store
    members = landing_tasks.lineage_of(store, store.task(context.lease.task_id)) if session else []
    return used_by(store, *(member.task_id for member in members), session=session).usd
