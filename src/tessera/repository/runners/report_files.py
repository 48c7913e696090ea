"""Parse the files in which test runners report their results: JUnit XML, and the recordings of observers.

A file that is read only in part could hide a failed test, so every problem raises `UnreadableReport`.
"""

from __future__ import annotations

import os
import re
import stat
from collections import Counter
from dataclasses import dataclass
from pathlib import Path, PurePath
from typing import Final, Literal, NamedTuple

import msgspec
from defusedxml import DefusedXmlException, ElementTree
from msgspec.structs import replace

from tessera.repository import untrusted_files
from tessera.repository.runners.outcomes import Status, Test

REPORT_BYTES_MAX: Final = 100_000_000
NESTED_ELEMENTS_MAX: Final = 500
ERROR_CHARS_MAX: Final = 4_000  # of one test, before it is redacted and shortened
_ENCODING: Final = re.compile(rb"""<\?xml[^>]{1,100}?encoding\s*=\s*["']([\w.-]+)""")
_SUITES: Final = ("testsuites", "testsuite")
_FAILURES: Final = ("failure", "error")
_TEXTS: Final = (*_FAILURES, "system-out", "system-err")
# The values of a test case's `status` or `result`, which CTest and GoogleTest write instead of an element.
_STATUS_OF: Final = {
    **dict.fromkeys(("disabled", "notrun", "skipped", "suppressed"), Status.SKIPPED),
    **dict.fromkeys(("fail", "failed", "failure", "error"), Status.FAILED),
}
# CTest fails if it cannot start a test for one of these reasons, but reports the test as skipped.
_CANNOT_START: Final = ("Unable to find executable", "Required Files Missing", "Fixture dependency failed")


class UnreadableReport(Exception):
    """A file does not give the results of all its tests. The message is the cause."""


def read(root: Path, path: PurePath) -> bytes:
    """Return the content of a report, whose `path` is relative to `root`."""
    status = untrusted_files.status(root, path)
    if status is None or stat.S_ISLNK(status.st_mode):
        is_missing = not os.path.lexists(root / path)
        raise UnreadableReport("it was deleted" if is_missing else "its path has a symbolic link")
    try:
        with untrusted_files.open_file(root, path) as file:
            content = file.read(min(status.st_size, REPORT_BYTES_MAX) + 1)
    except OSError as error:
        raise UnreadableReport(error.strerror) from error
    if len(content) > REPORT_BYTES_MAX:
        raise UnreadableReport(f"it is larger than {REPORT_BYTES_MAX / 1e6:g} MB")
    return content


class _Line(msgspec.Struct, forbid_unknown_fields=True):
    """A line of an observer's file.

    The event `finished` follows the last test. `ignored_excuses` means that the runner has then failed,
    although all its failures were excused, and the observer knows of no other cause.
    """

    test: Test | None = None
    event: Literal["finished", "ignored_excuses"] | None = None


class Recording(NamedTuple):
    """What an observer has recorded about one run of a test runner."""

    tests: list[Test]
    has_ignored_excuses: bool


def parse_recording(content: bytes) -> Recording:
    """Parse an observer's file."""
    try:
        lines = msgspec.json.Decoder(_Line).decode_lines(content)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise UnreadableReport(f"it is damaged: {error}") from error
    events = {line.event for line in lines}
    if "finished" not in events:
        raise UnreadableReport("the test runner has exited in the middle of its run")
    has_ignored_excuses = "ignored_excuses" in events
    tests = []
    counts = Counter[tuple[str, str, str]]()
    for test in filter(None, (line.test for line in lines)):
        key = test.name, test.subtest, test.group
        tests.append(
            replace(test, number=counts[key], is_excused=test.is_excused and not has_ignored_excuses)
        )
        counts[key] += 1
    return Recording(tests, has_ignored_excuses)


@dataclass
class JUnitCase:
    """A test case of a JUnit file."""

    suite: str
    classname: str
    name: str
    status: Status = Status.PASSED
    is_todo: bool = False  # node:test reports the expected failure of such a test too
    error: str = ""  # the end of its failure's text and of its output


def parse_junit(content: bytes) -> list[JUnitCase]:
    """Parse a JUnit file."""
    if not content:
        raise UnreadableReport("it is empty")
    parser = ElementTree.XMLParser(target=_JUnitReader())
    try:
        parser.feed(_decoded(content))
        return parser.close()
    except ElementTree.ParseError as error:
        raise UnreadableReport(f"it is not valid XML: {error}") from error
    except DefusedXmlException as error:
        raise UnreadableReport("it declares XML entities") from error
    except (LookupError, ValueError) as error:
        raise UnreadableReport(f"it cannot be decoded: {error}") from error


def _decoded(content: bytes) -> bytes | str:
    """Apply a declared encoding, because the XML parser knows only a few."""
    declared = _ENCODING.match(content)
    return content.decode(declared[1].decode()) if declared else content


class _Element(NamedTuple):
    suite: str  # the name of the innermost suite around it
    case: JUnitCase | None
    tag: str = ""


class _JUnitReader:
    """Collects test cases as the XML parser finds them, so that a large file needs no tree."""

    def __init__(self) -> None:
        self._cases: list[JUnitCase] = []
        self._open: list[_Element] = []

    def start(self, tag: str, attributes: dict[str, str]) -> None:
        tag = tag.rpartition("}")[2]  # without its namespace
        if not self._open and tag not in _SUITES:
            raise UnreadableReport(f"it is not JUnit XML, because its root element is <{tag}>")
        if len(self._open) >= NESTED_ELEMENTS_MAX:
            raise UnreadableReport(f"its elements are nested more than {NESTED_ELEMENTS_MAX} deep")
        suite, case, _ = self._open[-1] if self._open else _Element("", None)
        if tag in _SUITES:
            suite = attributes.get("name", "")
        elif tag == "testcase":
            status = _STATUS_OF.get(attributes.get("status", "").lower())
            status = status or _STATUS_OF.get(attributes.get("result", "").lower(), Status.PASSED)
            case = JUnitCase(suite, attributes.get("classname", ""), attributes.get("name", ""), status)
            self._cases.append(case)
        elif case:
            _apply_child(case, tag, attributes)
        elif tag in _FAILURES:  # of a whole suite, as in its set-up
            self._cases.append(JUnitCase(suite, "", suite or tag, Status.FAILED))
        self._open.append(_Element(suite, case, tag))

    def data(self, text: str) -> None:
        _, case, tag = self._open[-1]
        if case and case.status is Status.FAILED and tag in _TEXTS:
            case.error = (case.error + text)[-ERROR_CHARS_MAX:]

    def end(self, _: str) -> None:
        self._open.pop()

    def close(self) -> list[JUnitCase]:
        return self._cases


def _apply_child(case: JUnitCase, tag: str, attributes: dict[str, str]) -> None:
    """Update the status of a test case for an element inside it. A failure outweighs a skip."""
    if tag == "skipped" and attributes.get("type") == "todo":
        case.is_todo = True
    if case.is_todo:
        case.status = Status.SKIPPED
    elif tag in _FAILURES:
        case.status = Status.FAILED
    elif tag == "skipped" and case.status is not Status.FAILED:
        case.status = Status.FAILED if attributes.get("message") in _CANNOT_START else Status.SKIPPED
