"""Submodules and nested repositories. A branch records only a commit id for each, and none of their files.

An agent could edit a nested repository's config to make git execute any command. Tessera therefore never lets
git load that config. Instead, it reads the nested git directory as plain files.
"""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from tessera.repository import untrusted_files
from tessera.repository.git import exchange, ref_files, settings, submodule_copies
from tessera.repository.git.command import NETWORK_SECONDS, Git, GitError
from tessera.repository.git.worktree import Worktree

FILE: Final = ".gitmodules"
GITLINK: Final = "160000"  # the mode of a submodule in a tree
_COPIED: Final = ("HEAD", "index", "config", "packed-refs", "refs", "shallow")


def why_files_cannot_land(worktree: Worktree) -> str | None:
    """Explain why the changes in a submodule or nested repository of `worktree` cannot be merged.

    Return None if there are no such changes.
    """
    for name in _nested(worktree):
        if name not in (ref_files.text(worktree.path, FILE) or ""):
            return (
                f"{name} is a git repository of its own, so its files cannot land: do not create {name}/.git"
            )
        if _has_work(worktree, name, commits=False):
            return f"{name} is a submodule, so changes to its files cannot land: change nothing in it"
    return None


def unsaved(worktree: Worktree) -> list[str]:
    """Return the nested repositories with changes or commits that exist only in this worktree."""
    return [name for name in _nested(worktree) if _has_work(worktree, name, commits=True)]


def provide(worktree: Worktree) -> None:
    """Let `git submodule update` in an agent's worktree use the checkout's submodules, not their URLs."""
    for place, copy in submodule_copies._refresh_copies(worktree.clone).items():
        _lend(worktree, copy, place)


def check_out(worktree: Worktree, commit: str, base: str) -> str | None:
    """Check out fresh copies of the submodules that the user's checkout has initialized, recursively.

    If there are any, the worktree is first reset to `commit`, and their directories are emptied. No process
    may be running in the worktree.

    If `git submodule update` fails and the branch has changed a submodule since `base`, return an error
    message for the agent. Other failures are ignored. Return None if there is nothing to report.
    """
    if not os.path.lexists(worktree.path / FILE):
        return None
    worktree.reset(commit)
    git = worktree.git
    names = paths(worktree.git)
    for name in names:
        for entry in untrusted_files.names(worktree.path, name):
            untrusted_files.remove(worktree.path, f"{name}/{entry}")
    for place, copy in submodule_copies._refresh_copies(worktree.clone).items():
        worktree.agent.borrow(copy / "objects")
        for file, content in _borrowing_files(copy).items():
            untrusted_files.write(worktree.git_dir, place / file, content)
    if "submodule.active" in dict(worktree.clone.user_settings):  # it would activate every nested submodule
        git = replace(git, settings=[*git.settings, "submodule.active=:(exclude)*"])
    try:
        # These repositories are Tessera's own, so git may run in them.
        env = {name: value for name, value in git.env.items() if name != "GIT_EXEC_PATH"}
        replace(git, env=env).run("submodule", "update", "--force", "--recursive", timeout=NETWORK_SECONDS)
    except GitError as error:
        changes = git.fields("diff-tree", "-r", "-z", "--no-renames", base, "HEAD")[::2]
        if any(change.split()[1] == GITLINK for change in changes):
            return f"it records a submodule commit that cannot be fetched:\n\n{error}"
    finally:
        for name in names:
            _hand_over(worktree, name)
    return None


def _hand_over(worktree: Worktree, name: str) -> None:
    """Give the agent its own copy of a submodule's git directory, so it cannot alter Tessera's."""
    source = _git_dir(worktree, name)
    if source is None or not source.is_relative_to(worktree.git_dir):
        return
    agent = worktree.agent
    place = source.relative_to(worktree.git_dir)
    untrusted_files.remove(agent.path, place)
    _lend(worktree, source, place)
    untrusted_files.write(worktree.path, f"{name}/.git", b"gitdir: " + bytes(agent.path / place) + b"\n")
    for nested in paths(Git(source, worktree.path / name, worktree.git.env)):
        _hand_over(worktree, f"{name}/{nested}")


def _lend(worktree: Worktree, source: Path, place: Path) -> None:
    """Create or update a repository at `place` in the agent's git directory, with the commits of `source`."""
    agent = worktree.agent
    files = _borrowing_files(source)
    config = settings.URL_SECRETS.sub("", os.fsdecode(files["config"]))
    files["config"] = os.fsencode(re.sub(r"(?m)^\tworktree = .*\n", "", config))
    for file, content in files.items():
        if file not in ("HEAD", "config", "packed-refs") or not untrusted_files.status(
            agent.path, place / file
        ):
            agent.write(f"{place}/{file}", content)
    agent.borrow(source / "objects")


def _borrowing_files(source: Path) -> dict[str, bytes]:
    """Return the files of a git directory that is like `source` and borrows its objects."""
    names = (name for entry in _COPIED for name in untrusted_files.files(source, entry))
    return {
        "objects/info/alternates": bytes(source / "objects") + b"\n",
        "refs/.keep": b"",  # git needs the directory even if all refs are packed
        **{name: (source / name).read_bytes() for name in names if not name.endswith(".lock")},
    }


def paths(git: Git) -> list[str]:
    """Return the paths of the submodules in a repository's index."""
    entries = git.fields("ls-files", "--stage", "-z")
    return [entry.partition("\t")[2] for entry in entries if entry.startswith(GITLINK)]


def _nested(worktree: Worktree) -> Iterator[str]:
    """Yield the paths of submodules and nested repositories that contain files."""
    entries = worktree.git.fields("ls-files", "-t", "--stage", "--others", "--exclude-standard", "-z")
    tagged = [(entry[0], entry[2:]) for entry in entries]
    found = [rest.partition("\t")[2] for tag, rest in tagged if tag != "?" and rest.startswith(GITLINK)]
    found += [rest.removesuffix("/") for tag, rest in tagged if tag == "?" and rest.endswith("/")]
    return (path for path in found if untrusted_files.names(worktree.path, path))


def _git_dir(worktree: Worktree, name: str) -> Path | None:
    """Return the git directory of the nested repository at path `name`.

    Return None if its `.git` points outside the worktree and the worktree's own git directories.
    """
    link = ref_files.text(worktree.path, f"{name}/.git") or ".git"
    with suppress(ValueError):  # the path has a NUL character
        path = Path(os.path.realpath(worktree.path / name / link.removeprefix("gitdir: ")))
        if any(map(path.is_relative_to, (worktree.path, worktree.agent.path, worktree.git_dir / "modules"))):
            return path
    return None


def _has_work(worktree: Worktree, name: str, *, commits: bool) -> bool:
    """Return True if the nested repository `name` may have uncommitted changes.

    A repository whose HEAD cannot be read is assumed to have some. With `commits`, unpushed commits count
    too.
    """
    source = _git_dir(worktree, name)
    if source is None or (head := ref_files.head_commit(source)) is None:
        return True
    with suppress(GitError), tempfile.TemporaryDirectory() as scratch:
        index = Path(scratch, "index")
        shallow = Path(scratch, "shallow")
        exchange.copy_index(source, index)
        shallow.write_bytes(untrusted_files.read(source, "shallow", ref_files.TEXT_BYTES_MAX) or b"")
        variables = {
            "GIT_INDEX_FILE": str(index),
            "GIT_SHALLOW_FILE": str(shallow),
            "GIT_ALTERNATE_OBJECT_DIRECTORIES": settings.quoted(str(source / "objects")),
        }
        git = replace(worktree.git, work_tree=worktree.path / name, env={**worktree.git.env, **variables})
        if not all(map(exchange.is_plain_path, git.fields("ls-files", "-z"))):
            return True
        git.run("update-index", "--ignore-submodules", "--refresh")
        git.run("diff-index", "--quiet", "--ignore-submodules=dirty", head, "--")
        pushed = "".join(f"^{commit}\n" for commit in ref_files.below(source, "refs/remotes")).encode()
        return commits and bool(git.run("rev-list", "-1", "--stdin", head, stdin=pushed))
    return True
