"""Record the transcript of one attempt, in the background."""

from __future__ import annotations

import threading
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import IO, Any, Final

from msgspec import structs

from tessera.core.credentials.redaction import Redactor
from tessera.core.limits import TRANSCRIPT_LABEL_CHARS_MAX
from tessera.core.text.safe_text import shortened
from tessera.queue.transcripts.models import EntryKind, NewTranscriptEntry
from tessera.repository.transcript.outbox import Append, Outbox
from tessera.repository.transcript.text_buffer import KEPT_CHARS, WINDOW_CHARS, FileReader, TextBuffer

INTERVAL_SECONDS: Final = 1.0
FLUSH_SECONDS: Final = 10.0  # how long an unavailable store may delay the end of a task


class Recorder:
    """Records a transcript: redacts secrets from entries and stores them about once a second.

    It is safe to use from several threads.

    Only `flush` and `close` wait for the store, and no method raises the store's errors.

    Attributes:
        redactor: Knows the attempt's secrets. Also use it for other text that goes to the store.
    """

    def __init__(self, append: Append | None, secrets: Iterable[str] = ()) -> None:
        """Create a recorder that redacts `secrets` and stores batches of entries by calling `append`.

        If `append` is None, nothing is recorded.
        """
        self.redactor = Redactor(secrets)
        self._outboxes = [] if append is None else [Outbox(append)]
        self._lock = threading.RLock()
        self._streams: dict[Stream, None] = {}  # the open ones, in order
        self._closed = threading.Event()
        self._is_abandoned = False
        self._writes = 0
        self._thread = threading.Thread(target=self._run, name="tessera-transcript", daemon=True)
        if append is not None:
            self._thread.start()

    @property
    def volume(self) -> int:
        """A number that changes whenever there is new output, even if that output is not stored."""
        with self._lock:
            return self._writes + sum(stream._reader.offset for stream in self._streams if stream._reader)

    def redact(self, text: str) -> str:
        """Return `text` with its secrets redacted."""
        return self.redactor.redact(text)

    def add(self, kind: EntryKind, text: str, label: str = "") -> None:
        """Add `text` to the transcript as an entry of the given `kind`.

        A long text is truncated in the middle.
        """
        with self.stream(kind, label) as stream:
            stream.write(text)

    def add_exit(self, code: int | None, label: str = "", text: str = "") -> None:
        """Record how a command or a tool call ended. `text` defaults to a phrase such as "exit code 1"."""
        if not text:
            text = f"killed by signal {-code}" if code and code < 0 else f"exit code {code}"
        text = self._label(text)
        code = code if code is not None and abs(code) <= 2**32 else None
        self._put(NewTranscriptEntry("exit", text, self._label(label), code))

    def stream(self, kind: EntryKind, label: str = "", file: IO[Any] | None = None) -> Stream:
        """Return a `Stream` for recording text that arrives in chunks. Close the stream when the text ends.

        If `file` is given, the stream records whatever is appended to that file.
        """
        stream = Stream(self, NewTranscriptEntry(kind, "", self._label(label)), file)
        with self._lock:
            self._streams[stream] = None
        return stream

    @contextmanager
    def copied_to(self, others: Iterable[Recorder]) -> Iterator[None]:
        """Context manager that also copies this recorder's new entries to the transcripts of `others`."""
        own = self._outboxes
        self._outboxes = own + [outbox for other in others for outbox in other._outboxes[:1]]
        try:
            yield
        finally:
            self._outboxes = own

    def flush(self) -> bool:
        """Store what has been recorded so far. Return False if the store is unavailable."""
        with self._lock:
            for stream in self._streams:
                stream._drain(is_final=False)
        return all(outbox.send() for outbox in self._outboxes[:1])

    def close(self, seconds: float = FLUSH_SECONDS) -> None:
        """Store the remaining entries, waiting at most `seconds`. Call this before the lease ends."""
        with self._lock:
            for stream in list(self._streams):
                stream.close()
        self._closed.set()
        if self._thread.is_alive():
            self._thread.join(seconds)
        self._is_abandoned = True

    def _run(self) -> None:
        while not self._closed.wait(INTERVAL_SECONDS):
            self.flush()
        while not (self._is_abandoned or self.flush()):
            threading.Event().wait(INTERVAL_SECONDS)

    def _label(self, label: str) -> str:
        return shortened(self.redact(label[:WINDOW_CHARS]), TRANSCRIPT_LABEL_CHARS_MAX)

    def _put(self, entry: NewTranscriptEntry) -> None:
        for outbox in self._outboxes:
            outbox.put(entry)


class Stream:
    """Records text that arrives in chunks, such as a command's output, as transcript entries."""

    def __init__(self, recorder: Recorder, template: NewTranscriptEntry, file: IO[Any] | None) -> None:
        self._recorder = recorder
        self._template = template
        self._buffer = TextBuffer(recorder.redactor)
        self._reader = None if file is None else FileReader(file.fileno())

    def __enter__(self) -> Stream:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def write(self, text: str, omitted_bytes: int = 0) -> None:
        """Append `text` to the stream.

        For truncated output, `omitted_bytes` is the size of the part that was cut just before `text`.
        """
        with self._recorder._lock:
            if omitted_bytes:
                self._buffer.skip(omitted_bytes)
            self._buffer.write(text)
            self._recorder._writes += 1

    def close(self) -> None:
        """Record any buffered text and end the stream."""
        with self._recorder._lock:
            if self in self._recorder._streams:
                del self._recorder._streams[self]
                self._drain(is_final=True)

    def _drain(self, *, is_final: bool) -> None:
        if not self._recorder._outboxes:
            return
        if self._reader is not None:
            with suppress(OSError):
                self._reader.read_into(self._buffer)
        for text, omitted in self._buffer.take(is_final=is_final):
            for start in range(0, len(text) or 1, KEPT_CHARS):  # each fits into an entry, in any script
                part = text[start : start + KEPT_CHARS]
                entry = structs.replace(self._template, text=part, omitted_bytes=0 if start else omitted)
                self._recorder._put(entry)
