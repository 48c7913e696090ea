"""Terminal output for blobs, buckets and objects."""

from __future__ import annotations

from collections.abc import Iterable

from tessera import models
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Renderable, Text, view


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
        (info.name, info.objects, f"{info.bytes:,}", text_layout.moment(info.created_at), info.description)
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
            text_layout.moment(meta.created_at),
            meta.sha256,
        )
        for meta in metas
    )
    return text_layout.table("key, version, bytes, type, stored, sha256-", rows, none="No objects found.")
