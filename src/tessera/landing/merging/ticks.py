"""Tick a merged task's checkbox in the Markdown plan that the task came from.

If the plan is committed on the target branch, Tessera adds the tick to the task's merge commit before the
check runs. Leaving this to agents would cause conflicts, because all their branches would edit the same file.
If the plan is untracked or has uncommitted changes, the file on disk is edited after the merge instead.

Ticking is safe to repeat after a crash, and a failure to tick never stops a merge.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final
from weakref import WeakSet

from tessera.core.errors import InvalidRequest, NotFound, TesseraError
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.merge_commits import History
from tessera.plans.identity import Source, source_in
from tessera.repository.git import trees
from tessera.repository.git.command import GitError
from tessera.repository.git.repository import Repository

COMMITS_KEPT_MAX: Final = 1_000
_REGULAR_FILES: Final = ("100644", "100755")


class Ticks:
    """Marks merged tasks as done (`- [x]`) in the Markdown plans that they came from.

    This is enabled by `tick = true` under `[landing]` in `swarm.toml`.
    """

    def __init__(self, repository: Repository, history: History, say: Callable[[str], object]) -> None:
        self._repository = repository
        self._git = repository.clone.git
        self._history = history
        self._say = say
        self._given_up: WeakSet[Candidate] = WeakSet()
        self._commits: dict[tuple[str, str], str] = {}  # reused, so that a passed check is not repeated

    def is_missing(self, tip: str, candidate: Candidate) -> bool:
        """Return True if the task being merged still needs its checkbox ticked in the plan at `tip`."""
        return candidate not in self._given_up and self._ticked_tree(tip, candidate) is not None

    def give_up(self, candidate: Candidate) -> None:
        """Stop trying to mark a branch's task as done in its Markdown plan, and warn the user.

        Call this if the edit to the plan file makes the project's tests or linters fail.
        """
        self._given_up.add(candidate)
        self._warn(candidate, "the check fails")

    def add(self, before: str, after: str, candidate: Candidate) -> str:
        """Amend a merge commit so that it also marks the merged task as done in its Markdown plan.

        Args:
            before: The branch tip before the merge.
            after: The merge commit. If it equals `before`, a new commit is added instead of amending.
            candidate: The merged branch and its task.

        Returns:
            The new commit, or `after` if the plan needs no edit.
        """
        tree = self._ticked_tree(after, candidate)
        if tree is None:
            return after
        if len(self._commits) > COMMITS_KEPT_MAX:
            self._commits.clear()
        if (after, tree) not in self._commits:
            self._commits[after, tree] = (
                self._history.commit(tree, [after], f"Mark as done: {candidate.title}\n")
                if after == before
                else self._amend(after, tree)
            )
        return self._commits[after, tree]

    def update_file(self, landed: str, candidate: Candidate) -> None:
        """Tick the task's checkbox by editing the plan file in the user's checkout.

        This happens only if the plan is untracked or has uncommitted changes. Otherwise the merge commit
        `landed` already contains the tick.
        """
        source = self._source(candidate)
        if source is None:
            return
        from tessera.plans import ticking  # deferred: it loads the parsers of all plan formats

        try:
            file = self._file(source)
            if self._entry(landed, file) is None or self._is_being_edited(file):
                ticking.tick_file(file, source, partial(_is_task, candidate), partial(_brief_of, candidate))
        except (InvalidRequest, GitError, OSError) as error:
            self._warn(candidate, error)

    def _ticked_tree(self, commit: str, candidate: Candidate) -> str | None:
        """Return the id of a copy of `commit`'s tree in which the merged task is marked as done.

        The mark is a checkbox in the Markdown plan that the task came from. Return None if the plan needs no
        edit, or if the user's plan file has uncommitted changes.
        """
        source = self._source(candidate)
        if source is None:
            return None
        file = self._file(source)
        entry = self._entry(commit, file)
        if entry is None or self._is_being_edited(file):
            return None
        from tessera.plans import ticking

        mode, blob, name = entry
        content = self._git.run("cat-file", "blob", blob)
        try:
            ticked = ticking.ticked(
                content, source, partial(_is_task, candidate), partial(_brief_of, candidate)
            )
        except InvalidRequest as error:
            self._warn(candidate, error)
            return None
        if ticked == content:
            return None
        blob = self._git.text("hash-object", "-w", "--no-filters", "--stdin", stdin=ticked)
        return trees.edited(self._git, commit, {name: f"{mode} blob {blob}"})

    def _amend(self, commit: str, tree: str) -> str:
        log = ("log", "-z", "--max-count=1", "--date=raw", "--format=%P%x00%an%x00%ae%x00%ad%x00%B")
        parents, name, email, date, message = self._git.fields(*log, commit, "--")
        author = {"GIT_AUTHOR_NAME": name, "GIT_AUTHOR_EMAIL": email, "GIT_AUTHOR_DATE": date}
        return self._history.commit(tree, parents.split(), message, env=author)

    def _source(self, candidate: Candidate) -> Source | None:
        source = source_in(candidate.task.brief) if self._repository.landing.tick else None
        return source if source is not None and source.file else None

    def _file(self, source: Source) -> Path:
        return Path(os.path.realpath(self._repository.root / source.checkout / source.file))

    def _entry(self, commit: str, file: Path) -> tuple[str, str, str] | None:
        """Return the mode, blob and name that a file has in a commit, or None if it is not there."""
        if not file.is_relative_to(self._repository.root):
            return None
        name = str(file.relative_to(self._repository.root))
        fields = self._git.text("--literal-pathspecs", "ls-tree", commit, "--", name).split()
        # The fields are the mode, the type, the object id and the name.
        return (fields[0], fields[2], name) if fields and fields[0] in _REGULAR_FILES else None

    def _is_being_edited(self, file: Path) -> bool:
        """Return True if `file` may have uncommitted changes in a checkout of the target branch."""
        checkout = self._repository.checkout
        directory = checkout.checked_out_in(self._repository.target)
        if directory is None or not directory.is_dir():
            return False
        git = checkout.git_in(directory)
        name = str(file.relative_to(checkout.root))
        options = ("--no-optional-locks", "--literal-pathspecs")
        if git.run(*options, "status", "--porcelain", "--untracked-files=no", "--", name):
            return True
        # `git status` overlooks files that are marked assume-unchanged or skip-worktree.
        is_overlooked = git.text(*options, "ls-files", "-v", "--", name).startswith(("h", "s", "S"))
        return is_overlooked and (directory / name).exists()

    def _warn(self, candidate: Candidate, error: object) -> None:
        self._say(f"warning: could not tick the box of '{candidate.title}': {error}")


def _is_task(candidate: Candidate, task_id: str) -> bool:
    """Return True if the store has a task `task_id`. If the query fails, assume that it does."""
    try:
        candidate.context.store.task(task_id)
    except TesseraError as error:
        # A checkbox whose id is unknown may be mistaken for the merged task's, so True is the safe guess.
        return not isinstance(error, NotFound)
    return True


def _brief_of(candidate: Candidate, source_id: str) -> Any:
    """Return the brief of the task for the plan item `source_id`, or None if it cannot be read."""
    source = source_in(candidate.task.brief)
    if source and source.id == source_id:
        return candidate.task.brief
    try:
        return candidate.context.store.task(source_id, follow=True).brief
    except TesseraError:
        return None
