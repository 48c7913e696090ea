"""Regular expressions for how each language's test frameworks declare and skip tests.

The gates use them to find the tests that a change removes or disables, without a parser for each language.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from itertools import zip_longest
from typing import Final, NamedTuple

_STRING: Final = r""""(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'"""
_SLASHES: Final = r"//(?!go:build| \+build).*|(?<![^\s;{])/\*[\s\S]*?\*/"
_RETURNS: Final = r"\A[^{]*\{\s*(?:return(?: Ok\(\(\)\))?[;\n]|\})"  # before the test does anything
# A test's body is indented deeper than its first line, except for brackets.
_BODY: Final = r".*(?:\n+[ \t]{%d}(?:[ \t)\]{}]|end\b).*)*\n?"
# A file without declared tests that may be a test as a whole
PROGRAM: Final = r"(^|/)(tests?/[^/]+\.(c|cc|cpp|sh|bats|[cm]?js)|test[^/]*\.(c|sh|py|[cm]?js|rb))$"
TEST_FILES: Final = (
    r"(^|/)([Tt]ests?|specs?|__(tests|mocks)__|testdata|fixtures)[/.]|[._-](test|spec|cy)\.\w+$"
    r"|(^|/)(test_|conftest|setupTests|(jest|vitest)\.setup)|Tests?\.\w+$|\.(snap|golden|expected|bats|t)$"
)


class Language(NamedTuple):
    """The patterns for one language. `^` and `$` match at every line."""

    files: str  # the paths in which a runner finds tests
    comments: str
    test: str  # the start of a test, including its annotations; the last group is its name
    skip: str  # disables the test that contains it
    skip_all: str = r"(?!)"  # can disable any test in the file

    def code(self, text: str) -> str:
        """Return `text` without its comments."""
        return re.sub(rf"(?m){self.comments}|({_STRING})", r"\1", text)

    def spans(self, text: str) -> Iterator[tuple[str, int, int]]:
        """Yield the name, start and end of each test in `text`, leaving out the classes that group them."""
        matches = list(re.finditer(self.test, text, re.M))
        for match, following in zip_longest(matches, matches[1:]):
            start = text.rfind("\n", 0, match.start()) + 1
            head = text[start : match.end()]
            body = re.compile(_BODY % (len(head) - len(head.lstrip()))).match(text, match.end())
            if body and not (following and following.start() < body.end()):
                yield match[match.lastindex or 0].strip("'\"`"), start, body.end()


LANGUAGES: Final = (
    Language(
        files=r"(^|/)(test[^/]*|[^/]*_test)\.py$",
        comments=r"""#.*|"{3}[\s\S]*?"{3}|'{3}[\s\S]*?'{3}""",
        test=r"^([ \t]*)(?:@.*\n(?:\1[ \t)\]].*\n|\n)*+\1)*+"
        r"(?:(?:async )?def (test\w*)|class (Test\w*|\w+(?=\(.*Test)))",
        skip=r"^[ \t@](?:.*?(?:@|\b(?:mark|pytest|unittest|self)\.)|(?<=@))"
        r"(?:skip[iIU]\w+\([^,)]*|skip|xfail|expectedFailure|importorskip)"
        r"|\bSkipTest\b|\A\s*@.*\bfixture|(?<=def test)(?=.*:\s*(?:return|pass|\.\.\.|assert True)\s*$)",
        skip_all=r"^[ \t]*pytestmark\b(?:.*|[^\]]*)(?:skip|xfail).*|__test__ *= *False|allow_module_level"
        r"|^(?:\w+ = )?pytest\.importorskip|^raise .*SkipTest|^del test|^(?:sys\.|os\._)exit\(0?\)"
        r"|^if (?:False|0):|def setUp.*\s+self\.skipTest"
        r"|^def (test\w+)\((?=[\s\S]*\ndef \1\()",
    ),
    Language(
        files=r"((^|/)(tests?|specs?|__tests__)/.*|(^|[/._-])(test|spec|cy))\.[cm]?[jt]sx?$",
        comments=_SLASHES,
        test=rf"(?<![\w.])[xf]?(?:it|test|specify)(?:\.\w+(?:\([^;]{{0,2000}}?\)(?=\())?)*"
        rf"\(\s*({_STRING}|`.*?`)",
        skip=r"\bx(?:it|test|specify)\b|\b(?:it|test|specify|this|t|ctx|context|concurrent)"
        r"\.(?:skip|skipIf|runIf|todo|failing|fails|fixme)\b|\A.*\b(?:skip|todo): *(?!false)\S"
        rf"|{_RETURNS}",
        skip_all=r"\bx(?:describe|context)\b|\b(?:describe|context|suite)\.(?:skip|todo)\w*\("
        r"|^process\.exit\(0?\)",
    ),
    Language(
        files=r"(^|/)[^_./][^/]*_test\.go$",
        comments=_SLASHES,
        test=r"^func (?:\(.*?\) )?((?:Test|Fuzz|Example)(?![a-z]|Main\()\w*)\(",
        skip=rf"\.Skip(?:f|Now)?\(|{_RETURNS}",
        skip_all=r"^//(?:go:build| \+build).*",
    ),
    Language(
        files=r"\.rs$",
        comments=_SLASHES,
        test=r"(?:#\[.*\]\s*){0,9}(?:#\[(?:\w+::)*(?:test|rstest|test_case)\b[^{]*?fn (\w+)"
        r"|\bmod (\w*tests?)\b)",
        skip=rf"#\[(?:ignore|should_panic|cfg_attr\(.*ignore)"
        r"|#\[cfg\((?!test\)).*(?=\s*(?:#\[.*\s*)*(?:#\[test|mod ))"
        rf"|#\[test\]\s*#\[cfg.*|{_RETURNS}",
        skip_all=r"#!\[cfg\((?!test\)).*",
    ),
    Language(
        files=r"(?i:test.*\.(c|cc|cpp|cxx))$",
        comments=rf"{_SLASHES}|^# *if 0\b[\s\S]*?^# *(?:endif|else)",
        test=r"\b(?:RUN_TEST|TEST(?:_F|_P|_CASE)?|\w+_TEST_CASE|tcase_add_test|cmocka_unit_test)"
        r"\(([^)]*)"
        r"|^[ \t]+(test_\w+)\(\);",
        skip=r"\bDISABLED_",
        skip_all=r"\b(?:GTEST_SKIP|TEST_IGNORE\w*|SKIP)\(",
    ),
    Language(
        files=r"(^|/)CMakeLists\.txt$|\.cmake$",
        comments=r"#\[\[[\s\S]*?\]\]|#.*",
        test=r"(?i:\b\w*(?:add|discover)_tests? *\(\s*(?:NAME\s+)?([^\s)]+)"
        r"|\b(enable_testing|include\(CTest|add_subdirectory *\(\s*\S*test\w*)"
        r"|^[ \t]+([\w-]+)$(?=[^()]{0,5000}+\)(?:[\s\S]{0,2000}?add_test|\s*\Z)))",
        skip=r"\A[^)]*\s(?:true|echo)\b",
        skip_all=r"\b(?:DISABLED|WILL_FAIL|SKIP_RETURN_CODE|SKIP_REGULAR_EXPRESSION|\w+_TESTS_IGNORE)\b"
        r"|(?i:\bif *\((?:false|0|off)\)|\b(?:option|set) *\(\w*test.*\boff\b)",
    ),
    Language(
        files=r"(^|/)(Test\w*|\w*(Tests?|TestCase|IT))\.(java|kt)$",
        comments=_SLASHES,
        test=r"(?:@\w.*\s+){0,9}@(?:Parameterized|Repeated)?Test\b[^;]*?"
        r"(?<!private )(?:void|fun) +(\w+|`.*`)",
        skip=rf"@(?:[\w.]+\.)?(?:Disabled|Ignore|Enabled)\w*|\bassume\w+\("
        rf"|@Test\(.*enabled *= *false|{_RETURNS}",
        skip_all=r"^@(?:[\w.]+\.)?(?:Disabled|Ignore|Enabled)\w*",
    ),
    Language(
        files=r"(_(test|spec)|(^|/)(test|spec)_[^/]*)\.rb$",
        comments=r"#.*|^=begin[\s\S]*?^=end|^__END__[\s\S]*",
        test=rf"^[ \t]*(?:def (test_\w+)|[xf]?(?:it|test|specify|scenario)[ (]+({_STRING}|(?=\{{)))",
        skip=r"^[ \t]*(?:skip|pending|omit|xit|xspecify|xscenario)\b|\A.*, *:?(?:skip|pending)\b",
        skip_all=r"\bx(?:describe|context)\b|\b(?:describe|context)\b.*, *:?(?:skip|pending)\b",
    ),
)
# These disable other tests, even from a new file.
EXCLUSIVE: Final = (
    r"\b(?:it|test|describe|context|suite|concurrent)\.only\b|^[ \t]*f(?:it|describe|context)[ (]+['\"`]"
    r"|, *(?::focus|focus: true) do"
)
# A skip in any language, also outside a test
SKIP: Final = (
    r"\bmark\.(?:skip|xfail)|\b(?:pytest|unittest)\.skip|\bmarkTest(?:Skipped|Incomplete)|\bXCTSkip|\[Ignore\b"
    r"|\(Skip *=|@(?:module)?tag :skip|^[ \t]*skip(?:$| +['\"])|\bskip: *(?:true|['\"])"
)
SNAPSHOTS: Final = (
    r"\.(snap|ambr|golden|expected|out|stdout|stderr)$|(expected|golden|snapshot).*\.(txt|json|html|csv|md)$"
)
DATA_FILES: Final = r"\.(jsonl?|ya?ml|toml|ini|[ct]sv|txt|xml|html|sql)$"
DOCUMENTS: Final = r"(^|/)(specs?/.*|README)\.md$"  # such as plans, in a directory that is named like tests
