"""Binary input and output for commands: files, standard streams and progress bars."""

from __future__ import annotations

import os
import re
import stat
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Final, cast

import click

from tessera.cli.common import command_lines
from tessera.core.errors import InvalidRequest
from tessera.core.progress import ignore_progress
from tessera.core.system.disk_writes import atomic_write
from tessera.core.text.safe_text import visible

if TYPE_CHECKING:
    from tessera import models
    from tessera.core.progress import ProgressCallback

STANDARD: Final = "-"
_DIGITS: Final = re.compile("[0-9]{0,18}")

source = click.argument("file", type=click.File("rb"))
target = click.option(
    "--output",
    "-o",
    "target",
    default=STANDARD,
    metavar="FILE",
    type=click.Path(dir_okay=False),
    help="Write to this file. Default: standard output.",
)


class Slice(click.ParamType[tuple[int | None, int | None]]):
    """A byte range: `A-B` (inclusive), `A-` (to the end) or `-N` (the last N bytes)."""

    name = "range"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Return the range as the start and stop of a Python slice."""
        first, dash, last = value.partition("-")
        if not dash or not all(_DIGITS.fullmatch(number) for number in (first, last)):
            self.fail("expected A-B, A- or -N", param, ctx)
        if not first and not last.strip("0"):
            self.fail("-N must select at least one byte", param, ctx)
        if not first:
            return -int(last), None
        if last and int(last) < int(first):
            self.fail("the range ends before it starts", param, ctx)
        return int(first), int(last) + 1 if last else None


part = click.option(
    "--range", "part", type=Slice(), default=None, metavar="A-B", help="Only these bytes: A-B, A- or -N."
)


class ProgressReader:
    """A file wrapper that advances a progress bar as the file is read."""

    def __init__(self, file: BinaryIO, bar: Any) -> None:
        self._file = file
        self._bar = bar

    def read(self, size: int) -> bytes:
        """Read up to `size` bytes."""
        piece = self._file.read(size)
        self._bar.update(len(piece))
        return piece


@contextmanager
def counted(file: BinaryIO, label: str) -> Iterator[Any]:
    """Wrap `file` so that reading it shows a progress bar. Use as a context manager.

    There is no bar if stderr is not a terminal or the file's size is unknown.
    """
    size = size_of(file) if sys.stderr.isatty() else None
    if size is None:
        yield file
        return
    bar: Any = click.progressbar(length=size, label=label, file=sys.stderr)
    with bar:
        yield ProgressReader(file, bar)


def check_output_target(target: str) -> None:
    """Raise `UsageError` if `--json` is used without an output file.

    The downloaded content and the JSON would otherwise be mixed on standard output.
    """
    ctx = click.get_current_context()
    if target == STANDARD and ctx.params["as_json"]:
        raise click.UsageError(
            "--json prints only metadata: specify a file for the content with --output", ctx
        )


def write(content: models.Content, target: str, emit: Any) -> None:
    """Write a downloaded blob or object to `target`, a file path or `-` for standard output.

    After writing to a file, also print the content's metadata.
    """
    with opened(target) as file:
        for piece in content.pieces:
            file.write(piece)
    if target != STANDARD:
        names = [name for name in content.__struct_fields__ if name != "pieces"]
        emit(content, wire={name: getattr(content, name) for name in names})


@contextmanager
def opened(target: str) -> Iterator[BinaryIO]:
    """Open `target`, a file path or `-` for standard output, for writing in a `with` block.

    A regular file is replaced atomically when the block ends, and is left unchanged if the block raises.
    A new file is private, like the store.
    """
    if target == STANDARD:
        yield cast(BinaryIO, click.open_file(STANDARD, "wb"))
        return
    try:
        if _is_store(target):
            raise InvalidRequest(f"--output: {target} belongs to the store itself: choose another file")
        if os.path.exists(target) and not os.path.isfile(target):  # a device or a pipe
            with open(target, "wb") as file:
                yield file
        else:
            with atomic_write(Path(target).resolve()) as file:
                yield file
    except OSError as error:
        raise InvalidRequest(f"--output: cannot write {target}: {error.strerror}") from error


@contextmanager
def opened_sparing(target: str, *, force: bool) -> Iterator[BinaryIO]:
    """Open `target` with `opened`, but replace only an unchanged earlier output, unless `force` is set."""
    from tessera.cli.common import own_outputs

    path = Path(target)
    is_file = target != STANDARD and os.path.isfile(target) and not _is_store(target)
    if is_file and not force and not own_outputs.is_replaceable(path):
        elsewhere = command_lines.with_option(("-o", "--output"), str(unused_name(path)))
        raise click.UsageError(
            f"--output would replace {visible(target)}, which is not an earlier output, or has been edited "
            f"or added as tasks since.\nTo write another file: {elsewhere}\nTo replace it, add --force."
        )
    with opened(target) as file:
        yield file
    if target != STANDARD and os.path.isfile(target):
        own_outputs.remember(path)


def unused_name(file: Path) -> Path:
    """Return `file`, or a similar name if that exists."""
    stem = file.stem
    number = 1
    while os.path.lexists(file):
        number += 1
        file = file.with_stem(f"{stem}-{number}")
    return file


def _is_store(target: str) -> bool:
    """Return True if `target` is the current command's SQLite store, or one of its auxiliary files."""
    from tessera.core.locations.store_urls import file_of
    from tessera.storage import store_files

    try:
        path = file_of(click.get_current_context().params["url"])
    except InvalidRequest:  # the store is not a file
        return False
    return any(store_files.same(path + suffix, target) for suffix in ("", *store_files.SIDECARS))


def size_of(file: BinaryIO) -> int | None:
    """Return the size of a regular file in bytes, or None for a pipe or device."""
    try:
        status = os.fstat(file.fileno())
    except OSError:
        return None
    return status.st_size if stat.S_ISREG(status.st_mode) else None


@contextmanager
def progress() -> Iterator[ProgressCallback]:
    """Yield a callback that updates a progress bar. The bar is shown only if standard error is a terminal."""
    if not (sys.stderr.isatty() or os.environ.keys() & {"FORCE_COLOR", "TTY_COMPATIBLE"}):
        yield ignore_progress  # importing rich would take longer than many of these commands
        return
    from rich.console import Console
    from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn

    columns = TextColumn("{task.description}"), BarColumn(), TaskProgressColumn()
    console = Console(stderr=True)
    with Progress(
        *columns,
        console=console,
        transient=True,
        disable=not console.is_terminal,
        redirect_stdout=sys.stdout.isatty(),  # print above the bar, unless stdout is redirected
    ) as bars:
        bar = bars.add_task("", total=None)
        yield lambda step, done, total: bars.update(bar, description=step, completed=done, total=total)
