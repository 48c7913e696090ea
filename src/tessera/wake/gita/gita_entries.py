"""Add a repository to `repos.csv`, the registry of the `gita` tool, or remove it, without running gita.

The functions return the file's new text and write nothing. Other rows keep their exact text. Write the result
as UTF-8 without translating line endings, because gita ends its rows with CR LF.
"""

from __future__ import annotations

import csv
import io
import os
from collections.abc import Container, Iterator
from itertools import count
from pathlib import Path
from typing import NamedTuple

from tessera.core.text.text_decoding import NotText, decoded
from tessera.wake.errors import InvalidRequest
from tessera.wake.gita.gita_registry import LOCAL_SENDERS


class _Row(NamedTuple):
    text: str  # as in the file, with its line ending
    path: str = ""  # empty for a blank line
    name: str = ""

    def lists(self, repository: Path) -> bool:
        return bool(self.path) and os.path.realpath(self.path) == os.path.realpath(repository)


def with_repository(path_of_repos_csv: Path, repository: Path) -> tuple[str, str]:
    """Return the registry's text with `repository` in it, and the repository's name.

    The text is unchanged if the repository is already registered. Raises `InvalidRequest` if the registry is
    damaged, or if the repository's path cannot be registered.
    """
    rows = _read(path_of_repos_csv)
    text = "".join(row.text for row in rows)
    for row in reversed(rows):  # as in `Registry.name_of`, the last row for a path counts
        if row.lists(repository):
            return text, row.name
    path = Path(os.path.abspath(repository))
    if not str(path).isprintable():
        raise InvalidRequest(
            f"cannot register {str(path)!r} for wakes, because its path has an unprintable character: "
            "rename the directory"
        )
    name = _unused_name(path, {*LOCAL_SENDERS, *(row.name for row in rows)})
    if text and not text.endswith(("\n", "\r")):
        text += "\r\n"
    return text + _row_text(path, name), name


def without_repository(path_of_repos_csv: Path, repository: Path) -> str:
    """Return the registry's text without `repository`. Raises `InvalidRequest` if the registry is damaged."""
    return "".join(row.text for row in _read(path_of_repos_csv) if not row.lists(repository))


def _unused_name(path: Path, taken: Container[str]) -> str:
    return next(name for name in _names(path) if name not in taken)


def _names(path: Path) -> Iterator[str]:
    """Yield the possible names for a repository, best first.

    gita tries `api` and then `team/api`. It reuses the second if that is taken too, which hides a repository.
    """
    parts = path.parts[1:]
    for length in range(1, len(parts) + 1):
        yield "/".join(parts[-length:])
    for number in count(2):
        yield f"{path.name}-{number}"


def _row_text(path: Path, name: str) -> str:
    output = io.StringIO(newline="")
    csv.writer(output).writerow([path, name, "", ""])  # gita's type and git flags stay empty
    return output.getvalue()


def _read(file: Path) -> list[_Row]:
    try:
        return list(_rows(decoded(file.read_bytes())))
    except FileNotFoundError:
        return []
    except (NotText, csv.Error) as error:
        raise InvalidRequest(f"the list of repositories {file} is damaged ({error}): correct it") from error


def _rows(text: str) -> Iterator[_Row]:
    lines = io.StringIO(text, newline="").readlines()
    reader = csv.reader(lines, strict=True)
    start = 0
    for fields in reader:
        if len(fields) == 1 or "\0" in "".join(fields):
            raise csv.Error(f"line {reader.line_num} is not a path and a name")
        yield _Row("".join(lines[start : reader.line_num]), *fields[:2])
        start = reader.line_num
