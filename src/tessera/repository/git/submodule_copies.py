"""Copy the repositories of the user's submodules into the private clone, so that worktrees need no network.

Only the user's git config selects them. An agent can change `.gitmodules` and the paths of submodules, so
those could name any repository on this machine.

Why: docs/decisions/coding-agents.md#submodules-come-from-the-checkout
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.core.system.file_lock import locked
from tessera.repository import untrusted_files
from tessera.repository.git import exchange, settings
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.clone import FORMAT, Clone, content_of
from tessera.repository.git.command import Git, GitError

_INHERITED: Final = re.compile(
    rf"{FORMAT.pattern}|remote\..*\.(url|fetch|promisor|partialclonefilter)|submodule\..*\.(url|active)"
)
_USERS_REFS: Final = "refs/remotes/checkout/"  # commits below refs/remotes are not an agent's unsaved work


def _refresh_copies(clone: Clone) -> dict[Path, Path]:
    """Update the copies of all initialized submodules, including nested ones.

    Return them by their place in a git directory, such as `modules/lib`. A submodule that cannot be copied is
    left out, so git clones it from its URL.
    """
    checkout = clone.checkout
    root = clone.git_dir / "submodules"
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
    git = Git(source)
    config = [entry for *_, entry in git.config() if _INHERITED.fullmatch(entry[0])]
    active = [(f"submodule.{name}.active", "true") for name in _initialized(config)]
    head = git.text("rev-parse", "--verify", "HEAD")
    refs = git.refs(HEADS, "refs/tags/", "refs/remotes/")
    packed = "".join(f"{commit} {re.sub(f'^{HEADS}', _USERS_REFS, ref)}\n" for ref, commit in refs.items())
    files = {
        "config": settings.formatted([*active, *config]),
        "shallow": content_of(source / "shallow"),
        "packed-refs": os.fsencode(packed),
        **dict.fromkeys(("HEAD", f"{_USERS_REFS}at-{head}"), f"{head}\n".encode()),
    }
    if any(content_of(copy / name) != content for name, content in files.items()):
        _copy_objects(git, copy / "objects", [head, *refs.values()])
        for name, content in files.items():
            if content:
                untrusted_files.write(copy, name, content)
            else:
                untrusted_files.remove(copy, name)
    return config


def _copy_objects(git: Git, directory: Path, tips: Sequence[str]) -> None:
    """Add the history of `tips` to an object directory. Unlike a fetch, this works for a partial clone."""
    (directory / "pack").mkdir(parents=True, exist_ok=True)
    env = {"GIT_OBJECT_DIRECTORY": str(directory), "GIT_NO_REPLACE_OBJECTS": "1"}
    present = git.run("cat-file", "--batch-all-objects", "--batch-check=%(objectname)", env=env)
    wanted = git.run(
        *(
            "--no-replace-objects",
            "rev-list",
            "--objects",
            "--no-object-names",
            "--missing=allow-any",
            "--stdin",
        ),
        stdin="\n".join(tips).encode(),
    )
    if new := set(wanted.splitlines(True)).difference(present.splitlines(True)):
        env["GIT_ALTERNATE_OBJECT_DIRECTORIES"] = settings.quoted(f"{git.git_dir}/objects")
        git.run("pack-objects", "--quiet", str(directory / "pack/pack"), stdin=b"".join(new), env=env)
