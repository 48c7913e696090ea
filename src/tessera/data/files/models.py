"""Request and response models for blobs, buckets and objects."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from tessera.core import limits, names
from tessera.core.models import After, Answer, Key, Limit, Listing, Model, Name, Prefix, Version

Sha256 = Annotated[str, Meta(pattern=names.SHA256_PATTERN)]
MediaType = Annotated[str, Meta(pattern=names.MEDIA_TYPE_PATTERN)]
OCTETS = names.OCTETS


class PutBlob(Model, frozen=True):
    """A request to store a blob. The content is sent separately.

    Set `for_object` if the blob is the content of a file in a bucket, as `tessera import` does. The blob may
    then be deleted once no file uses it.
    """

    for_object: bool = False
    """The bytes belong to an imported object, and retention may remove them with it."""


class BlobRef(Model, frozen=True):
    """A reference to a blob by its SHA-256 hash."""

    sha256: Sha256


class GetBlob(BlobRef, frozen=True):
    """A request to read a blob. `range` has the format of an HTTP `Range` header."""

    range: str | None = None


class Blob(Answer, frozen=True):
    """A stored blob's hash and its size in bytes."""

    sha256: str
    size: int


class Content(Answer, frozen=True):
    """Downloaded content, whole or in part, that has been verified against its hash.

    `pieces` holds `length` bytes starting at offset `first`, and `size` is the total size. `bucket`, `key`,
    `version` and `created_at` describe an object (a file in a bucket). They are null for a blob, which is
    identified only by its hash.
    """

    sha256: str
    size: int
    first: int
    length: int
    partial: bool
    """True if a byte range was requested."""
    content_type: str
    pieces: list[bytes]
    bucket: str | None = None
    key: str | None = None
    """The object's key, or null for a blob."""
    version: int | None = None
    created_at: str | None = None


class BucketConfig(Model, frozen=True):
    """A request to create or update a bucket. If `description` is omitted, it stays unchanged."""

    name: Name
    description: Annotated[str, Meta(max_length=limits.DESCRIPTION_BYTES_MAX)] | None = None


class BucketInfo(Answer, frozen=True):
    """A bucket, with its number of objects and the total size of their latest versions."""

    name: str
    description: str | None
    objects: int
    bytes: int
    created_at: str


class Buckets(Listing, frozen=True):
    """A page of buckets, sorted by name. `next` is the cursor for the next page, or null on the last page."""

    buckets: list[BucketInfo]
    next: str | None


class PutObject(Model, frozen=True):
    """A request to store a new version of an object. The content is sent separately.

    `expected_version` must be the object's current version. Omit it to create a new object.
    """

    bucket: Name
    key: Key
    expected_version: Version | None = None
    content_type: MediaType = OCTETS


class ObjectRef(Model, frozen=True):
    """A reference to a version of an object. `version` defaults to the latest."""

    bucket: Name
    key: Key
    version: Version | None = None


class GetObject(ObjectRef, frozen=True):
    """A request to read a version of an object. `range` has the format of an HTTP `Range` header."""

    range: str | None = None


class ListObjects(Model, frozen=True):
    """A request to list objects, sorted by key in byte order.

    `prefix` is matched literally, without wildcards. `after` is the last key of the previous page.
    """

    bucket: Name
    prefix: Prefix = ""
    limit: Limit = limits.PAGE_DEFAULT
    after: Prefix | None = None


class ObjectVersions(Model, frozen=True):
    """A request to list an object's versions, oldest first. `after` is the previous page's last version."""

    bucket: Name
    key: Key
    limit: Limit = limits.PAGE_DEFAULT
    after: After = 0


class ObjectMeta(Answer, frozen=True):
    """The metadata of one version of an object."""

    bucket: str
    key: str
    version: int
    sha256: str
    size: int
    content_type: str
    created_at: str


class Objects(Listing, frozen=True):
    """A page of objects (versioned files in a bucket), with the latest version of each.

    `next` is the cursor for the next page, or null.
    """

    objects: list[ObjectMeta]
    next: str | None


class Versions(Listing, frozen=True):
    """A page of an object's versions. `next` is the cursor for the next page, or null on the last page."""

    versions: list[ObjectMeta]
    next: int | None
