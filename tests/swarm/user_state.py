"""Give a test repository work in progress as a user has it, and verify that Tessera does not change it."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

DIRECTORY = "user"  # in the checkout; holds all of the user's files
WORKTREES = "user-worktrees"  # next to the checkout
TRACKED = ("user/edited", "user/staged")
BRANCHES = ("user-topic", "user-worktree", "user-moved")
_OWNED_BY_TESSERA = ("refs/heads/tessera/", "refs/heads/tessera-agents/", "refs/tessera/", "refs/remotes/")


def create(root: Path, git: Callable[..., str]) -> None:
    """Create the first commit in the empty repository at `root`, and add work in progress."""
    directory, worktrees = root / DIRECTORY, root.parent / WORKTREES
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
        self._root, self._git = root, git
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
            before, after = self._refs.get(ref), refs.get(ref)
            if before != after:
                can_be_target = ref.startswith("refs/heads/") and ref.split("/", 2)[2] not in BRANCHES
                assert can_be_target, f"{ref} was changed"
                assert after, f"{ref} was deleted"
                assert not (before and self._git("rev-list", before, f"^{after}")), f"{ref} lost commits"

    def move_to(self, root: Path) -> None:
        """Follow a checkout that the test has moved."""
        self._root = root

    def _snapshot(self) -> dict[str, object]:
        git_dir = self._root / ".git"
        files = [git_dir / "config", git_dir / "HEAD", git_dir / "logs" / "refs" / "stash"]
        files += [*(self._root / DIRECTORY).rglob("*"), *self._worktrees.rglob("*")]
        files += [file for name in ("present", "absent") for file in git_dir.glob(f"worktrees/{name}/*")]
        state: dict[str, object] = {
            str(file).removeprefix(f"{self._root}/"): (file.stat().st_mode, file.read_bytes())
            for file in files
            if file.is_file()
        }
        return state | {"index": self._git("ls-files", "--stage", "-v", DIRECTORY)}

    def _read_refs(self) -> dict[str, str]:
        lines = self._git("for-each-ref", "--format=%(refname) %(objectname)").splitlines()
        return dict(line.split(" ") for line in lines if not line.startswith(_OWNED_BY_TESSERA))
