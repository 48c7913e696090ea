"""Let a round that changed nothing for a comment keep what the round before it had passed."""

from __future__ import annotations

import dataclasses
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from tessera.changes.reviews.verdicts import CHECKPOINT_KEY, review_in
from tessera.core.documents import lenient
from tessera.core.errors import NotFound
from tessera.core.purposes import Subject
from tessera.landing.gates import verdicts
from tessera.landing.lifecycle import checkpoint, pull_request_state, tasks
from tessera.landing.lifecycle.work import Cause, Work, split_brief, stored_output, work_in
from tessera.landing.merging.candidate import Candidate, Reply
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.permissions.rules import ALLOW

_REPLY_KEY: Final = "reply"  # in the landing's checkpoint


def with_reply(repository: Repository, candidate: Candidate) -> Candidate:
    """Return `candidate`, with its `reply` and its earlier commit message if its agent has only replied."""
    returned = split_brief(candidate.task.brief)[1]
    if candidate.is_unchanged or not returned or returned.cause not in (Cause.COMMENTS, Cause.PULL_REQUEST):
        return candidate
    reply = lenient.convert(candidate.context.handover.checkpoint, Reply, key=_REPLY_KEY)
    if reply is None and _adds_nothing(repository, candidate.work, returned.commit):
        with suppress(NotFound):  # retention has removed the earlier round
            reply = _inherit(candidate)
    if reply is None:
        return candidate
    return dataclasses.replace(candidate, reply=reply, work=replace(candidate.work, message=reply.message))


def risks_in(subject: Subject) -> Subject:
    """Return the subject of a request for approval, without the names that change in each round."""
    return {name: fact for name, fact in subject.items() if name not in ("branch", "commit")}


def _adds_nothing(repository: Repository, work: Work, given: str) -> bool:
    """Return True if `work` has exactly the files of the commit `given`, merged with the target."""
    git = repository.clone.git
    if not (work.base and repository.obtain(work.commit) and repository.obtain(given)):
        return False
    if git.is_ancestor(work.base, given):
        return git.tree(given) == git.tree(work.commit)
    with suppress(GitError):  # a conflict, or git older than 2.38
        return git.text("merge-tree", "--write-tree", work.base, given) == git.tree(work.commit)
    return False


def _inherit(candidate: Candidate) -> Reply:
    """Copy the previous landing's results to this one."""
    context = candidate.context
    store = context.store
    work = candidate.work
    task = store.task(tasks.attempts_of(candidate.task)[-2], follow=True)
    landing = store.task(tasks.landing_id(task.task_id), follow=True)
    handover = store.handover(landing.task_id)
    saved = handover.checkpoint
    earlier = work_in(stored_output(store, task.task_id)) or work
    reply = lenient.convert(saved, Reply, key=_REPLY_KEY) or Reply(earlier.message)
    for asked in handover.questions:
        if (asked.task_id, asked.purpose, asked.answer) == (landing.task_id, "landing", ALLOW):
            reply = replace(reply, allowed=(*reply.allowed, risks_in(asked.subject or {})))
    if state := pull_request_state.read(saved):
        reply = replace(reply, checked=state.checked)
    if review := review_in(saved):
        checkpoint.save(context, CHECKPOINT_KEY, replace(review, commit=work.commit, branch=work.branch))
        if review.approvers:
            reply = replace(reply, approved=reply.approved or review.commit)
    checkpoint.save(context, verdicts.VERDICT_KEY, verdicts.verdict_in(saved))
    checkpoint.save(context, _REPLY_KEY, reply)
    return reply
