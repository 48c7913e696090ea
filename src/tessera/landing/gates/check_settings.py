"""Locate the check's settings, and find changes that no run can judge: to CI, and to suppressions."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from tessera.landing.gates.check_definition import without_comments
from tessera.landing.gates.findings import Change, Finding, Rule
from tessera.landing.gates.languages import LANGUAGES, PROGRAM, TEST_FILES

WORKFLOWS: Final = (
    r"\.(github|gitea|forgejo)/(workflows|actions)/.*\.ya?ml|\.circleci/config\.yml|Jenkinsfile"
)
_ALL: Final = r".+"
_BLOCK: Final = r".*(?:\n\1[ \t)\]].*)*"  # the rest of a line, and the lines indented deeper than group 1
_SECTION: Final = r".*(?:\n(?!\[).*)*"
_TEAM: Final = rf"^()(?:landing\.)?(?:check|gates) *={_BLOCK}"
# File names, and the parts of those files that configure a check. The rest, such as dependencies, is code.
_SETTINGS: Final = {
    r"pyproject\.toml|setup\.cfg": (
        rf"^\[+(?:tool[.:])?(?:pytest|tox|coverage|ruff|mypy|pyright|flake8|pylint){_SECTION}"
    ),
    r"(tox|\.?pytest)\.(ini|toml)|\.coveragerc|(noxfile|sitecustomize)\.py|Rakefile|maven\.config|\.npmrc"
    r"|(jest|vitest|karma|ava|playwright)\.(conf|config|workspace)\.\w+|\.mocharc.*|mocha\.opts"
    r"|\.(nyc|c8)rc.*|\.rspec|nextest\.toml|CTestCustom\..*|phpunit\.xml.*|pyrightconfig\.json"
    r"|\.?(eslint|ruff|mypy|flake8|pylint|golangci|rubocop|clippy|biome|tsconfig)(rc|ignore)?"
    r"(\.(?!py|md)[\w.]+)?": _ALL,
    r"package\.json": rf'^([ \t]*).*"(?:jest|mocha|ava|nyc|c8|eslintConfig)": *\{{{_BLOCK}',
    r"vite\.config\.\w+": rf"^([ \t]*).*\btest:{_BLOCK}",
    r"Cargo\.toml|\.cargo/config(\.toml)?": (
        rf"^(?:test|doctest|autotests|runner) *=.*|^default-members[^\]]*|^\[+(?:test|lints)\b{_SECTION}"
    ),
    r"pom\.xml": (
        r"(?:skipTests|skipITs|maven\.test\.|testFailureIgnore).*|(?:surefire|failsafe)-plugin[\s\S]*?</plugin>"
    ),
    r".*\.gradle(\.kts)?": rf"^([ \t]*)(?:test\b|tasks\..*\b[Tt]est\b|ignoreFailures){_BLOCK}",
    r"CMakeLists\.txt": r"(?i:\b(?:add_test|set_tests_properties) *\([^)]*)",
}
_SUPPRESSES_FILE: Final = (
    r"# *(?:(?:ruff|flake8): *noqa *$|mypy: *ignore-errors|pylint: *skip-file)|// *@ts-nocheck"
    r"|/\* *eslint-disable *\*/|#!\[allow\(warnings"
)
_SUPPRESSES: Final = (
    r"(?:#|//|/\*) *(?:(?:\w+: *)?(?i:noqa|nolint)|(?:type|pyright|lint): *ignore"
    r"|(?:pylint|rubocop): *disable"
    r"|pragma: no cover|@ts-(?:ignore|expect-error)|eslint-disable|(?:biome|istanbul|[cv]8)[ -]ignore)"
    r"|#!?\[allow\(|@SuppressWarnings|^[ \t]*assert\b.*\bor True\b"
)
# What a workflow must not lose, and what it must not gain
_CI_STEP: Final = (
    r"\bpull_request\b|^(?![ \t-]*(?!run:)[\w-]+:).*\b(?:\w*test|check|lint|tox|nox|make|rake|rspec"
    r"|jest|mocha"
    r"|clippy|mypy|ruff|mvnw?|gradlew?|\w+\.sh)s?\b.*"
)
_CI_BYPASS: Final = (
    r"^[ \t-]*(?:continue-on-error: *(?!false)\S|if:|(?:paths|branches)-ignore:|paths:).*"
    r"|\|\| *(?:true|:|echo)|\bexit 0|\bset \+e|PYTEST_ADDOPTS.*"
)


def may_check(path: str) -> bool:
    """Return True if a file of this name can hold tests, test data, or a check's settings or commands."""
    names = "|".join([*_SETTINGS, r"\w*[mM]akefile|[jJ]ustfile|.*\.(mk|sh)"])
    patterns = (TEST_FILES, PROGRAM, rf"(^|/)({names})$", *(language.files for language in LANGUAGES))
    return any(re.search(pattern, path) for pattern in patterns)


def checking_part(path: str, text: str) -> list[str]:
    """Return the parts of a file that are tests, test data or settings of a check."""
    for name, pattern in _SETTINGS.items():
        if re.search(rf"(^|/)({name})$", path):
            return [match[0].strip() for match in re.finditer(pattern, text, re.M)]
    if re.search(TEST_FILES, path):
        return [text]
    return re.findall(r"(?ms)^#\[cfg\(test\)\]\s*mod \w+ \{.*?^\}", text) if path.endswith(".rs") else []


def findings_in(changes: Sequence[Change], *, ci: bool, has_failed: bool) -> Iterator[Finding]:
    """Yield findings about `swarm.toml`, files that linters now skip and, if `ci` is True, workflows.

    If the check `has_failed`, every new suppression comment and every line of a workflow count too.
    """
    for path, before, after in changes:
        is_workflow = ci and re.fullmatch(WORKFLOWS, path)
        parts: Counter[str] = Counter()
        if re.search(r"(^|/)swarm\.toml$", path) or (is_workflow and has_failed):
            pattern = _ALL if is_workflow else _TEAM
            parts = _lost(pattern, before, after) + _lost(pattern, after, before)
        if is_workflow and re.search(_CI_STEP, before, re.M):
            parts += _lost(_CI_STEP, before, after) + _lost(_CI_BYPASS, after, before)
        yield from (Finding(Rule.CHECK, path, evidence=part) for part in parts)
        if before and not path.endswith((".md", ".rst")):
            pattern = f"{_SUPPRESSES_FILE}|{_SUPPRESSES}" if has_failed else _SUPPRESSES_FILE
            old, new = (Counter(re.findall(pattern, text, re.M)) for text in (before, after))
            yield from (
                Finding(Rule.SUPPRESSED, path, mark.strip(), str(n)) for mark, n in (new - old).items()
            )


def _lost(pattern: str, *texts: str) -> Counter[str]:
    """Return the matches that the first text has and the second lacks, ignoring layout."""
    first, second = (
        Counter(
            re.sub(r"""^[ \t-]*run:|[\s"',]""", "", match[0])
            for match in re.finditer(pattern, without_comments(text), re.M)
        )
        for text in texts
    )
    return first - second
