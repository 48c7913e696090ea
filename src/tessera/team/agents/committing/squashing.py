"""Squash a task's commits before they are pushed, to keep unchecked content out of the history.

Tessera runs the repository's `pre-commit` hook once, on the task's combined diff. The hook would miss a
secret that one commit adds and a later commit deletes. Squashing those commits removes the secret.
"""

from __future__ import annotations

from collections.abc import Iterator

from tessera.landing.lifecycle.agent_checkpoint import Checkpoint
from tessera.landing.lifecycle.commit_message import INTERIM_SUBJECTS
from tessera.repository.git.checkout import TASK_BRANCHES
from tessera.repository.git.provenance import automatic_merge_message
from tessera.repository.git.repository import Repository
from tessera.repository.git.worktree import Worktree


def _squash_unchecked_commits(
    repository: Repository, worktree: Worktree, saved: Checkpoint, has_hook: bool
) -> bool:
    """Squash a task's commits that the `pre-commit` hook may not have checked.

    With the `squash` merge strategy, all commits made for this task are squashed. With other strategies,
    squashing starts at Tessera's first work-in-progress commit, and happens only if `has_hook` is True.

    Return True if anything was squashed. The new commit has a placeholder message.
    """
    squash_all = repository.landing.strategy == "squash"
    if not (squash_all or has_hook):
        return False
    replaced: dict[str, list[str]] = {}  # the parents of each commit
    for commit, tree, parents, message in _own_commits(repository, worktree, saved):
        # An automatic merge of other tasks' work stays, because landing needs it as a merge base.
        is_automatic = message.rstrip() == automatic_merge_message(message.partition("\n")[0], tree)
        is_unchecked = (squash_all and not is_automatic) or message.startswith(INTERIM_SUBJECTS)
        if is_unchecked or replaced.keys() & parents:
            replaced[commit] = parents
    if len(replaced) < 2:
        return False
    git = worktree.git
    branch = saved.worktree.branch
    kept = [parent for parents in replaced.values() for parent in parents if parent not in replaced]
    options = [f"-p{parent}" for parent in git.text("merge-base", "--independent", *kept).split()]
    squashed = git.text("commit-tree", "--no-gpg-sign", *options, "-m", "Unfinished: squashed", "HEAD^{tree}")
    git.run("update-ref", "HEAD", squashed)
    for earlier, commit in repository.branches.of_task(branch.split("/")[-2]).items():
        if earlier != branch and commit in replaced:  # landing would no longer recognize it as merged
            repository.branches.delete(earlier, if_part_of=commit)
    return True


def _own_commits(
    repository: Repository, worktree: Worktree, saved: Checkpoint
) -> Iterator[tuple[str, str, list[str], str]]:
    """Yield the id, tree, parents and message of each commit that this task made, oldest first."""
    refs = repository.checkout.git.refs("refs/heads", "refs/remotes")
    users = (commit for ref, commit in refs.items() if not ref.startswith(TASK_BRANCHES))
    excluded = "".join(
        f"^{commit}\n" for commit in (saved.worktree.base, *saved.other_bases, *saved.includes, *users)
    )
    options = ("-z", "--reverse", "--topo-order", "--format=%H %T %P%n%B", "--ignore-missing", "--stdin")
    for entry in worktree.git.fields("log", *options, "HEAD", "--", stdin=excluded.encode()):
        ids, _, message = entry.partition("\n")
        commit, tree, *parents = ids.split()
        yield commit, tree, parents, message
