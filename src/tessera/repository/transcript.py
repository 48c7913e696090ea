"""Record what agents, setup commands, hooks and checks do, without secrets, in a task's transcript.

`attempt` starts a `Recorder`, which redacts secrets and passes entries to an `Outbox` for sending. `current`
finds it in a context variable, so asyncio tasks and `asyncio.to_thread` calls inherit it.

A secret is recognized only when it is whole. An incomplete line is therefore held back until the rest
arrives. Truncation can also split a secret, so the edges of the omitted text are searched too.
"""

from __future__ import annotations

import json
import os
import shlex
import threading
from codecs import getincrementaldecoder
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import IO, TYPE_CHECKING, Any, Final, NamedTuple
from weakref import WeakKeyDictionary

from msgspec import structs

from tessera.core import limits
from tessera.core.errors import InvalidRequest, RateLimited, StaleLease, Unavailable
from tessera.core.limits import TRANSCRIPT_LABEL_CHARS_MAX
from tessera.core.loggers import logger
from tessera.core.redaction import Redactor, excerpt, unfinished_key
from tessera.core.text import text_sizes
from tessera.core.text.safe_text import shortened, strip_escapes
from tessera.queue.transcripts.models import EntryKind, NewTranscriptEntry

if TYPE_CHECKING:
    from tessera.worker import Context

BATCH_BYTES_MAX: Final = 256 << 10  # JSON escapes can make a request six times as large
Append = Callable[[int, list[dict[str, Any]]], object]
log = logger("tessera.worker")
INTERVAL_SECONDS: Final = 1.0
FLUSH_SECONDS: Final = 10.0  # how long an unavailable store may delay the end of a task
KEPT_CHARS: Final = 16_000  # at each end of a long text
MARGIN_CHARS: Final = 8_000  # more than the longest secret
WINDOW_CHARS: Final = KEPT_CHARS + MARGIN_CHARS


_current: Final[ContextVar[Recorder | None]] = ContextVar("recorder", default=None)
_by_attempt: Final[WeakKeyDictionary[Context, Recorder]] = WeakKeyDictionary()


def current() -> Recorder:
    """Return the current attempt's transcript recorder, or a no-op recorder outside an attempt."""
    return _current.get() or Recorder(None)


def of(context: Context) -> Recorder:
    """Return the transcript recorder of the attempt that `context` belongs to.

    Use this instead of `current` in threads that did not inherit the attempt's context variables.
    """
    return _by_attempt.get(context) or Recorder(None)


@contextmanager
def attempt(context: Context, secrets: Iterable[str]) -> Iterator[Recorder]:
    """Context manager that records the transcript of a task attempt.

    On exit, it waits until the remaining entries are saved. Async code should first call
    `recording.finish(context)` in a thread, so that this wait does not stall the event loop.
    """
    recorder = _by_attempt[context] = Recorder(context.append_transcript, secrets)
    token = _current.set(recorder)
    try:
        yield recorder
    finally:
        _current.reset(token)
        finish(context)


@contextmanager
def without_task(secrets: Iterable[str]) -> Iterator[None]:
    """Context manager that records nothing, but redacts `secrets` from the output of commands."""
    token = _current.set(Recorder(None, secrets))
    try:
        yield
    finally:
        _current.reset(token)


def finish(context: Context) -> None:
    """Store the rest of an attempt's transcript, and stop recording."""
    recorder = _by_attempt.pop(context, None)
    if recorder is not None:
        from tessera.worker.attempt import SHUTDOWN_SECONDS

        recorder.close(0 if context.lost else SHUTDOWN_SECONDS if context.stopping else FLUSH_SECONDS)


@contextmanager
def shared_by(contexts: Sequence[Context]) -> Iterator[None]:
    """Context manager that records the same entries in the transcripts of several tasks.

    Inside the `with` block, `current()` writes to the transcript of each task in `contexts`, and to no
    others.
    """
    first, *others = map(of, contexts)
    token = _current.set(first)
    try:
        with first.copied_to(others):
            yield
    finally:
        _current.reset(token)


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
        self._reader = None if file is None else _FileReader(file.fileno())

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
        self._batch: list[NewTranscriptEntry] = []  # resent unchanged, because it may have been stored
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


def command_in(arguments: Any) -> str | None:
    """Return the shell command in a tool's arguments, if there is one."""
    match arguments:
        case {"command": str(command)} | {"cmd": str(command)}:
            return command
        case {"command": [*words]}:
            return shlex.join(map(str, words))
    return None


def describe_tool_call(name: str, arguments: Any) -> str:
    """Format a tool call as text: the tool's name, then a `key: value` line for each argument.

    A multi-line value, such as a file's content, starts on its own line.
    """
    if not isinstance(arguments, Mapping):
        return f"{name}\n{text_of(arguments)}".rstrip()
    lines = [name]
    for key, value in arguments.items():
        text = text_of(value).rstrip("\n")
        lines.append(f"{key}:\n{text}" if "\n" in text else f"{key}: {text}")
    return "\n".join(lines)


def text_of(value: Any) -> str:
    """Convert a tool call's argument or result to text.

    Content blocks are reduced to their text, or to a placeholder such as `[image]`. Other structured values
    become JSON.
    """
    match value:
        case None:
            return ""
        case str():
            return value
        case {"text": str(text), "type": str()}:
            return text
        case {"type": "image" | "audio" | "input_image" as kind}:
            return f"[{kind}]"
        case [{"type": str()}, *_]:
            return "\n".join(map(text_of, value))
        case {"content": [{"type": str()}, *_] as blocks} | {"result": {"content": [*_] as blocks}}:
            return text_of(blocks)
    return json.dumps(value, ensure_ascii=False, default=str)


class Piece(NamedTuple):
    """Redacted text, and the number of bytes that were omitted before it."""

    text: str
    omitted_bytes: int = 0


class TextBuffer:
    """Collects chunks of text and redacts their secrets, even a secret that is split between chunks.

    If too much is written between calls of `take`, the middle is dropped.
    """

    def __init__(self, redactor: Redactor) -> None:
        self._redactor = redactor
        self._taken = ""  # the end of the earlier text, in which a secret may have begun
        self._head: str | None = None  # the text before the gap, if there is one
        self._gap_bytes = 0
        self._text = ""

    def write(self, text: str) -> None:
        """Append `text` to the buffer."""
        self._text += text
        if len(self._text) > 2 * WINDOW_CHARS:
            tail = self._text[-WINDOW_CHARS:]
            self._text = self._text[:-WINDOW_CHARS]
            self.skip(0)
            self._text = tail

    def skip(self, size: int) -> None:
        """Record that `size` bytes were omitted before the next `write`."""
        if self._head is None:
            self._head = self._text[:WINDOW_CHARS]
            self._text = self._text[WINDOW_CHARS:]
        self._gap_bytes += size + size_of(self._text)
        self._text = ""

    def take(self, *, is_final: bool) -> list[Piece]:
        """Remove and return the buffered text, with secrets redacted.

        An incomplete last line stays in the buffer, because it may hold the start of a secret. If `is_final`
        is True, everything is returned.
        """
        pieces = []
        omitted = 0
        text = self._taken + _plain(self._text)
        start = len(self._taken)
        if self._head is not None:
            head = _plain(self._head)
            text = text[start:]
            # Omit the third of each side that borders on the gap, where a secret may have been cut in two.
            # Prefer to cut at a line break.
            end = head.rfind("\n", len(head) // 2, len(head) * 2 // 3) + 1 or len(head) * 2 // 3
            pieces.append(Piece(self._redacted(self._taken + head, start, start + end)))
            start = text.find("\n", len(text) // 3, len(text) // 2) + 1 or len(text) // 3
            omitted = size_of(head[end:]) + self._gap_bytes + size_of(text[:start])
        end = len(text)
        if not is_final:
            end = max(text.rfind("\n", 0, unfinished_key(text)) + 1, end - MARGIN_CHARS, start)
        pieces.append(Piece(self._redacted(text, start, end), omitted))
        self._taken = text[max(0, end - MARGIN_CHARS) : end]
        self._text = _unread(self._text, text, end)
        self._head = None
        self._gap_bytes = 0
        return [piece for piece in pieces if piece.text or piece.omitted_bytes]

    def _redacted(self, text: str, start: int, end: int) -> str:
        spans = self._redactor.spans(text) if start < end else []
        # Skip the rest of a secret that began before `start`. It has already been marked or omitted.
        start = next((last for first, last in spans if first < start < last), start)
        return excerpt(text, spans, start, end) if start < end else ""


class _FileReader:
    """Reads the text that other processes append to an open file, without moving its shared offset."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self.offset = 0
        self._decoder = getincrementaldecoder("utf-8")(errors="replace")

    def read_into(self, buffer: TextBuffer) -> None:
        """Write the file's new text into `buffer`. If there is a lot of new text, skip its middle."""
        size = os.fstat(self._descriptor).st_size
        self.offset = min(self.offset, size)  # `> /dev/stdout` truncates the file
        if size - self.offset > 2 * WINDOW_CHARS:
            self._read(buffer, WINDOW_CHARS)
            buffer.skip(size - WINDOW_CHARS - self.offset)
            self.offset = size - WINDOW_CHARS
        self._read(buffer, size - self.offset)

    def _read(self, buffer: TextBuffer, size: int) -> None:
        data = os.pread(self._descriptor, size, self.offset)
        self.offset += len(data)
        buffer.write(self._decoder.decode(data))


def size_of(text: str) -> int:
    """Return the size of `text` in bytes, when encoded as UTF-8."""
    return len(text) if text.isascii() else len(text.encode(errors="replace"))


def _plain(text: str) -> str:
    """Remove terminal escape sequences, NUL characters and invalid Unicode from `text`.

    An escape sequence in the middle of a secret would defeat redaction. NUL characters and invalid Unicode
    cannot be stored.
    """
    return strip_escapes(text).replace("\0", "").encode(errors="replace").decode()


def _unread(raw: str, plain: str, start: int) -> str:
    """Return the text to keep in the buffer after the first `start` characters of `plain` are read.

    `plain` is `raw` without terminal escape sequences. If `raw` ends in the middle of an escape sequence,
    that fragment is kept too, so that the next write can complete it.
    """
    _, escape, rest = raw[-100:].rpartition("\x1b")
    is_incomplete = escape and not strip_escapes(f"{escape}{rest}m").endswith("m")
    return plain[start:].removesuffix(escape) + escape + rest if is_incomplete else plain[start:]
