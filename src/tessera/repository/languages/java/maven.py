"""Run Maven, and read the JUnit files that Surefire and Failsafe write.

To get past a known failure, Maven has to ignore every failed test. Some versions then also ignore a JVM that
has crashed, and other plugins obey the same property. So its output must agree with the reports.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path
from typing import Final

from tessera.repository.languages.java import results
from tessera.repository.runners import report_files
from tessera.repository.runners.outcomes import Status, Test
from tessera.repository.runners.wrappers import Call, Outcome

_TEST_GOAL: Final = re.compile(
    r"test|package|verify|install|deploy|(\S*(surefire|failsafe)\S*:)?(integration-)?test"
)
# Copied fixtures, the builds that a plugin's tests run, and TestNG's second copy.
_NOT_REPORTS: Final = re.compile(r"\btarget/((test-)?classes|its?|.*/target|.*/junitreports)(/|$)")
_COLOR: Final = re.compile(r"\x1b\[[\d;]*m")
_TOTAL: Final = re.compile(
    r"Tests run: \d+, Failures: (\d+), Errors: (\d+), Skipped: \d+(, Flakes: \d+)?\s*$"
)
_RESULTS: Final = re.compile(r"^(\[\w+\] )?Results ?:")
_IGNORED: Final = re.compile(r"^(\[\w+\] )?There are test failures")
_OTHER_FAILURE: Final = re.compile(
    r"SurefireBooterForkException|forked VM terminated|There was (a timeout|an error) .*\bfork"
    r"|Ignoring that \d+ builds? failed|\*\*\* .*(FAILED|ABORTED) \*\*\*"  # the Invoker plugin, and ScalaTest
)
_STOPPED_BY_TESTS: Final = re.compile(
    r"Failed to execute goal \S*(surefire|failsafe).*There are test failures"
)


class _Log:
    """What Maven has printed about failures."""

    def __init__(self) -> None:
        self.totals: list[int] = []  # the number of failed tests, for each execution that has any
        self.ignored_count = 0  # of executions
        self.has_other_failure = False
        self.is_stopped_by_tests = False  # the POM overrides the property
        self.summaries = ""  # the lists of failed tests
        self._summary: list[str] = []

    def add(self, line: str) -> str:
        text = _COLOR.sub("", line)
        total = _TOTAL.search(text)
        if total and (count := int(total[1]) + int(total[2])):
            self.totals.append(count)
            self.summaries += "".join([*self._summary, line])
        if _RESULTS.search(text):
            self._summary = [line]
        elif total:
            self._summary = []
        elif self._summary:
            self._summary.append(line)
        self.ignored_count += bool(_IGNORED.match(text))
        self.has_other_failure |= bool(_OTHER_FAILURE.search(text))
        self.is_stopped_by_tests |= bool(_STOPPED_BY_TESTS.search(text))
        return line

    def agrees_with(self, tests: list[Test]) -> bool:
        """Return True if the failed `tests` are all that Maven has ignored."""
        failed = [test for test in tests if test.status is Status.FAILED]
        if self.has_other_failure or self.ignored_count > len(self.totals):
            return False
        # Surefire counts the failures with one name as one, except in some versions.
        return sum(self.totals) in (len(failed), len({test.label for test in failed}))


def run(call: Call) -> Outcome:
    """Run Maven, and return the tests in the reports that it has written."""
    old_reports = _reports(call.root)
    continues = results.has_known_failures(call) and not call.has("-l", "--log-file")
    log = _Log()
    if continues:
        code = call.read([*call.arguments, "-Dmaven.test.failure.ignore=true"], log.add)
        sys.stdout.write("" if code else log.summaries)  # only the end of the output is kept
    else:
        code = call.run(call.arguments)
    tests: list[Test] = []
    modules: dict[Path, results.Module] = {}
    for path, changed_ns in _reports(call.root).items():
        if changed_ns != old_reports.get(path):
            tests += results.read_report(call.root, path, report_files.read(call.root, path), modules)
    is_complete = log.agrees_with(tests)
    if not (tests or _expects_tests(call)):
        return Outcome(code or int(not is_complete), None)
    if not continues or (log.is_stopped_by_tests and not log.has_other_failure):
        return Outcome(code, tests)
    if not (code or is_complete):
        sys.stderr.write("The build fails: its test reports do not explain all the failures above.\n")
    return results.after_ignoring_failures(code, tests, is_complete=is_complete)


def _expects_tests(call: Call) -> bool:
    """Return True for a goal that runs tests, unless the command is meant to build without them."""
    only_builds = call.has("-DskipTests", "-Dmaven.test.skip") and "test" not in call.arguments
    return any(map(_TEST_GOAL.fullmatch, call.arguments)) and not only_builds


def _reports(root: Path) -> dict[Path, int]:
    """Map the reports, which a POM can put in any directory, to the times of their last change."""
    times: dict[Path, int] = {}
    for directory, files in results.walk(root):
        names = [name for name in files if name.startswith("TEST-") and name.endswith(".xml")]
        if names and not _NOT_REPORTS.search(str(directory.relative_to(root))):
            times |= {
                (directory / name).relative_to(root): (directory / name).lstat().st_ctime_ns for name in names
            }
    return times
