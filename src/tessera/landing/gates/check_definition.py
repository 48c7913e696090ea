"""Follow the check command through Makefiles, package scripts and shell scripts, to find what it runs."""

from __future__ import annotations

import json
import posixpath
import re
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from fnmatch import fnmatchcase, translate
from typing import Final

_WORD: Final = r"[\w./*-]+(?::[\w*-]+)*"
_DIRECTORY: Final = r"(?:\bcd|-C|--prefix|--dir(?:ectory)?|--cwd|working-directory:)[ =]+([\w./-]+)"
_MAKE: Final = r"(?:\b(?:g?make|just)|\$[({]MAKE[)}])(?![\w./-])([^;&|\n]*)"
_MAKEFILES: Final = ("GNUmakefile", "makefile", "Makefile", "justfile", "Justfile")
_MAKE_ENTRY: Final = (
    r"(?m)^ *(?:export |override )?([^\s:=][^:=\n]*?) *"
    r"(?:[:?+!]*=.*|(:).*(?:\n+(?:[\t ]|ifn?(?:eq|def)|else|endif).*)*)"
    r"|^define (\S+)[\s\S]*?^endef"
)
_MAKE_GLOBALS: Final = {"SHELL", ".SHELLFLAGS", "MAKEFLAGS", ".IGNORE", ".ONESHELL", ".DEFAULT_GOAL"}
# Lists of source files and version numbers change with ordinary work.
_ORDINARY: Final = r"(?<!\S)(?!\S*test)\S+\.(?:[cho]|cc|[ch]pp)(?!\S)|^\w*VERSION\w* *[:?]?=.*"
_RECURSIVE: Final = r"--workspaces|--recursive|--filter|pnpm -r|\b(turbo|lerna|nx|workspaces?)\b"
_EXECUTED: Final = (
    r"(?m)(?:^|[;&|(]|\b(?:(?:ba|z)?sh|python[\d.]*|node|tsx|ruby|perl|source"
    r"|exec|then|do|run:?) |\. |\w=\S* |\) )"
    r"""[ \t@"']*(?:-\w+ +)*(?:\$(?:\(.*?\)|\{?\w+\}?)"?/)?(?=([\w./-]+))"""
)
_TEST_FILE: Final = r"(^|/)test_[^/]*\.(py|rb)$|(^|[._/])(tests?|spec)\.(?!sh)\w+$"  # may be edited
_TOOL: Final = r"(?i)test|check|lint|verif|valid|\b(?:ci|qa|run|scripts?|tools?)\b"
Part = tuple[str, str, str]  # a path, the name of a target, variable or script in it, and its text


def reached_by(command: str, paths: Collection[str], read: Callable[[str], str]) -> set[Part]:
    """Return the recipes and scripts that `command` runs, directly or not, among the files at `paths`."""
    parts: set[Part] = set()
    pending = [(".", command)]
    while pending:
        start, text = pending.pop()
        for directory in {".", start, *(_join(start, name) for name in re.findall(_DIRECTORY, text))}:
            for find in (_recipes, _package_scripts, _script_files):
                found = set(find(text, directory, paths, read)) - parts
                parts |= found
                pending += [(posixpath.dirname(path) or ".", body) for path, _, body in found]
    return parts


def without_comments(text: str) -> str:
    """Return a script or settings file without comment lines, blank lines and line continuations."""
    return re.sub(r"(?m)^[ \t]*(#(?!!).*|//.*)?(\n|\Z)|\\\n", "", text.replace("\r", ""))


def _recipes(text: str, directory: str, paths: Collection[str], read: Callable[[str], str]) -> Iterator[Part]:
    calls = re.findall(_MAKE, text)
    files = [path for name in _MAKEFILES if calls and (path := _join(directory, name)) in paths]
    named = {_join(directory, name) for name in re.findall(r"-f +(\S+)", " ".join(calls))}
    files += (path for path in named if path in paths)
    entries: list[tuple[str, re.Match[str]]] = []
    for path in files:  # grows with the included files
        code = without_comments(read(path))
        entries += [(path, entry) for entry in re.finditer(_MAKE_ENTRY, code)]
        for name in " ".join(re.findall(r"(?m)^-?include (.*)", code)).split():
            files += [file for file in _matching(paths, _join(directory, name)) if file not in files]
    wanted = _MAKE_GLOBALS | set(re.findall(_WORD, " ".join(calls)))
    if any(not re.sub(r"-[Cfj] +\S+|-\S+|\S+=\S*", "", call).strip() for call in calls):
        wanted.update([e[1].split()[0] for _, e in entries if e[2] and e[1][0] not in ".%"][:1])
    while used := [
        (path, e) for path, e in entries if wanted & {*(e[1] or e[3]).split()} or e[0].startswith("export ")
    ]:
        entries = [entry for entry in entries if entry not in used]
        for path, entry in used:
            head = entry[0].partition("\n")[0].partition("#")[0]
            wanted.update(
                re.findall(_WORD, head), head.split(), re.findall(r"\$[({](?:call )?(\w+)", entry[0])
            )
            yield (
                path,
                entry[1] or entry[3],
                re.sub(r"[ \t]+", " ", re.sub(rf"[ \t]*(?:{_ORDINARY})| ##.*", "", entry[0])),
            )


def _package_scripts(
    text: str, directory: str, paths: Collection[str], read: Callable[[str], str]
) -> Iterator[Part]:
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
    for call in re.finditer(_EXECUTED, text):
        path = _join(directory, call[1])
        # A program whose output the check reads is the code under test.
        is_read = "$(" in text[max(call.start() - 2, 0) : call.start() + 1] or re.match(
            r"[^;&|\n]*(?: > |\|(?!\|))", text[call.end() :]
        )
        if is_read and not re.search(_TOOL, path):
            continue
        is_script = path in paths and re.search(r"(^|/)[^./]+$|\.(\w*sh|py|[cm]?[jt]s|rb|pl)$", path)
        if is_script and not re.search(_TEST_FILE, path):
            yield path, "", without_comments(read(path))


def _matching(paths: Collection[str], pattern: str) -> list[str]:
    if {*pattern}.isdisjoint("*?["):
        return [pattern] if pattern in paths else []
    return sorted(filter(re.compile(translate(pattern)).match, paths))


def _join(directory: str, name: str) -> str:
    return posixpath.normpath(posixpath.join(directory, name))
