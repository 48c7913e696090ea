"""How test frameworks declare and skip tests, as regular expressions.

The gates use them to find the tests that a change removes or disables, without a parser for each language.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import zip_longest
from typing import Final, NamedTuple

STRING: Final = r""""(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'"""
SLASHES: Final = r"//(?!go:build| \+build).*|(?<![^\s;{])/\*[\s\S]*?\*/"
RETURNS: Final = r"\A[^{]*\{\s*(?:return(?: Ok\(\(\)\))?[;\n]|\})"  # before the test does anything
# A test's body is indented deeper than its first line, except for brackets.
_BODY: Final = r".*(?:\n+[ \t]{%d}(?:[ \t)\]{}]|end\b).*)*\n?"
# Parts of a file of settings
WHOLE: Final = r".+"
BLOCK: Final = r".*(?:\n\1[ \t)\]].*)*"  # the rest of a line, and the lines indented deeper than group 1
SECTION: Final = r".*(?:\n(?!\[).*)*"  # of TOML or INI


class Syntax(NamedTuple):
    """The patterns for one kind of file. `^` and `$` match at every line."""

    files: str  # the paths in which a runner finds tests
    comments: str
    test: str  # the start of a test, including its annotations; the last group is its name
    skip: str  # disables the test that contains it
    skip_all: str = r"(?!)"  # can disable any test in the file

    def code(self, text: str) -> str:
        """Return `text` without its comments."""
        return re.sub(rf"(?m){self.comments}|({STRING})", r"\1", text)

    def spans(self, text: str) -> Iterator[tuple[str, int, int]]:
        """Yield the name, start and end of each test in `text`, leaving out the classes that group them."""
        matches = list(re.finditer(self.test, text, re.M))
        for match, following in zip_longest(matches, matches[1:]):
            start = text.rfind("\n", 0, match.start()) + 1
            head = text[start : match.end()]
            body = re.compile(_BODY % (len(head) - len(head.lstrip()))).match(text, match.end())
            if body and not (following and following.start() < body.end()):
                yield match[match.lastindex or 0].strip("'\"`"), start, body.end()
