"""Create a worktree's private, writable home directory, with links to the user's installed tools."""

from __future__ import annotations

import json
import os
import tempfile
import tomllib
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from tessera.repository import untrusted_files
from tessera.repository.git.state_directory import remove_tree
from tessera.repository.sandbox import java_downloads, package_settings

# Codex runs commands in a login shell. There /etc/profile resets PATH, and the user's profile is not read.
PATH_COPY: Final = "SANDBOX_PATH"
_PROFILES: Final = (".profile", ".zprofile")
_PNPM: Final = ".local/share/pnpm"
_YARN: Final = ".yarnrc"
_MAVEN: Final = ".m2"
_MISE: Final = ".config/mise/config.toml"


def create(
    private: Path, real: Path, visible: Iterable[Path], npmrc: Path | None = None, state: Path | None = None
) -> None:
    """Create the sandbox's home directory `private`, with links into the user's `real` home directory.

    `visible` lists the paths that the sandbox may read. Each of them that is inside `real` gets a link.
    `npmrc` is a project's file that the worktree lacks, because git ignores it. Its mirrors are copied too.
    `state` is the repository's state directory, which keeps the downloads of Maven and Gradle.

    If `private` already exists, leave it untouched. A sandboxed process may have planted symbolic links in
    it, and writing through those could change files outside the sandbox.
    """
    if private.exists():
        return
    private.parent.mkdir(parents=True, exist_ok=True)
    partial = Path(tempfile.mkdtemp(dir=private.parent))
    linked: set[Path] = set()
    paths = set(visible)
    if real / _MAVEN in paths:  # Maven's settings must be replaced, to name the proxy
        paths = (paths - {real / _MAVEN}) | set((real / _MAVEN).glob("*"))
    for path in sorted(paths, key=lambda path: path.parts):
        if path.is_relative_to(real / _PNPM):  # pnpm must be able to write its store in the private home
            continue
        if real in path.parents and ".." not in path.parts and linked.isdisjoint(path.parents):
            link = partial / path.relative_to(real)
            link.parent.mkdir(parents=True, exist_ok=True)
            link.symlink_to(path)
            linked.add(path)
    for name in _PROFILES:
        if real / name not in linked:
            (partial / name).write_text(f'export PATH="${{{PATH_COPY}:-$PATH}}"\n')
    if linked.isdisjoint([real / _MISE, *(real / _MISE).parents]):
        _copy_mise_tools(real / _MISE, partial / _MISE)
    settings = package_settings.in_home(os.environ, real).items()
    for name, file in (*settings, *([(".npmrc", npmrc)] if npmrc else [])):
        if linked.isdisjoint([real / name, *(real / name).parents]):
            _copy_package_settings(name, file, partial / name)
    if real / _YARN not in linked:
        _quiet_yarn(partial / _YARN, private)
    if state:
        java_downloads.provide(state, partial)
    with suppress(OSError):  # another thread was faster
        partial.rename(private)
    remove_tree(partial)


def _quiet_yarn(file: Path, home: Path) -> None:
    """Prevent the warnings that Yarn 1 prints only in a sandbox, because tests may compare its output.

    It warns if there is no network interface, and for root, if /usr/local is read-only.
    """
    lines = [f"--{command}.offline true" for command in ("run", "exec", "node")]
    directories = {"prefix": home / ".yarn", "cache-folder": home / ".cache/yarn"}
    lines += [f"{name} {json.dumps(str(path), ensure_ascii=False)}" for name, path in directories.items()]
    file.write_text("\n".join([package_settings.text_of(file), *lines, ""]))


def _copy_package_settings(name: str, source: Path, copy: Path) -> None:
    if text := package_settings.harmless_part(name, package_settings.text_of(source)):
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_text(package_settings.text_of(copy) + text)


def _copy_mise_tools(source: Path, copy: Path) -> None:
    """Copy the tool versions that mise's shims need. Its other settings, such as `[env]`, may be secret."""
    with suppress(OSError, ValueError, KeyError):
        tools = tomllib.loads(source.read_text())["tools"]
        versions = {name: tool["version"] if isinstance(tool, dict) else tool for name, tool in tools.items()}
        copy.parent.mkdir(parents=True, exist_ok=True)
        copy.write_text("".join(f'tools."{name}" = {json.dumps(each)}\n' for name, each in versions.items()))


def add_links(private: Path, real: Path, visible: Iterable[Path]) -> None:
    """Add links in the sandbox's home directory `private` that point into the user's `real` home.

    Each path in `visible` that is inside `real` gets a link. Existing files are never replaced.
    """
    for path in visible:
        if real in path.parents and path.exists():
            with (
                suppress(OSError),
                untrusted_files.parent_of(private, path.relative_to(real), create=True) as (directory, name),
            ):
                os.symlink(path, name, dir_fd=directory)
