"""The user's checkout, where Tessera adds finished branches and fast-forwards the target branch.

The *checkout* is the user's own working tree and repository, as opposed to Tessera's private clone. The
*target* is the branch into which agents' work is merged.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.locations import git_layout, repository_store
from tessera.core.runtime import Runtime
from tessera.repository.git import ref_files, stale_locks
from tessera.repository.git.command import Git, GitError

CONTROL_DIRECTORY: Final = repository_store.CONTROL_DIRECTORY
HEADS: Final = "refs/heads/"
# Git cannot have both `tessera` and `tessera/…`, so the second prefix is used if a branch has that name.
BRANCH_PREFIXES: Final = ("tessera/", "tessera-agents/")
TAKE_OVER_PREFIX: Final = "tessera-takeover/"  # outside those of task branches, which clean-up deletes
TASK_BRANCHES: Final = tuple(HEADS + prefix for prefix in BRANCH_PREFIXES)
GIT_VERSION_MIN: Final = (2, 31)
_DEFAULT_IDENTITY: Final = "Tessera <tessera@localhost>"
_PLAIN_IDENTITY: Final = re.compile(r"\w([^<>\n]*\w)?")  # git uses such a name or address as it is
# Lock files that Tessera's own commands take in the user's repository.
_OWN_LOCKS: Final = (
    *(f"{prefix}**/*.lock" for prefix in (*TASK_BRANCHES, "refs/tessera/", "refs/remotes/")),
    "packed-refs.lock",
    "packed-refs.new",
)


class Checkout:
    """The user's git checkout: its location, branches and linked worktrees."""

    def __init__(
        self, directory: Path, runtime: Runtime | None = None, *, create_first_commit: bool = False
    ) -> None:
        """Find the checkout that contains `directory`. Callers that change it pass their `runtime`.

        Raise `InvalidRequest` if git is missing or too old, if `directory` is not in a working tree, or if
        the repository has no commit and `create_first_commit` is false.
        """
        self.root, self.git_dir, self.common_dir = _locate(directory)
        self.state = self.common_dir / repository_store.STATE
        git = Git(self.git_dir, self.root)
        self.initial_config = git.config()
        env = {**git.env, **_identity(git, dict(entry for *_, entry in self.initial_config))}
        self.git = Git(self.git_dir, self.root, env, self.remove_stale_locks, runtime=runtime)
        if self.git.resolve("HEAD") is not None:
            return
        if not create_first_commit:
            raise InvalidRequest(
                f"{self.root} has no commit for agents to start from."
                " Create one: git commit --allow-empty -m 'Initial commit'"
            )
        self.git.run("commit", "--quiet", "--allow-empty", "--only", "--no-gpg-sign", "-m", "Initial commit")

    def signs(self, setting: bool | None) -> bool:
        """Return True if Tessera signs commits, given the `sign` setting, which defaults to git's own."""
        is_set = any(key == "commit.gpgsign" for *_, (key, _) in self.initial_config)
        return is_set and self.git.is_enabled("commit.gpgSign") if setting is None else setting

    def branch_or_none(self) -> str | None:
        """Return the name of the checked-out branch, or None if HEAD is detached."""
        ref = ref_files.head_ref(self.git_dir)
        if not (ref and ref_files.loose_commit(self.git_dir, ref)):
            ref = self.git.text("symbolic-ref", "--quiet", "HEAD", exit_codes=(0, 1))
        return ref.removeprefix(HEADS) or None

    def current_branch(self) -> str:
        """Return the name of the checked-out branch. Raise `InvalidRequest` if HEAD is detached."""
        branch = self.branch_or_none()
        if branch is None:
            raise InvalidRequest(
                f"{self.root} is not on a branch: run `git switch` to choose the branch to merge into"
            )
        return branch

    def commit_of(self, name: str) -> str:
        """Resolve `name` to a commit id, preferring a branch over a tag or other revision.

        Raise `InvalidRequest` if it does not exist.
        """
        commit = self.git.resolve(HEADS + name) or self.git.resolve(name)
        if commit is None:
            raise InvalidRequest(f"{self.root} has no branch or commit {name!r}")
        return commit

    def task_branches(self, *filters: str) -> dict[str, str]:
        """Map the names of agents' branches to their commits. `filters` go to `git for-each-ref`."""
        refs = self.git.refs(*filters, *TASK_BRANCHES)
        return {ref.removeprefix(HEADS): commit for ref, commit in refs.items()}

    def checked_out_in(self, branch: str) -> Path | None:
        """Return the working tree in which a branch is checked out, or None."""
        return self.git.checked_out_in(HEADS + branch)

    def git_in(self, working_tree: Path) -> Git:
        """Return a git runner for any of the repository's working trees."""
        linked = {path: git_dir for git_dir, path in self.linked_worktrees().items()}
        if working_tree.resolve() == self.root:
            return self.git
        git_dir = linked.get(working_tree.resolve(), self.common_dir)
        return Git(git_dir, working_tree, self.git.env, runtime=self.git.runtime)

    def linked_worktrees(self) -> dict[Path, Path]:
        """Map the git directory of each linked worktree to the worktree's recorded location."""
        locations = {}
        for file in stale_locks.find(self.common_dir, "worktrees/*/gitdir"):
            with suppress(FileNotFoundError):
                locations[file.parent] = Path(file.parent, file.read_text().strip()).resolve().parent
        return locations

    def worktrees(self) -> dict[Path, Path]:
        """Map the git directory of each worktree that exists, including the main one, to its root."""
        main = self.root if self.git_dir == self.common_dir else git_layout.home_of(self.common_dir)
        roots = {self.common_dir: main, **self.linked_worktrees(), self.git_dir: self.root}
        return {git_dir: root for git_dir, root in roots.items() if root != git_dir and root.is_dir()}

    def directories(self) -> list[Path]:
        """Return the directories in which a git process could be working on this repository."""
        return [self.root, self.common_dir, self.common_dir.parent, *self.linked_worktrees().values()]

    def remove_stale_locks(self) -> None:
        """Remove lock files that Tessera's git commands left behind when they were killed."""
        locks = [lock for pattern in _OWN_LOCKS for lock in stale_locks.find(self.common_dir, pattern)]
        stale_locks.remove(locks, self.directories())

    def hooks_directory(self) -> Path:
        """Return the directory of the user's git hooks, following `core.hooksPath`."""
        return Path(self.git.text("rev-parse", "--path-format=absolute", "--git-path", "hooks", hooks=True))

    def control_path(self, *names: str) -> Path:
        """Return a path in `.tessera`. Create that directory, which git ignores, if necessary."""
        directory = self.root / CONTROL_DIRECTORY
        directory.mkdir(exist_ok=True)
        ignore = directory / ".gitignore"
        if not ignore.exists() or not ignore.stat().st_size:
            ignore.write_text("*\n")
        return directory.joinpath(*names)

    def ignore_store(self, path: str) -> None:
        """Make git ignore a store's files if they are in the checkout, without editing `.gitignore`."""
        repository_store.ignore_store(self.root, self.common_dir, Path(path))

    def unignore_store(self, path: str) -> None:
        """Remove the git ignore rule that `ignore_store` added for a store's files."""
        repository_store.unignore_store(self.root, self.common_dir, Path(path))


def _identity(git: Git, config: dict[str, str]) -> dict[str, str]:
    """Return the user's git name and email as `GIT_AUTHOR_*` and `GIT_COMMITTER_*` variables.

    These environment variables take precedence over any `user.name` that an agent configures.
    """
    env: dict[str, str] = {}
    for role in ("author", "committer"):
        prefix = f"GIT_{role.upper()}"
        name, email = (
            git.env.get(f"{prefix}_{key.upper()}", config.get(f"{role}.{key}", config.get(f"user.{key}", "")))
            for key in ("name", "email")
        )
        if not (_PLAIN_IDENTITY.fullmatch(name) and _PLAIN_IDENTITY.fullmatch(email)):
            ident = os.fsdecode(git.run("var", f"{prefix}_IDENT", exit_codes=(0, 128))) or _DEFAULT_IDENTITY
            name, _, rest = ident.partition(" <")
            email = rest.partition(">")[0]
        env |= {f"{prefix}_NAME": name, f"{prefix}_EMAIL": email}
    return env


def _locate(directory: Path) -> tuple[Path, Path, Path]:
    """Return the root, the git directory and the common git directory of the checkout at `directory`."""
    git = Git(None, directory)
    try:
        paths = git.text(
            "rev-parse", "--path-format=absolute", "--show-toplevel", "--git-dir", "--git-common-dir"
        )
    except FileNotFoundError:
        raise InvalidRequest("git is not installed, or not in the PATH") from None
    except GitError as error:
        _require_version(git)
        if git.succeeds("rev-parse", "--git-dir"):
            raise InvalidRequest(
                f"{directory} is a bare repository or a git directory: run this in one of its worktrees"
                " (`git worktree list` shows them)"
            ) from None
        if "not a git repository" in str(error):
            raise InvalidRequest(f"{directory} is not in a git repository: run `git init` there") from None
        raise InvalidRequest(f"git cannot open {directory}: {error}") from None
    if not os.path.isabs(paths):  # `--path-format` came with the minimum version; older ones print it back
        _require_version(git)
    root, git_dir, common_dir = map(Path, paths.split("\n"))
    return root, git_dir, common_dir


def _require_version(git: Git) -> None:
    try:
        version = git.text("version")
    except GitError as error:
        raise InvalidRequest(str(error)) from None
    if tuple(map(int, re.findall(r"\d+", version)[:2])) < GIT_VERSION_MIN:
        needed = ".".join(map(str, GIT_VERSION_MIN))
        raise InvalidRequest(f"agents need git {needed} or newer, but this is {version}: upgrade git")
