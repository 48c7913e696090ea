"""The `tessera records` commands, which store versioned JSON documents by key.

A record store (STORE) is a namespace of keys inside Tessera's database, which the code calls `store`. The
decorators from `options` pass each command that database and `emit`, which prints a result with the `@view`
function for its type, or as JSON.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from tessera import models
from tessera.cli.common import options, text_layout
from tessera.cli.common.text_layout import Renderable, Text, view
from tessera.cli.data import erasing
from tessera.core.canonical_json import strict_json
from tessera.core.limits import WRITES_PER_BATCH_MAX
from tessera.core.timestamps import moment

if TYPE_CHECKING:
    from tessera.library import Tessera

store_name = click.argument("name", metavar="STORE")
key = click.argument("key")


@click.group()
def records() -> None:
    """Store and read versioned JSON documents by key.

    The argument STORE names a record store: a collection of records, which its first record creates. It is
    not the database, which --store selects.

    \b
    Example:
      tessera records put facts capital '{"of": "France", "is": "Paris"}'
      tessera records get facts capital
    """


@records.command()
@store_name
@key
@click.argument("value", type=options.Document())
@options.expected_version("record")
@options.prints
@options.makes_store
def put(store: Tessera, emit: Any, name: str, key: str, value: Any, expected_version: int | None) -> None:
    """Create a record or write a new version of it.

    VALUE is JSON, @FILE, or - for standard input.

    \b
    Example:
      tessera records put facts capital '{"is": "Paris"}'
      tessera records put facts capital @capital.json --expected-version 1
    """
    written = store.put_record(name, key, value, expected_version)
    emit(models.Written([written]), wire=written)


@records.command("put-batch")
@click.argument("writes", type=options.Documents(WRITES_PER_BATCH_MAX), metavar="FILE")
@options.prints
@options.makes_store
def put_batch(store: Tessera, emit: Any, writes: list[Any]) -> None:
    """Write up to 100 records atomically, in any record stores.

    FILE (or - for standard input) contains JSON Lines or a JSON array. Each entry has "store", "key", "value"
    and, to update a record, "expected_version".

    \b
    Example:
      tessera records put-batch writes.jsonl
    """
    emit(models.Written(store.put_records(writes)))


@records.command()
@store_name
@key
@options.version
@options.prints
@options.takes_store
def get(store: Tessera, emit: Any, name: str, key: str, version: int | None) -> None:
    """Print a record's value. With --json, include its metadata.

    \b
    Example:
      tessera records get facts capital
      tessera records get facts capital --version 1 --json
    """
    emit(store.get_record(name, key, version))


@records.command()
@store_name
@key
@options.paged("version", "N")
@options.prints
@options.takes_store
def history(store: Tessera, emit: Any, name: str, key: str, limit: int, after: int) -> None:
    """List a record's versions, oldest first.

    \b
    Example:
      tessera records history facts capital
    """
    emit(store.record_history(name, key, limit=limit, after=after))


@records.command("list")
@store_name
@options.key_prefix
@options.paged("key", "KEY")
@options.prints
@options.takes_store
def list_records(store: Tessera, emit: Any, name: str, prefix: str, limit: int, after: str | None) -> None:
    """List the latest version of each record in a record store.

    \b
    Example:
      tessera records list facts --prefix cap
    """
    emit(store.list_records(name, prefix, limit, after=after))


@records.command()
@options.paged("store", "NAME")
@options.prints
@options.takes_store
def stores(store: Tessera, emit: Any, **page: Any) -> None:
    """List the record stores that contain records.

    \b
    Example:
      tessera records stores
    """
    emit(store.stores_page(**page))


@records.command()
@store_name
@erasing.keys
@erasing.flags
@options.prints
@options.takes_store
def erase(
    store: Tessera, emit: Any, name: str, key: str | None, prefix: str | None, all_keys: bool, **flags: bool
) -> None:
    """Permanently erase records, with all their versions.

    If the command is interrupted, run it again.

    \b
    Example:
      tessera records erase customers --prefix acme: --dry-run
    """
    operation = partial(store.erase_records, name, **erasing.selection(key, prefix, all_keys))
    erasing.run(emit, operation, partial(erasing.describe_keys, "record"), **flags)


@view
def _render_record(response: models.RecordVersion) -> Renderable:
    """Render only a record's JSON value, for use in pipes."""
    return Text(strict_json(response.value).decode())


@view
def _render_written(response: models.Written) -> Renderable:
    """Render newly written record versions as a table."""
    return _versions(response.records)


@view
def _render_records(response: models.Records) -> Renderable:
    """Render records as a table."""
    return _versions(response.records)


@view
def _render_history(response: models.History) -> Renderable:
    """Render a record's versions as a table."""
    return _versions(response.versions)


@view
def _render_stores(response: models.Stores) -> Renderable:
    """Render the names of the record stores, one per line."""
    return Text(
        "\n".join(response.stores) or "No record stores. Write a record: tessera records put STORE KEY VALUE"
    )


def _versions(versions: Iterable[models.RecordVersion]) -> Renderable:
    rows = (
        (
            record.store,
            record.key,
            record.version,
            moment(record.created_at),
            text_layout.compact(record.value),
        )
        for record in versions
    )
    return text_layout.table("store, key, version, written-, value*", rows, none="No records found.")
