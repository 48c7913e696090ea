"""Java, and the other languages that Maven and Gradle build."""

from __future__ import annotations

from typing import Final

from tessera.repository.languages.check_run import CheckRun
from tessera.repository.languages.java import gradle, local_repository, maven, projects, start_scripts
from tessera.repository.languages.java.results import read_report
from tessera.repository.languages.language import Language, Report
from tessera.repository.languages.syntax import BLOCK, RETURNS, SLASHES, WHOLE, Syntax
from tessera.repository.runners.wrappers import Wrapper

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
    options = run.appended("GRADLE_OPTS", " ", "-Dorg.gradle.caching=false")
    return {"GRADLE_OPTS": options, **local_repository.without_own_builds(run)}


LANGUAGE: Final = Language(
    name="Java",
    manifests=r"pom\.xml|(build|settings)\.gradle(\.kts)?",
    sources=r"\.(java|kt|scala)$",
    programs="mvnw?|gradlew?",
    detect=projects.detect,
    only_builds=r"(bash )?(\./)?(mvnw? -B compile|gradlew? assemble)$",
    ci=projects.IN_CI,
    hosts=projects.HOSTS,
    isolate=_isolate,
    wrappers={"mvn": Wrapper(maven.run), "gradle": Wrapper(gradle.run), **start_scripts.WRAPPERS},
    observe=start_scripts.observe,
    reports=[
        Report(
            ["pom.xml"], ["**/surefire-reports/TEST-*.xml", "**/failsafe-reports/TEST-*.xml"], read_report
        ),
        Report(["*.gradle", "*.gradle.kts"], ["**/test-results/*/TEST-*.xml"], read_report),
    ],
    syntaxes=[_SYNTAX],
    tests_are_functions=True,
    settings={
        r"pom\.xml": (
            r"(?:skipTests|skipITs|maven\.test\.|testFailureIgnore).*"
            r"|(?:surefire|failsafe)-plugin[\s\S]*?</plugin>"
        ),
        r"maven\.config": WHOLE,
        r".*\.gradle(\.kts)?": rf"^([ \t]*)(?:test\b|tasks\..*\b[Tt]est\b|ignoreFailures){BLOCK}",
    },
)
