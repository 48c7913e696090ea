"""Operations on buckets and their versioned objects.

`uploads.py` stores a new version's content in chunks. This module then publishes the version, and updates the
bucket's object count and size in the same transaction.
"""

from __future__ import annotations

from msgspec import Struct
from msgspec.structs import asdict, replace

from tessera.access.grants import Caller, require_store_scope
from tessera.core import paging
from tessera.core.errors import NotFound
from tessera.core.limits import DESCRIPTION_BYTES_MAX
from tessera.core.models import ListNames
from tessera.core.paging import page_of
from tessera.core.runtime import Runtime
from tessera.core.text.text_sizes import check_text_size
from tessera.core.timestamps import rfc3339
from tessera.data.files import blobs
from tessera.data.files.models import (
    BucketConfig,
    BucketInfo,
    Buckets,
    Content,
    GetObject,
    ListObjects,
    ObjectMeta,
    ObjectRef,
    Objects,
    ObjectVersions,
    PutObject,
    Versions,
)
from tessera.data.files.rows import BucketRow, ObjectRow
from tessera.data.recall import index
from tessera.data.records import versions
from tessera.storage.port import Transaction


class StagedVersion(Struct, frozen=True):
    """A request to save uploaded content as a new version of an object."""

    object: PutObject
    staged: blobs.Staged


def define_bucket(tx: Transaction, runtime: Runtime, caller: Caller, request: BucketConfig) -> BucketInfo:
    """Create a bucket, or update the description of an existing one."""
    require_store_scope(caller)
    check_text_size(request.description, "description", DESCRIPTION_BYTES_MAX)
    bucket: BucketRow | None = tx.one("bucket_named", name=request.name)
    runtime.crash_point("define_bucket.read")
    if bucket is not None and request.description in (None, bucket.description):
        return _bucket_model(bucket)

    if bucket is None:
        tx.write("add_bucket", name=request.name, description=request.description, now=tx.now)
        bucket = BucketRow(0, request.name, request.description, objects=0, bytes=0, created_at=tx.now)
    else:
        tx.write("describe_bucket", bucket=bucket.bucket, description=request.description)
        bucket = replace(bucket, description=request.description)
    caller.record(tx, "bucket_defined", bucket=request.name)
    runtime.crash_point("define_bucket.written")
    return _bucket_model(bucket)


def buckets(tx: Transaction, runtime: Runtime, caller: Caller, request: ListNames) -> Buckets:
    """List buckets sorted by name, with object counts and sizes. Only the latest versions count."""
    require_store_scope(caller)
    rows = tx.all("buckets_page", after=request.after or "", limit=request.limit + 1)
    page, after = page_of(rows, request.limit, "name")
    return Buckets(buckets=[_bucket_model(row) for row in page], next=after)


def check_put(tx: Transaction, runtime: Runtime, caller: Caller, request: PutObject) -> None:
    """Check that the bucket exists and the expected version matches, before any content is uploaded."""
    require_store_scope(caller)
    check_version(tx, require_bucket(tx, request.bucket), request.key, request.expected_version)


def publish_object(tx: Transaction, runtime: Runtime, caller: Caller, request: StagedVersion) -> ObjectMeta:
    """Atomically save uploaded content as a new version of an object.

    Raises `VersionConflict` if the object's current version is not the request's `expected_version`.
    """
    require_store_scope(caller)
    put = request.object
    staged = request.staged
    bucket = require_bucket(tx, put.bucket)
    head, number = check_version(tx, bucket, put.key, put.expected_version)
    publication = blobs.prepare(tx, staged)
    # The start and the end of the content, for the search index.
    ends = index.ends_of_publication(tx, publication)
    version = ObjectRow(
        key=put.key,
        version=number,
        sha256=staged.sha256,
        size=staged.size,
        content_type=put.content_type,
        created_at=tx.now,
    )
    runtime.crash_point("publish_object.read")

    blobs.publish(tx, caller, publication, stands_alone=False)
    _add_version(tx, bucket.bucket, head, version)
    index.index_object(tx, bucket.name, version, ends)
    caller.record(
        tx, "object_stored", bucket=bucket.name, key=put.key, version=version.version, sha256=staged.sha256
    )
    runtime.crash_point("publish_object.written")
    return _object_model(bucket.name, version)


def object_meta(tx: Transaction, runtime: Runtime, caller: Caller, request: ObjectRef) -> ObjectMeta:
    """Return the metadata of an object's latest version, or of the given version."""
    require_store_scope(caller)
    bucket = require_bucket(tx, request.bucket)
    return _object_model(bucket.name, require_version(tx, bucket, request.key, request.version))


def get_object(tx: Transaction, runtime: Runtime, caller: Caller, request: GetObject) -> Content:
    """Return an object's content, or a byte range of it. Reads the latest version unless one is given.

    The whole content is verified against its hash first.
    """
    require_store_scope(caller)
    bucket = require_bucket(tx, request.bucket)
    row = require_version(tx, bucket, request.key, request.version)
    return replace(
        blobs.content(tx, row.sha256, request.range),
        content_type=row.content_type,
        bucket=bucket.name,
        key=row.key,
        version=row.version,
        created_at=rfc3339(row.created_at),
    )


def list_objects(tx: Transaction, runtime: Runtime, caller: Caller, request: ListObjects) -> Objects:
    """List the latest version of each object in a bucket, sorted by key. A key prefix can filter the list."""
    require_store_scope(caller)
    bucket = require_bucket(tx, request.bucket)
    rows: list[ObjectRow] = tx.all(
        "objects_page",
        bucket=bucket.bucket,
        limit=request.limit + 1,
        **paging.prefix_page(request.prefix, request.after),
    )
    page, after = page_of(rows, request.limit, "key")
    return Objects(objects=[_object_model(bucket.name, row) for row in page], next=after)


def object_history(tx: Transaction, runtime: Runtime, caller: Caller, request: ObjectVersions) -> Versions:
    """List an object's versions, oldest first."""
    require_store_scope(caller)
    bucket = require_bucket(tx, request.bucket)
    require_version(tx, bucket, request.key, version=None)
    rows: list[ObjectRow] = tx.all(
        "object_versions", bucket=bucket.bucket, key=request.key, after=request.after, limit=request.limit + 1
    )
    page, after = page_of(rows, request.limit, "version")
    return Versions(versions=[_object_model(bucket.name, row) for row in page], next=after)


def _add_version(tx: Transaction, bucket: int, head: ObjectRow | None, version: ObjectRow) -> None:
    """Insert an object version, mark it as the latest, and update the bucket's object count and size.

    `head` is the previous latest version, or None for a new object.
    """
    tx.write("add_object", bucket=bucket, now=version.created_at, **asdict(version))
    if head is None:
        tx.write("add_object_head", bucket=bucket, key=version.key, version=version.version)
        tx.write("change_bucket", bucket=bucket, objects=1, bytes=version.size)
    else:
        tx.write("move_object_head", bucket=bucket, key=version.key, version=version.version)
        tx.write("change_bucket", bucket=bucket, objects=0, bytes=version.size - head.size)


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
        return head, versions.next_version(head.version, expected, "object")
    name = bucket.name, key
    erased = versions.read_erased(tx, "object", [name]).get(name, 0)
    return None, versions.next_version(None, expected, "object", erased)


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


def _object_model(bucket: str, row: ObjectRow) -> ObjectMeta:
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


def _bucket_model(row: BucketRow) -> BucketInfo:
    """Convert a bucket's row to its response model."""
    return BucketInfo(
        name=row.name,
        description=row.description,
        objects=row.objects,
        bytes=row.bytes,
        created_at=rfc3339(row.created_at),
    )
