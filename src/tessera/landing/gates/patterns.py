"""Regular expressions for test files and skipped tests, whatever the language."""

from __future__ import annotations

from typing import Final

from tessera.repository.languages.registry import LANGUAGES

SYNTAXES: Final = tuple(syntax for language in LANGUAGES for syntax in language.syntaxes)
# A file without declared tests that may be a test as a whole
PROGRAM: Final = r"(^|/)(tests?/[^/]+\.(c|cc|cpp|sh|bats|[cm]?js)|test[^/]*\.(c|sh|py|[cm]?js|rb))$"
TEST_FILES: Final = (
    r"(^|/)([Tt]ests?|specs?|__(tests|mocks)__|testdata|fixtures)[/.]|[._-](test|spec|cy)\.\w+$"
    r"|(^|/)(test_|conftest|setupTests|(jest|vitest)\.setup)|Tests?\.\w+$|\.(snap|golden|expected|bats|t)$"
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
