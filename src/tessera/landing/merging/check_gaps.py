"""Report what a passed check does not show, and ask the user before a change lands despite that.

Tests that already fail on the target branch give no protection, nor do those that never ran.

The *check* is the project's test command, and each of its commands is a `Part`. A change *lands* when it is
merged into the target branch. The `hold_…` functions return None if it may, and otherwise a question or a
refusal.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final, NamedTuple

from tessera.changes.stored import Tested
from tessera.core.errors import TesseraError
from tessera.core.text.safe_text import shortened
from tessera.landing.gates import check_definition
from tessera.landing.gates.patterns import TEST_FILES
from tessera.landing.lifecycle.outcomes import Outcome
from tessera.landing.merging import approvals
from tessera.landing.merging.candidate import Candidate
from tessera.repository import blockers, config, transcript
from tessera.repository.checks import results
from tessera.repository.checks.results import CheckResult, listed
from tessera.repository.config import Landing, Part
from tessera.repository.git import trees
from tessera.repository.git.command import Git
from tessera.repository.git.repository import Repository
from tessera.repository.git.source_code import is_code
from tessera.repository.languages import ci
from tessera.repository.languages.registry import BY_NAME, LANGUAGES
from tessera.repository.languages.toolchain import Directory
from tessera.repository.permissions.rules import ALLOW
from tessera.repository.runners.outcomes import Status

NAMES_CHARS_MAX: Final = 700
LIST_CHARS_MAX: Final = 400
NAMES_REPORTED_MAX: Final = 5


def hold_for_known_failures(
    repository: Repository, candidate: Candidate, commit: str, result: CheckResult
) -> Outcome | None:
    """Return None if the user has agreed to the failures in `result`, all of which the target has too."""
    state = repository.clone.state
    target = repository.target
    names = sorted(set(result.named(Status.FAILED)))
    steps = _stopped_steps(repository, commit, result)
    not_agreed = sorted({*names, *steps} - results.read_known_failures(state).agreed)
    if not not_agreed:
        return None
    lines = [
        f"May changes land in {target} while it fails {shortened(listed(names), NAMES_CHARS_MAX)}?",
        f'"{shortened(candidate.title, 60)}" makes no other test fail: {result.summary}.',
        "They give no protection until they are fixed. Your answer also covers later changes.",
    ]
    if steps:
        lines.insert(
            2,
            f"The runner cannot continue past them, so nothing that follows them here runs: {_shown(steps)}",
        )
    facts = {"branch": candidate.work.branch, "target": target, "failing": "\n".join(not_agreed)}
    held = approvals.ask(candidate, "\n".join(lines), facts)
    if held is None:
        results.accept_failures(state, not_agreed)
        _pass_on_agreement(candidate)
    return held


def _stopped_steps(repository: Repository, commit: str, result: CheckResult) -> list[str]:
    """Return the commands, with their scripts, whose runner could not get past a known failure."""
    files = Files(repository.clone.git, commit)
    texts = (text for each in result.parts if each.code for text in files.commands_of(each.part))
    return [f"`{' '.join(text.split())}`" for text in texts]


def _pass_on_agreement(candidate: Candidate) -> None:
    """Give the user's answer to the other landings that ask about the same failures."""
    context = candidate.context
    with suppress(TesseraError):  # this API key may not answer, so the user has to
        for answered in context.handover.questions:
            if answered.purpose == "landing" and answered.answer == ALLOW and "failing" in answered.subject:
                for question in list(blockers.all_open_questions(context.store, context.lease.queue)):
                    if (
                        question.purpose == "landing"
                        and question.subject.get("failing") == answered.subject["failing"]
                    ):
                        context.store.answer(question.question_id, ALLOW, worker=answered.answered_by)


def hold_for_unchecked_projects(
    repository: Repository, candidate: Candidate, before: str, after: str, result: CheckResult
) -> Outcome | None:
    """Return None unless `before..after` changes a project that has tests, none of which has passed."""
    git = repository.clone.git
    projects = _unchecked_projects(
        Files(git, after), git.changed_files(before, after), repository.landing, result
    )
    if not projects:
        return None
    names = _shown(each.label for each in projects)
    directory = projects[-1].directory
    table = f', as in check = {{ "." = "…", "{directory}" = "…" }}. "true" states that they need not run'
    example = "" if directory == "." else table
    question = (
        f'May "{shortened(candidate.title, 60)}" land in {repository.target} unchecked? It changes {names},'
        f" whose tests did not run. See: git diff {repository.branch}...{candidate.work.branch}\n"
        f"To run them for later changes, add their command to `check` in {config.FILE}{example}."
    )
    facts = {"branch": candidate.work.branch, "target": repository.target, "unchecked": names}
    return approvals.ask(candidate, question, facts)


def report(repository: Repository, before: str, after: str, result: CheckResult) -> Tested:
    """Return what the check has shown about the change `before..after`."""
    redact = transcript.current().redact
    gaps = tuple(map(redact, _gaps(repository, before, after, result)))
    ending = " except for known failures" if result.named(Status.FAILED) else ""
    uncovered = tuple(map(redact, _uncovered(repository, after)))
    standing = tuple(map(redact, _standing_gaps(repository, after, result)))
    return Tested(redact(result.summary), gaps, f"passed{ending}", uncovered, standing)


def _uncovered(repository: Repository, commit: str) -> list[str]:
    """Return what the CI of a commit verifies, and the check does not."""
    files = Files(repository.clone.git, commit)
    root = Directory(Path(), ".", files.paths, files.paths, read_bytes=lambda path: files.read(str(path)))
    if not ci.is_used(root):
        return []
    check = [text for part in repository.landing.listed_parts for text in files.commands_of(part)]
    return ci.not_covered(check, root)


def _standing_gaps(repository: Repository, after: str, result: CheckResult) -> Iterator[str]:
    if failed := result.named(Status.FAILED):
        yield f"No protection, because they already failed on {repository.target}, from {listed(failed)}"
    if steps := _stopped_steps(repository, after, result):
        yield f"Did not run past those failures: {_shown(steps)}"
    if skipped := result.named(Status.SKIPPED):
        yield f"Skipped {listed(skipped, NAMES_REPORTED_MAX)} (expected failures count as skipped)"


def _gaps(repository: Repository, before: str, after: str, result: CheckResult) -> Iterator[str]:
    git = repository.clone.git
    if result.flaky:
        yield f"Flaky, because the same files failed and then passed: {', '.join(result.flaky)}"
    files = Files(git, after)
    changed = git.changed_files(before, after)
    if projects := _unchecked_projects(files, changed, repository.landing, result):
        yield f"Unchecked, because none of its tests ran: {_shown(each.label for each in projects)}"
    elif result.tests:
        yield from _untested_files(files, changed, result)


def _untested_files(files: Files, changed: Collection[str], result: CheckResult) -> Iterator[str]:
    """Yield sentences on the changed code that no test can have run."""
    unread = sorted(set(result.unread).intersection(changed))
    if code := [path for path in unread if is_code(path) and not path.startswith(".")]:
        yield f"The check never opened {_shown(code)}"
    go = BY_NAME["Go"].sources  # Go compiles every package, and tests only those with test files
    packages = {posixpath.dirname(path) for path in changed if re.search(go, path) and path in files.paths}
    with_tests = {posixpath.dirname(path) for path in files.paths if packages and path.endswith("_test.go")}
    if untested := sorted(packages - with_tests):
        yield f"These Go packages have no test files: {_shown(each or '.' for each in untested)}"


def _shown(items: Iterable[str]) -> str:
    return shortened(", ".join(items), LIST_CHARS_MAX)


# A manifest below one of these is data of the project around it.
_DATA: Final = (
    r"(^|/)(tests?|__\w+__|\w*fixtures?|testdata|examples?|templates?|vendor|third_party|node_modules)/."
)
_PROSE: Final = r"\.(md|rst|adoc)$"


class Project(NamedTuple):
    """A directory with a manifest. One directory can hold projects in several languages."""

    directory: str
    language: str

    @property
    def label(self) -> str:
        """Its name in a sentence."""
        place = "at the repository's root" if self.directory == "." else f"in {self.directory}"
        return f"the {self.language} project {place}"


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
        by_directory: dict[str, set[Project]] = {}
        any_manifest = re.compile("|".join(each.manifests for each in LANGUAGES))
        for directory, _, name in (path.rpartition("/") for path in self.paths):
            if any_manifest.fullmatch(name) and not re.search(_DATA, directory):
                languages = [each for each in LANGUAGES if not (each.is_auxiliary and directory)]
                names = (each.name for each in languages if re.fullmatch(each.manifests, name))
                by_directory.setdefault(directory or ".", set()).update(
                    Project(directory or ".", each) for each in names
                )
        return by_directory

    def owners(self, path: str) -> set[Project]:
        """Return the nearest project in a file's language. For other files, return all nearest projects."""
        languages = {each.name for each in LANGUAGES if re.search(each.sources, path)}
        if not languages or any(BY_NAME[name].is_auxiliary for name in languages):
            languages = set(BY_NAME)
        while True:
            projects = {each for each in self.projects.get(path, ()) if each.language in languages}
            if projects or path == ".":
                return projects
            path = posixpath.dirname(path) or "."

    def read(self, path: str) -> bytes:
        """Return a file's content, which is empty if it does not exist."""
        return self._git.run("cat-file", "blob", f"{self._commit}:{path}", exit_codes=(0, 128))

    def commands_of(self, part: Part) -> list[str]:
        """Return a part's command, and the recipes and scripts that it runs."""

        def read(path: str) -> str:
            return self._git.text("cat-file", "blob", f"{self._commit}:{path}", exit_codes=(0, 128))

        return [
            part.text,
            *(text for _, _, text in sorted(check_definition.reached_by(part.text, self.paths, read))),
        ]


def _unchecked_projects(
    files: Files, changed: Iterable[str], landing: Landing, result: CheckResult
) -> list[Project]:
    """Return the projects that `changed` files belong to, and that have tests, of which none has passed."""
    owners = {frozenset(files.owners(path)) for path in changed if not re.search(_PROSE, path)}
    passed = {test.file for test in result.tests if test.status is Status.PASSED}
    checked = {project for path in passed for project in files.owners(path)}
    owners = {group for group in owners if group and group.isdisjoint(checked)}
    if not owners:
        return []
    sources = "|".join(each.sources for each in LANGUAGES)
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
    language = BY_NAME[project.language]
    if any(
        project.directory == part.directory and part not in landing.parts for part in landing.listed_parts
    ):
        return True
    for part_result in result.parts:
        directory = part_result.part.directory
        if directory != "." and not f"{project.directory}/".startswith(f"{directory}/"):
            continue
        steps = re.split(r"&&|[|;\n]+", part_result.part.command.strip())
        if all(re.match(language.only_builds, step.strip()) for step in steps):
            continue
        if part_result.tests is None and directory == project.directory:
            return True
        is_observed = any(re.search(language.sources, test.file) for test in part_result.tests or ())
        names = language.programs
        if project.directory != ".":
            names += f"|{re.escape(project.directory)}"
        if not is_observed and re.search(rf"\b({names})\b", "\n".join(files.commands_of(part_result.part))):
            return True
    return False
