"""Detect a project's package managers and build tools, and derive its setup and test commands."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec import Struct

from tessera.core.text.safe_text import shortened
from tessera.repository.config import Landing, Part
from tessera.repository.git import submodules
from tessera.repository.git.checkout import Checkout
from tessera.team.setup import ci, evidence, installing, projects, siblings
from tessera.team.setup.installing import _SetupCommands
from tessera.team.setup.toolchain import Directory, Toolchain

GAP_CHARS_MAX: Final = 100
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
    jobs: tuple[ci.Job, ...]

    @property
    def tests(self) -> str | None:
        """The whole check as one shell command."""
        return Landing(self.check).tests

    def not_covered(self, check: str | None) -> list[str]:
        """Return what `check` is known to leave out, such as the linters that CI runs."""
        gaps = [gap for toolchain in self.toolchains for gap in toolchain.gaps if check == self.tests]
        gaps += evidence.not_covered(check or "", self.jobs)
        return list(dict.fromkeys(shortened(gap, GAP_CHARS_MAX) for gap in gaps))


def detect(checkout: Checkout) -> Detected:
    """Detect how the checkout's project is installed and tested. This runs none of the project's code."""
    git = checkout.git
    root = Directory(
        checkout.root,
        ".",
        files=set(git.fields("ls-files", "-z", "--cached", "--others", "--exclude-standard")),
        committed=set(git.fields("ls-tree", "-r", "-z", "--name-only", "HEAD")),
    )
    jobs = tuple(ci.read_jobs(root))
    toolchains = [_SUBMODULES] if submodules.FILE in root.files else []
    toolchains += projects.find(root, _hook_commands(checkout, root))
    toolchains += [_PRE_COMMIT] if _PRE_COMMIT.manifest in root.committed else []
    path = [directory for toolchain in toolchains for directory in toolchain.path]
    env = {"PATH": ":".join([*path, "${PATH}"])} if path else {}
    for toolchain in toolchains:
        env |= {name: value for name, value in toolchain.env.items() if name not in env}
    if sum("VIRTUAL_ENV" in toolchain.env for toolchain in toolchains) > 1:
        del env["VIRTUAL_ENV"]  # tools find each project's own `.venv`
    # Dependencies may be in a submodule, which is not there before the setup.
    split = (
        installing._split_setup
        if _SUBMODULES not in toolchains
        else lambda each: _SetupCommands([], each.setup)
    )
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
            *siblings._outside_dependencies(root),
            *dict.fromkeys(path for tool in toolchains for path in tool.read),
        ),
        remote=_remote(checkout),
        signs=git.is_enabled("commit.gpgSign"),
        jobs=jobs,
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
    first = {each.language: each for each in reversed(toolchains) if each.path}
    runs = [
        each
        for each in toolchains
        if each is toolchain or (each.is_needed and each.directory == toolchain.directory)
    ]
    activations = [each.activation for each in runs if each.activation and first[each.language] is not each]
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
