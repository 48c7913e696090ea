"""Find the people who committed to a pull request.

Tessera commits under the user's identity, so a name alone cannot separate an agent's commit from a person's.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final, NamedTuple

from tessera.changes.stored import Landed
from tessera.landing.lifecycle import tasks
from tessera.landing.lifecycle.commit_message import trailers_of
from tessera.landing.lifecycle.work import Cause, split_brief, stored_output, work_in
from tessera.landing.merging.candidate import Candidate
from tessera.repository.git.command import Git, GitError
from tessera.repository.git.provenance import SOURCE_TRAILER
from tessera.repository.git.repository import Repository

_FORMAT: Final = "--format=%H%x00%an <%ae>%x00%at%x00%cn <%ce>%x00%ct%x00%B"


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
    """
    git = repository.clone.git
    store = candidate.context.store
    heads = [landed.head or base]
    submitted = list[str]()
    for task in tasks.lineage_of(store, candidate.task):
        returned = split_brief(task.brief)[1]
        if returned and (record := returned.pull_request):
            heads += [record.head] if record.head and record.url == landed.pull_request else []
        elif not (returned and returned.cause == Cause.HAND_BACK):
            work = work_in(stored_output(store, task.task_id))
            submitted += [work.commit] if work else []
    agents = _log(git, submitted, base)
    origins = {commit.origin for commit in agents}
    own = f"{git.env['GIT_COMMITTER_NAME']} <{git.env['GIT_COMMITTER_EMAIL']}>"
    people = set[str]()
    for commit in _log(git, heads, base) - agents:
        is_later = commit.committed_at != commit.authored_at and repository.landing.strategy != "rebase"
        if commit.origin not in origins and not {"Task", SOURCE_TRAILER} & {
            *dict(trailers_of(commit.message))
        }:
            people.add(commit.author)
        elif is_later or commit.committer not in (commit.author, own):
            people.add(commit.committer)
    return tuple(sorted(people))


def _log(git: Git, tips: list[str], base: str) -> set[_Commit]:
    log = ("log", "-z", "--no-merges", "--ignore-missing", _FORMAT, "--end-of-options")
    fields = git.text(*log, *tips, f"^{base}", "--").split("\0")[:-1]
    size = len(_Commit._fields)
    return {_Commit(*fields[start : start + size]) for start in range(0, len(fields), size)}
