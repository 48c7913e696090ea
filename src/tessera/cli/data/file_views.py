"""Views of blobs, buckets and objects."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any, Final

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Shown, Text


def blob(answer: models.Blob) -> Shown:
    """The bare hash, ready for a shell variable."""
    return Text(answer.sha256)


def content(answer: models.Content) -> Shown:
    """What was written."""
    which = f"bytes {answer.first} to {answer.first + answer.length - 1} of" if answer.partial else "all of"
    return Text(f"wrote {answer.length:,} bytes: {which} {answer.size:,}, verified against {answer.sha256}")


def bucket(answer: models.BucketInfo) -> Shown:
    """A table of one."""
    return buckets(models.Buckets([answer], next=None))


def buckets(answer: models.Buckets) -> Shown:
    """A line for each bucket."""
    rows = (
        (one.name, one.objects, f"{one.bytes:,}", text_layout.moment(one.created_at), one.description)
        for one in answer.buckets
    )
    return text_layout.table("bucket, objects, bytes, created, description", rows, none="No buckets.")


def version(answer: models.ObjectMeta) -> Shown:
    """A table of one."""
    return _versions([answer])


def objects(answer: models.Objects) -> Shown:
    """A line for each object."""
    return _versions(answer.objects)


def versions(answer: models.Versions) -> Shown:
    """A line for each version."""
    return _versions(answer.versions)


def _versions(metas: Iterable[models.ObjectMeta]) -> Shown:
    rows = (
        (
            one.key,
            one.version,
            f"{one.size:,}",
            one.content_type,
            text_layout.moment(one.created_at),
            one.sha256,
        )
        for one in metas
    )
    return text_layout.table("key, version, bytes, type, stored, sha256", rows, none="No such objects.")


VIEWS: Final[Mapping[type[Any], Callable[[Any], Shown]]] = {
    models.Blob: blob,
    models.Content: content,
    models.BucketInfo: bucket,
    models.Buckets: buckets,
    models.ObjectMeta: version,
    models.Objects: objects,
    models.Versions: versions,
}
