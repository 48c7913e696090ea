"""The `tessera blobs` commands."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from tessera.cli.common import byte_streams, options
from tessera.cli.data import erasing

if TYPE_CHECKING:
    from tessera.library import Tessera

sha256 = click.argument("sha256", metavar="SHA256")


@click.group()
def blobs() -> None:
    """Store and download files by their SHA-256 hash.

    \b
    Example:
      tessera blobs put report.pdf
    """


@blobs.command("put")
@byte_streams.source
@options.prints
@options.makes_store
def put_blob(store: Tessera, emit: Any, file: BinaryIO) -> None:
    """Store a file of up to 16 MiB and print its SHA-256 hash.

    Use - as FILE to read from standard input.

    \b
    Example:
      tessera blobs put report.pdf
      make-report | tessera blobs put -
    """
    with byte_streams.counted(file, "storing") as source:
        stored = store.put_blob(source)
    emit(store.blob_meta(stored))


@blobs.command("get")
@sha256
@byte_streams.part
@byte_streams.target
@options.prints
@options.takes_store
def get_blob(store: Tessera, emit: Any, sha256: str, part: Any, target: str) -> None:
    """Write a blob to a file or standard output.

    The whole blob is verified against its hash first, even with --range.

    \b
    Example:
      tessera blobs get 9f86d081… --output report.pdf
      tessera blobs get 9f86d081… --range 0-1023 | head
    """
    byte_streams.check_output_target(target)
    byte_streams.write(store.blob_content(sha256, *(part or ())), target, emit)


@blobs.command("show")
@sha256
@options.prints
@options.takes_store
def show_blob(store: Tessera, emit: Any, sha256: str) -> None:
    """Check that a blob exists. With --json, also print its size.

    \b
    Example:
      tessera blobs show 9f86d081…
    """
    emit(store.blob_meta(sha256))


@blobs.command("erase")
@sha256
@erasing.flags
@options.prints
@options.takes_store
def erase_blob(store: Tessera, emit: Any, sha256: str, **flags: bool) -> None:
    """Permanently erase a blob.

    If objects or tasks have the same content, it stays until they are erased too.

    \b
    Example:
      tessera blobs erase 9f86d081… --dry-run
    """
    erasing.run(emit, partial(store.erase_blob, sha256), erasing.describe_blob, **flags)
