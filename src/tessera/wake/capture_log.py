"""The record of every admitted wake, one line each, from which wakes can be sent again."""

from __future__ import annotations

import hashlib
import mmap
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import msgspec

from tessera.core.canonical_json import json_text
from tessera.wake.rows import MessageRow
from tessera.wake.store import Transaction

REPLAY_CLIENT = "tamq-replay"
PAGE = 200


class _Known(msgspec.Struct):
    """What every line of ours has."""

    message_id: str


class Capture:
    """The file. It follows the store: what a death or a full disk has kept out of it is written later."""

    def __init__(self, path: Path) -> None:
        self.path = path

    def newest_first(self) -> Iterator[str]:
        """The message ids of its lines, from the end. A line that is not ours is passed over."""
        if not self.path.exists() or not self.path.stat().st_size:
            return
        with self.path.open("rb") as file, mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ) as text:
            end = len(text)
            while end > 0:
                start = text.rfind(b"\n", 0, end) + 1
                if (message_id := _message_id(text[start:end])) is not None:
                    yield message_id
                end = start - 1

    def end_line(self) -> None:
        """Make sure that the next line begins a line: a last one that a death has cut off is cut away, one
        that lacks only its end gets it.
        """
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
        """Add the lines of these messages, all or none. The file is its owner's alone."""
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
    """The id of a line of ours, None for any other."""
    try:
        return msgspec.json.decode(line, type=_Known).message_id
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        return None


def newest_known(tx: Transaction, message_ids: Iterable[str]) -> int:
    """The number of the first of these messages that the store has; 0 if it has none of them."""
    rows = (tx.one("message", message_id=message_id) for message_id in message_ids)
    return next((row.seq for row in rows if row is not None), 0)


def missing(tx: Transaction, after: int) -> list[MessageRow]:
    """A page of what the store has admitted after this number."""
    return tx.all(
        "history_up",
        after=after,
        before=2**62,
        limit=PAGE,
        target_repo=None,
        endpoint_id=None,
        client_id=None,
        correlation_id=None,
        updated_after=None,
        states=None,
    )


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


def replay_of(line: dict[str, Any], originals: dict[str, str]) -> dict[str, Any]:
    """The send that repeats a captured line. Its key is the original message's id, or a digest of what it
    says. Raises KeyError or TypeError when the line is no captured send.

    A line that a replay has made repeats what that replay repeated, so it gets the same key. `originals`
    keeps the keys of such lines by message id, for a replay of a replay names the id of the one before.
    """
    content = {name: line[name] for name in ("sender_repo", "target_repo", "body")}
    content["metadata"] = line.get("metadata") or {}
    about = {name: line[name] for name in ("correlation_id", "provenance") if line.get(name) is not None}
    key = message_id = line.get("message_id")
    if line.get("client_id") == REPLAY_CLIENT and isinstance(line.get("idempotency_key"), str):
        key = originals.get(line["idempotency_key"], line["idempotency_key"])
        originals[str(message_id)] = key
    if not isinstance(key, str) or not key:
        key = f"sha256:{hashlib.sha256(json_text(content).encode()).hexdigest()}"
    return {**content, **about, "client_id": REPLAY_CLIENT, "idempotency_key": key}
