"""Read a plan from a file or a directory, detecting its encoding and its format."""

from __future__ import annotations

import io
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.text.text_decoding import TextReader
from tessera.plans import markdown, structured
from tessera.plans.identity import digest
from tessera.plans.model import Place, Plan, Remark

BYTES_MAX: Final = 16 << 20  # of a file, or of a directory's files together
LINES_MAX: Final = 200_000  # of Markdown or plain text, in which each short line can be an item
# JSON that was copied from a chat with its code fence.
_FENCED: Final = re.compile(
    r"\A(\s*+)(`{3,}+)(?i:json[cl5]?)? *+\n(\s*+[\[{]\s*+[{\"].*)\n\2\s*+\Z", re.DOTALL
)


def read_plan(path: Path, format: str | None = None, encoding: str | None = None) -> Plan:
    """Read a plan.

    Args:
        path: A file, a pipe, or a directory of Backlog.md task files.
        format: The name of the format. Default: detected from the content.
        encoding: The name of the encoding. Default: UTF-8, UTF-16 or UTF-32.

    Raises:
        InvalidRequest: The plan is too large, is not text, or is not in a known format.
    """
    _check_format(format)
    if path.is_dir():
        with _reading(path):
            return _read_directory(path, format, encoding)
    plan = parse_plan(text_of(path, encoding), str(path), format)
    plan.given_encoding = encoding
    return plan


def signature(path: Path) -> str:
    """Return a value that changes whenever a plan's file or directory is edited, or "" if it is missing."""
    try:
        files = _markdown_files(_tasks_directory(path)) if path.is_dir() else [path]
        stats = [(file.name, file.stat()) for file in files]
    except OSError:
        return ""
    return digest(*(f"{name} {stat.st_size} {stat.st_mtime_ns} {stat.st_ctime_ns}" for name, stat in stats))


def includes(path: Path, file: Path) -> bool:
    """Return True if the plan at `path` would include `file`. Both paths must be resolved."""
    if not path.is_dir():
        return file == path
    directory = _tasks_directory(path)
    if directory == path and (path / "tasks.md").is_file():
        return file == (path / "tasks.md").resolve()
    return file.parent == directory.resolve()


def text_of(path: Path, encoding: str | None = None) -> str:
    """Return the text of a file or a pipe. Raise `InvalidRequest` if it is too large or is not text."""
    with _reading(path):
        return decode_plan(bytes_of(path), str(path), encoding)


def parse_plan(text: str, file: str, format: str | None = None) -> Plan:
    """Parse `text`, which must have LF line endings, into a plan. `file` names it in messages."""
    _check_format(format)
    is_markdown = format is not None and format not in structured.FORMATS
    plan = None if is_markdown else structured.read(_FENCED.sub(r"\1\n\3", text), file, format)
    if plan is None:
        if format in structured.FORMATS:
            raise InvalidRequest(f"{file}: this is not in the format {format}. Omit --format to detect it")
        if text.count("\n") > LINES_MAX:
            raise InvalidRequest(
                f"{file}: the plan has more than {LINES_MAX:,} lines. Split it into several files"
            )
        # Text from a web page has no-break spaces, after which Markdown recognizes no list item.
        plan = markdown.read(text.replace("\xa0", " "), file, format)
    position = text.find("\x1b[")
    if position >= 0:
        place = Place(file, text.count("\n", 0, position) + 1)
        plan.remarks.append(
            Remark(place, "Terminal color codes can hide items. Remove them.", is_warning=True)
        )
    plan.text = text
    plan.given_format = format
    return plan


@contextmanager
def _reading(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise InvalidRequest(f"{error.filename or path}: cannot read it: {error.strerror}") from None


def _check_format(format: str | None) -> None:
    if format not in (None, *structured.FORMATS) and str(format).partition(":")[0] not in markdown.FORMATS:
        names = ", ".join((*markdown.FORMATS, *structured.FORMATS))
        raise InvalidRequest(f"--format: {format!r} is not a known format. Use one of: {names}")


def _read_directory(path: Path, format: str | None, encoding: str | None) -> Plan:
    directory = _tasks_directory(path)
    files = _markdown_files(directory)
    listed = path / "tasks.md"
    if listed in files:  # a feature of spec-kit, Kiro or OpenSpec
        return read_plan(listed, format, encoding)
    if not files:
        raise InvalidRequest(
            f"{directory}: this directory has no Markdown files. Pass the path of a plan file"
        )
    if directory.name == "tasks" and (completed := directory.with_name("completed")).is_dir():
        files += _markdown_files(completed)  # open tasks can depend on these
    texts = []
    remaining = BYTES_MAX
    for file in files:
        data = bytes_of(file, remaining)
        remaining -= len(data)
        texts.append((str(file), decode_plan(data, str(file), encoding)))
    plan = markdown.read_directory(texts)
    if format not in (None, plan.format):
        raise InvalidRequest(f"{path}: a directory cannot be read as {format}. Pass the path of a plan file")
    return plan


def _tasks_directory(path: Path) -> Path:
    return next(filter(Path.is_dir, (path / "backlog" / "tasks", path / "tasks")), path)


def _markdown_files(directory: Path) -> list[Path]:
    return sorted(file for file in directory.iterdir() if file.suffix.lower() == ".md" and file.is_file())


def bytes_of(path: Path, bytes_max: int = BYTES_MAX) -> bytes:
    """Return the content of a file or a pipe. Raise `InvalidRequest` if it is too large."""
    with path.open("rb") as file:
        data = file.read(bytes_max + 1)
    if len(data) > bytes_max:
        raise InvalidRequest(
            f"{path}: the plan is larger than {BYTES_MAX >> 20} MiB. Split it into several files"
        )
    return data


def decode_plan(data: bytes, file: str, encoding: str | None = None) -> str:
    """Decode a plan, and convert its line ends to line feeds."""
    try:
        b"\0\0\0\0".decode(encoding or "utf-8", errors="ignore")  # rejects codecs such as hex
        text = "".join(iter(TextReader(io.BytesIO(data), encoding).read, ""))
    except LookupError:
        raise InvalidRequest(
            f"--encoding: {encoding!r} is not a text encoding. Use a name such as utf-8 or cp1252"
        ) from None
    except ValueError as error:
        raise InvalidRequest(f"{file}: {error}") from None
    if "\0" in text:
        raise InvalidRequest(
            f"{file}: this is not text, because it contains null bytes. If the file uses another encoding, "
            "such as UTF-16, save it as UTF-8"
        )
    return text.removeprefix("\ufeff").replace("\r\n", "\n").replace("\r", "\n")
