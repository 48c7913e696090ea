"""Store the files that come with a task, and read them back.

A file is sent in parts to one of the task's mailboxes. It thus belongs to the task: a retry or a follow-up
inherits it, an export has it, and retention and erasure remove it.

Why: docs/decisions/evidence.md#attachments
"""

from __future__ import annotations

import hashlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from tessera.changes.assignments import Attachment
from tessera.core.limits import MESSAGES_PER_PAGE_MAX
from tessera.core.names import ATTACHMENTS_MAILBOX

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.queue.waits.models import TaskMessages

PART_BYTES: Final = 84 << 10  # in base64, this fits in a message beside the longest path


class File(NamedTuple):
    """An attachment with its content."""

    attachment: Attachment
    content: bytes


class _Part(msgspec.Struct, frozen=True):
    of: Attachment
    offset: int
    content: bytes


def file_with(path: str, content: bytes, *, is_executable: bool = False) -> File:
    """Return the file that its sender knows as `path`."""
    return File(Attachment(path, hashlib.sha256(content).hexdigest(), len(content), is_executable), content)


def send(store: Tessera, task_id: str, files: Iterable[File]) -> None:
    """Give files to an unfinished task. Sending the same files again only completes an interrupted call."""
    stored = {file.attachment for file in latest(received_by(store, task_id))}
    for attachment, content in files:
        if attachment in stored:
            continue
        for offset in range(0, len(content) or 1, PART_BYTES):
            part = _Part(attachment, offset, content[offset : offset + PART_BYTES])
            store.send_message(task_id, msgspec.to_builtins(part), mailbox=ATTACHMENTS_MAILBOX)


def latest(files: Iterable[File]) -> list[File]:
    """Return the last of the files with each path."""
    return list({file.attachment.path: file for file in files}.values())


def received_by(store: Tessera, task_id: str) -> list[File]:
    """Return the complete files of a task, in the order in which they were sent."""
    parts: defaultdict[Attachment, dict[int, bytes]] = defaultdict(dict)
    files = []
    for part in _parts(store, task_id):
        received = parts[part.of]
        received[part.offset] = part.content
        if part.offset + len(part.content) < part.of.size:
            continue
        content = b"".join(received[offset] for offset in sorted(received))
        if hashlib.sha256(content).hexdigest() == part.of.digest:
            files.append(File(part.of, content))
    return files


def without_files(page: TaskMessages) -> TaskMessages | None:
    """Return a page of messages for people to read, or None if it has only the parts of files."""
    others = [message for message in page.messages if message.mailbox != ATTACHMENTS_MAILBOX]
    return msgspec.structs.replace(page, messages=others) if others else None


def _parts(store: Tessera, task_id: str) -> Iterator[_Part]:
    after = 0
    while True:
        page = store.task_messages(task_id, after=after, limit=MESSAGES_PER_PAGE_MAX)
        for message in page.messages:
            after = message.number
            if message.mailbox != ATTACHMENTS_MAILBOX:
                continue
            try:
                yield msgspec.json.decode(msgspec.json.encode(message.value), type=_Part)
            except msgspec.ValidationError:  # anyone who may write to the task can send a message
                continue
        if not page.messages or after >= page.last:
            return
