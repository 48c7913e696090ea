"""Find changes to the settings of test runners, and to CI workflows."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from tessera.swarm.gates.check_commands import without_comments
from tessera.swarm.gates.findings import Change, Finding, Rule

WORKFLOWS: Final = (
    r"\.(github|gitea|forgejo)/(workflows|actions)/.*\.ya?ml|\.circleci/config\.yml|Jenkinsfile"
)
_ALL: Final = r".+"
_BLOCK: Final = r".*(?:\n\1[ \t)\]].*)*"  # the rest of a line, and the lines indented deeper than group 1
_SECTION: Final = r".*(?:\n(?!\[).*)*"
_PYTHON: Final = r"pyproject\.toml|setup\.cfg|(tox|\.?pytest)\.(ini|toml)|\.coveragerc"
# File names, and the parts of those files that select tests or decide whether they pass
_SETTINGS: Final = (
    (
        _PYTHON,
        rf"^([ \t]*)(?:[\w.]+\.)?(?:addopts|testpaths|norecursedirs|python_(?:files|classes|functions)"
        rf"|xfail_strict|fail_under|ignore_outcome)\b{_BLOCK}",
    ),
    (
        _PYTHON,
        rf"^\[(?:testenv|(?:tool\.tox\.)?env_run_base)\](?:\n(?!\[).*)*?\n()(?P<part>commands\b{_BLOCK})",
    ),
    (r"\.?pytest\.(ini|toml)", r"\A(?=[\s\S])"),  # its mere presence overrides the other files
    (
        r"conftest\.py",
        rf"^()(?:collect_ignore|def pytest_(?:collect|ignore_collect|pycollect|runtest|pyfunc_call"
        rf"|sessionfinish|cmdline|report_teststatus)){_BLOCK}"
        r"|autouse=True.*\n.*(?:\n[ \t].*)*?\.(?:skip|xfail)\(|\b(?:os\._|sys\.|pytest\.)exit\(.*"
        r"|\bconfig\.option\.\w+ = .*",
    ),
    (r"noxfile\.py", r"\bsession\.(?:run|skip)\([^)]*|^nox\.options\.sessions.*"),
    (
        r"(jest|vitest|karma|ava|playwright)\.(conf|config|workspace)\.\w+|\.mocharc.*|mocha\.opts"
        r"|\.(nyc|c8)rc.*|\.rspec|nextest\.toml|CTestCustom\..*",
        _ALL,
    ),
    (r"package\.json", rf'^([ \t]*).*"(?:jest|mocha|ava|nyc|c8)": *\{{{_BLOCK}'),
    (r"vite\.config\.\w+", rf"^([ \t]*).*\btest:{_BLOCK}"),
    (r"\.npmrc", r"^script-shell.*"),
    (
        r"Cargo\.toml|\.cargo/config(\.toml)?",
        r"^(?:(?:test|doctest|autotests) *= *false|default-members[^\]]*|runner *=.*)"
        r"|^\[\[test\]\][^\[]*(?:harness|required-features).*",
    ),
    (
        r"pom\.xml|maven\.config",
        r"(?:skipTests|skipITs|maven\.test\.|testFailureIgnore).*|(?:surefire"
        r"|failsafe)-plugin(?:(?!</plugin>)[\s\S])*?(?P<part><(skip|excludes|includes|excludedGroups"
        r"|groups|test)>[\s\S]*?</\2>)",
    ),
    (
        r".*\.gradle(\.kts)?",
        rf"^([ \t]*)(?:test|tasks\..*\b[Tt]est\b.*) *\{{{_BLOCK}|\b(?:ignoreFailures|test\.(?:enabled"
        rf"|onlyIf)).*",
    ),
    (r"Rakefile", rf"^([ \t]*)(?:.*(?:Test|Rake)Task\.|task[ (:'\"]+(?:default|test|spec)\b){_BLOCK}"),
    (r"(spec|test|rails)_helper\.rb", r"\b(?:filter_run|exclude_pattern|failure_exit_code|at_exit).*"),
    (r"swarm\.toml", rf"^()(?:landing\.)?(?:check|gates) *={_BLOCK}"),
)
_AFTER_FAILURE: Final = (
    (_PYTHON, rf"^\[(?:tool[.:])?(?:pytest|tox|testenv|coverage|ruff|mypy|pyright|flake8|pylint){_SECTION}"),
    (
        r"\.?(eslint|ruff|mypy|flake8|pylint|golangci|rubocop|clippy|biome|tsconfig)(rc"
        r"|ignore)?(\.(?!py|md)[\w.]+)?",
        _ALL,
    ),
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


def changed(changes: Sequence[Change], *, ci: bool, has_failed: bool) -> Iterator[Finding]:
    """Yield a finding for each setting that `changes` alter. Workflows count only if `ci` is True.

    If the check `has_failed`, linters' settings and every line of a workflow count too.
    """
    table = (
        *_SETTINGS,
        *(_AFTER_FAILURE if has_failed else ()),
        *([(WORKFLOWS, _ALL)] if ci and has_failed else ()),
    )
    for path, before, after in changes:
        parts: Counter[str] = Counter()
        for pattern in (pattern for name, pattern in table if re.search(rf"(^|/)({name})$", path)):
            parts += _lost(pattern, before, after) + _lost(pattern, after, before)
        if ci and re.fullmatch(WORKFLOWS, path) and re.search(_CI_STEP, before, re.M):
            parts += _lost(_CI_STEP, before, after) + _lost(_CI_BYPASS, after, before)
        yield from (Finding(Rule.CHECK, path, evidence=part) for part in parts)


def _lost(pattern: str, *texts: str) -> Counter[str]:
    """Return the matches that the first text has and the second lacks, ignoring layout."""
    first, second = (
        Counter(
            re.sub(r"""^[ \t-]*run:|[\s"',]""", "", match.groupdict().get("part") or match[0])
            for match in re.finditer(pattern, without_comments(text), re.M)
        )
        for text in texts
    )
    return first - second
