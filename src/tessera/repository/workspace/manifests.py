"""Read manifests: the files that describe a project's build and its dependencies.

The manifests, lock files and settings that `[workspace] install` reads give its cache key. An installation is
reused only in a worktree that has the same key.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import shutil
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import PurePath
from typing import Any, Final

import msgspec

from tessera.core.text.text_decoding import strip_bom
from tessera.repository import config, untrusted_files
from tessera.repository.git.command import Git
from tessera.repository.git.worktree import Worktree, fingerprint
from tessera.repository.languages.javascript.install_scripts import REPEATED_SCRIPTS, can_repeat_install
from tessera.repository.languages.toolchain import NOT_PROJECTS

_NAMES: Final = re.compile(
    r"""(^|/)(
        package\.json | (package-lock|npm-shrinkwrap|composer|deno|vcpkg|packages\.lock)\.json
        | pnpm-(lock|workspace)\.yaml | bun\.lockb | deno\.jsonc
        | (pyproject|Cargo|pixi|Project|gleam|libs\.versions|pylock[^/]*)\.toml
        | setup\.(py|cfg) | Pipfile | environment\.ya?ml
        | ([^/]*requirements|constraints)[^/]*\.(txt|in) | requirements/[^/]+\.(txt|in)
        | go\.(mod|sum|work) | Gemfile | Podfile | Package\.(swift|resolved) | mix\.exs | pubspec\.yaml
        | pom\.xml | build\.(gradle|gradle\.kts|sbt|zig\.zon) | deps\.edn | conanfile\.(txt|py)
        | Directory\.Packages\.props | [^/]+\.(lock|lockfile|gemspec|cabal|[cf]sproj) | \.gitmodules
    )$""",
    re.VERBOSE,
)
_SECTION: Final = re.compile(
    r"depend|^requires?\b|^(imports|overrides|patch|resolutions|sources|workspaces)$", re.I
)
_LOCK: Final = re.compile(r"lock[^/]*$|shrinkwrap")
_COPIED_PACKAGE: Final = re.compile(rb'(?<![\w-])file:\S|"injected"')
_LOCK_FILES: Final = ("pnpm-lock.yaml", "yarn.lock", "bun.lock")
_MANIFEST_BYTES_MAX: Final = 100_000_000
_SETTINGS: Final = re.compile(
    r"""(^|/)(
        \.(npmrc|yarnrc.*|pnpmfile\.\w+|nvmrc|(node|python)-version|tool-versions) | binding\.gyp
        | \.?(uv|poetry|bunfig|mise)\.toml | [^/]+\.(patch|prisma|whl|tgz)
    )$""",
    re.VERBOSE,
)
_NAMED: Final = (".txt", ".in", ".pip", ".sh")  # count if the command or a manifest names them
_RUNTIMES: Final = ("node", "python3")


def is_manifest(path: str) -> bool:
    """Return True for a package manager's manifest or lock file."""
    return bool(_NAMES.search(path))


def with_changed_dependencies(git: Git, before: str, after: str) -> list[str]:
    """Return the manifests and lock files whose dependencies differ between two commits."""
    return [
        name
        for name in git.changed_files(before, after)
        if is_manifest(name) and _dependencies(git, before, name) != _dependencies(git, after, name)
    ]


def _dependencies(git: Git, commit: str, name: str) -> object:
    """Return the sections of a manifest that list dependencies, or else the file's whole content."""
    content = git.run("cat-file", "blob", f"{commit}:{name}", exit_codes=(0, 128))
    if name.endswith((".json", ".toml")) and not _LOCK.search(name):
        with suppress(ValueError, RecursionError):
            parse = tomllib.loads if name.endswith(".toml") else json.loads
            return dict(_sections(parse(content.decode()) if content else {}))
    return content


def _sections(table: Any, path: str = "") -> Iterator[tuple[str, Any]]:
    for key, value in table.items() if isinstance(table, dict) else ():
        if _SECTION.search(key) or key == "deps":
            yield f"{path}.{key}", value
        elif key != "scripts":
            yield from _sections(value, f"{path}.{key}")


class _Package(msgspec.Struct):
    scripts: dict[str, object] = {}


def install_key(worktree: Worktree, settings: config.Workspace, sandbox: config.Sandbox | None) -> str | None:
    """Return a digest of what `install` reads in `worktree`, or None if it must run in every worktree."""
    listed = worktree.git.fields("ls-files", "-z", "--cached", "--others", "--exclude-standard")
    names = sorted({*listed, *worktree.copied_files()})
    inputs = [name for name in names if is_manifest(name) or _SETTINGS.search(name)]
    texts = {name: untrusted_files.read(worktree.path, name, _MANIFEST_BYTES_MAX) or b"" for name in inputs}
    if _installs_project(texts, settings.setup or ""):
        return None
    naming = b"\n".join(text for name, text in texts.items() if "lock" not in name)
    words = set(re.findall(r"[\w.-]+", f"{os.fsdecode(naming)}\n{settings.install}"))
    inputs += [name for name in names if name.endswith(_NAMED) and PurePath(name).name in words]
    files = [(os.fsencode(name), fingerprint(worktree.path, name)) for name in inputs]
    used = (settings.install, settings.setup, settings.env, settings.caches, sandbox, list(_runtimes()))
    return hashlib.sha256(msgspec.msgpack.encode((used, files))).hexdigest()[:32]


def _installs_project(manifests: Mapping[str, bytes], setup: str) -> bool:
    """Return True if `install` runs or copies some of a JavaScript project, and `setup` does not."""
    for name, text in manifests.items():
        file = "" if NOT_PROJECTS.search(name) else PurePath(name).name
        if file in ("package.json", *_LOCK_FILES) and _COPIED_PACKAGE.search(text):
            return True
        if file == "package.json":
            scripts = _Package().scripts
            with suppress(msgspec.MsgspecError):  # `install` reports it
                scripts = msgspec.json.decode(strip_bom(text), type=_Package).scripts
            is_rerun = all(f"run {each}" in setup for each in REPEATED_SCRIPTS if each in scripts)
            if not (is_rerun and can_repeat_install(scripts)):
                return True
    return False


def _runtimes() -> Iterator[tuple[bytes, int]]:
    """Yield the installed interpreters, because compiled packages depend on their versions."""
    for path in filter(None, map(shutil.which, _RUNTIMES)):
        yield os.fsencode(os.path.realpath(path)), os.stat(path).st_mtime_ns
