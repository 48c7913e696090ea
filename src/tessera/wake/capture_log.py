"""Write and replay the capture file: a JSON Lines log of the wake-up prompts that the service accepted.

`tessera wake replay` resends the prompts in such a file. Each idempotency key is derived from the original
prompt, so replaying a file twice creates no duplicates.
"""

from __future__ import annotations

import hashlib
import mmap
import os
import stat
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Final

import msgspec

from tessera.core.canonical_json import json_text
from tessera.core.documents import lenient
from tessera.core.text.text_decoding import strip_bom
from tessera.wake.client import Client
from tessera.wake.errors import MissingCapability, NoService, WakeError
from tessera.wake.protocol import DRY_RUN, parse
from tessera.wake.storage.rows import MessageRow
from tessera.wake.storage.store import Transaction

REPLAY_CLIENT = "tamq-replay"  # the `client_id` of resent prompts
PAGE = 200
_AS_DRY_RUN: Final = {"dry_run": True, "require": [DRY_RUN]}


class _CapturedLine(msgspec.Struct):
    """The `message_id` field of one line in the JSON Lines log of wake-up prompts."""

    message_id: str


class Capture:
    """The JSON Lines file that logs every accepted wake-up prompt, for `tessera wake replay`.

    The file may lag behind the database after a crash or a full disk, and catches up later.
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    def newest_first(self) -> Iterator[str]:
        """Yield the ids of the logged wake-up prompts, newest first, skipping unrecognized lines."""
        if not self.path.exists() or not self.path.stat().st_size:
            return
        with self.path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as text:
            end = len(text)
            while end > 0:
                start = text.rfind(b"\n", 0, end) + 1
                message_id = _message_id(text[start:end])
                if message_id is not None:
                    yield message_id
                end = start - 1

    def end_line(self) -> None:
        """Repair the end of the file by removing a truncated last line or adding a missing newline."""
        if not self.path.exists() or not self.path.stat().st_size:
            return
        with self.path.open("r+b") as file:
            with mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as text:
                start = text.rfind(b"\n") + 1
                rest = text[start:]
            if _message_id(rest) is not None:
                file.seek(0, os.SEEK_END)
                file.write(b"\n")
            elif rest:
                file.truncate(start)

    def append(self, rows: list[MessageRow]) -> None:
        """Append `rows` to the log of wake-up prompts. If writing fails, nothing is appended.

        The file is readable only by its owner.
        """
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW | os.O_CLOEXEC
        descriptor = os.open(self.path, flags, 0o600)
        try:
            os.fchmod(descriptor, 0o600)
            size = os.fstat(descriptor).st_size
            data = b"".join(msgspec.json.encode(_line(row)) + b"\n" for row in rows)
            try:
                while data:
                    data = data[os.write(descriptor, data) :]
            except OSError:
                os.ftruncate(descriptor, size)
                raise
        finally:
            os.close(descriptor)


def _message_id(line: bytes) -> str | None:
    """Return the `message_id` field of a JSON line, or None if the line is invalid or lacks it."""
    captured = lenient.decode(line, _CapturedLine)
    return captured.message_id if captured else None


def newest_known(tx: Transaction, message_ids: Iterable[str]) -> int:
    """Return the sequence number of the newest prompt in `message_ids` that is stored, or 0.

    `message_ids` must be ordered newest first.
    """
    rows = (tx.one("message", message_id=message_id) for message_id in message_ids)
    return next((row.seq for row in rows if row is not None), 0)


def missing(tx: Transaction, after: int) -> list[MessageRow]:
    """Return a page of the wake-up prompts numbered above `after`, to append to the capture file."""
    filters = ("target_repo", "endpoint_id", "client_id", "correlation_id", "updated_after", "states")
    return tx.all("history_up", after=after, before=2**62, limit=PAGE, **dict.fromkeys(filters))


def _line(row: MessageRow) -> dict[str, Any]:
    return {
        "v": 1,
        "message_id": row.message_id,
        "client_id": row.client_id,
        "idempotency_key": row.idempotency_key,
        "correlation_id": row.correlation_id,
        "sender_repo": row.sender_repo,
        "target_repo": row.target_repo,
        "provenance": row.provenance,
        "metadata": msgspec.Raw(row.metadata.encode()),
        "body": row.body,
        "created_at": row.created_at,
    }


@dataclass(frozen=True, slots=True)
class Replayed:
    """The result of resending one wake-up prompt. `line` is its line number in the replayed file."""

    line: int
    outcome: str  # sent, deduplicated, would_send or refused
    detail: str


def lines_until_now(file: IO[bytes]) -> Iterator[bytes]:
    """Yield the lines that a file contains now, ignoring any appended later.

    This matters when replaying the wake service's own prompt log. Each resent prompt is appended to that log,
    so reading on would resend it again.
    """
    status = os.fstat(file.fileno())
    remaining = status.st_size if stat.S_ISREG(status.st_mode) else None
    for line in file:
        yield line
        if remaining is not None:
            remaining -= len(line)
            if remaining <= 0:
                return


def replay(client: Client, lines: Iterable[bytes], *, dry_run: bool = False) -> Iterator[Replayed]:
    """Resend the wake-up prompt on each of `lines`, and yield the results.

    `lines` come from the service's JSON Lines log of prompts. With `dry_run`, nothing is sent. The replay
    continues after a rejected line, but stops if the service is unreachable.
    """
    originals: dict[str, str] = {}
    would_send: set[str] = set()
    for number, raw_line in enumerate(lines, 1):
        line = strip_bom(raw_line) if number == 1 else raw_line
        if not line.strip():
            continue
        try:
            fields = _replay_of(parse(line.rstrip(b"\r\n")), originals)
            response = client.call("send", **fields, **(_AS_DRY_RUN if dry_run else {}))
        except (NoService, MissingCapability):
            raise
        except (KeyError, TypeError) as error:
            yield Replayed(number, "refused", f"not a captured wake: {error}")
        except WakeError as error:
            yield Replayed(number, "refused", f"{error.code}: {error.detail}")
        else:
            key = fields["idempotency_key"]
            if response["deduplicated"] or key in would_send:
                yield Replayed(number, "deduplicated", str(response["message_id"] or key))
            elif dry_run:
                would_send.add(key)
                yield Replayed(number, "would_send", key)
            else:
                yield Replayed(number, "sent", str(response["message_id"]))


def _replay_of(line: dict[str, Any], originals: dict[str, str]) -> dict[str, Any]:
    """Build the `send` request that resends a wake-up prompt from one line of the prompt log.

    The idempotency key is the logged prompt's id, or a digest of its content if the line has no id. If the
    line is itself a resend, the original prompt's id is used, so that no duplicate is created.

    Pass the same `originals` dict for every line. This function uses it to map resends to their originals.

    Raises `KeyError` or `TypeError` if the line does not describe a prompt.
    """
    content = {name: line[name] for name in ("sender_repo", "target_repo", "body")}
    content["metadata"] = line.get("metadata") or {}
    optional = {name: line[name] for name in ("correlation_id", "provenance") if line.get(name) is not None}
    key = message_id = line.get("message_id")
    if line.get("client_id") == REPLAY_CLIENT and isinstance(line.get("idempotency_key"), str):
        key = originals.get(line["idempotency_key"], line["idempotency_key"])
        originals[str(message_id)] = key
    if not isinstance(key, str) or not key:
        key = f"sha256:{hashlib.sha256(json_text(content).encode()).hexdigest()}"
    return {**content, **optional, "client_id": REPLAY_CLIENT, "idempotency_key": key}
