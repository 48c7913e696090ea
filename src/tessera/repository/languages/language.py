"""The facts that a language's module supplies. Only the first four fields of `Language` are required.

The *check* is the command that a change must pass, and a `Toolchain` has one project's setup and check.
Patterns are regular expressions, unless they are called globs.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from tessera.repository.languages.check_run import CheckRun
from tessera.repository.languages.jobs import Job, Script
from tessera.repository.languages.syntax import Syntax
from tessera.repository.languages.toolchain import Directory, SetupCommands, Toolchain
from tessera.repository.runners.outcomes import Test
from tessera.repository.runners.wrappers import Addition, Wrapper

NOTHING: Final = r"(?!)"  # a pattern that never matches
ADOPTED_COMMANDS_MAX: Final = 6  # each may build the project again
_OBSERVERS: Final = Path(__file__).with_name("observers")


@dataclass(frozen=True, kw_only=True)
class CI:
    """How a language's commands look in CI."""

    tests: str = NOTHING  # the start of a canonical command that runs tests
    partial: str = NOTHING  # found in such a command if it selects only some of the tests
    linters: str = NOTHING  # the same for other commands that verify the code, unless `ci.py` knows the word
    # Patterns with replacements. They make a command canonical, by removing what changes no test's result.
    # They apply to the commands of every language. `-v`, `-q` and `--verbose` are always removed.
    spellings: Sequence[tuple[str, str | Callable[[re.Match[str]], str]]] = ()
    rewrites: Sequence[tuple[str, str]] = ()  # the same for whole scripts, to remove what only CI can expand
    actions: Mapping[str, str] = field(default_factory=dict)  # their commands, with `{input}` for each input
    variables: Sequence[str] = ()  # those to take over; others may describe only the CI machine
    # Returns what a tool, such as tox, runs if a job has these commands.
    expand: Callable[[Directory, Sequence[str]], Iterable[Script]] = lambda *_: ()
    # Returns a toolchain with CI's commands. The default is `adopt`.
    follow: Callable[[Toolchain, Directory, Sequence[Job]], Toolchain] | None = None

    def adopt(self, toolchain: Toolchain, jobs: Sequence[Job]) -> Toolchain:
        """Return a toolchain whose check is CI's portable test commands, in their canonical form.

        The standard check stays too if they run only some tests, or if CI has others, perhaps the main ones.
        """
        adopted: dict[str, str] = {}
        others = set()
        for job in jobs:
            for step in job.matching(self.tests):
                if job.is_ordinary and step.is_portable:
                    adopted.setdefault(step.canonical, job.file)
                else:
                    others.add(step.canonical)
        if not (adopted and toolchain.has_tests):
            return toolchain
        is_partial = all(re.search(self.partial, command) for command in adopted)
        standard = toolchain.check if is_partial or others - adopted.keys() else ()
        check = tuple(dict.fromkeys([*standard, *adopted]))[:ADOPTED_COMMANDS_MAX]
        return replace(toolchain, check=check, workflow=next(iter(adopted.values())))


@dataclass(frozen=True, kw_only=True)
class Hosts:
    """Where a language's packages come from. The keys are globs of file names, separated by spaces."""

    registries: Mapping[str, Sequence[str]] = field(default_factory=dict)  # the hosts that such a file needs
    downloads: Mapping[str, str] = field(default_factory=dict)  # its parts in which every URL is a download
    tables: Mapping[str, Sequence[str]] = field(default_factory=dict)  # the same, as keys of TOML or JSON


class Observed(NamedTuple):
    """One of the check's commands, before it starts."""

    root: Path  # of the worktree
    directory: Path  # where the observers' files are put
    env: Mapping[str, str]
    excused: Collection[str]  # the tests that already fail


class Observer(NamedTuple):
    """Files that test runners load to record their results, and the variables that make them do so."""

    files: Mapping[str, bytes] = {}  # relative to `Observed.directory`, whose `bin` is first on PATH
    variables: Sequence[Addition] = ()
    comes_last: bool = False  # the additions follow the variables' values instead


def observer_file(name: str) -> bytes:
    """Return the content of a file in `observers/`."""
    return (_OBSERVERS / name).read_bytes()


class Report(NamedTuple):
    """A kind of file in which a test runner leaves its results without being asked."""

    markers: Sequence[str]  # globs in the command's directory; without a match, nothing is searched
    files: Sequence[str]  # globs in the same directory
    # Gets the worktree's root, the file's path in it, and its content. May raise `UnreadableReport`.
    parse: Callable[[Path, Path, bytes], Iterable[Test]]


def _unchanged(toolchain: Toolchain, _: object) -> Toolchain:
    return toolchain


@dataclass(frozen=True, kw_only=True)
class Language:
    """Everything that Tessera knows about one language."""

    name: str  # as in "the Go project in api"
    manifests: str  # the whole name of a file that marks a project's directory
    sources: str  # found in the path of a source file
    programs: str  # the words that show that a recipe, a hook or a CI step uses the language's tools

    # Setting a project up
    detect: Callable[[Directory], Toolchain | None] = lambda _: None  # must not run the project's code
    other_signs: str = NOTHING  # a whole path, in a directory that may be a project without a manifest
    only_builds: str = NOTHING  # the start of a command that compiles, but runs no test
    ci: CI = CI()
    hosts: Hosts = Hosts()
    # Separates what only installs dependencies, which agents then reuse.
    split_setup: Callable[[Toolchain], SetupCommands] = lambda toolchain: SetupCommands((), toolchain.setup)

    # Several projects in one repository
    is_auxiliary: bool = False  # it often only builds another language's package, so only the root counts
    uses_parents: bool = False  # a project also loads the dependencies of the projects above it
    # Returns what a project needs besides the one above it, or None if that installs and tests it.
    below: Callable[[Toolchain, Toolchain], Toolchain | None] = _unchanged
    # Returns a toolchain that leaves out the tests in `Directory.apart`.
    without_inner: Callable[[Toolchain, Directory], Toolchain] = _unchanged

    # Running the check
    isolate: Callable[[CheckRun], Mapping[str, str]] = lambda _: {}  # variables that leave only sound caches
    before_check: Sequence[str] = ()  # a command that runs after the setup, if there is such a project

    # The results of single tests. Reports are read only if none of the wrappers has recorded any.
    wrappers: Mapping[str, Wrapper] = field(default_factory=dict)  # by the name of the program
    # For a runner that loads a file of Tessera's. It is called for each of the check's commands.
    observe: Callable[[Observed], Observer] = lambda _: Observer()
    reports: Sequence[Report] = ()
    tests_are_functions: bool = False  # so what follows the function's name in a result is one of its cases

    # For the gates, which look for weakened tests
    syntaxes: Sequence[Syntax] = ()
    # Patterns for the names of files, and for the parts of those files that configure tests or linters
    settings: Mapping[str, str] = field(default_factory=dict)

    def follow_ci(self, toolchain: Toolchain, directory: Directory, jobs: Sequence[Job]) -> Toolchain:
        """Return `toolchain` with the commands that the CI `jobs` use in its directory."""
        if self.ci.follow:
            return self.ci.follow(toolchain, directory, jobs)
        return self.ci.adopt(toolchain, jobs)
