"""Find what defines the check: the recipes and scripts that its command runs, its settings, and CI.

The *check* is the command, usually the tests, that a branch must pass before it is merged. An agent could
make it pass by editing these files, so `inspection` needs to know them. They are recognized by regular
expressions, and nothing is executed.
"""

from __future__ import annotations

import json
import posixpath
import re
from collections import Counter
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from fnmatch import fnmatchcase, translate
from typing import Final, NamedTuple

from tessera.landing.gates.findings import Change, Finding, Rule
from tessera.landing.gates.patterns import PROGRAM, SYNTAXES, TEST_FILES
from tessera.repository.languages.registry import LANGUAGES
from tessera.repository.languages.syntax import BLOCK, WHOLE

# Patterns for shell commands and Makefiles
_WORD: Final = r"[\w./*-]+(?::[\w*-]+)*"
_DIRECTORY: Final = r"(?:\bcd|-C|--prefix|--dir(?:ectory)?|--cwd|working-directory:)[ =]+([\w./-]+)"
_MAKE: Final = r"(?:\b(?:g?make|just)|\$[({]MAKE[)}])(?![\w./-])([^;&|\n]*)"
_MAKEFILES: Final = ("GNUmakefile", "makefile", "Makefile", "justfile", "Justfile")
# A variable or a rule. Group 1 is its name, group 2 a rule's colon, and group 3 the name after `define`.
_MAKE_ENTRY: Final = (
    r"(?m)^ *(?:export |override )?([^\s:=][^:=\n]*?) *"
    r"(?:[:?+!]*=.*|(:).*(?:\n+(?:[\t ]|ifn?(?:eq|def)|else|endif).*)*)"
    r"|^define (\S+)[\s\S]*?^endef"
)
_MAKE_GLOBALS: Final = {"SHELL", ".SHELLFLAGS", "MAKEFLAGS", ".IGNORE", ".ONESHELL", ".DEFAULT_GOAL"}
# Lists of source files and version numbers change with ordinary work.
_ORDINARY: Final = r"(?<!\S)(?!\S*test)\S+\.(?:[cho]|cc|[ch]pp)(?!\S)|^\w*VERSION\w* *[:?]?=.*"
_RECURSIVE: Final = r"--workspaces|--recursive|--filter|pnpm -r|\b(turbo|lerna|nx|workspaces?)\b"
# Group 1 is a word in the position of a command, or after an interpreter such as `sh` or `python`.
_EXECUTED: Final = (
    r"(?m)(?:^|[;&|(]|\b(?:(?:ba|z)?sh|python[\d.]*|node|tsx|ruby|perl|source"
    r"|exec|then|do|run:?) |\. |\w=\S* |\) )"
    r"""[ \t@"']*(?:-\w+ +)*(?:\$(?:\(.*?\)|\{?\w+\}?)"?/)?(?=([\w./-]+))"""
)
_TEST_FILE: Final = r"(^|/)test_[^/]*\.(py|rb)$|(^|[._/])(tests?|spec)\.(?!sh)\w+$"  # may be edited
_TOOL: Final = r"(?i)test|check|lint|verif|valid|\b(?:ci|qa|run|scripts?|tools?)\b"
Part = tuple[str, str, str]  # a path, the name of a target, variable or script in it, and its text
WORKFLOWS: Final = (
    r"\.(github|gitea|forgejo)/(workflows|actions)/.*\.ya?ml|\.circleci/config\.yml|Jenkinsfile"
)
_TEAM: Final = rf"^()(?:landing\.)?(?:check|gates) *={BLOCK}"
# File names, and the parts of those files that configure a check. The rest, such as dependencies, is code.
_SETTINGS: Final = {name: part for language in LANGUAGES for name, part in language.settings.items()}
# Comments that switch off a linter or type checker: for a whole file, and for one place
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


def reached_by(command: str, paths: Collection[str], read: Callable[[str], str]) -> set[Part]:
    """Return the recipes and scripts that `command` runs, directly or not, among the files at `paths`."""
    parts: set[Part] = set()
    pending = [(".", command)]
    while pending:
        start, text = pending.pop()
        for directory in {".", start, *(_join(start, name) for name in re.findall(_DIRECTORY, text))}:
            for find in (_recipes, _package_scripts, _script_files):
                new_parts = set(find(text, directory, paths, read)) - parts
                parts |= new_parts
                pending += [(posixpath.dirname(path) or ".", body) for path, _, body in new_parts]
    return parts


def may_check(path: str) -> bool:
    """Return True if a file of this name can hold tests, test data, or a check's settings or commands."""
    names = "|".join([*_SETTINGS, r"\w*[mM]akefile|[jJ]ustfile|.*\.(mk|sh)"])
    patterns = (TEST_FILES, PROGRAM, rf"(^|/)({names})$", *(syntax.files for syntax in SYNTAXES))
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
            pattern = WHOLE if is_workflow else _TEAM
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


def _without_comments(text: str) -> str:
    """Return a script or settings file without comment lines, blank lines and line continuations."""
    return re.sub(r"(?m)^[ \t]*(#(?!!).*|//.*)?(\n|\Z)|\\\n", "", text.replace("\r", ""))


def _recipes(text: str, directory: str, paths: Collection[str], read: Callable[[str], str]) -> Iterator[Part]:
    """Yield the rules and variables that the calls of `make` or `just` in `text` use, directly or not."""
    calls = re.findall(_MAKE, text)  # the arguments of each
    if not calls:
        return
    entries = list(_makefile_entries(calls, directory, paths, read))
    wanted = _MAKE_GLOBALS | set(re.findall(_WORD, " ".join(calls)))
    has_call_without_target = any(not re.sub(r"-[Cfj] +\S+|-\S+|\S+=\S*", "", call).strip() for call in calls)
    if has_call_without_target:  # it runs the first ordinary rule
        rules = [entry for entry in entries if entry.is_rule and entry.names[0] not in ".%"]
        wanted.update(rule.names.split()[0] for rule in rules[:1])

    def is_used(entry: _MakeEntry) -> bool:
        return not wanted.isdisjoint(entry.names.split()) or entry.text.startswith("export ")

    while used := list(filter(is_used, entries)):
        entries = [entry for entry in entries if entry not in used]
        for entry in used:
            first_line = entry.text.partition("\n")[0].partition("#")[0]  # has a rule's prerequisites
            variables = re.findall(r"\$[({](?:call )?(\w+)", entry.text)
            wanted.update(re.findall(_WORD, first_line), first_line.split(), variables)
            significant = re.sub(rf"[ \t]*(?:{_ORDINARY})| ##.*", "", entry.text)
            yield entry.path, entry.names, re.sub(r"[ \t]+", " ", significant)


class _MakeEntry(NamedTuple):
    """A rule or a variable in a Makefile."""

    path: str
    names: str  # the rule's targets, or the variable's name
    text: str
    is_rule: bool


def _makefile_entries(
    calls: Sequence[str], directory: str, paths: Collection[str], read: Callable[[str], str]
) -> Iterator[_MakeEntry]:
    """Yield the entries of the default Makefiles, of those that `calls` name, and of all they include."""
    named = {_join(directory, name) for name in re.findall(r"-f +(\S+)", " ".join(calls))}
    defaults = [_join(directory, name) for name in _MAKEFILES]
    files = [path for path in (*defaults, *named) if path in paths]
    for path in files:  # grows with the included files
        code = _without_comments(read(path))
        for match in re.finditer(_MAKE_ENTRY, code):
            yield _MakeEntry(path, match[1] or match[3], match[0], is_rule=bool(match[2]))
        for name in " ".join(re.findall(r"(?m)^-?include (.*)", code)).split():
            files += [file for file in _matching(paths, _join(directory, name)) if file not in files]


def _package_scripts(
    text: str, directory: str, paths: Collection[str], read: Callable[[str], str]
) -> Iterator[Part]:
    """Yield the scripts of `package.json` files that `text` runs through npm or a similar tool."""
    calls = " ".join(
        re.findall(r"\b(?:p?npm|yarn|bun|run-[sp]|turbo|lerna|nx|node --run)\b:?([^;&|\n]*)", text)
    )
    names = [prefix + word for word in re.findall(_WORD, calls) for prefix in ("", "pre", "post")]
    pattern = "*package.json" if re.search(_RECURSIVE, text) else _join(directory, "package.json")
    for path in _matching(paths, pattern) if names else ():
        with suppress(ValueError, LookupError, TypeError, AttributeError):  # then it has no scripts
            for name, body in json.loads(read(path))["scripts"].items():
                if any(fnmatchcase(name, wanted) for wanted in names):
                    yield path, name, str(body)


def _script_files(
    text: str, directory: str, paths: Collection[str], read: Callable[[str], str]
) -> Iterator[Part]:
    """Yield the repository's script files that `text` executes, apart from test files."""
    for call in re.finditer(_EXECUTED, text):
        path = _join(directory, call[1])
        # A program whose output the check reads is the code under test.
        is_output_used = "$(" in text[max(call.start() - 2, 0) : call.start() + 1] or re.match(
            r"[^;&|\n]*(?: > |\|(?!\|))", text[call.end() :]
        )
        if is_output_used and not re.search(_TOOL, path):
            continue
        is_script = path in paths and re.search(r"(^|/)[^./]+$|\.(\w*sh|py|[cm]?[jt]s|rb|pl)$", path)
        if is_script and not re.search(_TEST_FILE, path):
            yield path, "", _without_comments(read(path))


def _matching(paths: Collection[str], pattern: str) -> list[str]:
    if {*pattern}.isdisjoint("*?["):
        return [pattern] if pattern in paths else []
    return sorted(filter(re.compile(translate(pattern)).match, paths))


def _join(directory: str, name: str) -> str:
    return posixpath.normpath(posixpath.join(directory, name))


def _lost(pattern: str, *texts: str) -> Counter[str]:
    """Return the matches that the first text has and the second lacks, ignoring layout."""
    first, second = (
        Counter(
            re.sub(r"""^[ \t-]*run:|[\s"',]""", "", match[0])
            for match in re.finditer(pattern, _without_comments(text), re.M)
        )
        for text in texts
    )
    return first - second
