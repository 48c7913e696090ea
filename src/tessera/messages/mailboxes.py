"""An agent's inbox and archive: two directories with one file per received message.

Messages arrive atomically, never change, and are moved only by their owner.
"""

from __future__ import annotations

from contextlib import ExitStack
from itertools import islice

from tessera.core.errors import NotFound
from tessera.messages import message_text, naming
from tessera.messages.address_book import ARCHIVE, INBOX, RESOURCES
from tessera.messages.directories import Directory
from tessera.messages.errors import LedgerDamaged, MessageCollision


class Boxes:
    """An agent's open inbox and archive. A missing directory is treated as empty."""

    def __init__(self, inbox: Directory | None, archive: Directory | None, stack: ExitStack) -> None:
        self.inbox = inbox
        self.archive = archive
        self._stack = stack

    @classmethod
    def open(cls, home: Directory) -> Boxes:
        """Open the mailboxes in an agent's directory. Raises `OSError`."""
        with ExitStack() as stack:
            resources = home.sub_or_none(RESOURCES)
            if resources is None:
                return cls(None, None, stack.pop_all())
            with resources:
                boxes = [resources.sub_or_none(name) for name in (INBOX, ARCHIVE)]
                for box in boxes:
                    if box is not None:
                        stack.enter_context(box)
            return cls(boxes[0], boxes[1], stack.pop_all())

    @classmethod
    def make(cls, home: Directory, *, sync: bool = False) -> Boxes:
        """Open the mailboxes in an agent's directory, creating them if missing. Raises `OSError`."""
        with home.make_sub(RESOURCES, sync=sync) as resources, ExitStack() as stack:
            inbox, archive = (
                stack.enter_context(resources.make_sub(name, sync=sync)) for name in (INBOX, ARCHIVE)
            )
            return cls(inbox, archive, stack.pop_all())

    def __enter__(self) -> Boxes:
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    def has(self, filename: str) -> bool:
        """Return True if the inbox or archive contains this message."""
        return any(box is not None and box.has(filename) for box in (self.inbox, self.archive))

    def deliver(self, filename: str, content: bytes) -> None:
        """Durably write a message to the inbox, unless an identical message is there or in the archive.

        Raises `MessageCollision` if a different message has the same filename. May raise `OSError`.
        """
        assert self.inbox is not None
        if self._is_archived(filename, content):
            return
        try:
            self.inbox.create(filename, content)
        except FileExistsError:
            if self.inbox.read(filename) != content:
                raise MessageCollision(
                    "cannot deliver the message: the recipient's inbox already has a different message "
                    f"named {filename}"
                ) from None
            self.inbox.sync_file(filename)
        if self._is_archived(filename, content):  # The recipient archived it in the meantime.
            self.inbox.remove(filename)

    def _is_archived(self, filename: str, content: bytes) -> bool:
        archived = None if self.archive is None else self.archive.read_or_none(filename)
        if archived is not None and archived != content:
            raise MessageCollision(
                f"cannot deliver {filename}: the recipient's archive has a different message with that name"
            )
        return archived is not None

    def move_to_archive(self, filename: str) -> None:
        """Durably move a message from the inbox to the archive. Idempotent.

        Raises `MessageCollision` if the archive has a different message under the same filename. May also
        raise `NotFound` or `OSError`.
        """
        content = None if self.inbox is None else self.inbox.read_or_none(filename)
        archived = None if self.archive is None else self.archive.read_or_none(filename)
        if content is None and archived is None:
            raise NotFound(f"no message {filename!r} in the inbox")
        if content is None:
            return
        assert self.inbox is not None
        assert self.archive is not None
        try:
            self.inbox.link_to(filename, self.archive)
        except FileNotFoundError:  # Another process archived it first.
            return
        except FileExistsError:
            if self.archive.read(filename) != content:
                raise MessageCollision(
                    f"cannot archive {filename}: the archive already has a different message with that name"
                ) from None
            self.archive.sync_file(filename)
        self.inbox.remove(filename)

    def listed(self, *, archive: bool = False) -> list[str]:
        """Return the filenames in the inbox or archive, oldest first. No message is read.

        The inbox listing omits archived messages, even if restoring a backup has put a copy back in the
        inbox. Raises `LedgerDamaged` if a filename is not valid UTF-8, and may raise `OSError`.
        """
        box = self.archive if archive else self.inbox
        names = set() if box is None else set(filter(naming.is_filename, box.scan()))
        if not archive and self.archive is not None:
            # Scan the archive only as long as that is cheaper than looking up each name in it.
            archived = list(islice(self.archive.scan(), len(names)))
            scanned_whole_archive = len(archived) < len(names)
            names -= set(archived if scanned_whole_archive else filter(self.archive.has, names))
        return sorted(names)

    def message(self, filename: str, *, archive: bool = False) -> bytes | None:
        """Return a message's bytes from the inbox or archive, or None.

        Raises `LedgerDamaged` or `OSError`.
        """
        box = self.archive if archive else self.inbox
        return None if box is None else box.read_or_none(filename)


def parsed(content: bytes, where: str) -> message_text.Parsed:
    """Decode and parse a message. Raises `LedgerDamaged` if it is not valid UTF-8."""
    try:
        text = content.decode("utf-8")
    except UnicodeDecodeError as error:
        raise LedgerDamaged(f"{where} is not UTF-8: {error.reason} at byte {error.start}") from error
    return message_text.parse(text)
