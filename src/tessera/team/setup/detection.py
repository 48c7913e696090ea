"""Find a repository's projects and their tools, and derive its setup and test commands.

A `Toolchain` is one package manager or build tool in one directory. Its *check* is the command that runs its
tests. `install` is the part of the setup that only installs dependencies, and whose result is reused.
"""

from __future__ import annotations

import os
import posixpath
import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.repository.config import Landing, Part
from tessera.repository.git import submodules
from tessera.repository.git.checkout import Checkout
from tessera.repository.languages import ci
from tessera.repository.languages.jobs import Job
from tessera.repository.languages.language import Language
from tessera.repository.languages.registry import BY_NAME, LANGUAGES
from tessera.repository.languages.toolchain import NOT_PROJECTS, Directory, SetupCommands, Toolchain, matches
from tessera.repository.sandbox import toolchains as sandbox_paths
from tessera.team.setup import makefiles

_SUBMODULES: Final = Toolchain(
    "git submodules", "git", submodules.FILE, setup=("git submodule update --init --recursive",)
)
_PRE_COMMIT: Final = Toolchain(
    "pre-commit",
    "pre-commit",
    ".pre-commit-config.yaml",
    downloads={"PRE_COMMIT_HOME": "pre-commit", "PREK_HOME": "prek"},
)
_HOOKS: Final = ("pre-commit", "prepare-commit-msg", "commit-msg")
_MANIFESTS: Final = ("package.json", "pyproject.toml", "setup.py", "Cargo.toml", "go.mod")
_DECLARES: Final = re.compile(
    r"(^|/)(package\.json|pnpm-workspace\.yaml|pyproject\.toml|setup\.(py|cfg)|Cargo\.toml|go\.(mod|work)"
    r"|[^/]*requirements[^/]*(/[^/]+)?\.txt)$"
)
_PATH: Final = re.compile(
    r"""(?:["']|file:/{0,2}?|link:|portal:|\}/|[\s=]|^)(?:\./)?((?:\.\./|/(?!/))[^\s"',;#\[\]()*]+)"""
)
_QUOTED_PATH: Final = re.compile(r"""["'](?:file:|link:|portal:)?(\.\./[^"'\n]* [^"'\n]*)["']""")
_ARCHIVES: Final = (".whl", ".tgz", ".tar.gz")
_STANDALONE: Final = [language for language in LANGUAGES if not language.is_auxiliary]
# The first group is the directory of what may be a project.
_PROJECT_FILE: Final = re.compile(
    rf"(.+?)/({'|'.join(f'(?=[^/]*$)({each.manifests})|{each.other_signs}' for each in _STANDALONE)})"
)


class Detected(Struct, frozen=True):
    """The `swarm.toml` settings that were detected from a checkout's files."""

    toolchains: tuple[Toolchain, ...]
    install: str | None
    setup: str | None
    check: str | dict[str, str] | None
    test_commands: tuple[str, ...]  # ways to run tests other than the check
    env: dict[str, str]
    uncommitted: tuple[str, ...]  # manifests that agents' worktrees would lack
    read: tuple[str, ...]  # what the sandbox must expose
    remote: str | None
    signs: bool
    root: Directory

    @property
    def tests(self) -> str | None:
        """The whole check as one shell command."""
        return Landing(self.check).tests

    def not_covered(self, check: str | None) -> list[str]:
        """Return what `check` is known to leave out, such as the linters that CI runs."""
        gaps = [gap for toolchain in self.toolchains for gap in toolchain.gaps if check == self.tests]
        scripts = [tool.script for tool in self.toolchains if tool.check and tool.check[-1] in (check or "")]
        gaps += ci.not_covered([check or "", *scripts], self.root)
        return list(dict.fromkeys(gaps))


def detect(checkout: Checkout) -> Detected:
    """Detect how the checkout's project is installed and tested. This runs none of the project's code."""
    git = checkout.git
    root = Directory(
        checkout.root,
        ".",
        files=set(git.fields("ls-files", "-z", "--cached", "--others", "--exclude-standard")),
        committed=set(git.fields("ls-tree", "-r", "-z", "--name-only", "HEAD")),
    )
    toolchains = [_SUBMODULES] if submodules.FILE in root.files else []
    toolchains += _find_projects(root, _hook_commands(checkout, root))
    toolchains += [_PRE_COMMIT] if _PRE_COMMIT.manifest in root.committed else []
    path = [directory for toolchain in toolchains for directory in toolchain.path]
    env = {"PATH": ":".join([*path, "${PATH}"])} if path else {}
    for toolchain in toolchains:
        env |= {name: value for name, value in toolchain.env.items() if name not in env}
    if sum("VIRTUAL_ENV" in toolchain.env for toolchain in toolchains) > 1:
        del env["VIRTUAL_ENV"]  # tools find each project's own `.venv`
    # Dependencies may be in a submodule, which is not there before the setup.
    split = _split_setup if _SUBMODULES not in toolchains else lambda each: SetupCommands([], each.setup)
    commands = [(toolchain.directory, split(toolchain)) for toolchain in toolchains]
    checks = _by_directory((toolchain.directory, _check(toolchain, toolchains)) for toolchain in toolchains)
    manifests = (posixpath.normpath(f"{tool.directory}/{tool.manifest}") for tool in toolchains)
    return Detected(
        toolchains=tuple(toolchains),
        install=_as_one((directory, each.install) for directory, each in commands),
        setup=_as_one((directory, each.setup) for directory, each in commands),
        check=checks if checks.keys() - {"."} else checks.get("."),
        test_commands=tuple(command for toolchain in toolchains for command in toolchain.test_commands),
        env=env,
        uncommitted=tuple(name for name in manifests if name not in root.committed),
        read=(
            *_outside_dependencies(root),
            *dict.fromkeys(path for tool in toolchains for path in _hidden_by_sandbox(tool.interpreter)),
        ),
        remote=_remote(checkout),
        signs=git.is_enabled("commit.gpgSign"),
        root=root,
    )


def _hook_commands(checkout: Checkout, root: Directory) -> str:
    """Return the text of the commit hooks, and of the commands that hook managers run for them."""
    directories = (checkout.hooks_directory(), ".husky", ".githooks")
    hooks = [root.text(f"{directory}/{hook}") for directory in directories for hook in _HOOKS]
    managed = "\n".join(map(root.text, (_PRE_COMMIT.manifest, "lefthook.yml", "lefthook.yaml")))
    commands = re.findall(r"\b(?:entry|run):(.*)", managed)
    uses_node = any(name.startswith(".husky/") for name in root.files) or "lefthook" in root.text(
        "package.json"
    )
    return "\n".join([*hooks, *commands, "node" if uses_node else ""])


def _check(toolchain: Toolchain, toolchains: Sequence[Toolchain]) -> tuple[str, ...]:
    """Return a toolchain's check. It activates the project's environment, if another is first on PATH."""
    first_on_path = {tool.language: tool for tool in reversed(toolchains) if tool.path}
    runs = [
        tool
        for tool in toolchains
        if tool is toolchain or (tool.is_needed and tool.directory == toolchain.directory)
    ]
    activations = [
        tool.activation for tool in runs if tool.activation and first_on_path[tool.language] is not tool
    ]
    return (*activations, *toolchain.check) if toolchain.check else ()


def _by_directory(commands: Iterable[tuple[str, Sequence[str]]]) -> dict[str, str]:
    """Join the commands of each directory that has any."""
    grouped: dict[str, list[str]] = {}
    for directory, listed in commands:
        grouped.setdefault(directory, []).extend(listed)
    return {directory: " && ".join(listed) for directory, listed in grouped.items() if listed}


def _as_one(commands: Iterable[tuple[str, Sequence[str]]]) -> str | None:
    return " && ".join(Part(*part).text for part in _by_directory(commands).items()) or None


def _remote(checkout: Checkout) -> str | None:
    """Return the remote that the current branch tracks, or else `origin`, or else the first remote."""
    remotes = checkout.git.text("remote").split()
    tracked = checkout.git.text("for-each-ref", "--format=%(HEAD)%(upstream:remotename)", "refs/heads/")
    preferred = [line[1:] for line in tracked.splitlines() if line.startswith("*")]
    return next((name for name in (*preferred, "origin", *remotes) if name in remotes), None)


def _split_setup(toolchain: Toolchain) -> SetupCommands:
    """Split a toolchain's setup. Everything stays in `setup` unless the package manager allows a split."""
    language = BY_NAME.get(toolchain.language)
    return language.split_setup(toolchain) if language else SetupCommands([], toolchain.setup)


def _hidden_by_sandbox(program: str) -> list[str]:
    """Return the paths that `program` needs, and that a sandbox does not expose by default."""
    if not os.path.isabs(program):
        return []
    visible = sandbox_paths.find({}, Path.home())
    needed = sandbox_paths.of_program(Path(program), Path.home())[-1:]
    return [str(path) for path in needed if not any(map(path.is_relative_to, visible))]


def _outside_dependencies(root: Directory) -> list[str]:
    """Return the packages outside the repository that it depends on, as entries of `read`."""
    names = [name for name in sorted(root.files) if _DECLARES.search(name)]
    files = [root.path / name for name in names if not NOT_PROJECTS.search(os.path.dirname(name))]
    entries: dict[Path, str] = {}
    for file in files:  # the list grows with the manifests of the dependencies
        for path, is_absolute in _named_in(root, file):
            if path not in entries and _is_outside(path, root) and _is_package(path):
                whole = _with_workspace(path, root)
                entries[path] = str(whole) if is_absolute else os.path.relpath(whole, root.path)
                files += [path / name for name in _MANIFESTS]
    return sorted(set(entries.values()))


def _named_in(root: Directory, file: Path) -> Iterator[tuple[Path, bool]]:
    """Yield each path in a manifest that may lead out of its directory, and whether it is absolute."""
    text = re.sub(r"(?m)(^|\s)(#|//).*", "", root.text(str(file)))
    if file.name == "package.json":
        text = str([value for key, value in root.json(str(file)).items() if key != "scripts"])
    # pip's paths start at the directory in which it runs.
    directory = file.parents[1] if file.parent.name == "requirements" else file.parent
    for name in (*_PATH.findall(text), *_QUOTED_PATH.findall(text)):
        yield Path(os.path.normpath(directory / name)), os.path.isabs(name)


def _is_outside(path: Path, root: Directory) -> bool:
    """Return True unless a path is in the repository, or contains it or the home directory."""
    real = path.resolve()
    return not (
        path.is_relative_to(root.path) or root.path.is_relative_to(real) or Path.home().is_relative_to(real)
    )


def _is_package(path: Path) -> bool:
    if path.name.endswith(_ARCHIVES):
        return os.path.isfile(path)
    return any(os.path.isfile(path / name) for name in _MANIFESTS)


def _with_workspace(path: Path, root: Directory) -> Path:
    """Return the workspace from which a package gets its settings or dependencies, or else its own path."""
    for parent in (each for each in path.parents if _is_outside(each, root)):
        is_cargo = (path / "Cargo.toml").exists() and "workspace" in root.toml(f"{parent}/Cargo.toml")
        is_node = (
            "workspaces" in root.json(f"{parent}/package.json") or (parent / "pnpm-workspace.yaml").exists()
        )
        if is_cargo or (is_node and (path / "package.json").exists()):
            return parent
    return path


def _find_projects(root: Directory, hooks: str) -> list[Toolchain]:
    """Return the toolchains of all projects, parents first. `hooks` is the text of the commit hooks."""
    nested = _nested(root)
    at_root = _at_root(root, nested)
    paths = dict.fromkeys(tool.directory for tool in nested)
    below = [tool for path in paths for tool in _completed(root, path, nested)]
    toolchains = [*at_root, *below]
    if not any(tool.is_tested for tool in toolchains):
        return at_root or below
    uses = "\n".join([hooks, *(tool.script for tool in toolchains if tool.is_tested)])
    return [
        tool if tool.is_tested or not tool.language else replace(tool, check=(), test_commands=())
        for tool in toolchains
        if tool.is_tested or not tool.language or _is_needed(tool, toolchains, uses)
    ]


def _nested(root: Directory) -> list[Toolchain]:
    """Return the toolchains below the root, except for those that a project above them includes."""
    has_commits = any(_PROJECT_FILE.fullmatch(f"./{name}") for name in root.committed)
    project_files = filter(None, map(_PROJECT_FILE.fullmatch, root.committed if has_commits else root.files))
    paths = sorted({match[1] for match in project_files if not NOT_PROJECTS.search(match[1])})
    above = _toolchains_in(root)
    nested: list[Toolchain] = []
    for path in paths:
        parents = [each for each in (*above, *nested) if each.contains(path)]
        nested += [
            each for tool in _toolchains_in(root.subdirectory(path)) if (each := _beside(tool, parents))
        ]
    return nested


def _completed(root: Directory, path: str, nested: Sequence[Toolchain]) -> list[Toolchain]:
    """Return the toolchains of a directory below the root, with the commands of its CI and its Makefile."""
    inner = [tool for tool in nested if tool.directory.startswith(f"{path}/")]
    directory = root.subdirectory(path)
    jobs = ci.jobs_in(root, directory)
    toolchains = [_followed(tool, directory, jobs, inner) for tool in nested if tool.directory == path]
    make = makefiles.detect(directory, "test")
    make_runs_tests = make and all(tool.setup for tool in toolchains) and not _only_delegates(make, inner)
    if make and make_runs_tests and not _bypasses(jobs, make, toolchains):
        return _run_by(replace(make, directory=path), toolchains)
    return toolchains


def _followed(
    toolchain: Toolchain, directory: Directory, jobs: Sequence[Job], inner: Sequence[Toolchain]
) -> Toolchain:
    """Return a toolchain with CI's commands, and without the tests of the `inner` projects."""
    language = BY_NAME[toolchain.language]
    own = _without_tested(directory, language, inner)
    return language.without_inner(language.follow_ci(toolchain, own, jobs), own)


def _without_tested(directory: Directory, language: Language, inner: Sequence[Toolchain]) -> Directory:
    return directory.without(
        tool.directory for tool in inner if tool.language == language.name and tool.is_tested
    )


def _beside(toolchain: Toolchain, parents: Sequence[Toolchain]) -> Toolchain | None:
    """Return what a directory needs besides the projects above it, or None if they install and test it."""
    for parent in reversed(parents):
        if parent.language != toolchain.language:
            continue
        path = posixpath.relpath(toolchain.directory, parent.directory)
        if matches(path, parent.covers):
            return None
        remaining = BY_NAME[toolchain.language].below(toolchain, parent)
        if remaining is not toolchain:
            return remaining
    return toolchain


def _at_root(root: Directory, nested: Sequence[Toolchain]) -> list[Toolchain]:
    """Return the root's toolchains in the order in which their commands run."""
    jobs = tuple(ci.read_jobs(root))
    found = [_followed(tool, root, jobs, nested) for tool in _toolchains_in(root, LANGUAGES, nested)]
    toolchains = [tool for tool in found if not BY_NAME[tool.language].is_auxiliary]
    native = next((replace(tool, language="") for tool in found if tool not in toolchains), None)
    has_check = any(toolchain.check for toolchain in toolchains)
    is_tested = has_check or any(toolchain.is_tested for toolchain in nested)
    make = makefiles.detect(root, "test") or (None if is_tested else makefiles.detect(root, "check"))
    if native and not has_check and (native.has_tests or not make):
        gaps = (f"the Makefile's own `{make.check[0]}`",) if make else native.gaps
        return [*toolchains, replace(native, gaps=gaps)]
    if make and not _only_delegates(make, nested) and not _bypasses(jobs, make, toolchains):
        toolchains = _run_by(make, toolchains)
    elif not is_tested:
        toolchains += ci.other_tests(jobs)
    if native:  # it may need the package manager to configure it, as in a Python extension
        toolchains.append(
            replace(native, setup=(), check=(), gaps=(f"the {native.name} build and its tests",))
        )
    return toolchains


def _toolchains_in(
    directory: Directory, languages: Sequence[Language] = _STANDALONE, inner: Sequence[Toolchain] = ()
) -> list[Toolchain]:
    toolchains = []
    for language in languages:
        if toolchain := language.detect(_without_tested(directory, language, inner)):
            toolchains.append(replace(toolchain, directory=directory.name, language=language.name))
    return toolchains


def _is_used_by(toolchain: Toolchain, commands: str) -> bool:
    return bool(re.search(rf"\b({BY_NAME[toolchain.language].programs})\b", commands))


def _run_by(make: Toolchain, toolchains: Sequence[Toolchain]) -> list[Toolchain]:
    """Let Make run a directory's tests, except in a language that its recipe leaves out."""
    tested = [tool for tool in toolchains if tool.is_tested]
    needed = [tool for tool in tested if _is_used_by(tool, make.script)] or tested or toolchains
    others = [tool for tool in tested if tool not in needed]
    tools = (
        tool if tool in others else replace(tool, check=(), is_needed=tool in needed) for tool in toolchains
    )
    return [*tools, make]


def _bypasses(jobs: Sequence[Job], make: Toolchain, toolchains: Sequence[Toolchain]) -> bool:
    """Return True if the checks of `toolchains` are CI's own commands, and CI does not use the Makefile's."""
    commands = {ci.canonical(command) for tool in toolchains for command in tool.check}
    steps = {step.canonical for job in jobs for step in job.steps}
    return bool(commands & steps) and not any(step.startswith(make.check) for step in steps)


def _only_delegates(make: Toolchain, nested: Sequence[Toolchain]) -> bool:
    """Return True if each command of a recipe names a project that has its own part of the check."""
    tested = [tool.directory for tool in nested if tool.is_tested]
    lines = [line for line in make.script.splitlines() if not re.match(r"\s*@?(echo|#)", line)]
    return bool(lines) and all(any(_mentions(line, path) for path in tested) for line in lines)


def _is_needed(toolchain: Toolchain, toolchains: Sequence[Toolchain], uses: str) -> bool:
    """Return True if tests or hooks seem to use a project that has no tests. `uses` has their commands."""
    if toolchain.is_needed:
        return True
    uses_parents = BY_NAME[toolchain.language].uses_parents  # and linked packages have their own dependencies
    tested = [
        other.directory for other in toolchains if other.is_tested and other.language == toolchain.language
    ]
    if (uses_parents or toolchain.members) and any(map(toolchain.contains, tested)):
        return True
    if uses_parents and toolchain.directory in _linked(toolchains):
        return True
    is_named = toolchain.directory == "." or _mentions(uses, toolchain.directory)
    return is_named and _is_used_by(toolchain, uses)


def _linked(toolchains: Sequence[Toolchain]) -> Iterator[str]:
    """Yield the directories that tested projects depend on by path, directly or not."""
    seen: set[str] = set()
    pending = [other for other in toolchains if other.is_tested]
    while pending:
        toolchain = pending.pop()
        paths = {posixpath.normpath(f"{toolchain.directory}/{link}") for link in toolchain.links} - seen
        seen |= paths
        pending += [other for other in toolchains if other.directory in paths]
        yield from paths


def _mentions(text: str, path: str) -> bool:
    return bool(re.search(rf"(?<![\w-]){re.escape(path)}(?![\w-])", text))
