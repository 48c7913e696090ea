"""Find the projects in a repository, and decide which of them are installed and checked."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from tessera.repository.workspace.manifests import NOT_PROJECTS
from tessera.team.setup import build_tools, ci, javascript, python
from tessera.team.setup.toolchain import Directory, Toolchain, matches

_DETECTORS: Final = (python.detect, javascript.detect, build_tools.cargo, build_tools.go)
# A manifest, or Python tests, which need none. The group is the project's directory.
_PROJECT_FILE: Final = re.compile(
    r"(.+?)/(package\.json|pyproject\.toml|setup\.py|requirements([-_/][\w-]+)?\.txt|Cargo\.toml"
    r"|go\.(mod|work)|tests/test_[^/]*\.py)"
)
_PROGRAMS: Final = {
    "Python": r"\b(python3?|py\.?test|pip3?|uv|poetry|venv|[tn]ox)\b",
    "JavaScript": r"\b(node(_modules)?|p?npm|npx|yarn|bunx?|jest|vitest|mocha|husky|lint-staged)\b",
    "Rust": r"\b(cargo|wasm-pack|napi)\b",
    "Go": r"\bgo (build|run|generate|test|vet)\b",
}


def _find_projects(root: Directory, hooks: str) -> list[Toolchain]:
    """Return the toolchains of all projects, parents first. `hooks` is the text of the commit hooks."""
    nested = _nested(root)
    own = _at_root(root.without(_python_tests(nested)), nested)
    paths = dict.fromkeys(each.directory for each in nested)
    below = [each for path in paths for each in _completed(root, path, nested)]
    found = [python.ignoring(each, _python_tests(nested)) for each in (*own, *below)]
    if not any(each.is_tested for each in found):
        return own or below
    uses = "\n".join([hooks, *(each.script for each in found if each.is_tested)])
    return [
        each if each.is_tested or not each.language else replace(each, check=(), test_commands=())
        for each in found
        if each.is_tested or not each.language or _is_needed(each, found, uses)
    ]


def _nested(root: Directory) -> list[Toolchain]:
    """Return the toolchains below the root, except for those that a project above them includes."""
    has_commits = any(_PROJECT_FILE.fullmatch(f"./{name}") for name in root.committed)
    signs = filter(None, map(_PROJECT_FILE.fullmatch, root.committed if has_commits else root.files))
    paths = sorted({sign[1] for sign in signs if not NOT_PROJECTS.search(sign[1])})
    above = _toolchains_in(root)
    found: list[Toolchain] = []
    for path in paths:
        parents = [each for each in (*above, *found) if each.contains(path)]
        found += [
            each for tool in _toolchains_in(root.subdirectory(path)) if (each := _beside(tool, parents))
        ]
    return found


def _completed(root: Directory, path: str, nested: Sequence[Toolchain]) -> list[Toolchain]:
    """Return the toolchains of a directory below the root, with the commands of its CI and its Makefile."""
    inner = [each for each in nested if each.directory.startswith(f"{path}/")]
    directory = root.subdirectory(path).without(_python_tests(inner))
    jobs = ci.jobs_in(root, directory)
    found = [ci.complete_toolchain(each, directory, jobs) for each in nested if each.directory == path]
    if _python_tests(inner) and not python.test_files(directory):
        found = [replace(each, check=()) if each.language == "Python" else each for each in found]
    make = build_tools.make(directory, "test")
    is_own = make and all(each.setup for each in found) and not _only_delegates(make, inner)
    return _run_by(replace(make, directory=path), found) if make and is_own else found


def _beside(toolchain: Toolchain, parents: Sequence[Toolchain]) -> Toolchain | None:
    """Return what a directory needs besides the projects above it, or None if they install and test it."""
    for parent in reversed(parents):
        if parent.language != toolchain.language:
            continue
        path = posixpath.relpath(toolchain.directory, parent.directory)
        if matches(path, parent.covers):
            return None
        if path in parent.members:
            return python.in_workspace(toolchain, parent)
        if toolchain.language == "Python" and not toolchain.setup and parent.setup:
            return None
    return toolchain


def _at_root(root: Directory, nested: Sequence[Toolchain]) -> list[Toolchain]:
    """Return the root's toolchains in the order in which their commands run."""
    jobs = tuple(ci.read_jobs(root))
    found = [ci.complete_toolchain(toolchain, root, jobs) for toolchain in _toolchains_in(root)]
    native = build_tools.cmake(root, jobs) or build_tools.meson(root, jobs)
    has_check = any(toolchain.check for toolchain in found)
    is_tested = has_check or any(toolchain.is_tested for toolchain in nested)
    make = build_tools.make(root, "test") or (None if is_tested else build_tools.make(root, "check"))
    if native and not has_check and not (make and native.gaps):
        return [*found, replace(native, gaps=(f"the Makefile's own `{make.check[0]}`",)) if make else native]
    if make and not _only_delegates(make, nested):
        found = _run_by(make, found)
    elif not is_tested:
        found += ci.other_tests(jobs)
    if native:  # it may need the package manager to configure it, as in a Python extension
        found.append(replace(native, setup=(), check=(), gaps=(f"the {native.name} build and its tests",)))
    return found


def _toolchains_in(directory: Directory) -> list[Toolchain]:
    found = (detector(directory) for detector in _DETECTORS)
    return [replace(toolchain, directory=directory.name) for toolchain in found if toolchain]


def _run_by(make: Toolchain, found: Sequence[Toolchain]) -> list[Toolchain]:
    """Let Make run a directory's tests, except in a language that its recipe leaves out."""
    tested = [each for each in found if each.is_tested]
    needed = [each for each in tested if re.search(_PROGRAMS[each.language], make.script)] or tested or found
    others = [each for each in tested if each not in needed]
    tools = (each if each in others else replace(each, check=(), is_needed=each in needed) for each in found)
    return [*tools, make]


def _only_delegates(make: Toolchain, nested: Sequence[Toolchain]) -> bool:
    """Return True if each command of a recipe names a project that has its own part of the check."""
    tested = [each.directory for each in nested if each.is_tested]
    lines = [line for line in make.script.splitlines() if not re.match(r"\s*@?(echo|#)", line)]
    return bool(lines) and all(any(_mentions(line, path) for path in tested) for line in lines)


def _is_needed(toolchain: Toolchain, found: Sequence[Toolchain], uses: str) -> bool:
    """Return True if tests or hooks seem to use a project that has no tests. `uses` has their commands."""
    if toolchain.is_needed:
        return True
    is_javascript = toolchain.language == "JavaScript"  # Node searches parents, and links have own packages
    tested = [each.directory for each in found if each.is_tested and each.language == toolchain.language]
    if (is_javascript or toolchain.members) and any(map(toolchain.contains, tested)):
        return True
    if is_javascript and toolchain.directory in _linked(found):
        return True
    is_named = toolchain.directory == "." or _mentions(uses, toolchain.directory)
    return is_named and bool(re.search(_PROGRAMS[toolchain.language], uses))


def _linked(found: Sequence[Toolchain]) -> Iterator[str]:
    """Yield the directories that tested projects depend on by path, directly or not."""
    seen: set[str] = set()
    pending = [each for each in found if each.is_tested]
    while pending:
        toolchain = pending.pop()
        paths = {posixpath.normpath(f"{toolchain.directory}/{link}") for link in toolchain.links} - seen
        seen |= paths
        pending += [each for each in found if each.directory in paths]
        yield from paths


def _mentions(text: str, path: str) -> bool:
    return bool(re.search(rf"(?<![\w-]){re.escape(path)}(?![\w-])", text))


def _python_tests(toolchains: Sequence[Toolchain]) -> list[str]:
    return [each.directory for each in toolchains if each.language == "Python" and each.is_tested]
