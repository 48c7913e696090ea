"""Build the provenance statement for a merge: its task, agent, checks and approvals."""

from __future__ import annotations

from tessera.changes.stored import Landed
from tessera.landing.lifecycle import authorship, tasks
from tessera.landing.lifecycle.work import Work, stored_output, work_in
from tessera.landing.merging import advances
from tessera.landing.merging.candidate import Candidate
from tessera.landing.provenance import contributors, statement
from tessera.landing.provenance.statement import Approval, Method, Predicate, Receipt, Run, Statement, Task
from tessera.landing.review import approvals
from tessera.library import Tessera
from tessera.queue.models import TaskView
from tessera.repository.git.command import Git
from tessera.repository.git.provenance import landed_as
from tessera.repository.git.repository import Repository
from tessera.repository.transcript import recording


def _statement_for(
    repository: Repository, candidate: Candidate, landed: Landed, now: str
) -> Statement | None:
    """Build the provenance statement for the merge of `candidate`.

    Return None if the task changed nothing and no commit was made.
    """
    git = repository.clone.git
    commit = landed.landed
    store = candidate.context.store
    work = candidate.work
    redact = recording.current().redact  # a command line can contain secrets
    runs = [Run(redact(c.name), c.result, c.commit, c.tree) for c in landed.checked]
    check = next((run for run in runs if run.tree), None)
    method: Method = "found"
    base = None
    if landed.head:
        contributors._fetch_head(repository, landed.head)
        method = "pull-request"
        base = _base_of_pull_request(git, commit, landed.head)
    elif (advance := advances.read(candidate.context)) and advance.commit == commit:
        if advance.check:
            check = Run(redact(advance.check), advance.tested.result, advance.tip)
        if advance.base != commit:
            method = "tick" if advance.only_ticks else "merge-queue"
            base = advance.base
    if candidate.is_unchanged and method == "found":
        return None
    span = ("--topo-order", commit, f"^{base}") if base else ("--max-count=1", commit)
    (_, tree), *others = map(str.split, git.text("log", "--format=%H %T", *span, "--").splitlines())
    task, source = _earlier_round(git, candidate, landed) if landed.left_out else (candidate.task, work)
    parts = authorship.contributions(store, task, stored_output(store, task.task_id) or {}) if task else []
    author, continued_by, repaired_by = authorship.roles(parts)
    predicate = Predicate(
        method,
        landed.into,
        now,
        Task(tasks.attempts_of(candidate.task)[0], candidate.task.queue, candidate.title),
        commits=tuple(other for other, _ in others),
        source=source.commit if source and not candidate.is_unchanged else None,
        receipt=_receipt(store, task) if task else None,
        agent=author.agent,
        model=author.model,
        continued_by=continued_by,
        repaired_by=repaired_by,
        contributors=contributors._contributors(repository, candidate, landed, base)
        if landed.head and base
        else (),
        check=check,
        ci=tuple(run for run in runs if not run.tree),
        pull_request=landed.pull_request,
        approvals=_approvals(candidate, landed),
        left_out=landed.left_out,
    )
    return statement.about(commit, tree, predicate)


def _base_of_pull_request(git: Git, commit: str, head: str) -> str | None:
    """Return the target branch's tip from just before a pull request was merged as `commit`.

    This is usually the first parent. After a rebase merge, it is several commits back.
    """
    parents = git.text("log", "--max-count=1", "--format=%P", commit, "--").split()
    if len(parents) != 1:
        return parents[0] if parents else None
    log = ("log", "--ignore-missing", "--left-only", "--cherry-mark", "--format=%m %H %P")
    lines = map(str.split, git.text(*log, f"{commit}...{head}", "--").splitlines())
    copies = {copy: rest[0] for mark, copy, *rest in lines if mark == "=" and len(rest) == 1}
    base = parents[0]
    while commit in copies and base in copies:
        base = copies[base]
    return base


def _earlier_round(git: Git, candidate: Candidate, landed: Landed) -> tuple[TaskView | None, Work | None]:
    """Find the newest of the agent's commits that the merged pull request contains.

    Use this when a person merged the pull request before the agent's final commit was pushed. Return the task
    that produced the commit and that task's output, or `(None, None)` if none is found.
    """
    store = candidate.context.store
    for task in reversed(tasks.lineage_of(store, candidate.task)):
        work = work_in(stored_output(store, task.task_id))
        if work and landed.head and landed_as(git, work.commit, landed.head, *work.bases):
            return task, work
    return None, None


def _receipt(store: Tessera, task: TaskView) -> Receipt | None:
    result = next((result for result in store.results(task.task_id) if result.ok), None)
    return Receipt(task.task_id, result.fencing_token, result.sha256, result.submitted_at) if result else None


def _approvals(candidate: Candidate, landed: Landed) -> tuple[Approval, ...]:
    reviewers = () if landed.left_out else approvals.of(candidate)
    earlier = candidate.reply.approved if candidate.reply else None
    return (
        *(Approval(name, "tessera", earlier or candidate.work.commit) for name in reviewers),
        *(Approval(name, "forge", landed.head) for name in landed.approvers),
    )
