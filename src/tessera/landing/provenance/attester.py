"""Build, sign and publish a provenance statement for each merge: its task, agent, checks and approvals.

The unsigned statement is saved to an outbox directory before the task ends, so a crash cannot lose it. It
waits there for the receipt of the task's result.
If signing or publishing fails, the merge still completes and the failed step is retried later.

A `Candidate` is the agent's branch, and `Landed` says where it was merged. A *round* is one pass of an agent
over the task: work that is sent back gets another one.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from tessera.changes.change import Cause
from tessera.changes.git_history.presence import SOURCE_TRAILER
from tessera.changes.lookups import find_change
from tessera.changes.models import Round
from tessera.changes.problems import Kind
from tessera.changes.stored import Landed
from tessera.core.errors import NotFound, TesseraError
from tessera.core.limits import SECOND_US
from tessera.core.runtime import Runtime
from tessera.core.states import ENDED_STATES
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.core.timestamps import rfc3339_uncached
from tessera.landing.lifecycle import commit_message, pull_request_state
from tessera.landing.lifecycle.commit_message import trailers_of
from tessera.landing.lifecycle.work import work_in
from tessera.landing.merging import destinations, merged_bases
from tessera.landing.merging.candidate import Candidate
from tessera.landing.provenance import archive, statement
from tessera.landing.provenance.statement import Approval, Method, Predicate, Receipt, Run, Statement, Task
from tessera.library import Tessera
from tessera.repository import transcript
from tessera.repository.blockers import Blocked
from tessera.repository.config import FILE
from tessera.repository.git.command import Git, GitError, GitKilled
from tessera.repository.git.provenance import landed_as
from tessera.repository.git.repository import Repository

RETRY_SECONDS: Final = 60
_OUTBOX: Final = "tessera-statements"  # in the checkout's git directory, which `down --undo` keeps
_DRAFT: Final = ".draft"  # the suffix of a `_Draft` in the outbox
_FORMAT: Final = "--format=%H%x00%an <%ae>%x00%at%x00%cn <%ce>%x00%ct%x00%B"


class _Draft(msgspec.Struct, frozen=True):
    """A statement that lacks only its time, and the receipt of the task `task_id`."""

    statement: Statement
    task_id: str | None


class Attester:
    """Saves, signs and publishes a provenance statement for each merge that a merge worker makes."""

    def __init__(
        self,
        repository: Repository,
        store: Tessera,
        say: Callable[[str], object],
        runtime: Runtime,
        *,
        publishes: bool,
    ) -> None:
        """Set up the signing of a provenance statement (an audit record) for each merge.

        With `publishes`, the statements are pushed to the remote's `tessera-provenance` branch. If
        `repository` has no remote, they go to a local branch of that name.
        """
        self._repository = repository
        self._store = store
        self._git = repository.checkout.git
        self._outbox = repository.checkout.git_dir / _OUTBOX
        self._say = say
        self._runtime = runtime
        self._publishes = publishes
        self._lock = threading.Lock()
        self._has_pushed = False
        self._last_warning = ""
        self._retry_at_us: int | None = 0  # at first, because an earlier process may have left work

    def record(self, candidate: Candidate, landed: Landed) -> None:
        """Save the provenance statement for a merge. Call `finish` once its task has ended.

        Raise `Blocked` if the statement cannot be saved.
        """
        if landed.is_uncommitted:  # no commit of the user's history is concerned
            return
        try:
            draft = _draft_for(self._repository, candidate, landed)
            if draft is None:
                return
            self._outbox.mkdir(exist_ok=True)
            file = self._outbox / archive.file_name(landed.landed, candidate.change_id)
            write_atomically(file.with_suffix(_DRAFT), msgspec.json.encode(draft))
        except (GitError, OSError) as error:
            message = f"the work has landed as {landed.landed[:12]}, but its statement cannot be saved"
            raise Blocked(Kind.SETUP, f"{message}: {error}") from error
        self._retry_at_us = self._runtime.elapsed_us() + RETRY_SECONDS * SECOND_US  # if the lease is lost

    def finish(self) -> None:
        """Try to sign and publish the statements of the tasks that have ended."""
        with self._lock:
            if any(self._outbox.glob(f"*{_DRAFT}")):  # otherwise another thread of the batch has done so
                self._flush()

    @property
    def is_due(self) -> bool:
        """True if signing or publishing may be unfinished, and it is time for the next attempt."""
        retry_at_us = self._retry_at_us
        return retry_at_us is not None and self._runtime.elapsed_us() >= retry_at_us

    def retry(self) -> None:
        """Sign and publish the provenance statements left over from a failure or an earlier process.

        Do nothing unless a retry is due.
        """
        with self._lock:
            if self.is_due:
                self._flush()

    def _flush(self) -> None:
        step = "sign"
        self._retry_at_us = None
        try:
            with locked(self._repository.clone.state / "provenance.lock"):
                self._add_receipts()
                self._sign()
                step = "publish"
                self._publish()
        except (GitError, GitKilled, OSError, TesseraError) as error:
            self._retry_at_us = self._runtime.elapsed_us() + RETRY_SECONDS * SECOND_US
            warning = (
                f"warning: cannot {step} the provenance of landed work. Tessera retries every"
                f" {RETRY_SECONDS} seconds, and when it starts again: {error}"
            )
            if warning != self._last_warning:
                self._say(warning)
            self._last_warning = warning
        else:
            self._last_warning = ""

    def _add_receipts(self) -> None:
        for file in self._outbox.glob(f"*{_DRAFT}"):
            draft = msgspec.json.decode(file.read_bytes(), type=_Draft)
            receipt = None
            with suppress(NotFound):  # the store is another one now
                if draft.task_id and self._store.task(draft.task_id).state not in ENDED_STATES:
                    self._retry_at_us = self._runtime.elapsed_us() + RETRY_SECONDS * SECOND_US
                    continue
                receipt = _receipt(self._store, draft.task_id) if draft.task_id else None
            now = rfc3339_uncached(self._runtime.now_us())
            predicate = replace(draft.statement.predicate, receipt=receipt, recorded_at=now)
            complete = replace(draft.statement, predicate=predicate)
            write_atomically(file.with_suffix(".json"), msgspec.json.encode(complete))
            file.unlink()

    def _sign(self) -> None:
        files = sorted(self._outbox.glob("*.json"))
        if not files:
            return
        secret = statement.private_key()
        signed = {file: statement.sign(file.read_bytes(), secret) for file in files}
        copies = {file.stem + archive.PORTABLE: statement.without_key_id(signed[file]) for file in files}
        archive.add(self._git, {file.name: signed[file] for file in files} | copies)
        for file in files:
            file.unlink(missing_ok=True)

    def _publish(self) -> None:
        if not self._publishes or not self._git.resolve(archive.REF):
            return
        remote = self._repository.remote
        if remote is None:
            is_new = archive.update_branch(self._git)
        else:
            is_new = not self._has_pushed and remote.fetch(archive.BRANCH) is None
            archive.push(self._git, remote, self._runtime)
            self._has_pushed = True
        if is_new:
            branch = f"{archive.BRANCH} on {remote.label}" if remote else archive.BRANCH
            self._say(
                f"created the branch {branch}, for signed records of landings (see [provenance] in {FILE})"
            )


def _draft_for(repository: Repository, candidate: Candidate, landed: Landed) -> _Draft | None:
    """Build the provenance statement for the merge of `candidate`.

    Return None if the task changed nothing and no commit was made.
    """
    git = repository.clone.git
    commit = landed.landed
    store = candidate.context.store
    redact = transcript.current().redact  # a command line can contain secrets
    runs = [
        Run(redact(checked.name), checked.result, checked.commit, checked.tree) for checked in landed.checked
    ]
    check = next((run for run in runs if run.tree), None)  # only the local check has a tree; CI jobs do not
    method: Method = "found"  # the commit already had the work, unless a case below applies
    base = None
    if landed.head:
        _fetch_head(repository, landed.head)
        method = "pull-request"
        base = _base_of_pull_request(git, commit, landed.head)
    elif (advance := destinations.read_advance(candidate.context)) and advance.commit == commit:
        if advance.check:
            check = Run(redact(advance.check), advance.tested.result, advance.tip)
        if advance.base != commit:
            method = "tick" if advance.only_ticks else "merge-queue"
            base = advance.base
    if candidate.is_unchanged and method == "found":
        return None
    # The statement does not vouch for the commits of a merged base.
    target = repository.toward(candidate.change.assignment.merge)
    others_work = merged_bases.find(target, candidate, base) if base and method == "merge-queue" else []
    span = ("--topo-order", commit, "--not", base, *others_work) if base else ("--max-count=1", commit)
    (_, tree), *others = map(str.split, git.text("log", "--format=%H %T", *span, "--").splitlines())
    last = _earlier_round(git, candidate, landed) if landed.left_out else candidate.rounds[-1]
    source = work_in(last.output) if last else None
    found = find_change(store, last.task_id) if last else None
    contributions = commit_message.contributions(store, found, last) if found and last else []
    author, continued_by, repaired_by = commit_message.roles(contributions)
    predicate = Predicate(
        method,
        landed.into,
        "",
        Task(candidate.change_id, candidate.task.queue, candidate.title),
        commits=tuple(other for other, _ in others),
        source=source.commit if source and not candidate.is_unchanged else None,
        agent=author.agent,
        model=author.model,
        continued_by=continued_by,
        repaired_by=repaired_by,
        contributors=_contributors(repository, candidate, landed, base) if landed.head and base else (),
        check=check,
        ci=tuple(run for run in runs if not run.tree),
        pull_request=landed.pull_request,
        approvals=_approvals(candidate, landed),
        left_out=landed.left_out,
    )
    return _Draft(statement.about(commit, tree, predicate), found.task.task_id if found else None)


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


def _earlier_round(git: Git, candidate: Candidate, landed: Landed) -> Round | None:
    """Return the newest round whose commit the merged pull request contains, if any.

    Use this when a person merged the pull request before the agent's final commit was pushed.
    """
    for each in reversed(candidate.rounds):
        work = work_in(each.output)
        if work and landed.head and landed_as(git, work.commit, landed.head, *work.bases):
            return each
    return None


def _receipt(store: Tessera, task_id: str) -> Receipt | None:
    result = next((result for result in store.results(task_id) if result.ok), None)
    return Receipt(task_id, result.fencing_token, result.sha256, result.submitted_at) if result else None


def _approvals(candidate: Candidate, landed: Landed) -> tuple[Approval, ...]:
    review = None if landed.left_out else candidate.saved_review()
    earlier = candidate.reply.approved if candidate.reply else None
    commit = earlier or candidate.work.commit
    own = [Approval(name, "tessera", commit) for name in (review.approvers if review else ())]
    if review and review.approval_comment:
        comment = transcript.current().redact(review.approval_comment)
        own[-1] = Approval(own[-1].by, "tessera", commit, comment)
    return (*own, *(Approval(name, "forge", landed.head) for name in landed.approvers))


class _Commit(NamedTuple):
    id: str
    author: str
    authored_at: str
    committer: str
    committed_at: str
    message: str

    @property
    def origin(self) -> tuple[str, str, str]:
        """The fields that a rebase keeps."""
        return self.author, self.authored_at, self.message


def _fetch_head(repository: Repository, head: str) -> None:
    """Try to get a pull request's last commit, which may have been pushed just before a squash merge."""
    if repository.remote and head.isalnum() and not repository.clone.import_commit(head):
        with suppress(GitError):
            repository.checkout.git.fetch(repository.remote.name, head)
            repository.clone.import_commit(head)


def _contributors(repository: Repository, candidate: Candidate, landed: Landed, base: str) -> tuple[str, ...]:
    """Return the people who wrote commits of a merged pull request, or who rewrote an agent's commits.

    `base` is the target branch's commit before the merge. The heads that earlier rounds started from count
    too, because a force-push may have squashed them.

    Tessera commits under the user's identity, so a name alone cannot separate an agent's commit from a
    person's.
    """
    git = repository.clone.git
    states = [pull_request_state.read(each.landing) for each in candidate.rounds]
    records = filter(None, [*(state.record for state in states if state), candidate.pull_request])
    heads = [landed.head or base]
    heads += [record.head for record in records if record.head and record.url == landed.pull_request]
    submitted = list[str]()
    for each, state in zip(candidate.rounds, states, strict=True):
        work = work_in(each.output)
        if work and commit_message.cause_of(candidate.change, each) != Cause.HAND_BACK:
            submitted.append(work.commit)
        if each.cause == Cause.PULL_REQUEST or (state and state.record.number):
            break  # later rounds start from the pull request, which may have other people's commits
    agent_commits = _log(git, submitted, base)
    origins = {commit.origin for commit in agent_commits}
    own_identity = f"{git.env['GIT_COMMITTER_NAME']} <{git.env['GIT_COMMITTER_EMAIL']}>"
    people = set[str]()
    for commit in _log(git, heads, base) - agent_commits:
        is_later = commit.committed_at != commit.authored_at and repository.landing.strategy != "rebase"
        has_tessera_trailer = any(key in ("Task", SOURCE_TRAILER) for key, _ in trailers_of(commit.message))
        if commit.origin not in origins and not has_tessera_trailer:
            people.add(commit.author)
        elif is_later or commit.committer not in (commit.author, own_identity):
            people.add(commit.committer)
    return tuple(sorted(people))


def _log(git: Git, tips: list[str], base: str) -> set[_Commit]:
    log = ("log", "-z", "--no-merges", "--ignore-missing", _FORMAT, "--end-of-options")
    fields = git.text(*log, *tips, f"^{base}", "--").split("\0")[:-1]
    size = len(_Commit._fields)
    return {_Commit(*fields[start : start + size]) for start in range(0, len(fields), size)}
