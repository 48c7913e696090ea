"""A cache whose limit is in bytes."""

from __future__ import annotations

import threading
from collections import OrderedDict
from typing import Final, Generic, TypeVar

T = TypeVar("T")
ENTRY_BYTES: Final = 1_000  # an estimate of the memory that an entry needs besides its data


class SizedCache(Generic[T]):
    """A thread-safe LRU cache."""

    def __init__(self, bytes_max: int) -> None:
        self._entries: OrderedDict[object, tuple[T | None, int]] = OrderedDict()  # (value, size in bytes)
        self._bytes_free = self._bytes_max = bytes_max
        self._lock = threading.Lock()

    def get(self, key: object) -> T | None:
        """Return the value for `key`, or None."""
        with self._lock:
            if key in self._entries:
                self._entries.move_to_end(key)
            return self._entries.get(key, (None, 0))[0]

    def put(self, key: object, value: T | None, size: int = 0) -> None:
        """Cache a value with `size` bytes of data. If it is None or too large, only remove the old entry."""
        with self._lock:
            self._bytes_free += self._entries.pop(key, (None, 0))[1]
            if value is not None and (total := size + ENTRY_BYTES) <= self._bytes_max:
                self._entries[key] = value, total
                self._bytes_free -= total
            while self._bytes_free < 0:
                _, (_, freed) = self._entries.popitem(last=False)
                self._bytes_free += freed
