"""A cache of responses with an ETag. GitHub does not count `304 Not Modified` against the rate limit."""

from __future__ import annotations

import threading
from collections import OrderedDict
from dataclasses import dataclass
from typing import Final

BYTES_MAX: Final = 64 * 2**20
ENTRY_BYTES: Final = 1_000  # an estimate of the memory that an entry needs besides its body


@dataclass(frozen=True)
class Page:
    """A successful API response, with its ETag and pagination details."""

    body: bytes
    etag: str = ""
    next_query: str | None = None  # of the next page's URL
    total: int | None = None  # the number of items on all pages


class PageCache:
    """A thread-safe LRU cache of API responses, keyed by URL."""

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self._pages: OrderedDict[str, Page] = OrderedDict()
        self._bytes_free = bytes_max
        self._lock = threading.Lock()

    def get(self, url: str) -> Page | None:
        """Return the cached page for `url`, or None. The caller must revalidate it with its ETag."""
        with self._lock:
            if url in self._pages:
                self._pages.move_to_end(url)
            return self._pages.get(url)

    def put(self, url: str, page: Page | None) -> None:
        """Cache `page` for `url`. If `page` is None or has no ETag, only remove the old entry."""
        with self._lock:
            self._bytes_free += _size(self._pages.pop(url, None))
            if page and page.etag:
                self._pages[url] = page
                self._bytes_free -= _size(page)
            while self._bytes_free < 0:
                self._bytes_free += _size(self._pages.popitem(last=False)[1])


def _size(page: Page | None) -> int:
    return len(page.body) + ENTRY_BYTES if page else 0
