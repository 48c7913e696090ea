"""Learn the results of single tests from a run of the check, without changing its command.

Variables make a language's processes load an *observer*, however the command starts its runner. A *wrapper*
stands in for a program on PATH. Both record each result, and remove the variables before any test sees them.
Other runners leave *reports*, such as the JUnit files that the user has named.

Why: docs/decisions/coding-agents.md#a-check-returns-its-tests
"""

from __future__ import annotations

import json
import os
import posixpath
import re
import shutil
import stat
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path, PurePath
from typing import Final

import msgspec
from msgspec.structs import replace

from tessera.core.text.safe_text import last_lines, shortened
from tessera.repository import transcript, untrusted_files
from tessera.repository.checks.results import NAME_CHARS_MAX, PartResult
from tessera.repository.config import Part
from tessera.repository.languages.language import Observed, Report
from tessera.repository.languages.registry import BY_MODULE, LANGUAGES
from tessera.repository.runners import report_files
from tessera.repository.runners.outcomes import Status, Test
from tessera.repository.runners.report_files import JUnitCase, UnreadableReport
from tessera.repository.runners.wrappers import RESULTS, Addition, Settings

ERROR_CHARS_MAX: Final = 2_000  # of one test
_WORD: Final = re.compile(r"\w+")
_ENVIRONMENTS: Final = ("*/lib/python*/site-packages", "*/*/lib/python*/site-packages")


class Observation:
    """Collects the tests that one run of one part of the check reports."""

    def __init__(self, root: Path, part: Part, scratch: Path, junit: Sequence[str] = ()) -> None:
        """Observe `part` in the files at `root`. Its command must be able to write to `scratch`."""
        self._root = root
        self._part = part
        self._scratch = scratch.parent
        self._name = f"{scratch.name}/tessera-tests"
        self._directory = scratch / "tessera-tests"
        self._junit = junit
        self._old_reports = self._reports([*junit, *(glob for kind in self._kinds() for glob in kind.files)])

    def start(self, env: Mapping[str, str], excused: Collection[str] = ()) -> dict[str, str]:
        """Return the variables to add to the command's environment `env`.

        Runners continue past the failures of the tests named in `excused`, so that later steps run.
        """
        command = Observed(self._root, self._directory, env, excused)
        added = [Addition("PATH", str(self._directory / "bin"), os.pathsep)]
        at_end: list[Addition] = []
        files: dict[str, bytes] = {}
        for module, language in BY_MODULE.items():
            observer = language.observe(command)
            (at_end if observer.comes_last else added).extend(observer.variables)
            files |= observer.files
            for program, wrapper in language.wrappers.items():
                if shutil.which(program, path=env.get("PATH")):
                    files[f"bin/{program}"] = wrapper.script(module)
        settings = Settings.of(self._root, excused, [*added, *at_end])
        files["settings.json"] = json.dumps(msgspec.to_builtins(settings)).encode()
        untrusted_files.remove(self._scratch, self._name)
        for name, content in files.items():
            untrusted_files.write(self._scratch, f"{self._name}/{name}", content, mode=0o700)
        old = {"PATH": os.defpath, **env}
        new = {name: separator.join(filter(None, (text, old.get(name)))) for name, text, separator in added}
        for name, text, separator in at_end:
            new[name] = separator.join(filter(None, (old.get(name), text)))
        return new

    def mark_environments(self) -> None:
        """Make a worktree's virtual environments load the observer even if the command sets PYTHONPATH."""
        quoted = ascii(str(self._directory))
        line = f"import os, sys; {quoted} in os.environ.get('PATH', '') and sys.path.insert(0, {quoted})\n"
        for start in {self._root, self._root / self._part.directory}:
            for path in (path for pattern in _ENVIRONMENTS for path in start.glob(pattern)):
                with suppress(OSError):  # it is behind a link
                    name = path.relative_to(self._root) / "tessera_tests.pth"
                    untrusted_files.write(self._root, name, line.encode())

    def result(self, code: int | None, output: str, seconds_max: float) -> PartResult:
        """Return the result of the command, which has exited with `code`, or timed out if that is None."""
        recordings = self._recordings()
        wrapped = {path.name.split("-", 2)[-1] for path in recordings}
        own = {path: kind for kind in self._kinds(wrapped) for path in self._new_reports(kind.files)}
        # A wrapper has recorded what is in its program's own reports.
        known = self._reports([glob for kind in self._kinds() for glob in kind.files] if self._junit else [])
        reports = [path for path in self._new_reports(self._junit) if path not in known]
        if not (recordings or own or reports):
            return PartResult(self._part, code, output, None, seconds_max)
        tests: list[Test] = []
        unreadable: list[str] = []
        has_ignored_excuses = False
        for path in recordings:
            with _noting(unreadable, path.relative_to(self._directory.parent.name)):
                recording = report_files.parse_recording(report_files.read(self._scratch, path))
                tests += recording.tests
                has_ignored_excuses |= recording.has_ignored_excuses
        for path, kind in own.items():
            with _noting(unreadable, path):
                tests += kind.parse(self._root, path, report_files.read(self._root, path))
        observed = _by_title(tests if reports else [])
        for path in reports:
            with _noting(unreadable, path):
                for case in report_files.parse_junit(report_files.read(self._root, path)):
                    if not any(_is_same(case, test) for test in observed.get(_words(case.name), ())):
                        tests.append(self._test_of(case, path))
        redacted = tuple(map(_redacted, tests))
        return PartResult(
            self._part, code, output, redacted, seconds_max, tuple(unreadable), has_ignored_excuses
        )

    def _recordings(self) -> list[PurePath]:
        """Return the observers' files, oldest first."""
        directory = PurePath(self._name, RESULTS)
        status = untrusted_files.status(self._scratch, directory)
        names = untrusted_files.names(self._scratch, directory)
        if status and not stat.S_ISDIR(status.st_mode):
            return [directory]  # reading it reports the cause
        return [directory / name for name in sorted(names)]

    def _kinds(self, wrapped: Collection[str] = ()) -> list[Report]:
        """Return the reports that the project's runners may write, unless their programs were `wrapped`."""
        start = self._root / self._part.directory
        kinds = [
            kind for each in LANGUAGES if each.wrappers.keys().isdisjoint(wrapped) for kind in each.reports
        ]
        return [kind for kind in kinds if any(path for glob in kind.markers for path in start.glob(glob))]

    def _reports(self, globs: Sequence[str]) -> dict[Path, int]:
        """Map the paths that `globs` match, relative to the root, to the times of their last change."""
        start = self._root / self._part.directory
        times = {}
        for path in sorted(path for glob in globs for path in start.glob(glob)):
            with suppress(OSError):  # it has just been deleted
                status = path.stat() if os.path.exists(path) else path.lstat()
                times[path.relative_to(self._root)] = status.st_ctime_ns
        return times

    def _new_reports(self, globs: Sequence[str]) -> list[Path]:
        """Return the reports that the command has written. Omit their directories, and links to them."""
        times = self._reports(globs)
        directories = {parent for path in times for parent in path.parents}
        changed = [path for path in times if times[path] != self._old_reports.get(path)]
        root = os.path.realpath(self._root)
        locations = {os.path.join(root, path) for path in changed}
        reports = []
        for path in changed:
            location = os.path.join(root, path)
            target = os.path.realpath(location)
            is_alias = target != location and target in locations
            if not (is_alias or path in directories):
                reports.append(path)
        return reports

    def _test_of(self, case: JUnitCase, report: Path) -> Test:
        name = "::".join(filter(None, (self._part.directory.strip("."), case.classname, case.name)))
        return Test(name, case.status, _printable(posixpath.normpath(report.parent)), group=case.suite)


@contextmanager
def _noting(unreadable: list[str], path: PurePath) -> Iterator[None]:
    """Context manager that adds a report and the cause to `unreadable`, if it cannot be read."""
    try:
        yield
    except UnreadableReport as error:
        redact = transcript.current().redact
        unreadable.append(f"{redact(_printable(path))}: {shortened(redact(str(error)), NAME_CHARS_MAX)}")


def _printable(path: str | PurePath) -> str:
    return os.fsencode(path).decode(errors="replace")


def _redacted(test: Test) -> Test:
    redact = transcript.current().redact
    if test.error:
        test = replace(test, error=last_lines(redact(test.error), ERROR_CHARS_MAX))
    if test.subtest:
        test = replace(test, subtest=redact(test.subtest))
    return replace(test, name=redact(test.name), group=test.group and redact(test.group))


def _words(text: str) -> tuple[str, ...]:
    return tuple(_WORD.findall(text))


def _by_title(tests: Sequence[Test]) -> dict[tuple[str, ...], list[Test]]:
    """Index tests by the words of their title, with and without their suites, as reports name them."""
    by_title: dict[tuple[str, ...], list[Test]] = {}
    for test in tests:
        for title in {test.name.rpartition("::")[2], test.name.removeprefix(test.file)}:
            if words := _words(title):
                by_title.setdefault(words, []).append(test)
    return by_title


def _is_same(case: JUnitCase, test: Test) -> bool:
    """Return True if `case` repeats a test with its title, because the runner was observed too."""
    if case.status is not Status.FAILED:
        return case.status is test.status or (case.status is Status.SKIPPED and test.is_excused)
    # Another runner's failure must not disappear, so its class has to match as well.
    words = set(_words(case.classname))
    return test.status is Status.FAILED and bool(words) and words <= set(_words(test.name))
