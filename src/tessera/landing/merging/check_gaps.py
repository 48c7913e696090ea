"""Find the projects that a change touches, and of whose tests the check has run none."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable
from functools import cached_property
from typing import Final, NamedTuple

from tessera.landing.gates import check_definition
from tessera.landing.gates.languages import TEST_FILES
from tessera.repository.checks.results import CheckResult, Status
from tessera.repository.config import Landing, Part
from tessera.repository.git import trees
from tessera.repository.git.command import Git


class Ecosystem(NamedTuple):
    """Patterns for the manifests, the source files and the tools of one kind of project."""

    name: str
    manifests: str
    sources: str
    tools: str


ECOSYSTEMS: Final = (
    Ecosystem(
        "Python",
        r"pyproject\.toml|setup\.(py|cfg)|requirements.*\.txt|Pipfile|manage\.py",
        r"\.py$",
        r"python[\d.]*|py\.?test|[tn]ox|uv|poetry|pdm|hatch|pipenv|nose2",
    ),
    Ecosystem(
        "JavaScript",
        r"package\.json|deno\.jsonc?",
        r"\.([cm]?[jt]sx?|vue|svelte)$",
        r"p?np[mx]|yarn|bun|node|deno",
    ),
    Ecosystem("Rust", r"Cargo\.toml", r"\.rs$", "cargo"),
    Ecosystem("Go", r"go\.mod", r"\.go$", "go|gotestsum"),
    Ecosystem("Java", r"pom\.xml|build\.gradle(\.kts)?", r"\.(java|kt|scala)$", "mvnw?|gradlew?"),
    Ecosystem("Ruby", "Gemfile", r"\.rb$", "bundle|rake|rspec|rails|ruby"),
    Ecosystem("PHP", r"composer\.json", r"\.php$", "composer|php|phpunit|pest"),
    Ecosystem(".NET", r".*\.(sln|[cf]sproj)", r"\.[cf]s$", "dotnet"),
)
# A manifest below one of these is data of the project around it.
_DATA: Final = (
    r"(^|/)(tests?|__\w+__|\w*fixtures?|testdata|examples?|templates?|vendor|third_party|node_modules)/."
)
_PROSE: Final = r"\.(md|rst|adoc)$"


class Project(NamedTuple):
    """A directory with a manifest. One directory can hold projects of several ecosystems."""

    directory: str
    ecosystem: Ecosystem

    @property
    def label(self) -> str:
        """Its name in a sentence."""
        place = "at the repository's root" if self.directory == "." else f"in {self.directory}"
        return f"the {self.ecosystem.name} project {place}"


class Files:
    """The files of a commit."""

    def __init__(self, git: Git, commit: str) -> None:
        self._git = git
        self._commit = commit

    @property
    def paths(self) -> Collection[str]:
        """All paths, relative to the repository's root."""
        return trees.files(self._git, self._commit)

    @cached_property
    def projects(self) -> dict[str, set[Project]]:
        """The projects, by directory."""
        found: dict[str, set[Project]] = {}
        any_manifest = re.compile("|".join(each.manifests for each in ECOSYSTEMS))
        for directory, _, name in (path.rpartition("/") for path in self.paths):
            if any_manifest.fullmatch(name) and not re.search(_DATA, directory):
                kinds = (each for each in ECOSYSTEMS if re.fullmatch(each.manifests, name))
                found.setdefault(directory or ".", set()).update(
                    Project(directory or ".", each) for each in kinds
                )
        return found

    def owners(self, path: str) -> set[Project]:
        """Return the nearest project in a file's language. For other files, return all nearest projects."""
        kinds = [each for each in ECOSYSTEMS if re.search(each.sources, path)] or ECOSYSTEMS
        while True:
            found = {each for each in self.projects.get(path, ()) if each.ecosystem in kinds}
            if found or path == ".":
                return found
            path = posixpath.dirname(path) or "."

    def commands_of(self, part: Part) -> list[str]:
        """Return a part's command, and the recipes and scripts that it runs."""

        def read(path: str) -> str:
            return self._git.text("cat-file", "blob", f"{self._commit}:{path}", exit_codes=(0, 128))

        return [
            part.text,
            *(text for _, _, text in sorted(check_definition.reached_by(part.text, self.paths, read))),
        ]


def unchecked_projects(
    files: Files, changed: Iterable[str], landing: Landing, result: CheckResult
) -> list[Project]:
    """Return the projects that `changed` files belong to, and that have tests, of which none has passed."""
    owners = {frozenset(files.owners(path)) for path in changed if not re.search(_PROSE, path)}
    passed = {test.file for test in result.tests if test.status is Status.PASSED}
    checked = {project for path in passed for project in files.owners(path)}
    owners = {group for group in owners if group and group.isdisjoint(checked)}
    if not owners:
        return []
    sources = "|".join(each.sources for each in ECOSYSTEMS)
    tests = (path for path in files.paths if re.search(TEST_FILES, path) and re.search(sources, path))
    with_tests = {project for path in tests for project in files.owners(path)}
    suspects = (group & with_tests for group in owners)
    return sorted(
        {
            project
            for group in suspects
            if not any(_may_have_run(each, files, landing, result) for each in group)
            for project in group
        }
    )


def _may_have_run(project: Project, files: Files, landing: Landing, result: CheckResult) -> bool:
    """Return True if `project` needs no tests, or they may have run without reporting results."""
    if any(
        project.directory == part.directory and part not in landing.parts for part in landing.listed_parts
    ):
        return True
    for each in result.parts:
        directory = each.part.directory
        if directory != "." and not f"{project.directory}/".startswith(f"{directory}/"):
            continue
        if each.tests is None and directory == project.directory:
            return True
        is_observed = any(re.search(project.ecosystem.sources, test.file) for test in each.tests or ())
        names = project.ecosystem.tools + f"|{re.escape(project.directory)}" * (project.directory != ".")
        if not is_observed and re.search(rf"\b({names})\b", "\n".join(files.commands_of(each.part))):
            return True
    return False
