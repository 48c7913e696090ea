"""The commands that store files: `tessera blobs`, `buckets` and `objects`.

A blob is a file that is identified by its hash. An object is a versioned file under a key in a bucket.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from tessera import models
from tessera.cli.common import byte_streams, options, text_layout
from tessera.cli.common.text_layout import Renderable, Text, view
from tessera.cli.data import erasing
from tessera.core.timestamps import moment

if TYPE_CHECKING:
    from tessera.library import Tessera

sha256 = click.argument("sha256", metavar="SHA256")
bucket = click.argument("bucket")
key = click.argument("key")


@click.group()
def blobs() -> None:
    """Store and download files by their SHA-256 hash.

    To store files by name and keep their versions, use `tessera objects`.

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


@click.group()
def buckets() -> None:
    """Create and list buckets, which hold versioned files.

    To store and download the files, use `tessera objects`.

    \b
    Example:
      tessera buckets list
    """


@buckets.command()
@click.argument("name")
@click.option("--description", metavar="TEXT", help="A description of the bucket. Default: unchanged.")
@options.prints
@options.makes_store
def define(store: Tessera, emit: Any, name: str, description: str | None) -> None:
    """Create a bucket or update its description.

    \b
    Example:
      tessera buckets define drafts --description "Texts before review"
    """
    emit(store.define_bucket(name, description))


@buckets.command("list")
@options.paged("bucket", "NAME")
@options.prints
@options.takes_store
def list_buckets(store: Tessera, emit: Any, **page: Any) -> None:
    """List buckets with their object counts and sizes.

    Sizes count only the latest version of each object.

    \b
    Example:
      tessera buckets list
    """
    emit(store.buckets_page(**page))


@click.group()
def objects() -> None:
    """Store and download versioned files in buckets.

    \b
    Example:
      tessera buckets define drafts
      tessera objects put drafts plan.md plan.md
    """


@objects.command("put")
@bucket
@key
@byte_streams.source
@options.expected_version("object")
@click.option(
    "--content-type", metavar="TYPE", help="The file's media type. Default: application/octet-stream."
)
@options.prints
@options.makes_store
def put_object(store: Tessera, emit: Any, bucket: str, key: str, file: BinaryIO, **fields: Any) -> None:
    """Store a file as a new version of an object.

    The bucket must exist. KEY has up to 256 letters, digits or . _ : - (no slashes) and starts with a letter
    or digit. Use - as FILE to read from standard input.

    \b
    Example:
      tessera buckets define drafts
      tessera objects put drafts plan.md plan.md
      tessera objects put drafts plan.md plan.md --expected-version 1 --content-type text/markdown
    """
    with byte_streams.counted(file, "storing") as source:
        stored = store.put_object(bucket, key, source, **options.given(**fields))
    emit(stored)


@objects.command("get")
@bucket
@key
@options.version
@byte_streams.part
@byte_streams.target
@options.prints
@options.takes_store
def get_object(
    store: Tessera, emit: Any, bucket: str, key: str, version: int | None, part: Any, target: str
) -> None:
    """Write an object to a file or standard output.

    The whole object is verified against its hash first, even with --range.

    \b
    Example:
      tessera objects get drafts plan.md --output plan.md
      tessera objects get drafts plan.md --version 1 --range -200
    """
    byte_streams.check_output_target(target)
    start, stop = part or (None, None)
    byte_streams.write(store.object_content(bucket, key, version, start=start, stop=stop), target, emit)


@objects.command("show")
@bucket
@key
@options.version
@options.prints
@options.takes_store
def show_object(store: Tessera, emit: Any, bucket: str, key: str, version: int | None) -> None:
    """Show an object's hash, size, media type and creation time.

    \b
    Example:
      tessera objects show drafts plan.md
    """
    emit(store.object_meta(bucket, key, version))


@objects.command("list")
@bucket
@options.key_prefix
@options.paged("key", "KEY")
@options.prints
@options.takes_store
def list_objects(store: Tessera, emit: Any, bucket: str, prefix: str, limit: int, after: str | None) -> None:
    """List the latest version of each object in a bucket.

    \b
    Example:
      tessera objects list drafts --prefix plan
    """
    emit(store.list_objects(bucket, prefix, limit=limit, after=after))


@objects.command()
@bucket
@key
@options.paged("version", "N")
@options.prints
@options.takes_store
def history(store: Tessera, emit: Any, bucket: str, key: str, limit: int, after: int) -> None:
    """List an object's versions, oldest first.

    \b
    Example:
      tessera objects history drafts plan.md
    """
    emit(store.object_history(bucket, key, limit=limit, after=after))


@objects.command()
@bucket
@erasing.keys
@erasing.flags
@options.prints
@options.takes_store
def erase(
    store: Tessera, emit: Any, bucket: str, key: str | None, prefix: str | None, all_keys: bool, **flags: bool
) -> None:
    """Permanently erase objects, with all their versions.

    If the command is interrupted, run it again.

    \b
    Example:
      tessera objects erase invoices --prefix acme: --dry-run
    """
    operation = partial(store.erase_objects, bucket, **erasing.selection(key, prefix, all_keys))
    erasing.run(emit, operation, partial(erasing.describe_keys, "object"), **flags)


@view
def _render_blob(response: models.Blob) -> Renderable:
    """Render only a blob's hash, for use in shell scripts."""
    return Text(response.sha256)


@view
def _render_content(response: models.Content) -> Renderable:
    """Render a summary of a finished download."""
    part = (
        f" ({response.first} to {response.first + response.length - 1} of {response.size:,})"
        if response.partial
        else ""
    )
    return Text(f"wrote {response.length:,} bytes{part}, verified against {response.sha256}")


@view
def _render_bucket(response: models.BucketInfo) -> Renderable:
    """Render one bucket as a table."""
    return _render_buckets(models.Buckets([response], next=None))


@view
def _render_buckets(response: models.Buckets) -> Renderable:
    """Render buckets as a table."""
    rows = (
        (info.name, info.objects, f"{info.bytes:,}", moment(info.created_at), info.description)
        for info in response.buckets
    )
    return text_layout.table("bucket, objects, bytes, created, description", rows, none="No buckets.")


@view
def _render_version(response: models.ObjectMeta) -> Renderable:
    """Render one object version as a table."""
    return _versions([response])


@view
def _render_objects(response: models.Objects) -> Renderable:
    """Render objects as a table."""
    return _versions(response.objects)


@view
def _render_versions(response: models.Versions) -> Renderable:
    """Render an object's versions as a table."""
    return _versions(response.versions)


def _versions(metas: Iterable[models.ObjectMeta]) -> Renderable:
    rows = (
        (
            meta.key,
            meta.version,
            f"{meta.size:,}",
            meta.content_type,
            moment(meta.created_at),
            meta.sha256,
        )
        for meta in metas
    )
    return text_layout.table("key, version, bytes, type, stored, sha256-", rows, none="No objects found.")
