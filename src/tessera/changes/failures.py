"""Find the part of a failure's text that a person should read first.

The text is an agent's error, or the reason why its work was sent back. It often has a sentence about a failed
*check* (the project's test command), followed by that command's output, which mostly lists passing tests.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from tessera.core.error_causes import PYTEST_RESULT, UNITTEST_RESULT, error_summary
from tessera.core.redaction import redact
from tessera.core.text.safe_text import shortened, strip_escapes

LINE_CHARS_MAX: Final = 300
EXCERPT_LINES_MAX: Final = 10
OUTPUT_CHARS_MAX: Final = 16_000  # only the end of a longer output is kept
TESTS_MAX: Final = 10
_NOISE: Final = re.compile(
    r"[>$] |npm (?i:err!|warn|notice)|yarn run |\(exit code |g?make(\[\d+\])?: (\*\*\* \[|Entering|Leaving)"
    r"| *+([✓✔√] |ok |PASS |# Subtest: )"
)
_PASSED: Final = re.compile(r"(?:\bPASSED\b|\.\.\. ok$|^ *+(?:[✓✔√]|ok|PASS|--- PASS:) )")
_PYTHON: Final = re.compile(r"(FAILED|ERROR) \S+\.py|Traceback \(")
_FAILURES: Final = (  # the most specific first
    re.compile(r"not ok \d(?!.*# TODO)|--- FAIL: |test \S+ \.\.\. FAILED|\d+:\d+ +error "),
    re.compile(r"[✕✖✗✘] \w|● (?!Console)"),
    re.compile(r"FAIL\b"),
    re.compile(r"\w*Error\b[^:]{0,30}: "),
)
_RULE: Final = re.compile(r"([=_-])\1{5,}")  # which would wrap on a phone
_ASSERTION: Final = re.compile(r"E  |\w*(?:Error|Exception): ")
_MENTION: Final = re.compile(r"(?i).*?(?:\berror|\bfail|\bpanic|\bfatal)")
# The end of a headline with the list that `repository.checks.results.listed` writes.
_LISTED: Final = re.compile(r", in ([\d,]++) tests?: (.*?)(?: and [\d,]++ more)?$")
_SEPARATOR: Final = re.compile(r", (?![^\[]*\])")  # outside a test's parameters
_NAMED: Final = re.compile(r"(?:not ok \d++ (?:- )?|--- FAIL: |[✕✖✗✘] |test (?=\S+ \.\.\. FAILED))(\w.*)")
_AFTER_NAME: Final = re.compile(r" \([\d.]++ ?m?s\)$| \.\.\. FAILED$")
_VARYING: Final = re.compile(r"\b(?:[\d.]++ ?(?:m?s|seconds)\b|0x\w++|\d\d:\d\d:\d\d|pytest-\d++|tmp\w{8}\b)")


class Failure(NamedTuple):
    """A failure's text, split for display. Its secrets are redacted.

    Attributes:
        tests: The names of the first tests that fail.
        test_count: The number of all tests that fail, as far as it is known.
        excerpt: The lines around the first failure.
        output: Everything after the headline. Empty if the excerpt has all of it.
    """

    headline: str
    tests: tuple[str, ...] = ()
    test_count: int = 0
    excerpt: str = ""
    output: str = ""

    @property
    def identity(self) -> str:
        """A text that the repetitions of a failure share, although their times and addresses differ."""
        return _VARYING.sub("", "\n".join([*self.tests, self.excerpt or self.headline]))


def failure_in(text: str) -> Failure:
    """Split the text of a failure."""
    text = redact(strip_escapes(text)).strip()
    headline, _, rest = text.partition("\n")
    listed = _LISTED.search(headline[:OUTPUT_CHARS_MAX])
    is_introduced = listed or headline.endswith(":") or not rest[:1].strip("\n")
    if _PYTHON.match(headline) or not is_introduced:
        headline = error_summary(text)
        rest = text
    output = rest.strip("\n")
    lines = [line[:LINE_CHARS_MAX].rstrip() for line in output.splitlines() if line.strip()]
    tests = _tests_in(lines)
    count = len(tests)
    if listed:
        headline = headline[: listed.start()]
        count = int(listed[1].replace(",", "") or 0)
        tests = _SEPARATOR.split(listed[2])
        if len(tests) > min(count, TESTS_MAX):  # a name has a comma
            tests = [listed[2]]
            count = 1
    is_short = len(lines) <= EXCERPT_LINES_MAX and len(output) <= EXCERPT_LINES_MAX * LINE_CHARS_MAX
    return Failure(
        headline.removesuffix(":")[:OUTPUT_CHARS_MAX],
        tuple(tests[:TESTS_MAX]),
        count,
        output if is_short else "\n".join(_failing_part(lines)),
        "" if is_short else output[-OUTPUT_CHARS_MAX:],
    )


def _tests_in(lines: list[str]) -> list[str]:
    """Return the names of the tests that a runner's output reports as failed."""
    names = []
    for line in map(str.strip, lines):
        if _PYTHON.match(line) and (result := PYTEST_RESULT.match(line)):
            names.append(result[2])
        elif UNITTEST_RESULT.match(line):
            names.append(line.partition(" ")[2])
        elif (named := _NAMED.match(line)) and "# TODO" not in line and not line.endswith("tests:"):
            names.append(_AFTER_NAME.sub("", named[1]))
    return list(dict.fromkeys(names))


def _failing_part(lines: list[str]) -> list[str]:
    """Return the lines around the first failure, or else the last ones. Passing tests are left out."""
    lines = [_RULE.sub(r"\1\1\1", line) for line in lines if not _PASSED.search(line)] or lines
    for pattern in (_ASSERTION, *_FAILURES, _MENTION):
        for number, line in enumerate(lines):
            if pattern.match(line.strip()) and not _NOISE.match(line):
                start = max(0, number - (4 if pattern is _ASSERTION else 0))  # its source line is above it
                return lines[start : start + EXCERPT_LINES_MAX]
    return lines[-EXCERPT_LINES_MAX:]


def failure_line(why: str) -> str:
    """Return the first line of `why`. If that introduces a command's output, add the failure in it.

    Test runners print banners and passing tests, whose names may mention errors, and indent their failures.
    `error_summary` cannot learn these formats, because the ids of stored failures' causes depend on its
    choice.
    """
    headline, _, output = why.partition("\n")
    if headline.endswith(":"):
        return f"{headline} {_first_failure(output)}"
    return shortened(headline, 2 * LINE_CHARS_MAX)


def _first_failure(output: str) -> str:
    lines = redact(strip_escapes(output)).splitlines()
    if any(map(_PYTHON.match, lines)):
        return error_summary(output)
    lines = [line.strip() for line in lines if line.strip() and not _NOISE.match(line)]
    for pattern in _FAILURES:
        if line := next(filter(pattern.match, lines), None):
            return shortened(line, LINE_CHARS_MAX)
    return error_summary("\n".join(lines) or output)
