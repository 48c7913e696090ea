"""Say in one line why a branch cannot land.

Test runners print banners and passing tests, whose names may mention errors, and indent their failures.
`error_summary` cannot learn these formats, because the ids of stored failures' causes depend on its choice.
"""

from __future__ import annotations

import re
from typing import Final

from tessera.core.credentials.redaction import redact
from tessera.core.failures.causes import cause_of, error_summary
from tessera.core.text.safe_text import shortened
from tessera.core.text.terminal_text import strip_escapes
from tessera.repository.checks.results import CheckFailure

LINE_CHARS_MAX: Final = 300
MERGED: Final = "the merged state"
_NOISE: Final = re.compile(
    r"[>$] |npm (?i:err!|warn|notice)|yarn run |\(exit code |g?make(\[\d+\])?: (\*\*\* \[|Entering|Leaving)"
    r"| *+([✓✔√] |ok |PASS |# Subtest: )"
)
_PYTHON: Final = re.compile(r"(FAILED|ERROR) \S+\.py|Traceback \(")
_FAILURES: Final = (  # the most specific first
    re.compile(r"not ok \d(?!.*# TODO)|--- FAIL: |test \S+ \.\.\. FAILED|\d+:\d+ +error "),
    re.compile(r"[✕✖✗✘] \w|● (?!Console)"),
    re.compile(r"FAIL\b"),
    re.compile(r"\w*Error\b[^:]{0,30}: "),
)


def failure_line(why: str) -> str:
    """Return the first line of `why`. If that introduces a command's output, add the failure in it."""
    headline, _, output = why.partition("\n")
    return (
        f"{headline} {_failure_in(output)}"
        if headline.endswith(":")
        else shortened(headline, 2 * LINE_CHARS_MAX)
    )


def _is_same_failure(why: str, failure: CheckFailure) -> bool:
    """Return True if a branch that was sent back for `why` seems to have had the same `failure`."""
    return cause_of(failure_line(why)) == cause_of(failure_line(failure.describe(MERGED)))


def _failure_in(output: str) -> str:
    lines = redact(strip_escapes(output)).splitlines()
    if any(map(_PYTHON.match, lines)):
        return error_summary(output)
    lines = [line.strip() for line in lines if line.strip() and not _NOISE.match(line)]
    for pattern in _FAILURES:
        if line := next(filter(pattern.match, lines), None):
            return shortened(line, LINE_CHARS_MAX)
    return error_summary("\n".join(lines) or output)
