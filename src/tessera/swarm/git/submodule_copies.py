"""Copy the repositories of the user's submodules into the private clone, so that worktrees need no network.

Only the user's git config selects them. An agent can change `.gitmodules` and the paths of submodules, so
those could name any repository on this machine.

Why: docs/decisions/swarm.md#submodules-come-from-the-checkout
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.file_lock import locked
from tessera.swarm.git import exchange, settings
from tessera.swarm.git.clone import FORMAT, Clone, replace_file
from tessera.swarm.git.command import NETWORK_SECONDS, Git, GitError

_INHERITED: Final = re.compile(rf"{FORMAT.pattern}|remote\..*\.(url|fetch)|submodule\..*\.(url|active)")


def refresh(clone: Clone) -> dict[Path, Path]:
    """Update the copies of all initialized submodules, including nested ones.

    Return them by their place in a git directory, such as `modules/lib`. A submodule that cannot be copied is
    left out, so git clones it from its URL.
    """
    checkout, root = clone.checkout, clone.git_dir / "submodules"
    with locked(clone.state / "submodules.lock"):
        copies = _copy_all([checkout.git_dir, checkout.common_dir], checkout.root, clone.user_settings, root)
        return {copy.relative_to(root): copy for copy in copies}


def _copy_all(
    git_dirs: Sequence[Path], work_tree: Path, config: Iterable[settings.Setting], parent: Path
) -> Iterator[Path]:
    """Copy the submodules of one of the user's repositories below `parent`, and yield each copy."""
    for name in _initialized(config):
        # The last is where `git submodule add` leaves a repository that was cloned beforehand.
        places = [*(path.resolve() / "modules" / name for path in git_dirs), work_tree / name / ".git"]
        if source := next((path for path in places if path.is_dir() and path.resolve() == path), None):
            with suppress(GitError):
                copy = parent / "modules" / name
                inherited = _copy(source, copy)
                yield copy
                yield from _copy_all([source], work_tree / name, inherited, copy)


def _initialized(config: Iterable[settings.Setting]) -> list[str]:
    matches = (re.fullmatch(r"submodule\.(.+)\.url", key) for key, _ in config)
    return [match[1] for match in matches if match and exchange.is_plain_path(match[1])]


def _copy(source: Path, copy: Path) -> list[settings.Setting]:
    """Create or update the copy of the git directory `source`, and return the settings that it inherits."""
    head = Git(source).text("rev-parse", "--verify", "HEAD")
    config = [entry for *_, entry in Git(source).config() if _INHERITED.fullmatch(entry[0])]
    active = [(f"submodule.{name}.active", "true") for name in _initialized(config)]
    for name in ("objects", "refs"):
        (copy / name).mkdir(parents=True, exist_ok=True)
    replace_file(copy / "config", settings.formatted([*active, *config]))
    if not (copy / "HEAD").exists():
        replace_file(copy / "HEAD", b"ref: refs/heads/unborn\n")
    # Commits below refs/remotes do not count as an agent's unsaved work.
    Git(copy, settings=["protocol.file.allow=always", "fetch.unpackLimit=1"]).run(
        *("fetch", "--quiet", "--prune", "--update-shallow", "--", str(source)),
        *("+refs/tags/*:refs/tags/*", "+refs/remotes/origin/*:refs/remotes/origin/*"),
        *("+refs/heads/*:refs/remotes/checkout/heads/*", f"+HEAD:refs/remotes/checkout/at-{head}"),
        env={"GIT_NO_LAZY_FETCH": "1"},  # a partial clone would download into the user's repository
        timeout=NETWORK_SECONDS,
    )
    replace_file(copy / "HEAD", f"{head}\n".encode())
    return config
