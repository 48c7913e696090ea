"""Provide a worktree's submodules, and detect changes in them that cannot be merged.

A branch records only a commit id for a submodule or a nested repository, and none of its files.

An agent could edit a nested repository's config to make git execute any command. Tessera therefore never lets
git load that config. Instead, it reads the nested git directory as plain files.

The user's submodules are copied into the private clone, so that worktrees need no network. Only the user's
git config selects which ones. An agent can change `.gitmodules` and the paths of submodules, so those could
name any repository on this machine.

Why: docs/decisions/coding-agents.md#submodules-come-from-the-checkout
"""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from tessera.core.system.file_lock import locked
from tessera.repository import untrusted_files
from tessera.repository.git import exchange, ref_files, settings
from tessera.repository.git.checkout import HEADS
from tessera.repository.git.clone import FORMAT, Clone, content_of
from tessera.repository.git.command import NETWORK_SECONDS, Git, GitError
from tessera.repository.git.worktree import Worktree

FILE: Final = ".gitmodules"
GITLINK: Final = "160000"  # the mode of a submodule in a tree
_COPIED_FILES: Final = ("HEAD", "index", "config", "packed-refs", "refs", "shallow")
_INHERITED_SETTING: Final = re.compile(
    rf"{FORMAT.pattern}|remote\..*\.(url|fetch|promisor|partialclonefilter)|submodule\..*\.(url|active)"
)
_USERS_REFS: Final = "refs/remotes/checkout/"  # commits below refs/remotes are not an agent's unsaved work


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
    for place, copy in _refresh_copies(worktree.clone).items():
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
    for place, copy in _refresh_copies(worktree.clone).items():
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
            _give_agent_a_copy(worktree, name)
    return None


def _give_agent_a_copy(worktree: Worktree, name: str) -> None:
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
        _give_agent_a_copy(worktree, f"{name}/{nested}")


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
    names = (name for entry in _COPIED_FILES for name in untrusted_files.files(source, entry))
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
    tagged = [(entry[0], entry[2:]) for entry in entries]  # the tag "?" means untracked
    nested_paths = [
        rest.partition("\t")[2] for tag, rest in tagged if tag != "?" and rest.startswith(GITLINK)
    ]
    nested_paths += [rest.removesuffix("/") for tag, rest in tagged if tag == "?" and rest.endswith("/")]
    return (path for path in nested_paths if untrusted_files.names(worktree.path, path))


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
                inherited = _copy_git_directory(source, copy)
                yield copy
                yield from _copy_all([source], work_tree / name, inherited, copy)


def _initialized(config: Iterable[settings.Setting]) -> list[str]:
    matches = (re.fullmatch(r"submodule\.(.+)\.url", key) for key, _ in config)
    return [match[1] for match in matches if match and exchange.is_plain_path(match[1])]


def _copy_git_directory(source: Path, copy: Path) -> list[settings.Setting]:
    """Create or update the copy of the git directory `source`, and return the settings that it inherits."""
    git = Git(source)
    config = [entry for *_, entry in git.config() if _INHERITED_SETTING.fullmatch(entry[0])]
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
