"""Make a trial merge of a branch, so that reviewers see exactly what the merge queue would add."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from typing import Final

from tessera.changes.calls import call_in
from tessera.changes.competing_attempts import Attempts
from tessera.changes.reviews import diffs
from tessera.changes.reviews.verdicts import Review
from tessera.core.agent_names import agent_name
from tessera.core.runtime import Runtime
from tessera.landing.gates import excerpts
from tessera.landing.gates.findings import Rule, places
from tessera.landing.lifecycle import authorship, tasks
from tessera.landing.lifecycle.commit_message import body_of, summary_of
from tessera.landing.lifecycle.outcomes import NeedsChanges
from tessera.landing.lifecycle.work import Cause, fitted, split_brief
from tessera.landing.merging import judging
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.merge_commits import History
from tessera.landing.review import history
from tessera.repository.blockers import Blocked, Kind
from tessera.repository.git import provenance, submodules
from tessera.repository.git.command import GitError
from tessera.repository.git.worktree import Worktree
from tessera.repository.git.worktrees import REVIEW_WORKTREE
from tessera.repository.transcript import recording
from tessera.repository.workspace import workspaces as temporary
from tessera.repository.workspace.workspaces import Workspaces

SUMMARY_BYTES_MAX: Final = 2_000
AUTHORS_CHARS_MAX: Final = 3_000
INCLUDES_MAX: Final = 10
AUTHOR_BYTES_MAX: Final = 200


@dataclass(frozen=True)
class Preview:
    """A trial merge of a branch into the target branch, made in a throwaway worktree for review."""

    worktree: Worktree
    merged: str  # the commit
    diff: diffs.Diff  # complete, unlike the one in `review`
    review: Review  # without any verdict yet


@contextmanager
def merged(
    workspaces: Workspaces, candidate: Candidate, onto: str, say: Callable[[str], object], runtime: Runtime
) -> Iterator[Preview | NeedsChanges]:
    """Context manager that makes a trial merge of `candidate` into `onto`, and yields a `Preview`.

    If the merge fails, as with conflicts, yield `NeedsChanges` instead. Raise `Blocked` if no worktree can be
    created.
    """
    repository = workspaces.repository
    with ExitStack() as cleanup:
        try:
            new = temporary.temporary_worktree(workspaces, onto, REVIEW_WORKTREE, runtime.new_id("."))
            worktree = cleanup.enter_context(new)
        except (GitError, OSError) as error:
            raise Blocked(Kind.SETUP, repository.explain_worktree_error(error)) from error
        baseline = history._baseline(repository, worktree, candidate, onto)
        tip = History(repository, say, may_sign=False).add(lambda: worktree, onto, candidate)
        if isinstance(tip, NeedsChanges):
            yield tip
            return
        submodules.check_out(worktree, tip, base=onto)  # a merge may not have needed them
        git = repository.clone.git
        work = candidate.work
        output = git.run("diff-tree", *diffs.GIT_OPTIONS, onto, tip)
        diff = diffs.parse(output)
        changes = (
            diffs.parse(git.run("diff-tree", *diffs.GIT_OPTIONS, baseline.tree, tip)) if baseline else None
        )
        omitted = {*_earlier_rounds(candidate), *candidate.excluded_commits(repository, onto)}
        others = (commit for commit in work.includes if commit not in omitted)
        unlanded = [commit for commit in others if not provenance.landed_as(git, commit, onto, *work.bases)]
        includes = [
            fitted(git.text("log", "-1", "--format=%h %s", c, "--"), 100) for c in unlanded[:INCLUDES_MAX]
        ]
        if len(unlanded) > INCLUDES_MAX:
            includes.append(f"and {len(unlanded) - INCLUDES_MAX:,} more")
        summary = summary_of(str(candidate.output.get("answer") or ""))
        title = candidate.title
        if call_in(candidate.task.brief).change and work.message:  # its author may have chosen a subject
            title = work.message.partition("\n")[0]
            summary = body_of(work.message)
        elif candidate.causes:  # the answer describes only the last round
            summary = body_of(work.message) or summary
        if edits := excerpts.changes_of_tests(judging.inspection_of(repository, candidate), onto, tip):
            names = ", ".join(places([edit.finding(Rule.EXPECTATION) for edit in edits]))
            names = fitted(recording.of(candidate.context).redact(names), SUMMARY_BYTES_MAX // 2)
            summary = f"Tessera found edits of existing tests or their settings: {names}.\n\n{summary}"
        review = Review(
            commit=work.commit,
            branch=work.branch,
            title=title,
            into=repository.target,
            onto=onto,
            digest=hashlib.sha256(output).hexdigest()[:16],
            packed_diff="",
            authors=_authors(candidate, has_others=bool(unlanded)),
            summary=fitted(summary, SUMMARY_BYTES_MAX),
            includes=tuple(includes),
            is_repeat=any(cause != Cause.REVIEWER for cause in candidate.causes),
            revision=baseline.revision if baseline else None,
            author=_author(candidate),
            attempt=_attempt(candidate),
        )
        yield Preview(worktree, tip, diff, history._with_context(review, candidate, diff, changes))


def _author(candidate: Candidate) -> str:
    """Return the agents and models that have written the change, as its lead, if any, knows them."""
    store = candidate.context.store
    task = candidate.task
    parts = authorship.contributions(store, task, candidate.output)
    first, continued_by, _ = authorship.roles(parts)
    names = [first.name, *continued_by]
    if call_in(task.brief).change and parts[-1].agent:
        worker = next((each.worker for each in store.results(task.task_id) if each.ok), None)
        names = [parts[-1]._replace(agent=agent_name(worker, task.task_id, task.queue)).name]
    return fitted(", ".join(filter(None, names)), AUTHOR_BYTES_MAX)


def _attempt(candidate: Candidate) -> str:
    attempts = Attempts(candidate.context.store, candidate.task)
    return f"{attempts.number} of {attempts.count}" if attempts.number and not attempts.has_won else ""


def _earlier_rounds(candidate: Candidate) -> set[str | None]:
    """Return the earlier versions of the branch under review, as commit ids.

    These are the commits that were returned to the agent for changes, and the pull request's head at each of
    those times.
    """
    commits = set[str | None]()
    for task in tasks.lineage_of(candidate.context.store, candidate.task):
        if returned := split_brief(task.brief)[1]:
            commits |= {returned.commit, returned.pull_request.head if returned.pull_request else None}
    return commits


def _authors(candidate: Candidate, *, has_others: bool) -> tuple[str, ...]:
    """Return the ids of the tasks whose work is in `candidate`'s branch.

    The task that the user enqueued comes first, followed by the tasks that fixed the branch. With
    `has_others`, the subtasks and dependencies of all these tasks are added. Set it if the branch contains
    other tasks' unmerged commits.
    """
    lineage = tasks.lineage_of(candidate.context.store, candidate.task)
    others = [task_id for task in lineage if has_others for task_id in (*task.children, *task.depends_on)]
    own = (tasks.attempts_of(candidate.task)[0], candidate.task.task_id, *(task.task_id for task in lineage))
    authors = list(dict.fromkeys((*own, *others)))
    while len('","'.join(authors)) > AUTHORS_CHARS_MAX:
        authors.pop()
    return tuple(authors)
