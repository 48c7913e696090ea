"""Give a test repository work in progress as a user has it, and verify that Tessera does not change it."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

DIRECTORY = "user"  # in the checkout; holds all of the user's files
WORKTREES = "user-worktrees"  # next to the checkout
TRACKED = ("user/edited", "user/staged")
BRANCHES = ("user-topic", "user-worktree", "user-moved")
_OWNED_BY_TESSERA = ("refs/heads/tessera/", "refs/heads/tessera-agents/", "refs/tessera/", "refs/remotes/")
_outputs: dict[object, str] = {}


def create(root: Path, git: Callable[..., str]) -> None:
    """Create the first commit in the empty repository at `root`, and add work in progress."""
    directory = root / DIRECTORY
    worktrees = root.parent / WORKTREES
    directory.mkdir()
    for name in ("edited", "staged"):
        (directory / name).write_text("committed\n")
    git("add", ".")
    git("commit", "--quiet", "-m", "Change README")
    git("branch", "user-topic")
    git("worktree", "add", "--quiet", "-b", "user-worktree", str(worktrees / "present"))
    git("worktree", "add", "--quiet", "-b", "user-moved", str(worktrees / "absent"))
    (worktrees / "absent").rename(worktrees / "moved")  # `git worktree prune` would drop it
    (directory / "edited").write_text("stashed\n")
    git("stash", "--quiet")
    for name in ("edited", "staged", "private", "ignored"):
        (directory / name).write_text(f"the user's {name} file\n")
    git("add", f"{DIRECTORY}/staged")
    git("config", "alias.mine", "status --short")
    with (root / ".git" / "info" / "exclude").open("a") as exclude:
        exclude.write(f"/{DIRECTORY}/ignored\n")


class UserState:
    """The user's files, index entries, stash, config, refs and other worktrees in one repository."""

    def __init__(self, root: Path, git: Callable[..., str]) -> None:
        """Record the state of a repository that `create` has prepared."""
        self._root = root
        self._git = git
        self._worktrees = root.parent / WORKTREES
        self.record()

    def record(self) -> None:
        """Accept the current state as the expected one. Call this after acting as the user."""
        self._expected, self._refs = self._snapshot(), self._read_refs()

    def verify(self) -> None:
        """Assert that nothing has changed, except that a target branch was created or fast-forwarded."""
        assert self._snapshot() == self._expected, "the user's repository was changed"
        refs = self._read_refs()
        for ref in refs.keys() | self._refs.keys():
            before = self._refs.get(ref)
            after = refs.get(ref)
            if before != after:
                can_be_target = ref.startswith("refs/heads/") and ref.split("/", 2)[2] not in BRANCHES
                assert can_be_target, f"{ref} was changed"
                assert after, f"{ref} was deleted"
                assert not (before and self._git("rev-list", before, f"^{after}")), f"{ref} lost commits"

    def move_to(self, root: Path) -> None:
        """Follow a checkout that the test has moved."""
        self._root = root

    def _snapshot(self) -> dict[str, object]:
        names = ("config", "HEAD", "logs/refs/stash", "worktrees/present", "worktrees/absent")
        files = _files(self._root, DIRECTORY, str(self._worktrees), *(f".git/{name}" for name in names))
        lasting = {name: file for name, file in files if not name.endswith(".lock")}  # a landing holds those
        return {**lasting, "index": self._query(["index"], "ls-files", "--stage", "-v", DIRECTORY)}

    def _read_refs(self) -> dict[str, str]:
        listing = self._query(
            ["refs", "packed-refs", "reftable"], "for-each-ref", "--format=%(refname) %(objectname)"
        )
        return dict(
            line.split(" ") for line in listing.splitlines() if not line.startswith(_OWNED_BY_TESSERA)
        )

    def _query(self, inputs: list[str], *args: str) -> str:
        """Run git, unless it has already seen the same content in the files `inputs`."""
        content = frozenset(_files(self._root / ".git", *inputs))
        if (output := _outputs.get(content)) is None:
            output = self._git(*args)
            if content and content == frozenset(_files(self._root / ".git", *inputs)):
                _outputs[content] = output
        return output


def _files(root: Path, *names: str) -> Iterator[tuple[str, tuple[int, bytes]]]:
    """Yield the name, mode and content of each file at or below `names`."""
    for name in names:
        with suppress(FileNotFoundError, NotADirectoryError):
            mode = os.stat(path := os.path.join(root, name)).st_mode
            if stat.S_ISDIR(mode):
                yield from _files(root, *(f"{name}/{entry}" for entry in os.listdir(path)))
            else:
                with open(path, "rb", 0) as file:
                    yield name, (mode, file.read())
