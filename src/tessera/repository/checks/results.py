"""What runs of the check have shown: exit codes, the result of each test, and the tests that already fail.

The *check* is the command that a branch must pass before it is merged. It has a `Part` for each project in
the repository. The *baseline* is its result on the target branch. Tests that fail there are *excused*:
runners continue past them, and they are not held against a branch.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from tessera.core.documents import lenient
from tessera.core.error_causes import cause_of, signature
from tessera.core.system.disk_writes import write_atomically
from tessera.core.system.file_lock import locked
from tessera.core.text.safe_text import shortened
from tessera.repository.config import Part
from tessera.repository.runners.outcomes import Status, Test
from tessera.repository.sandbox import sandbox
from tessera.repository.sandbox.blocked_hosts import NONE_BLOCKED, BlockedHosts
from tessera.worker.program import CANNOT_RUN

NAMES_SHOWN_MAX: Final = 10
NAME_CHARS_MAX: Final = 200
_KNOWN_FAILURES_FILE: Final = "known-failures.json"  # in the state directory
_UNREADABLE_ADVICE: Final = (
    "Such a report could hide a failed test. Make the test runner write all of it."
    " If the file is not a test report, exclude it from `junit` under [landing]."
)


class PartResult(Struct, frozen=True):
    """The result of one of the check's commands."""

    part: Part
    code: int | None  # None if it timed out
    output: str
    tests: tuple[Test, ...] | None = None  # None if its runner gives no results for single tests
    seconds_max: float = 0
    unreadable: tuple[str, ...] = ()  # each report that cannot be read, with the cause
    has_ignored_excuses: bool = False  # a runner was told to continue past all its failures, but has failed

    def named(self, status: Status) -> list[str]:
        """Return the names of the tests with this status."""
        return [test.name for test in self.tests or () if test.status is status]

    @property
    def ran_no_test(self) -> bool:
        """True if a test runner started, and skipped or did not find any tests."""
        return self.tests is not None and all(test.status is Status.SKIPPED for test in self.tests)

    @property
    def headline(self) -> str:
        """The start of a sentence about its failure."""
        command = f"`{self.part.text}`"
        if self.code is None:
            return f"{command} does not finish within {self.seconds_max:g} seconds"
        if self.unreadable:
            more = f"; and {len(self.unreadable) - 1:,} more" if self.unreadable[1:] else ""
            failing = "fails, and " if self.code else ""
            return f"{command} {failing}writes a test report that cannot be read ({self.unreadable[0]}{more})"
        if self.code == 0 and self.ran_no_test:
            return f"{command} runs no test" + (f" ({len(self.tests):,} skipped)" if self.tests else "")
        return f"{command} fails"

    def details(self, failures: Collection[Test]) -> str:
        """Return its output, with the errors of `failures` that it lacks, and the unreadable reports."""
        own = [test for test in self.tests or () if test in failures]
        unprinted = [test for test in own if test.error not in self.output]
        errors = [f"___ {test.label} ___\n{test.error}" for test in unprinted[:NAMES_SHOWN_MAX]]
        if errors and self.code == 0 and all(test.is_excused for test in own):
            sections = errors  # the output only says that the runner has passed
        else:
            sections = [self.output, *errors]
        if self.unreadable and self.code is not None:
            sections += (f"Cannot read {each}" for each in self.unreadable[:NAMES_SHOWN_MAX])
            sections.append(_UNREADABLE_ADVICE)
        return "\n".join(filter(None, sections))


@dataclass(frozen=True)
class CheckFailure:
    """Why a run of the check, or of the setup command before it, has not passed."""

    headline: str  # for example "`make test` fails"
    output: str
    code: int | None = None  # None if setup failed or the check timed out
    in_setup: bool = False
    in_sandbox: bool = False
    blocked: BlockedHosts = NONE_BLOCKED
    tests: tuple[str, ...] = ()  # those that fail
    known_count: int = 0  # of further tests that fail, as they do on the target branch

    @property
    def cannot_run(self) -> bool:
        """True if the check command never started, because setup failed or the shell could not run it."""
        return self.in_setup or self.code in CANNOT_RUN

    @property
    def has_timed_out(self) -> bool:
        """True if the check was stopped at its time limit."""
        return self.code is None and not self.in_setup

    @property
    def hint(self) -> str:
        """Advice for the user, on a new line, if the sandbox may have caused the failure. Otherwise empty."""
        return sandbox.denial_hint(self.output) if self.in_sandbox and not self.blocked.entries else ""

    def is_like(self, other: CheckFailure) -> bool:
        """Return True if both failures appear to have the same cause."""
        return self._cause == other._cause

    @property
    def _cause(self) -> tuple[object, ...]:
        return signature(self.headline), self.code, sorted(self.tests) or cause_of(self.output)

    def describe(self, where: str) -> str:
        """Return the failure as text. `where` names what was checked, such as "the merged state"."""
        ending = f"\n(exit code {self.code})" if self.code else ""
        ending += "" if self.in_setup else self.blocked.note  # a setup's error has it already
        if self.known_count:
            ending += (
                f"\nOther tests ({self.known_count:,}) already fail without this change. Leave them alone."
            )
        if self.tests:
            return f"{self.headline} on {where}, in {listed(self.tests)}\n\n{self.output}{ending}"
        if not (self.output.strip() or ending):
            return f"{self.headline} on {where}, and prints nothing."
        return f"{self.headline} on {where}:\n\n{self.output}{ending}"


class CheckResult(Struct, frozen=True):
    """The result of the setup command and all parts of the check, on one commit's files."""

    parts: tuple[PartResult, ...] = ()
    setup_error: str | None = None
    in_sandbox: bool = False
    blocked: BlockedHosts = NONE_BLOCKED
    excused: frozenset[str] = frozenset()  # the tests whose failure does not stop the runners
    flaky: tuple[str, ...] = ()  # the tests, or else the failure, that an earlier run of these files had
    unread: tuple[str, ...] = ()  # files that differ from the target branch, and that no command has opened
    runs: int = 1  # of these files in a row
    conditions: str = ""  # a digest of the settings and the copied files
    started_at: int = 0  # in microseconds
    finished_at: int = 0  # in microseconds

    @property
    def tests(self) -> list[Test]:
        """The tests of all parts."""
        return [test for part in self.parts for test in part.tests or ()]

    def named(self, status: Status) -> list[str]:
        """Return the names of the tests with this status."""
        return [name for part in self.parts for name in part.named(status)]

    @property
    def has_all_results(self) -> bool:
        """True if every part has reported its tests."""
        return bool(self.parts) and all(part.tests is not None for part in self.parts)

    @property
    def is_spotless(self) -> bool:
        """True if nothing has failed, not even in an earlier run. Such a result can excuse nothing."""
        return self.failure is None and not self.flaky

    @property
    def has_started(self) -> bool:
        """True unless setup failed, or the shell could run no part of the check."""
        return any(part.tests or part.code not in CANNOT_RUN for part in self.parts)

    @property
    def cannot_run(self) -> bool:
        """True if the check fails without a single passing test."""
        return self.failure is not None and not self.named(Status.PASSED)

    @property
    def summary(self) -> str:
        """The counts, as in "212 passed, 3 skipped", and the commands that gave only an exit code."""
        counts = Counter(test.status for test in self.tests)
        text = ", ".join(f"{counts[each]:,} {each}" for each in Status if counts[each])
        silent = ", ".join(f"`{each.part.text}`" for each in self.parts if each.tests is None)
        if not silent:
            return text or "no test ran"
        subject = f"{text}; {silent}" if text else "it"
        return f"{subject} gave no results for single tests, so its exit code decided"

    @property
    def failure(self) -> CheckFailure | None:
        """Why the check has not passed, or None if it has."""
        return self.failure_beyond(CheckResult())

    def failure_beyond(self, baseline: CheckResult) -> CheckFailure | None:
        """Return what fails apart from the tests that also fail in `baseline`, the target branch's result."""
        if self.setup_error is not None:
            return CheckFailure(
                "setup fails",
                self.setup_error,
                code=None,
                in_setup=True,
                in_sandbox=self.in_sandbox,
                blocked=self.blocked,
            )
        failed = self._failures()
        known = baseline._failures() if self.named(Status.PASSED) else {}
        new = [test for key, test in failed.items() if key not in known]
        new_names = {test.name for test in new}
        parts = [
            each
            for each in self.parts
            if each.unreadable
            or each.ran_no_test
            or not new_names.isdisjoint(each.named(Status.FAILED))
            or (each.code != 0 and not self._stops_as_in(baseline, each))
        ]
        if not parts:
            return None
        outputs = (f"$ {each.part.text}\n" * (len(parts) > 1) + each.details(set(new)) for each in parts)
        return CheckFailure(
            ", and ".join(each.headline for each in parts),
            "\n\n".join(outputs),
            code=parts[0].code,
            in_setup=False,
            in_sandbox=self.in_sandbox,
            blocked=self.blocked,
            tests=tuple(dict.fromkeys(test.label for test in new)),
            known_count=len(failed) - len(new),
        )

    def _failures(self) -> dict[tuple[str, int], Test]:
        """Return the failed tests, by their label and their position among all tests with that label."""
        positions = Counter[str]()
        failures = {}
        for test in sorted(self.tests, key=lambda test: test.group):  # groups may run concurrently
            if test.status is Status.FAILED:
                failures[test.label, positions[test.label]] = test
            positions[test.label] += 1
        return failures

    def stops_early(self, baseline: CheckResult) -> bool:
        """Return True if a run that knew the failures of `baseline` could get further than this one."""
        known = set(baseline.named(Status.FAILED))
        stopped = (set(each.named(Status.FAILED)) for each in self.parts if each.code)
        return any(names <= known and not names <= self.excused for names in stopped)

    def _stops_as_in(self, baseline: CheckResult, result: PartResult) -> bool:
        """Return True if a part ends as in `baseline`, at known failures that its runner cannot get past."""
        failed = [test for test in result.tests or () if test.status is Status.FAILED]
        if not result.code or not any(test.name in self.excused and not test.is_excused for test in failed):
            return False
        names = Counter(test.name for test in result.tests or ())
        # A runner that fails despite its excuses may have another error, unless it does so in `baseline` too.
        ending = result.part, result.code, result.has_ignored_excuses
        return any(
            (each.part, each.code, each.has_ignored_excuses) == ending
            and Counter(test.name for test in each.tests or ()) <= names
            for each in baseline.parts
        )


def listed(names: Iterable[str], count_max: int = NAMES_SHOWN_MAX) -> str:
    """Return a phrase such as "2 tests: a, b", on one line."""
    unique = list(dict.fromkeys(names))
    more = f" and {len(unique) - count_max:,} more" if len(unique) > count_max else ""
    return f"{len(unique):,} test{'s' * (len(unique) != 1)}: {', '.join(abridged(unique, count_max))}{more}"


def abridged(names: Sequence[str], count_max: int) -> tuple[str, ...]:
    """Return the first names, each short enough to show."""
    return tuple(shortened(name, NAME_CHARS_MAX) for name in names[:count_max])


class KnownFailures(Struct, frozen=True):
    """What is known about a repository's failing tests."""

    failing: dict[str, tuple[str, ...]] = {}  # by target branch, at its last check
    agreed: frozenset[str] = frozenset()  # tests, and the steps of the check that they keep from running


def read_known_failures(state: Path) -> KnownFailures:
    """Return what is stored in the state directory `state`."""
    return lenient.read(state / _KNOWN_FAILURES_FILE, KnownFailures) or KnownFailures()


def known_failing_tests(state: Path, target: str) -> tuple[str, ...]:
    """Return the tests that failed when the branch `target` was last checked."""
    return read_known_failures(state).failing.get(target, ())


def record_failures(state: Path, target: str, names: Sequence[str]) -> None:
    """Store the tests that fail on `target`."""
    with locked(state / f"{_KNOWN_FAILURES_FILE}.lock"):
        known = read_known_failures(state)
        if known.failing.get(target, ()) != tuple(names):
            _write_known_failures(state, KnownFailures(known.failing | {target: tuple(names)}, known.agreed))


def accept_failures(state: Path, names: Iterable[str]) -> None:
    """Store that changes may land while these tests fail on their target branch too."""
    with locked(state / f"{_KNOWN_FAILURES_FILE}.lock"):
        known = read_known_failures(state)
        _write_known_failures(state, KnownFailures(known.failing, known.agreed.union(names)))


def _write_known_failures(state: Path, known: KnownFailures) -> None:
    write_atomically(state / _KNOWN_FAILURES_FILE, msgspec.json.encode(known))
