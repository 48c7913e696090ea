"""Text output of the `tessera mail` commands.

Keep the wording stable: other tools that use the same mailbox files print the same text.
"""

from __future__ import annotations

import textwrap
from collections.abc import Sequence
from typing import Any

from tessera.core.timestamps import moment, rfc3339
from tessera.messages import address_book, json_rows, message_text, naming, read_ledger, threads
from tessera.messages.sending import AbandonedMessage

NO_SUBJECT = "(no subject)"


def coverage(value: json_rows.Coverage | None) -> str:
    """Describe which period an agent's history of sent messages covers, such as "since TIME"."""
    if isinstance(value, json_rows.Since):
        return f"since {value.since}"
    if isinstance(value, json_rows.Partial):
        return f"partial since {value.since}; {value.pending} pending"
    return "unavailable"


def sent(agent: str, history: json_rows.SentMessages) -> str:
    """Format an agent's sent messages, one per line."""
    head = f"# {len(history.messages)} sent message(s) for {agent} ({coverage(history.coverage)})"
    lines = [
        f"{row.filename}  to {_line(_recipient(row))}  {_subject(row.subject)}" for row in history.messages
    ]
    return "\n".join([head, *lines])


def _recipient(row: json_rows.SentMessageRow) -> str:
    """Return the address that the recipient had when the message was sent.

    If that address was not recorded, fall back to `row.to`, the recipient's id or mailbox name.
    """
    if isinstance(row.to_kind, str) and isinstance(row.to_address, str):
        return row.to_address
    return row.to  # A version 1 record, or the name of an external mailbox.


def listing(agent: str, box: str, rows: Sequence[json_rows.MessageRow]) -> str:
    """Format the messages in an inbox or archive, one per line."""
    lines = [
        f"{row.filename}  from {_line(row.from_ or '<unknown>')}  {_subject(row.subject)}" for row in rows
    ]
    return "\n".join([f"# {len(rows)} message(s) in {agent} {box}", *lines])


def message(row: json_rows.MessageRow) -> str:
    """Format a message's headers and body, without the trailing newline."""
    fields = {
        "from": row.from_,
        "subject": row.subject,
        "in-reply-to": row.in_reply_to,
        "tags": ", ".join(row.tags) or None,
    }
    head = [f"{name + ':':<13}{_line(value)}" for name, value in fields.items() if value is not None]
    body = row.body if isinstance(row.body, str) else ""
    return "\n".join([*head, "", body.removesuffix("\n")])


def thread(posts: Sequence[threads.Post], *, indent: bool) -> str:
    """Format a conversation, one message per line."""
    return "\n".join(
        f"{'  ' * post.depth if indent else ''}{post.filename}  from {_line(post.from_ or '<unknown>')}  "
        f"{_subject(post.subject)}"
        for post in posts
    )


def thread_rows(posts: Sequence[threads.Post]) -> list[dict[str, Any]]:
    """Convert a conversation to JSON rows."""
    return [
        {
            "filename": post.filename,
            "from": post.from_,
            "subject": post.subject,
            "inReplyTo": post.in_reply_to,
            "depth": post.depth,
        }
        for post in posts
    ]


def log_row(filename: str, recipient: str, parsed: message_text.Parsed) -> dict[str, Any]:
    """Convert a delivered message to a JSON row."""
    return {
        "filename": filename,
        "ts": naming.filename_ms(filename),
        "from": parsed.from_,
        "to": recipient,
        "subject": parsed.subject,
        "inReplyTo": parsed.in_reply_to,
        "body": parsed.body,
    }


def log(rows: Sequence[dict[str, Any]], found: threads.Log) -> str:
    """Format the `rows` of a log. Bodies are indented, so that none can forge a heading."""
    entries = (
        f"{moment(rfc3339(row['ts'] * 1_000))}  {_line(row['from'] or '<unknown>')} -> {row['to']}"
        f"  {row['filename']}\n"
        + textwrap.indent("\n".join(filter(None, (row["subject"], row["body"]))).rstrip(), "    ")
        for row in rows
    )
    total = found.total if found.is_exact else f"at least {found.total}"
    return "\n\n".join([f"# {len(rows)} of {total} message(s)", *entries])


def lost(abandoned: AbandonedMessage) -> str:
    """Describe a message whose sending was interrupted, including whether it was delivered."""
    delivered = {True: "yes", False: "no", None: "unknown"}
    return (
        f"message {abandoned.filename} to {abandoned.to}: {_subject(abandoned.subject)}, "
        f"{len(abandoned.body.encode()):,} bytes; delivered: {delivered[abandoned.delivered]}"
    )


def report(found: read_ledger.Report) -> str:
    """Format a verification report as one line per agent, followed by totals."""
    lines = [
        f"{'ok ' if entry.ok else 'BAD'}  {entry.address or entry.id}  "
        + (
            f"{entry.messages} message(s), {coverage(entry.coverage)}"
            if entry.ok
            else _line(entry.error or "")
        )
        for entry in found.agents
    ]
    lines += [f"BAD  {_line(fault)}" for fault in found.faults]
    bad = len(found.faults) + sum(not entry.ok for entry in found.agents)
    return "\n".join([*lines, f"# {len(found.agents)} agent(s), {bad} damaged"])


def agent_line(agent: address_book.Agent) -> str:
    """Format an agent's id, address and name on one line."""
    named = f"  {_line(agent.name)}" if agent.name else ""
    return f"{agent.known_id}  {agent.bus_address or '(retired)'}{named}"


def agent_details(subject: address_book.Subject) -> str:
    """Format an agent's details, one field per line."""
    agent = subject.agent
    fields = {
        "id": agent.id or "(none yet: run tessera mail migrate-ids)",
        "address": agent.bus_address or "(retired)",
        "name": agent.name,
        "identity": agent.legacy_identity,
        "path": subject.place,
    }
    return "\n".join(f"{name + ':':<10}{_line(value)}" for name, value in fields.items() if value)


def _subject(subject: str | None) -> str:
    return NO_SUBJECT if subject is None else _line(subject)


def _line(text: str) -> str:
    """Escape newlines so that untrusted text cannot forge a line of output."""
    return text.replace("\n", "\\n")
