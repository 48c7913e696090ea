"""Buffer the transcript entries of an attempt until they are sent to the store."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from msgspec import structs

from tessera.core import limits
from tessera.core.errors import InvalidRequest, RateLimited, StaleLease, Unavailable
from tessera.core.loggers import logger
from tessera.core.text import text_sizes
from tessera.queue.transcripts.models import NewTranscriptEntry
from tessera.repository.transcript.text_buffer import size_of

BATCH_BYTES_MAX: Final = 256 << 10  # JSON escapes can make a request six times as large
Append = Callable[[int, list[dict[str, Any]]], object]
log = logger("tessera.worker")


class Outbox:
    """Sends transcript entries to the store in order, without duplicates.

    If too many unsent entries pile up, the first and the latest are kept and those in between are dropped.
    """

    def __init__(self, append: Append) -> None:
        """Create an outbox that stores each batch of entries by calling `append(first, entries)`.

        `first` is the sequence number of the batch's first entry, starting at 1.
        """
        self._append = append
        self._lock = threading.Lock()
        self._sending = threading.Lock()
        self._head: deque[NewTranscriptEntry] = deque()
        self._tail: deque[NewTranscriptEntry] = deque()
        self._total_bytes = self._tail_bytes = 0
        self._batch: list[NewTranscriptEntry] = []  # is repeated unchanged, since it may have been stored
        self._first = 1
        self._is_rejected = False

    def put(self, entry: NewTranscriptEntry) -> None:
        """Add an entry without waiting for the store."""
        with self._lock:
            self._total_bytes += _cost(entry)
            if self._total_bytes <= limits.TRANSCRIPT_HEAD_BYTES:
                self._head.append(entry)
                return
            self._tail.append(entry)
            self._tail_bytes += _cost(entry)
            while self._tail_bytes > limits.TRANSCRIPT_TAIL_BYTES:
                dropped = self._tail.popleft()
                self._tail_bytes -= _cost(dropped)
                omitted = dropped.omitted_bytes + size_of(dropped.text) + self._tail[0].omitted_bytes
                self._tail[0] = structs.replace(self._tail[0], omitted_bytes=omitted)

    def send(self) -> bool:
        """Send the buffered entries. Return False if the store is unavailable and some remain unsent."""
        with self._sending:
            while not self._is_rejected and (batch := self._batch or self._next_batch()):
                self._batch = batch
                try:
                    self._store([structs.asdict(entry) for entry in batch])
                except (Unavailable, RateLimited):
                    return False
                except Exception as error:  # the lease has ended, or the service is older than transcripts
                    if not isinstance(error, StaleLease):
                        log.info("the store does not accept a transcript: %s", error)
                    self._is_rejected = True
                self._first = self._first + len(batch)
                self._batch = []
        return True

    def _store(self, entries: list[dict[str, Any]]) -> None:
        try:
            self._append(self._first, entries)
        except InvalidRequest as error:
            if not error.detail.startswith("first_number"):
                raise
            self._first = 1  # a lease that is reclaimed after a pause has a new transcript
            self._append(self._first, entries)

    def _next_batch(self) -> list[NewTranscriptEntry]:
        with self._lock:
            waiting = self._head or self._tail
            count = text_sizes.fitting(map(_cost, waiting), BATCH_BYTES_MAX)
            batch = [waiting.popleft() for _ in range(min(count, limits.TRANSCRIPT_ENTRIES_PER_APPEND_MAX))]
            if waiting is self._tail:
                self._tail_bytes -= sum(map(_cost, batch))
            return batch


def _cost(entry: NewTranscriptEntry) -> int:
    return size_of(entry.text) + limits.TRANSCRIPT_ENTRY_OVERHEAD_BYTES
