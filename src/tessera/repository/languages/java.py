"""Java."""

from __future__ import annotations

from typing import Final

from tessera.repository.languages.check_run import CheckRun
from tessera.repository.languages.language import Language
from tessera.repository.languages.syntax import RETURNS, SLASHES, Syntax

_SYNTAX: Final = Syntax(
    files=r"(^|/)(Test\w*|\w*(Tests?|TestCase|IT))\.(java|kt)$",
    comments=SLASHES,
    test=r"(?:@\w.*\s+){0,9}@(?:Parameterized|Repeated)?Test\b[^;]*?"
    r"(?<!private )(?:void|fun) +(\w+|`.*`)",
    skip=rf"@(?:[\w.]+\.)?(?:Disabled|Ignore|Enabled)\w*|\bassume\w+\("
    rf"|@Test\(.*enabled *= *false|{RETURNS}",
    skip_all=r"^@(?:[\w.]+\.)?(?:Disabled|Ignore|Enabled)\w*",
)


def _isolate(run: CheckRun) -> dict[str, str]:
    return {"GRADLE_OPTS": run.appended("GRADLE_OPTS", " ", "-Dorg.gradle.caching=false")}


LANGUAGE: Final = Language(
    name="Java",
    manifests=r"pom\.xml|build\.gradle(\.kts)?",
    sources=r"\.(java|kt|scala)$",
    programs="mvnw?|gradlew?",
    isolate=_isolate,
    syntaxes=[_SYNTAX],
)
