"""Learn the results of single tests from a run of the check, without changing its command.

Variables make every Python and Node process load a file from `observers/`, however the command starts its
runner. In a test runner, that records each result, and removes the variables before any test sees them.
Other runners supply JUnit files.

Why: docs/decisions/coding-agents.md#a-check-returns-its-tests
"""

from __future__ import annotations

import json
import os
import posixpath
import shutil
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import junitparser
import msgspec

from tessera.repository import transcript, untrusted_files
from tessera.repository.checks.results import PartResult, Status, Test
from tessera.repository.config import Part

RESULTS_BYTES_MAX: Final = 100_000_000  # of one file
_OBSERVERS: Final = Path(__file__).with_name("observers")
_RESULTS: Final = "results"  # a directory with a file for each run of a test runner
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
        self._old_reports = self._reports()

    def start(self, env: Mapping[str, str], excused: Collection[str] = ()) -> dict[str, str]:
        """Return the variables to add to the command's environment `env`.

        Runners continue past the failures of the tests named in `excused`, so that later steps run.
        """
        settings = {"root": os.path.realpath(self._root), "excused": sorted(excused)}
        files = {
            name: (_OBSERVERS / name).read_bytes() for name in ("sitecustomize.py", "node.cjs", "vitest.mjs")
        }
        files["settings.json"] = json.dumps(settings).encode()
        if shutil.which("node", path=env.get("PATH")):
            files["bin/node"] = (_OBSERVERS / "node.sh").read_bytes()
        untrusted_files.remove(self._scratch, self._name)
        for name, content in files.items():
            untrusted_files.write(self._scratch, f"{self._name}/{name}", content, mode=0o700)
        preload = json.dumps(str(self._directory / "node.cjs"), ensure_ascii=False)
        return {
            "PATH": os.pathsep.join([str(self._directory / "bin"), *os.get_exec_path(env)]),
            "PYTHONPATH": os.pathsep.join(filter(None, (str(self._directory), env.get("PYTHONPATH")))),
            "NODE_OPTIONS": f"--require {preload} {env.get('NODE_OPTIONS', '')}".strip(),
        }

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
        return PartResult(self._part, code, output, self.tests(), seconds_max)

    def tests(self) -> tuple[Test, ...] | None:
        """Return the tests that have run, or None if no runner has reported any results."""
        names = sorted(untrusted_files.names(self._scratch, f"{self._name}/{_RESULTS}"))
        reports = [path for path, mark in self._reports().items() if self._old_reports.get(path) != mark]
        if not (names or reports):
            return None
        tests = [test for name in names for test in self._recorded(name)]
        observed = set(map(_outcome, tests))  # a runner may be observed and write a file too
        observed |= {(_outcome(test)[0], Status.SKIPPED) for test in tests if test.is_excused}
        tests += (test for path in reports for test in self._reported(path) if _outcome(test) not in observed)
        redact = transcript.current().redact
        return tuple(msgspec.structs.replace(test, name=redact(test.name)) for test in tests)

    def _recorded(self, name: str) -> Iterator[Test]:
        content = untrusted_files.read(self._scratch, f"{self._name}/{_RESULTS}/{name}", RESULTS_BYTES_MAX)
        for line in (content or b"").splitlines():
            with suppress(msgspec.MsgspecError):  # a runner was killed while it wrote
                yield msgspec.json.decode(line, type=Test)

    def _reports(self) -> dict[Path, int]:
        """Map the JUnit files, relative to the root, to the times of their last change."""
        start = self._root / self._part.directory
        paths = sorted(
            path.relative_to(self._root) for pattern in self._junit for path in start.glob(pattern)
        )
        return {
            path: status.st_ctime_ns for path in paths if (status := untrusted_files.status(self._root, path))
        }

    def _reported(self, path: Path) -> Iterator[Test]:
        content = untrusted_files.read(self._root, path, RESULTS_BYTES_MAX) or b""
        directory = self._part.directory
        with suppress(SyntaxError, junitparser.JUnitXmlError):
            report = junitparser.JUnitXml.fromstring(content)
            outside_suites = report.iterchildren(junitparser.TestCase)
            for case in [*outside_suites, *(case for suite in report for case in suite)]:
                has_ended = Status.PASSED if case.is_passed else Status.FAILED
                status = Status.SKIPPED if case.is_skipped else has_ended
                name = "::".join(filter(None, (directory.strip("."), case.classname, case.name)))
                yield Test(name, status, posixpath.normpath(path.parent))


def _outcome(test: Test) -> tuple[str, Status]:
    return test.name.rpartition("::")[2], test.status
