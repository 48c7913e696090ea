"""Find what an agent has merged from the target's base, so that it stays others' work in the history.

A branch's *base* is the branch that it will be merged into, such as `main` for a pull request. If the commit
that lands a merge of the base lacked that parent, the base's changes would appear as copies, and the same
files would conflict again. Only commits that the base already has become parents, never the agent's own.
"""

from __future__ import annotations

import os
from functools import lru_cache
from typing import Final

from tessera.changes.change import Work
from tessera.changes.git_history import reflog
from tessera.changes.git_history.reader import Reader
from tessera.landing.merging.candidate import Candidate
from tessera.repository.git.checkout import BRANCH_PREFIXES, HEADS
from tessera.repository.git.command import Git, joined
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktrees import REVIEW_WORKTREE

_REMOTES: Final = "refs/remotes/"
_DEFAULT_BRANCHES: Final = ("main", "master", "HEAD")  # a remote's HEAD names its default branch
_STARTS_CACHED: Final = 64


def tips(repository: Repository) -> list[str]:
    """Return the latest commits of the target's bases, and copy them to the private clone.

    The bases are the branch from which the target was created, the default branch, and the project's own
    remotes' versions of those and of the target.
    """
    checkout = repository.checkout
    refs = checkout.git.refs(HEADS, *(f"{_REMOTES}{name}/" for name in _own_remotes(repository)))
    refs.pop(HEADS + repository.branch, None)
    names = {ref: _branch_name(ref) for ref in refs if not _branch_name(ref).startswith(BRANCH_PREFIXES)}
    if repository.is_uncommitted or not names:
        return []
    wanted = {repository.branch, repository.parent_branch, *_DEFAULT_BRANCHES}
    if not wanted.issuperset(names.values()):
        origin = reflog.created_from(Reader(checkout.git_dir), repository.branch)
        spellings = (origin, HEADS + origin, _REMOTES + origin)
        wanted.update(names[ref] for ref in spellings if ref in names)
    commits = dict.fromkeys(refs[ref] for ref, name in names.items() if name in wanted)
    return list(filter(repository.clone.import_commit, commits))


def _own_remotes(repository: Repository) -> set[str]:
    """Return the remotes that hold the project itself. Any other may be a fork, with unreviewed commits."""
    remotes = {"origin", "upstream", repository.landing.push}
    branches = {repository.branch, repository.parent_branch, *_DEFAULT_BRANCHES}
    settings = dict(repository.clone.user_settings)
    remotes.update(settings.get(f"branch.{name}.remote") for name in branches)
    return set(filter(None, remotes))


def _branch_name(ref: str) -> str:
    """Return `main` for `refs/heads/main`, and for `refs/remotes/origin/main`."""
    if ref.startswith(HEADS):
        return ref.removeprefix(HEADS)
    return ref.removeprefix(_REMOTES).partition("/")[2]


def in_work(repository: Repository, work: Work, tip: str) -> list[str]:
    """Return the newest commits of the bases that `work` has merged, and the target's `tip` lacks."""
    git = repository.clone.git
    ahead = _outside_of(git, tips(repository), [tip])
    if not ahead:
        return []
    shared = git.text("merge-base", "--all", work.commit, *ahead, exit_codes=(0, 1)).split()
    return _outside_of(git, shared, [tip, *work.bases])  # what the task started from was not merged


def find(repository: Repository, candidate: Candidate, tip: str) -> list[str]:
    """Return the bases' commits that landing `candidate` adds to the history of the target's `tip`."""
    merged = in_work(repository, candidate.work, tip)
    dropped = candidate.excluded_commits(repository, tip) if merged else []
    return _outside_of(repository.clone.git, merged, dropped)


def _outside_of(git: Git, commits: list[str], histories: list[str]) -> list[str]:
    return [each for each in commits if not any(git.is_ancestor(each, known) for known in histories)]


def own_start(repository: Repository, candidate: Candidate, tip: str, *, has_markers: bool = False) -> str:
    """Return the commit whose difference from `candidate`'s merge into `tip` is that candidate's own work.

    That is `tip`, unless the agent has merged a base. Then it is git's automatic merge of the two. Where they
    conflict, it has the target's lines, so that its tests can run, or with `has_markers` those of both.
    """
    bases = find(repository, candidate, tip)
    return _automatic_merge(repository, tip, tuple(bases), has_markers) if bases else tip


@lru_cache(maxsize=_STARTS_CACHED)  # each of the gates asks
def _automatic_merge(repository: Repository, tip: str, bases: tuple[str, ...], has_markers: bool) -> str:
    """Merge `bases` into `tip` in a temporary worktree, and return a throwaway commit."""
    name = f"{REVIEW_WORKTREE}{os.getpid()}{repository.runtime.new_id('.')}"
    options = () if has_markers else ("--strategy-option=ours",)
    worktree = repository.worktrees.add(name, tip)
    try:
        for base in bases:
            if conflicts := worktree.merge(base, "--no-ff", "--allow-unrelated-histories", *options):
                worktree.git.run(
                    "update-index", "--add", "--remove", "-z", "--stdin", stdin=joined(conflicts)
                )
            worktree.commit("Merge the base")
        return worktree.head()
    finally:
        repository.worktrees.discard(worktree)
