"""Ask a person about a branch that has a diff, but may not deliver its task.

Why: docs/decisions/coding-agents.md#a-task-that-delivers-nothing-needs-acceptance
"""

from __future__ import annotations

from collections.abc import Iterator

from tessera.changes.stored import Accepted, Refused
from tessera.landing.lifecycle import delivery, tasks
from tessera.landing.lifecycle.outcomes import NeedsApproval
from tessera.landing.lifecycle.work import Cause, Work, split_brief, stored_output, work_in
from tessera.landing.merging.candidate import Candidate
from tessera.plans.identity import source_in
from tessera.repository.git import trees
from tessera.repository.git.changelogs import is_changelog
from tessera.repository.git.repository import Repository
from tessera.repository.git.source_code import Edit, classify


def hold_for_acceptance(repository: Repository, candidate: Candidate) -> NeedsApproval | Refused | None:
    """Return None if a branch may continue to land, because it delivers something or was accepted."""
    if candidate.reply:  # the same work has passed here before
        return None
    if not repository.landing.gates or not (what := _shortfall(repository, candidate, candidate.work)):
        return None
    if returned := split_brief(candidate.task.brief)[1]:
        # A branch gets as far as a conflict only after it has passed here.
        was_accepted = returned.cause == Cause.CONFLICT and _shortfall(repository, candidate, returned)
        if was_accepted or returned.cause in (Cause.TAKE_OVER, Cause.HAND_BACK, Cause.RESUMED):
            return None
    what += (
        ". If that was the task, accept it and it lands."
        f" See `git diff {repository.branch}...{candidate.work.branch}`"
    )
    decision = delivery.decide(candidate.context, candidate.task, candidate.title, candidate.output, what)
    return None if isinstance(decision, Accepted) else decision


def _shortfall(repository: Repository, candidate: Candidate, work: Work) -> str | None:
    """Complete "The task changed …" if `work`, one of the candidate's rounds, needs acceptance."""
    edits = set()
    for edit in _edits(repository, candidate, work):
        if edit is Edit.CODE:
            return None
        edits.add(edit)
    store = candidate.context.store
    outputs = (stored_output(store, task.task_id) for task in tasks.lineage_of(store, candidate.task))
    rounds = {split_brief(candidate.task.brief)[1], *map(work_in, outputs)} - {work}
    if edits and any(Edit.CODE in _edits(repository, candidate, each) for each in rounds if each):
        return "no code in the end, because a later round withdrew it"
    return "only comments, blank space or the plan" if edits == {Edit.COMMENTS} else None


def _edits(repository: Repository, candidate: Candidate, work: Work) -> Iterator[Edit]:
    """Classify each file that `work` changes. Yield nothing if its commit is no longer available."""
    git = repository.clone.git
    plan = source_in(candidate.task.brief)
    if work.base and repository.obtain(work.commit):
        paths = git.changed_files(work.base, work.commit)
        entries = trees.differences(git, work.base, work.commit)
        # A changelog only describes the other changes, if there are any.
        for path in [each for each in paths if not is_changelog(each)] or paths:
            ids = [entry.rpartition(" ")[2] for entry in entries.get(path, ("", ""))]
            blobs = git.blobs(filter(None, ids))
            versions = (blobs.get(each, b"") for each in ids)
            yield Edit.COMMENTS if plan and path == plan.file else classify(path, *versions)
