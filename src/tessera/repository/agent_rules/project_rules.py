"""Find the rules of a commit that apply to certain paths, whichever agent program they were written for.

They are read from git, so neither a branch under review nor the user's other files can add any.
"""

from __future__ import annotations

import posixpath
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from tessera.repository.agent_rules import formats
from tessera.repository.agent_rules.committed_files import CommittedFiles
from tessera.repository.git.command import Git

QUOTED_CHARS_MAX: Final = 40_000
FILES_MAX: Final = 300  # that are read as imports


class Rule(NamedTuple):
    """A file with rules."""

    path: str
    text: str


class ProjectRules(NamedTuple):
    """The rules of one commit, for certain paths."""

    commit: str = ""
    quoted: tuple[Rule, ...] = ()  # outermost first, and then their imports
    omitted: tuple[str, ...] = ()  # the files that apply, but do not fit
    elsewhere: tuple[str, ...] = ()  # the files that apply only to other paths


NO_RULES: Final = ProjectRules()


class _Source(NamedTuple):
    path: str  # under which a program finds it
    file: str  # the regular file to which that leads
    directory: str = ""  # to which it applies, with its final slash


def read(git: Git, commit: str, paths: Sequence[str], *, program: str = "") -> ProjectRules:
    """Return the rules for all files and for `paths`, except those that the agent `program` loads itself."""
    files = CommittedFiles(git, commit)
    names = _candidates(files)
    named, inline = _from_settings(files, names, paths)
    sources = [*_sources(files, names), *named]
    sources.sort(key=lambda source: (source.directory.count("/"), source.path.count("/"), source.path))
    known = _known_to(program, files, sources)
    nearby = [source for source in sources if _inside(source.directory, paths) or not source.directory]
    texts = files.texts(source.file for source in nearby)
    applying = [source for source in nearby if _applies(source, texts[source.file] or "", paths)]
    found = _with_imports(files, applying, with_mentions=True)
    others = dict.fromkeys(source.file for source in sources if source.file not in found | known)
    new = {path: text for path, text in (found | inline).items() if path not in known}
    return _bounded(commit, new)._replace(elsewhere=tuple(others))


def whole_text(git: Git, rules: ProjectRules) -> str:
    """Return the files that `rules` does not quote as one text, for a reader that cannot run git."""
    files = CommittedFiles(git, rules.commit)
    texts = files.texts((*rules.omitted, *rules.elsewhere)[:FILES_MAX])
    return "\n\n".join(
        f"=== {path}\n{'[too large]' if text is None else text}" for path, text in texts.items()
    )


def _candidates(files: CommittedFiles) -> list[str]:
    """Return the paths of agents' instructions and settings, also those that lead through a link."""
    names = [path for path in files.paths() if formats.is_agent_file(path)]
    linked = [path for name in names for path in files.below_link(name)]
    return [*names, *linked, *(path for name in linked for path in files.below_link(name))]


def _sources(files: CommittedFiles, names: Sequence[str]) -> Iterator[_Source]:
    for name in names:
        if (match := formats.RULE_FILE.fullmatch(name)) and (file := files.find(name)):
            yield _Source(name, file, match["directory"])


def _from_settings(
    files: CommittedFiles, names: Sequence[str], paths: Sequence[str]
) -> tuple[list[_Source], dict[str, str | None]]:
    """Return the rule files that programs' settings name, and the rules that they contain for `paths`."""
    sources = []
    inline: dict[str, str | None] = {}
    for name in names:
        match = formats.SETTINGS_FILE.fullmatch(name)
        file = match and files.find(name)
        if not (match and file):
            continue
        directory = match["directory"]
        patterns, text = formats.named_in_settings(name, files.texts([file])[file] or "")
        if text and (not directory or _inside(directory, paths)):
            inline[file] = text
        for pattern in patterns:
            for path in formats.matching(directory + pattern, files.paths()):
                # A name that is searched for in every directory applies only to that directory.
                scope = (
                    path.removesuffix(posixpath.basename(path)) if pattern.startswith("**/") else directory
                )
                if real := files.find(path):
                    sources.append(_Source(path, real, scope))
    return sources, inline


def _known_to(program: str, files: CommittedFiles, sources: Sequence[_Source]) -> dict[str, str | None]:
    loaded = [source for source in sources if formats.is_loaded_by(program, source.path)]
    if formats.follows_imports(program):
        return _with_imports(files, loaded, with_mentions=False)
    return dict.fromkeys(source.file for source in loaded)


def _inside(directory: str, paths: Sequence[str]) -> list[str]:
    return [path.removeprefix(directory) for path in paths if path.startswith(directory)]


def _applies(source: _Source, text: str, paths: Sequence[str]) -> bool:
    """Return True unless a rule's front matter limits it to other files.

    Programs differ in where such a pattern starts, so it may start in any directory.
    """
    patterns = formats.patterns_in(text)
    inside = _inside(source.directory, paths)
    return not patterns or any(any(formats.matching(f"**/{pattern}", inside)) for pattern in patterns)


def _with_imports(
    files: CommittedFiles, sources: Sequence[_Source], *, with_mentions: bool
) -> dict[str, str | None]:
    """Return the text of `sources` and of all that they import, or None for a file that is not read."""
    found: dict[str, str | None] = {}
    while pending := [source for source in sources if source.file not in found]:
        names = list(dict.fromkeys(source.file for source in pending))
        found |= dict.fromkeys(names) | files.texts(names[: max(0, FILES_MAX - len(found))])
        sources = [
            imported
            for source in pending
            for imported in _imports(files, source, found[source.file] or "", with_mentions=with_mentions)
        ]
    return found


def _imports(files: CommittedFiles, source: _Source, text: str, *, with_mentions: bool) -> Iterator[_Source]:
    """Yield the files that a rule imports and, `with_mentions`, the agents' documents that it refers to."""
    imports = list(formats.imports_in(text))
    bases = (posixpath.dirname(source.path), posixpath.dirname(source.file), source.directory, "")
    for name in dict.fromkeys([*imports, *(formats.documents_in(text) if with_mentions else ())]):
        for path in (posixpath.normpath(posixpath.join(base, name)) for base in bases):
            if file := files.find(path):
                is_aside = formats.is_agent_file(path) and not formats.RULE_FILE.fullmatch(path)
                if name in imports or is_aside:
                    yield _Source(path, file, source.directory)
                break


def _bounded(commit: str, texts: dict[str, str | None]) -> ProjectRules:
    """Quote the files that fit. A copy of another file is dropped."""
    quoted: dict[str, Rule] = {}
    omitted = []
    room = QUOTED_CHARS_MAX
    for path, text in texts.items():
        if text is not None and (text in quoted or not text.strip()):
            continue
        if text is None or len(text) > room:
            omitted.append(path)
            continue
        quoted[text] = Rule(path, text)
        room -= len(text)
    return ProjectRules(commit, tuple(quoted.values()), tuple(omitted))
