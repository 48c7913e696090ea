"""The last version numbers of erased records and objects.

A key that is written again continues from there, so that a writer who read the erased data cannot replace the
new data. Only a hash of the key is stored.

Why: docs/decisions/files-and-search.md#erased-versions-stay-used
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from typing import Literal

from tessera.core.canonical_json import json_text
from tessera.data.records.rows import ErasedVersion
from tessera.storage.port import Transaction

Kind = Literal["record", "object"]
Name = tuple[str, str]  # a record store or bucket, and a key


def read_erased(tx: Transaction, kind: Kind, names: Iterable[Name]) -> dict[Name, int]:
    """Return the last erased version of those `names` that have one."""
    by_hash = {hashed_name(kind, name): name for name in names}
    return {by_hash[name_hash]: version for name_hash, version in read_erased_by_hash(tx, by_hash).items()}


def read_erased_by_hash(tx: Transaction, hashes: Iterable[str]) -> dict[str, int]:
    """Return the last erased version of those hashed names that have one."""
    wanted = sorted(hashes)
    rows: list[ErasedVersion] = tx.all("erased_versions", hashes=json_text(wanted)) if wanted else []
    return {row.name_hash: row.version for row in rows}


def save_erased(tx: Transaction, kind: Kind, place: str, last: Mapping[str, int]) -> None:
    """Record the `last` erased version of keys in a record store or bucket."""
    rows = [ErasedVersion(hashed_name(kind, (place, key)), version) for key, version in last.items()]
    tx.save_all("save_erased_version", rows)


def hashed_name(kind: Kind, name: Name) -> str:
    """Return the hash under which a name's last erased version is stored."""
    return hashlib.sha256("/".join((kind, *name)).encode()).hexdigest()
