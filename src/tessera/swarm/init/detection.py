"""Detect a project's package managers and build tools, and derive its setup and test commands."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from tessera.core.text.safe_text import shortened
from tessera.swarm.git import submodules
from tessera.swarm.git.checkout import Checkout
from tessera.swarm.init import build_tools, cmake, evidence, javascript, python, workflows
from tessera.swarm.init.toolchain import Directory, Toolchain

GAP_CHARS_MAX: Final = 100
_DETECTORS: Final = (python.detect, javascript.detect, build_tools.cargo, build_tools.go)
_SUBMODULES: Final = Toolchain(
    "git submodules", "git", submodules.FILE, setup=("git submodule update --init --recursive",)
)
_NOT_PROJECTS: Final = re.compile(r"\..*|docs?|examples?|samples?|bench(marks?)?|tests?|vendor|third.party")
_MANIFESTS: Final = ("package.json", "pyproject.toml", "requirements.txt", "Cargo.toml", "go.mod")


class Detected(Struct, frozen=True):
    """The `swarm.toml` settings that were detected from a checkout's files."""

    toolchains: tuple[Toolchain, ...]
    setup: str | None
    check: str | None
    test_commands: tuple[str, ...]  # ways to run tests other than the check
    env: dict[str, str]
    uncommitted: tuple[str, ...]  # manifests that agents' worktrees would lack
    remote: str | None
    signs: bool
    jobs: tuple[workflows.Job, ...]

    def not_covered(self, check: str | None) -> list[str]:
        """Return what `check` is known to leave out, such as the linters that CI runs."""
        gaps = [gap for toolchain in self.toolchains for gap in toolchain.gaps if check == self.check]
        gaps += evidence.not_covered(check or "", self.jobs)
        return list(dict.fromkeys(shortened(gap, GAP_CHARS_MAX) for gap in gaps))


def detect(checkout: Checkout) -> Detected:
    """Detect how the checkout's project is installed and tested. This runs none of the project's code."""
    git = checkout.git
    root = Directory(
        checkout.root,
        "${TESSERA_WORKTREE}",
        files=set(git.fields("ls-files", "-z", "--cached", "--others", "--exclude-standard")),
        committed=set(git.fields("ls-tree", "-r", "-z", "--name-only", "HEAD")),
    )
    jobs = tuple(workflows.read(root))
    toolchains = _toolchains(root, jobs)
    path = [directory for toolchain in toolchains for directory in toolchain.path]
    env = {"PATH": ":".join([*path, "${PATH}"])} if path else {}
    for toolchain in toolchains:
        env |= {name: value for name, value in toolchain.env.items() if name not in env}
    return Detected(
        toolchains=tuple(toolchains),
        setup=_in_sequence(command for toolchain in toolchains for command in toolchain.setup),
        check=_in_sequence(command for toolchain in toolchains for command in toolchain.check),
        test_commands=tuple(command for toolchain in toolchains for command in toolchain.test_commands),
        env=env,
        uncommitted=tuple(tool.manifest for tool in toolchains if tool.manifest not in root.committed),
        remote=_remote(checkout),
        signs=git.is_enabled("commit.gpgSign"),
        jobs=jobs,
    )


def _toolchains(root: Directory, jobs: Sequence[workflows.Job]) -> list[Toolchain]:
    """Return the toolchains in the order in which their commands run."""
    found = [evidence.apply(toolchain, root, jobs) for toolchain in _toolchains_in(root)]
    native = cmake.detect(root, jobs) or build_tools.meson(root, jobs)
    if not found and not native:  # search for projects such as backend/ and frontend/
        names = {name.partition("/")[0] for name in root.files if name.partition("/")[2] in _MANIFESTS}
        found = [
            _moved_to(name, toolchain)
            for name in sorted(names)
            if not _NOT_PROJECTS.fullmatch(name)
            for toolchain in _toolchains_in(root.subdirectory(name))
        ]
    has_check = any(toolchain.check for toolchain in found)
    make = build_tools.make(root, "test") or (None if has_check else build_tools.make(root, "check"))
    if native and not has_check and not (make and native.gaps):
        found.append(replace(native, gaps=(f"the Makefile's own `{make.check[0]}`",)) if make else native)
    else:
        if make:
            found = [*(replace(toolchain, check=()) for toolchain in found), make]  # it runs their tests
        elif not has_check:
            found += evidence.other_tests(jobs)
        if native:  # it may need the package manager to configure it, as in a Python extension
            found.append(
                replace(native, setup=(), check=(), gaps=(f"the {native.name} build and its tests",))
            )
    return [_SUBMODULES, *found] if submodules.FILE in root.files else found


def _toolchains_in(directory: Directory) -> list[Toolchain]:
    return [toolchain for detector in _DETECTORS if (toolchain := detector(directory))]


def _moved_to(directory: str, toolchain: Toolchain) -> Toolchain:
    """Wrap a subdirectory's toolchain commands in `cd`, so they can run from the repository root."""

    def wrapped(commands: Sequence[str]) -> tuple[str, ...]:
        return (f"(cd {shlex.quote(directory)} && {_in_sequence(commands)})",) if commands else ()

    return replace(
        toolchain,
        manifest=f"{directory}/{toolchain.manifest}",
        setup=wrapped(toolchain.setup),
        check=wrapped(toolchain.check),
    )


def _in_sequence(commands: Iterable[str]) -> str | None:
    return " && ".join(commands) or None


def _remote(checkout: Checkout) -> str | None:
    """Return the remote that the current branch tracks, or else `origin`, or else the first remote."""
    remotes = checkout.git.text("remote").split()
    tracked = checkout.git.text("for-each-ref", "--format=%(HEAD)%(upstream:remotename)", "refs/heads/")
    preferred = [line[1:] for line in tracked.splitlines() if line.startswith("*")]
    return next((name for name in (*preferred, "origin", *remotes) if name in remotes), None)
