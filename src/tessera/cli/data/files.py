"""The `tessera buckets` and `tessera objects` commands."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any, BinaryIO

import click

from tessera.cli.common import byte_streams, options
from tessera.cli.data import erasing

if TYPE_CHECKING:
    from tessera.library import Tessera

bucket = click.argument("bucket")
key = click.argument("key")


@click.group()
def buckets() -> None:
    """Create and list buckets, which hold versioned files.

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
