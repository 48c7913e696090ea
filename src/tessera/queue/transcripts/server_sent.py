"""A stream as server-sent events, in the same way for the service and for an application's own routes."""

from __future__ import annotations

from typing import Final

from tessera.queue.transcripts.models import StreamPage
from tessera.queue.transcripts.stream_format import END_PREFIX

HEADERS: Final = {
    "content-type": "text/event-stream",
    "cache-control": "no-store",
    "x-accel-buffering": "no",  # or else nginx holds events back until its buffer is full
    "x-content-type-options": "nosniff",
}
KEEPALIVE: Final = b": still here\n\n"


def encode_page(page: StreamPage) -> bytes:
    """Encode a page's events, or the `end` event if the stream has ended."""
    if not page.ended:
        return b"".join(event.server_sent() for event in page.events)
    return f'event: end\ndata: {{"state":"{page.ended}"}}\nid: {END_PREFIX}{page.cursor}\n\n'.encode()


def is_exhausted(after: str | None, first: StreamPage) -> bool:
    """Return True if the client has received the `end` event. Only status 204 stops its reconnections."""
    return first.ended is not None and after == END_PREFIX + first.cursor
