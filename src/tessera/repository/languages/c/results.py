"""Report the tests of CTest and Meson.

Generated build files call both by their absolute paths, as for `make test` and `ninja test`. No wrapper sees
that, so their logs are read instead.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from tessera.repository import untrusted_files
from tessera.repository.runners.outcomes import Status, Test
from tessera.repository.runners.report_files import REPORT_BYTES_MAX, UnreadableReport, parse_junit
from tessera.repository.runners.wrappers import Call, Outcome

CTEST_FAILED_CODE: Final = 8
MESON_BUILD_FAILED_CODE: Final = 125
CTEST_LOG: Final = "Testing/Temporary/LastTest.log"
_CTEST_WITHOUT_TESTS: Final = (
    "--list-presets",
    "--version",
    "--help",
    "-h",
    "-S",
    "--script",
    "--build-and-test",
)
_LOGGED_TEST: Final = re.compile(r"(?ms)^(\d+)/\d+ Test: ([^\n]+)$(.*?)^\"\2\" end time")
_MESON_STATUS: Final = {
    "OK": Status.PASSED,
    **dict.fromkeys(("SKIP", "EXPECTEDFAIL", "IGNORED"), Status.SKIPPED),
}


def ctest(call: Call) -> Outcome | None:
    """Return the outcome of `ctest`, or None if the call runs no tests."""
    if call.has(*_CTEST_WITHOUT_TESTS):
        return None
    directory = Path(call.option("--test-dir") or ".")
    if call.has("-N", "--show-only", "--print-labels"):
        code = call.run(call.arguments)
        (directory / CTEST_LOG).unlink(missing_ok=True)  # it would look like a run that has found no test
        return Outcome(code, None)
    chosen = call.option("--output-junit")
    report = directory / chosen if chosen else call.scratch / "junit.xml"
    before = _changed_at(report)
    code = call.run(call.arguments if chosen else ["--output-junit", str(report), *call.arguments])
    if _changed_at(report) == before:  # CTest before 3.21 ignores the option
        return Outcome(code, None)
    build = call.relative(directory)
    tests = [_test(build, case.name, case.status, case.error) for case in parse_junit(report.read_bytes())]
    stops = call.has("--stop-on-failure", "--stop-time")
    return Outcome(code, tests, only_tests_failed=code == CTEST_FAILED_CODE and not stops)


def parse_ctest_log(root: Path, path: Path, content: bytes) -> Iterator[Test]:
    """Yield the tests in `CTEST_LOG`."""

    def lines_of(name: str) -> list[str]:
        text = untrusted_files.read(root, path.with_name(name), REPORT_BYTES_MAX) or b""
        return text.decode(errors="replace").splitlines()

    failures = set(lines_of("LastTestsFailed.log"))  # a run that passes leaves the last run's list
    # The log calls a skipped test passed, but the statistics count no run of it.
    without_runs = {
        line.removesuffix(" 0 0") for line in lines_of("CTestCostData.txt") if line.endswith(" 0 0")
    }
    for number, name, text in _LOGGED_TEST.findall(content.decode(errors="replace")):
        if re.search(r"(?m)^Test (Passed\.|Pass Reason:)$", text):
            status = Status.SKIPPED if name in without_runs else Status.PASSED
        else:
            status = Status.FAILED if f"{number}:{name}" in failures else Status.SKIPPED
        yield _test(str(path.parents[2]), name, status, text)


class _MesonResult(msgspec.Struct):
    name: str
    result: str
    stdout: str | None = None
    stderr: str | None = None


def meson(call: Call) -> Outcome | None:
    """Return the outcome of `meson test`, or None for any other call."""
    if call.arguments[0] != "test" or call.has("--list", "--help", "-h", "--benchmark"):
        return None
    attached = [word[2:] for word in call.arguments if word.startswith("-C")]
    logs = Path(call.option("-C") or "".join(attached[-1:]), "meson-logs")
    before = {path: _changed_at(path) for path in logs.glob("*.json")}
    code = call.run(call.arguments)
    written = [path for path in logs.glob("*.json") if _changed_at(path) != before.get(path)]
    if code and not written:
        return Outcome(code, None)
    tests = [
        test
        for path in written
        for test in parse_meson_log(call.root, Path(call.relative(path)), path.read_bytes())
    ]
    stops = call.has("--maxfail")
    return Outcome(code, tests, only_tests_failed=0 < code < MESON_BUILD_FAILED_CODE and not stops)


def parse_meson_log(_root: Path, path: Path, content: bytes) -> Iterator[Test]:
    """Yield the tests in `meson-logs/testlog.json`."""
    try:
        results = msgspec.json.Decoder(_MesonResult).decode_lines(content)
    except msgspec.MsgspecError as error:
        raise UnreadableReport(f"it is damaged: {error}") from error
    for each in results:
        status = _MESON_STATUS.get(each.result, Status.FAILED)
        yield _test(str(path.parents[1]), each.name, status, (each.stdout or "") + (each.stderr or ""))


def _test(build: str, title: str, status: Status, output: str) -> Test:
    """Return a test that is named after its `build` directory, because it is a program and not a file."""
    return Test(f"{build}::{title}", status, build, error=output if status is Status.FAILED else "")


def _changed_at(path: Path) -> int | None:
    with suppress(OSError):
        return os.stat(path).st_mtime_ns
    return None
