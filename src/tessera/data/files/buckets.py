"""Helpers for looking up buckets and objects within a transaction."""

from __future__ import annotations

from tessera.core.errors import NotFound
from tessera.core.operations import compare_and_set
from tessera.core.times.timestamps import rfc3339
from tessera.data.files.models import BucketInfo, ObjectMeta
from tessera.data.files.rows import BucketRow, ObjectRow
from tessera.data.records import erased_versions
from tessera.storage.port import Transaction


def require_bucket(tx: Transaction, name: str) -> BucketRow:
    """Return a bucket by name, or raise `NotFound`."""
    bucket: BucketRow | None = tx.one("bucket_named", name=name)
    if bucket is None:
        raise NotFound("the bucket does not exist: create it with `tessera buckets define NAME`")
    return bucket


def check_version(
    tx: Transaction, bucket: BucketRow, key: str, expected: int | None
) -> tuple[ObjectRow | None, int]:
    """Return an object's latest version and the next version number.

    Raises `VersionConflict` if the latest version is not the expected one.
    """
    head: ObjectRow | None = tx.one("object_head", bucket=bucket.bucket, key=key)
    if head is not None:
        return head, compare_and_set.next_version(head.version, expected, "object")
    name = bucket.name, key
    erased = erased_versions.read(tx, "object", [name]).get(name, 0)
    return None, compare_and_set.next_version(None, expected, "object", erased)


def require_version(tx: Transaction, bucket: BucketRow, key: str, version: int | None) -> ObjectRow:
    """Return the given version of an object, or the latest if `version` is None. Raises `NotFound`."""
    row: ObjectRow | None
    if version is None:
        row = tx.one("object_head", bucket=bucket.bucket, key=key)
    else:
        row = tx.one("object_version", bucket=bucket.bucket, key=key, version=version)
    if row is None:
        raise NotFound(f"the object{'' if version is None else ' version'} does not exist")
    return row


def object_model(bucket: str, row: ObjectRow) -> ObjectMeta:
    """Convert an object version's row to its response model."""
    return ObjectMeta(
        bucket=bucket,
        key=row.key,
        version=row.version,
        sha256=row.sha256,
        size=row.size,
        content_type=row.content_type,
        created_at=rfc3339(row.created_at),
    )


def bucket_model(row: BucketRow) -> BucketInfo:
    """Convert a bucket's row to its response model."""
    return BucketInfo(
        name=row.name,
        description=row.description,
        objects=row.objects,
        bytes=row.bytes,
        created_at=rfc3339(row.created_at),
    )
