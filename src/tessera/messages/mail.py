"""The public API for mail between agents: `Mail` and `Message`.

Mail is kept in files under one directory, the catalog. A `Subject` is an agent with its directory there, and
a `Book` lists all agents. Each agent has an inbox, an archive and a ledger of the messages that it sent.
Contested names are those that several agents shared before agents had ids.
"""

from __future__ import annotations

import heapq
from collections.abc import Generator, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from itertools import islice
from operator import attrgetter
from pathlib import Path
from typing import TypeAlias

from msgspec import UNSET, UnsetType

from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.runtime import Runtime, real_runtime
from tessera.messages import (
    address_book,
    change_agents,
    eval_mailbox,
    json_rows,
    legacy_identities,
    mailboxes,
    message_text,
    naming,
    read_ledger,
    sending,
    threads,
)
from tessera.messages.address_book import Book, Catalog, Subject
from tessera.messages.errors import IncompleteCoverage, LedgerDamaged, Unattributed
from tessera.messages.ledger_documents import Record

Endpoint: TypeAlias = Subject | str  # An agent, or the name of a test harness's mailbox.

POLL_SECONDS = 0.2  # a shared file system sends no notifications


@dataclass(frozen=True, slots=True)
class Message:
    """A received message.

    Attributes:
        row: The parsed headers and body.
        raw: The message file exactly as delivered.
    """

    row: json_rows.MessageRow
    raw: bytes


class Mail:
    """Crash-safe mail between agents, stored as files under one directory (the catalog).

    Methods select an agent by address (`str`) or by id (`AgentId`). Any method may raise `NotFound` or
    `AmbiguousAgent` if a name does not match exactly one agent, `LedgerDamaged` if files on disk are damaged,
    and `Unavailable` after a disk error or lock timeout.

    Example:
        with tessera.messages.open("catalog") as mail:
            mail.send("dev3.builder", "dev4.reviewer", "Please review pull 7.")
    """

    def __init__(
        self, path: str | Path, *, runtime: Runtime | None = None, external: str | None = None
    ) -> None:
        """Open the root directory of the agents' mailboxes, without creating anything.

        Args:
            path: The directory to open. It does not have to exist yet.
            runtime: The source of time and randomness. Defaults to the system's.
            external: The name of an extra mailbox for a test harness. Messages to or from it are
                delivered, but not recorded in the sender's history.
        """
        if "://" in str(path):
            raise InvalidRequest(
                "the catalog must be a directory, not a URL: mail needs a shared file system"
            )
        self.catalog = Catalog(path, runtime or real_runtime())
        self._external = external or None

    def __enter__(self) -> Mail:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the handle on the mail directory."""
        self.catalog.close()

    def send(
        self,
        sender: str,
        to: str,
        body: str,
        *,
        subject: str | None = None,
        in_reply_to: str | None = None,
        tags: Sequence[str] = (),
        idempotency_key: str | None = None,
    ) -> str:
        """Deliver a message and record it in the sender's history of sent messages.

        Each message is a file, and its filename serves as its id.

        To retry safely, pass `idempotency_key`. Without a key, a retry delivers a duplicate unless the
        original message is still pending.

        Args:
            sender: The sender's address or `AgentId`.
            to: The recipient's address or `AgentId`.
            body: The message text. A trailing newline is added if missing.
            subject: A single-line subject.
            in_reply_to: The filename of the message that this one replies to.
            tags: Labels for the message. A tag cannot be blank or contain a comma.
            idempotency_key: A key that deduplicates sends from this sender to this recipient.

        Returns:
            The message's filename. A repeated idempotency key returns the original filename.

        Raises:
            InvalidRequest: The body or a header is invalid or too large.
            InvalidState: The sender or recipient is retired (deactivated), or needs an id from
                `migrate_ids`.
            IdempotencyConflict: The key was already used with different content.
            PendingStuck: An earlier interrupted send cannot be completed. See `abandon`.
            MessageCollision: The recipient has a different message under the same filename.
        """
        draft = sending.Draft(body, subject, in_reply_to, tags, idempotency_key)
        draft.validate()
        book = self.catalog.book()
        return self._send(book, self._endpoint(book, sender), self._endpoint(book, to), draft)

    def reply(
        self,
        sender: str,
        filename: str,
        body: str,
        *,
        subject: str | None = None,
        idempotency_key: str | None = None,
    ) -> str:
        """Reply to a message that the agent `sender` has received.

        The original author is found by id, so the reply arrives even if the author's address has changed.

        Args:
            sender: The replying agent's address or `AgentId`.
            filename: The message to reply to, in the replying agent's inbox or archive.
            body: The reply's text.
            subject: A single-line subject. Defaults to `re: ` and the original subject.
            idempotency_key: A key that deduplicates sends from this sender to the author.

        Returns:
            The reply's filename.

        Raises:
            NotFound: The message or its author does not exist.
            Unattributed: The message's author cannot be determined.
            TesseraError: Any error that `send` raises.
        """
        book = self.catalog.book()
        replier = self._endpoint(book, sender)
        parsed = self._parse_message(replier, filename)
        if subject is None and parsed.subject is not None:
            subject = naming.one_line(parsed.subject)
            subject = subject if subject[:3].lower() == "re:" else naming.one_line(f"re: {subject}")
        draft = sending.Draft(body, subject, in_reply_to=filename, idempotency_key=idempotency_key)
        return self._send(book, replier, self._author(book, parsed, filename), draft)

    def author(self, wanted: str, filename: str) -> str:
        """Return the recipient of a reply to a message.

        Args:
            wanted: The address or `AgentId` of the agent that received the message.
            filename: The message, in that agent's inbox or archive.

        Returns:
            The author's `AgentId`, or the name of a test harness's mailbox.

        Raises:
            NotFound: The message or its author does not exist.
            Unattributed: The message's author cannot be determined.
        """
        book = self.catalog.book()
        author = self._author(book, self._parse_message(self._endpoint(book, wanted), filename), filename)
        return address_book.AgentId(author.agent.known_id) if isinstance(author, Subject) else author

    def sent(
        self,
        wanted: str,
        *,
        include_body: bool = False,
        since: int | None = None,
        to: str | None = None,
        limit: int | None = None,
    ) -> json_rows.SentMessages:
        """List the messages that an agent has sent, oldest first. The whole history is always verified.

        Args:
            wanted: The agent's address or `AgentId`.
            include_body: Include each message's body.
            since: Only messages sent strictly after this Unix time in milliseconds.
            to: Only messages to the recipient with this id. It must be an id, not an address: look it up with
                `mail.find(address).agent.id`.
            limit: Only the newest `limit` matching messages. Default: all.

        Returns:
            The messages, and a `coverage` field that says how complete the list is.
        """
        _require_limit(limit)
        contested = self.catalog.contested()
        order = attrgetter("ts", "filename")

        def newest(records: Iterable[Record]) -> list[json_rows.SentMessageRow]:
            rows = _sent_rows(records, contested, since, to, include_body)
            return sorted(rows if limit is None else heapq.nlargest(limit, rows, key=order), key=order)

        history = read_ledger.read(self.catalog, self.catalog.find(wanted), newest)
        return json_rows.SentMessages(history.coverage, history.summary)

    def count_sent(self, wanted: str, *, since: int | None = None, to: str | None = None) -> int:
        """Verify an agent's history of sent messages, and count them.

        Args:
            wanted: The agent's address or `AgentId`.
            since: Only messages sent strictly after this Unix time in milliseconds.
            to: Only messages to the recipient with this id.

        Returns:
            The number of matching messages.

        Raises:
            IncompleteCoverage: A send is unfinished, or the agent has no record of its sent messages.
        """
        contested = self.catalog.contested()
        history = read_ledger.read(
            self.catalog,
            self.catalog.find(wanted),
            lambda records: sum(1 for _ in _sent_rows(records, contested, since, to)),
        )
        if isinstance(history.coverage, json_rows.Unavailable):
            raise IncompleteCoverage(
                "cannot count sent messages: this agent has no sent-message history yet. "
                "Tessera starts recording one when the agent first sends a message"
            )
        if isinstance(history.coverage, json_rows.Partial):
            raise IncompleteCoverage(
                f"cannot count sent messages while sends are unfinished ({history.coverage.pending} running "
                "or interrupted): omit --count to list the completed ones"
            )
        return history.summary

    def ls(
        self,
        wanted: str,
        *,
        archive: bool = False,
        include_body: bool = False,
        from_: str | None = None,
        since: int | None = None,
        wait_seconds: float = 0,
        limit: int | None = None,
    ) -> list[json_rows.MessageRow]:
        """List the messages in an agent's inbox or archive.

        Args:
            wanted: The agent's address or `AgentId`.
            archive: List the archive instead of the inbox.
            include_body: Include each message's body.
            from_: Only messages from this sender, given as its id, current address or address at send time.
            since: Only messages sent strictly after this Unix time in milliseconds.
            wait_seconds: If no message matches, wait this long for one.
            limit: Only the newest `limit` matching messages. Older ones are not read. Default: all.

        Returns:
            The matching messages, oldest first.
        """
        _require_limit(limit)
        runtime = self.catalog.runtime
        seen = set[str]()
        end_us = runtime.elapsed_us() + wait_seconds * 1e6
        while True:
            with closing(self._unseen(wanted, seen, archive, include_body, from_, since)) as newest_first:
                rows = list(islice(newest_first, limit))[::-1]
            if rows or (left_us := end_us - runtime.elapsed_us()) <= 0:
                return rows
            runtime.sleep(min(POLL_SECONDS, left_us / 1e6))

    def filenames(self, wanted: str, *, archive: bool = False, since: int | None = None) -> list[str]:
        """List the filenames in an agent's inbox or archive, without reading the messages.

        Args:
            wanted: The agent's address or `AgentId`.
            archive: List the archive instead of the inbox.
            since: Only messages sent strictly after this Unix time in milliseconds.

        Returns:
            The filenames, oldest first.
        """
        with self._boxes(self._endpoint(self.catalog.book(), wanted)) as boxes:
            return _listed(boxes, archive, since)

    def _unseen(
        self,
        wanted: str,
        seen: set[str],
        archive: bool,
        include_body: bool,
        from_: str | None,
        since: int | None,
    ) -> Generator[json_rows.MessageRow]:
        """Yield the matching messages whose filenames are not in `seen`, newest first. Update `seen`."""
        book = self.catalog.book()
        senders = {
            from_,
            *(entry.agent.known_id for entry in book.subjects if entry.agent.bus_address == from_),
        }
        with self._boxes(self._endpoint(book, wanted)) as boxes:
            for filename in reversed(_listed(boxes, archive, since)):
                content = None if filename in seen else boxes.message(filename, archive=archive)
                seen.add(filename)
                if content is not None:
                    row = _row(filename, mailboxes.parsed(content, filename), include_body)
                    if from_ is None or row.from_ == from_ or row.from_id in senders:
                        yield row

    def read(self, wanted: str, filename: str, *, archive: bool = False) -> Message:
        """Read a message from an agent's inbox or archive, without moving it.

        Args:
            wanted: The agent's address or `AgentId`.
            filename: The message to read.
            archive: Search only the archive.

        Returns:
            The parsed message and its raw bytes.

        Raises:
            NotFound: The message does not exist.
        """
        endpoint = self._endpoint(self.catalog.book(), wanted)
        with self._boxes(endpoint) as boxes:
            content = _content(boxes, filename, archive=archive)
        return Message(_row(filename, mailboxes.parsed(content, filename), include_body=True), content)

    def archive(self, wanted: str, filename: str) -> None:
        """Move a message from the inbox to the archive. Does nothing if it is already archived.

        Args:
            wanted: The agent's address or `AgentId`.
            filename: The message to archive.

        Raises:
            NotFound: The message does not exist.
            MessageCollision: The archive has a different message under the same filename.
        """
        endpoint = self._endpoint(self.catalog.book(), wanted)
        _require_filename(filename)
        with self._boxes(endpoint, make=True) as boxes:
            boxes.move_to_archive(filename)

    def thread(self, wanted: str, filename: str) -> threads.Thread:
        """Return the whole conversation around a message that the agent `wanted` received.

        The other messages are collected from all agents' mailboxes.

        Args:
            wanted: The agent's address or `AgentId`.
            filename: The filename of the received message.

        Returns:
            The messages, both as a chronological list and as a reply tree, and any read errors.

        Raises:
            NotFound: The message is not in the agent's inbox or archive.
        """
        self._parse_message(self._endpoint(self.catalog.book(), wanted), filename)
        return threads.gather(self.catalog, filename)

    def verify(self, wanted: str | None = None) -> Iterator[read_ledger.AgentReport]:
        """Check the agents' histories of sent messages. Damage is reported, not raised.

        Args:
            wanted: The address or `AgentId` of the agent to verify. Defaults to all agents.

        Returns:
            An iterator that verifies one agent at a time and yields its report.
        """
        subjects = self.catalog.book().subjects if wanted is None else [self.catalog.find(wanted)]
        return read_ledger.verify(self.catalog, subjects)

    def stuck(self, sender: str) -> sending.AbandonedMessage:
        """Return the partly sent message that prevents `sender` from sending more. Changes nothing.

        Args:
            sender: The sender's address or `AgentId`.

        Returns:
            The message, and whether its recipient received it.

        Raises:
            NotFound: No send was interrupted.
            InvalidState: The message was already delivered and saved as sent, so it blocks nothing.
        """
        return sending.abandon(self.catalog, self.catalog.find(sender), dry_run=True)

    def abandon(self, sender: str) -> sending.AbandonedMessage:
        """Give up on a half-sent message, which would otherwise block the agent's later messages.

        The message is moved to the sender's `resources/sent/abandoned` directory. A copy that was already
        delivered stays with the recipient.

        Args:
            sender: The sender's address or `AgentId`.

        Returns:
            The abandoned message, and whether its recipient received it.

        Raises:
            NotFound: The sender has no unfinished send.
            InvalidState: The message was already delivered and saved as sent, so it blocks nothing.
        """
        return sending.abandon(self.catalog, self.catalog.find(sender))

    def agents(self) -> Book:
        """List all agents, including retired ones.

        Returns:
            An address book. Its `subjects` field lists the agents. Its `faults` field has an error
            for each agent whose file could not be read.
        """
        return self.catalog.book()

    def find(self, wanted: str) -> Subject:
        """Look up an agent.

        Args:
            wanted: The agent's address or `AgentId`.

        Returns:
            The agent's id, address and status, and the location of its directory.
        """
        return self.catalog.find(wanted)

    def shown(self, wanted: str) -> str:
        """Return the name to display for a sender or recipient.

        Args:
            wanted: An address, an `AgentId`, or the name of a test harness's mailbox.

        Returns:
            The agent's full address (its id if retired), or the mailbox's name.
        """
        endpoint = self._endpoint(self.catalog.book(), wanted)
        return endpoint.agent.shown if isinstance(endpoint, Subject) else endpoint

    def add_agent(self, bus_address: str, *, name: str | None = None, id: str | None = None) -> Subject:
        """Add an agent with an empty inbox, creating the mail directory if necessary.

        Args:
            bus_address: The agent's address including its host, such as `dev3.builder`. A moved or retired
                agent's address can be reused.
            name: A display name. It is not used for routing.
            id: The agent's permanent id. Defaults to a new UUIDv7.

        Returns:
            The new agent.

        Raises:
            InvalidRequest: The address, name or id is invalid.
            InvalidState: The address or id is already in use.
        """
        return change_agents.add(self.catalog, bus_address, name, id)

    def move_agent(self, wanted: str, bus_address: str) -> Subject:
        """Rename an agent, as from `laptop.ann` to `laptop.bob`, keeping its id and mail.

        Args:
            wanted: The agent's current address or `AgentId`.
            bus_address: The new `HOST.ADDRESS`.

        Returns:
            The updated agent.

        Raises:
            InvalidRequest: The new address is invalid or on a different host.
            InvalidState: The new address is in use, or the agent is retired.
        """
        return change_agents.move(self.catalog, wanted, bus_address)

    def retire_agent(self, wanted: str) -> Subject:
        """Retire an agent, freeing its address but keeping its id, mail and history.

        Args:
            wanted: The agent's address or `AgentId`. Retiring an agent twice has no further effect.

        Returns:
            The retired agent.
        """
        return change_agents.retire(self.catalog, wanted)

    def migrate_ids(self) -> list[Subject]:
        """Assign a permanent id to each agent that was created before agents had ids.

        The name that the agent was created under, such as `laptop.ann`, becomes its id. If a retired
        (deactivated) agent shares that name with an active one, the retired agent gets a UUIDv7 instead. An
        interrupted run is safe to repeat.

        Returns:
            The agents that changed.

        Raises:
            AmbiguousAgent: Several agents would get the same id, and it is unclear which should keep it.
                Nothing was changed.
        """
        return change_agents.migrate_ids(self.catalog)

    def _send(self, book: Book, sender: Endpoint, to: Endpoint, draft: sending.Draft) -> str:
        draft.validate()
        if isinstance(sender, Subject) and isinstance(to, Subject):
            return sending.send(self.catalog, book, sender, to, draft)
        return eval_mailbox.send(self.catalog, sender, to, draft)

    def _endpoint(self, book: Book, wanted: str) -> Endpoint:
        """Return the agent whose address or id is `wanted`, or raise `NotFound`.

        If `wanted` names the test harness's mailbox instead of an agent, return `wanted` itself.
        """
        try:
            return address_book.resolve(book, wanted, self.catalog.path)
        except NotFound:
            if wanted == self._external and not isinstance(wanted, address_book.AgentId):
                return wanted
            raise

    def _author(self, book: Book, parsed: message_text.Parsed, filename: str) -> Endpoint:
        """Return the author of a received message."""
        if parsed.from_id is not None:
            return address_book.resolve(book, address_book.AgentId(parsed.from_id), self.catalog.path)
        if not parsed.from_:
            raise Unattributed(f"cannot reply: message {filename} has no `from` header")
        party = legacy_identities.attribute(
            parsed.from_, kind=None, version=1, owner=None, contested=self.catalog.contested()
        )
        if party.id is None:
            detail = (
                f"cannot reply to {parsed.from_!r}: it is a historical address with no attributable agent"
            )
            raise Unattributed(detail)
        try:
            return address_book.resolve(book, address_book.AgentId(parsed.from_), self.catalog.path)
        except NotFound:
            if parsed.from_ == self._external:
                return parsed.from_
            raise

    @contextmanager
    def _boxes(self, endpoint: Endpoint, *, make: bool = False) -> Iterator[mailboxes.Boxes]:
        try:
            if not isinstance(endpoint, Subject):
                with eval_mailbox.open_boxes(self.catalog, endpoint) as boxes:
                    yield boxes
                return
            with (
                self.catalog.directory(endpoint) as home,
                mailboxes.Boxes.make(home) if make else mailboxes.Boxes.open(home) as boxes,
            ):
                yield boxes
        except OSError as error:
            name = endpoint.agent.shown if isinstance(endpoint, Subject) else endpoint
            raise LedgerDamaged(f"cannot access the mailboxes of {name}: {error.strerror}") from error

    def _parse_message(self, endpoint: Endpoint, filename: str) -> message_text.Parsed:
        with self._boxes(endpoint) as boxes:
            return mailboxes.parsed(_content(boxes, filename), filename)


def _require_limit(limit: int | None) -> None:
    if limit is not None and limit < 1:
        raise InvalidRequest(f"limit: must be at least 1, not {limit}")


def _listed(boxes: mailboxes.Boxes, archive: bool, since: int | None) -> list[str]:
    names = boxes.listed(archive=archive)
    return names if since is None else [name for name in names if naming.filename_ms(name) > since]


def _require_filename(filename: str) -> None:
    if not naming.is_filename(filename):
        raise NotFound(f"{filename!r} is not a valid message filename")


def _content(boxes: mailboxes.Boxes, filename: str, *, archive: bool = False) -> bytes:
    _require_filename(filename)
    content = None if archive else boxes.message(filename)
    if content is None:
        content = boxes.message(filename, archive=True)
    if content is None:
        raise NotFound(f"no message {filename!r} in the {'archive' if archive else 'inbox or the archive'}")
    return content


def _sent_rows(
    records: Iterable[Record],
    contested: legacy_identities.Contested,
    since: int | None,
    to: str | None,
    include_body: bool = False,
) -> Iterator[json_rows.SentMessageRow]:
    rows = (
        _sent_row(record, include_body, contested) for record in records if since is None or record.ts > since
    )
    return (row for row in rows if to is None or row.to == to)


def _sent_row(
    record: Record, include_body: bool, contested: legacy_identities.Contested
) -> json_rows.SentMessageRow:
    party = legacy_identities.attribute(
        record.to, record.to_kind, record.version, owner=None, contested=contested
    )
    return json_rows.SentMessageRow(
        record.filename,
        record.ts,
        party.shown,
        record.subject,
        record.in_reply_to,
        record.tags,
        record.priority,
        _or_unset(record.idempotency_key),
        record.body if include_body else UNSET,
        record.to_address if party.id is not None else record.to,
        record.to_kind,
    )


def _row(filename: str, parsed: message_text.Parsed, include_body: bool) -> json_rows.MessageRow:
    return json_rows.MessageRow(
        filename,
        naming.filename_ms(filename),
        parsed.from_,
        parsed.subject,
        parsed.in_reply_to,
        parsed.tags,
        parsed.priority,
        _or_unset(parsed.from_id),
        _or_unset(parsed.idempotency_key),
        _or_unset(parsed.stream),
        _or_unset(parsed.event_id),
        _or_unset(parsed.event_key),
        parsed.body if include_body else UNSET,
    )


def _or_unset(value: str | None) -> str | UnsetType:
    """Map None to `UNSET` so that the field is omitted from JSON. An empty string is kept."""
    return UNSET if value is None else value
