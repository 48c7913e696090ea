"""Find the lines of an error text that say what went wrong.

An error may be one message, a Python traceback, the output of a test run or a whole log. Logs can be large,
so keep the regular expressions here linear in the length of the text.
"""

from __future__ import annotations

import re
from collections import defaultdict, deque
from itertools import takewhile
from typing import Final

from tessera.core.text.terminal_text import strip_escapes

# A test's id in pytest's short summary. Parameters may contain anything, even the " - " before the message.
PYTEST_RESULT: Final = re.compile(r"(FAILED|ERROR) ([^\s\[]++(?:\[.*?\](?= - |$))?)(?: - (.*))?$")
UNITTEST_RESULT: Final = re.compile(r"(?:FAIL|ERROR): \w++ \([\w.]++\)")
_PYTEST_SECTION: Final = re.compile(r"_++ (?:ERROR (?:at \w+ of|collecting) )?(?=[^_ ])")
_FRAME: Final = re.compile(r' *+File "[^"]*+", line \d')
_GROUP_MEMBER: Final = re.compile(r" {4,}+\| ([\w.]++(?:: .*)?)$")
_BEGINS_AS_ERROR: Final = re.compile(r"(?:\S+: )?\[?(?i:error|fatal|panic)[]:[]|[\w.]*(?:Error|Exception):")
_MENTIONS_ERROR: Final = re.compile(
    r"error|exception|fail|fatal|panic|denied|refused|timed? ?out|not found|cannot|killed|lapsed|limit",
    re.IGNORECASE,
)
_CONTINUES: Final = re.compile(r"[:{\[]$|validation errors? for ")
_CONTINUATION_LINES_MAX: Final = 20


def key_lines(error: str) -> list[str]:
    """Return the lines that identify a failure, most informative first.

    The list is empty if `error` is blank.
    """
    lines = [line.rstrip() for line in strip_escapes(error).splitlines() if line.strip()]
    if len(lines) <= 1:
        return [line.lstrip() for line in lines]
    return _failed_tests(lines) or _exceptions(lines) or _messages(lines)


def _failed_tests(lines: list[str]) -> list[str]:
    """Return one line for each test that pytest reports as failed, with the test's exception.

    The exception is taken from the test's own section of the output, because pytest's summary truncates
    exceptions to the terminal's width.
    """
    results = [
        found
        for line in lines
        if line.startswith(("FAILED ", "ERROR ")) and (found := PYTEST_RESULT.match(line))
        if "::" in found[2] or found[2].endswith(".py")
    ]
    exceptions = _exceptions_by_section(lines)
    if not results:  # the summary was turned off or cut off
        return sorted(
            f"FAILED {name} - {exception}" for name, raised in exceptions.items() for exception in raised
        )
    failed = []
    for word, test_id, message in (found.groups() for found in results):
        path, _, name = test_id.partition("::")
        function, bracket, parameters = name.partition("[")
        own = exceptions.get(f"{function.replace('::', '.')}{bracket}{parameters}" or path)
        reason = own.popleft() if own else message
        failed.append(f"{word} {test_id} - {reason}" if reason else f"{word} {test_id}")
    return sorted(failed)


def _exceptions_by_section(lines: list[str]) -> dict[str, deque[str]]:
    """Return the last exception in each `___ name ___` section of pytest's output, keyed by test name.

    Tests in different files can have the same name, so each name maps to a sequence of exceptions.
    """
    sections: list[tuple[str, list[str]]] = []
    previous = ""
    for line in lines:
        if line.endswith("_") and (heading := _PYTEST_SECTION.match(line)):
            sections.append((line[heading.end() :].rstrip("_").rstrip(), []))
        elif sections and line.startswith("E  ") and not previous.startswith("E ") and previous != "E":
            sections[-1][1].append(line[1:].strip())
        previous = line
    exceptions: defaultdict[str, deque[str]] = defaultdict(deque)
    for name, raised in sections:
        exceptions[name].extend(raised[-1:])
    return exceptions


def _exceptions(lines: list[str]) -> list[str]:
    """Return the exception that ends a Python traceback, or the members of an exception group."""
    last_frame = None
    members: set[str] = set()
    for number, line in enumerate(lines):
        if _FRAME.match(line):
            last_frame = number
            members.clear()
        elif (member := _GROUP_MEMBER.match(line)) and "ExceptionGroup: " not in line:
            members.add(member[1])
        elif line.startswith("Exception ignored ") and (members or last_frame is not None):
            break  # noise from the interpreter's shutdown
    if members and any("ExceptionGroup: " in line for line in lines):
        return sorted(members)
    if last_frame is None:
        return []
    depth = _indentation(lines[last_frame])
    source = list(takewhile(lambda line: _indentation(line) > depth, lines[last_frame + 1 :]))
    raised = last_frame + 1 + len(source)
    if raised == len(lines):  # cut off before the exception
        return [line.strip() for line in lines[last_frame : last_frame + 2]]
    exception = _with_continuation(lines, raised)
    if exception == "AssertionError" and source:
        exception = f"{exception}: {source[0].strip()}"
    return [exception, *sorted(line for line in lines if UNITTEST_RESULT.match(line))]


def _messages(lines: list[str]) -> list[str]:
    """Pick up to three error messages from a log.

    They are the first error, the last error and, if it mentions an error, the log's first line. Lines that
    start with a prefix such as `Error:` are preferred over lines that only mention an error.
    """
    outer = [number for number, line in enumerate(lines) if not line[0].isspace()] or [0]
    mention = [number for number in outer if _MENTIONS_ERROR.search(lines[number])] or outer[:1]
    best = [number for number in mention if _BEGINS_AS_ERROR.match(lines[number])] or mention
    chosen = dict.fromkeys([best[0], best[-1], *([0] if mention[0] == 0 else [])])
    return [_with_continuation(lines, number) for number in chosen]


def _with_continuation(lines: list[str], number: int) -> str:
    """Return the line at index `number`, joined with the lines that continue it.

    For example, `Error: 400 {` is joined with the details on the following lines.
    """
    first, *following = lines[number : number + 1 + _CONTINUATION_LINES_MAX]
    if not following or not _CONTINUES.search(first):
        return first.strip()
    indented = takewhile(lambda line: _indentation(line) > _indentation(first), following[1:])
    return " ".join(line.strip() for line in (first, following[0], *indented))


def _indentation(line: str) -> int:
    return len(line) - len(line.lstrip())
