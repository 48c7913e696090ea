"""Look up how the rest of a repository uses a changed file and its names."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import PurePosixPath
from typing import Final

from tessera.swarm.gates.additions import outline, tables
from tessera.swarm.gates.findings import Change
from tessera.swarm.gates.languages import DATA_FILES, LANGUAGES, TEST_FILES

READERS_MAX: Final = 20  # a file that more files mention is not a table of cases
_NOT_CODE: Final = r"\.(md|rst|txt|in|json|toml|lock)$|(^|/)\."


class Surroundings:
    """The files of the target branch, and the words that a branch adds to its tests."""

    def __init__(self, search: Callable[[str], Mapping[str, str]], changes: Sequence[Change]) -> None:
        """`search` returns the texts of the target's files that contain a word."""
        self._search = cache(search)
        self._added = Counter[str]()
        for path, before, after in changes:
            if before or not re.search(DATA_FILES, path):
                self._added += _count_words(after) - _count_words(before)

    def is_used(self, name: str) -> bool:
        """Return True if the new code mentions `name` again after defining it."""
        return self._added[name.lower()] > 1

    def is_shared(self, name: str, path: str) -> bool:
        """Return True if defining `name` in `path` may replace a fixture or helper for another file."""
        others = (other for other in self._search(name) if re.search(TEST_FILES, other))
        return any(
            _is_helper(path) or _is_helper(other) or path in self._search(PurePosixPath(other).stem)
            for other in others
            if PurePosixPath(path).suffix == PurePosixPath(other).suffix
        )

    def readers(self, path: str) -> list[outline.Group]:
        """Return the code that may import the module `path`, or none if that cannot be parsed."""
        found = self._mentions(PurePosixPath(path).stem, path)
        return _parsed({other: text for other, text in found.items() if re.search(TEST_FILES, other)})

    def holds_cases(self, path: str) -> bool:
        """Return True if each entry of a data file is a case. Without a known reader, its name decides."""
        file = PurePosixPath(path)
        if found := self._mentions(file.name, path):
            return tables.is_iterated(file.name, _parsed(found))
        tests = (
            text for other, text in self._mentions(file.stem, path).items() if re.search(TEST_FILES, other)
        )
        is_asked_for = any(re.search(rf"""['"/]{re.escape(file.stem)}['"]""", text) for text in tests)
        is_named = re.search(tables.CASES, file.name) and not is_asked_for
        return bool(is_named) or tables.is_iterated(file.stem, self.readers(path))

    def _mentions(self, word: str, path: str) -> dict[str, str]:
        found = self._search(word).items()
        return {other: text for other, text in found if other != path and not re.search(_NOT_CODE, other)}


def _parsed(texts: Mapping[str, str]) -> list[outline.Group]:
    if len(texts) > READERS_MAX:
        return []
    files = [file for path, text in texts.items() if (file := outline.parse(path, text))]
    return files if len(files) == len(texts) else []


def _count_words(text: str) -> Counter[str]:
    return Counter(re.findall(r"\w+", re.sub(r"\s(#|//) .*", "", text).lower()))


def _is_helper(path: str) -> bool:
    return not any(re.search(language.files, path) for language in LANGUAGES)
