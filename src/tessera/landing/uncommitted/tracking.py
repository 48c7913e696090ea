"""Keep a history of the user's uncommitted files, which the merge queue treats as a target branch.

Each commit is a snapshot. It descends from the previous one, from the user's HEAD and from the changes that
have been applied since, so ordinary merges separate an agent's work from the user's.

Why: docs/decisions/coding-agents.md#uncommitted-files-are-a-target-like-any-other
"""

from __future__ import annotations

from typing import Final

from tessera.landing.uncommitted import snapshots
from tessera.repository.blockers import Blocked, Kind
from tessera.repository.git import checkout_recovery
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository
from tessera.repository.git.target_branch import UncommittedFiles
from tessera.repository.transcript import recording

TRIES_MAX: Final = 5


def update_target(repository: Repository) -> None:
    """Make the target the user's files as they are now. Raise `Blocked` if its branch is not checked out."""
    checkout = repository.checkout
    git = repository.clone.git
    files = UncommittedFiles(checkout, repository.clone, repository.branch, repository.runtime)
    with checkout_recovery.exclusive(checkout, repository.runtime):
        head, snapshot = _stable_snapshot(repository, files)
        known = filter(None, [git.resolve(files.ref), *files.applied(), head])
        parents = git.text("merge-base", "--independent", *known).split()
        tip = parents[0]
        if len(parents) > 1 or git.tree(tip) != git.tree(snapshot):
            options = [word for parent in parents for word in ("-p", parent)]
            tip = git.text(
                "commit-tree", "--no-gpg-sign", *options, "-m", snapshots.SUBJECT, git.tree(snapshot)
            )
        git.run("update-ref", files.ref, tip)


def _stable_snapshot(repository: Repository, files: UncommittedFiles) -> tuple[str, str]:
    """Return the user's commit, and a snapshot during which they have neither committed nor switched."""
    problem = "you keep committing or switching branches"
    for _ in range(TRIES_MAX):
        root = files.root()
        try:
            taken = snapshots.take_snapshot(repository, root, recording.current().redactor).after
        except GitError as error:  # a file may have been written meanwhile
            problem = str(error)
            continue
        assert taken is not None
        if files.root() == root and repository.checkout.git.resolve(HEADS + files.name) == taken["base"]:
            return taken["base"], taken["commit"]
    raise Blocked(Kind.CHECKOUT, f"cannot copy your uncommitted files: {problem}")
