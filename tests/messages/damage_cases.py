"""Ways to damage a ledger, each paired with the error that it must cause.

Documents keep their canonical key order and a correct digest, unless the digest is the damage. Otherwise the
ledger could be rejected for the wrong reason.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable
from pathlib import Path

from tests.messages.catalog_helpers import AgentFiles, canonical, load, sha

Damage = Callable[[AgentFiles], object]
OTHER = "1800000009999-zzzzzz.md"


def row(sent: AgentFiles, position: int = 1) -> Path:
    return sent.directory("messages") / sent.names("messages")[position]


def node(sent: AgentFiles, position: int = 1) -> Path:
    """Return the path of a commit node, where 0 is the newest."""
    return sent.directory("commits") / f"{sent.chain()[position][0]}.json"


def relink(sent: AgentFiles, position: int, **changes: object) -> None:
    """Change one node, then rewrite it, all newer nodes and the head with correct digests."""
    chain = sent.chain()
    for name, _ in chain[: position + 1]:
        (sent.directory("commits") / f"{name}.json").unlink()
    tip = sent.put_node({**chain[position][1], **changes})
    for _, newer in reversed(chain[:position]):
        tip = sent.put_node({**newer, "previous": tip})
    sent.put_head(tip=tip)


def same_row(sent: AgentFiles) -> dict[str, object]:
    """Return the newest node's reference to its row."""
    return {key: sent.chain()[0][1][key] for key in ("filename", "rowDigest")}


def replace_file(path: Path, make: Callable[[Path], object]) -> None:
    """Delete a file and create something else at its path."""
    path.unlink()
    make(path)


def edit_document(path: Path, **changes: object) -> None:
    path.write_bytes(canonical({**load(path), **changes}))


def receipt(sent: AgentFiles) -> Path:
    return sent.directory("keys") / sent.names("keys")[0]


def foreign_receipt(sent: AgentFiles, **changes: object) -> None:
    """Write a valid receipt for an idempotency key that no row uses."""
    value = {**load(receipt(sent)), "key": "other", **changes}
    sent.put(f"keys/{sha(canonical([value['to'], value['key']]))}.json", value)


def repeated_key(sent: AgentFiles) -> None:
    """Commit an extra row that reuses another row's idempotency key."""
    record = {**load(row(sent, 1)), "filename": OTHER, "ts": 1800000009999}
    sent.put(f"messages/{OTHER}.json", record)
    head = sent.head()
    node = {
        "version": 1,
        "ordinal": head["count"] + 1,
        "previous": head["tip"],
        "filename": OTHER,
        "rowDigest": sha(canonical(record)),
    }
    sent.put_head(count=head["count"] + 1, tip=sent.put_node(node))


def add_pending(sent: AgentFiles, position: int, active: bool = False, **changes: object) -> None:
    """Write a pending record copied from a row, optionally with its active marker."""
    record = {**load(row(sent, position)), **changes}
    sent.put_pending(record)
    if active:
        sent.put_active(record)


def in_flight(sent: AgentFiles, *, upto: str) -> dict[str, object]:
    """Write a fourth message as a sender would leave it after step `upto`, and return its node."""
    record = {**load(row(sent, 2)), "filename": OTHER, "ts": 1800000009999, "body": "four\n"}
    sent.put_pending(record)
    sent.put_active(record)
    if upto in ("row", "node"):
        sent.put(f"messages/{OTHER}.json", record)
    head = sent.head()
    following = {
        "version": 1,
        "ordinal": head["count"] + 1,
        "previous": head["tip"],
        "filename": OTHER,
        "rowDigest": sha(canonical(record)),
    }
    if upto == "node":
        sent.put_node(following)
    return following


HEADS: dict[str, tuple[Damage, str]] = {
    "missing": (lambda s: s.index.unlink(), "has message files but no index.json"),
    "rolled back": (lambda s: s.put_head(count=2, tip=s.chain()[1][0]), "does not list message"),
    "of another version": (lambda s: s.put_head(version=2), "unsupported ledger index version 2"),
    "without tip": (lambda s: s.put_head(tip=None), "the ledger index's count and latest entry disagree"),
    "without count": (lambda s: s.put_head(count=0), "the ledger index's count and latest entry disagree"),
    "with a path for a tip": (
        lambda s: s.put_head(tip="../../x"),
        "invalid latest entry in the ledger index",
    ),
    "with an upper-case tip": (
        lambda s: s.put_head(tip=s.head()["tip"].upper()),
        "invalid latest entry in the ledger index",
    ),
    "to a lost node": (lambda s: s.put_head(tip="0" * 64), "commits/0+.json is missing"),
    "with one too many": (lambda s: s.put_head(count=4), "has position 3, expected 4"),
    "with one too few": (lambda s: s.put_head(count=2), "has position 3, expected 2"),
    "corrupt": (lambda s: s.index.write_bytes(b"{"), "reading ledger index"),
    "empty": (lambda s: s.index.write_bytes(b""), "reading ledger index"),
    "a directory": (lambda s: replace_file(s.index, Path.mkdir), "index.json is not a regular file"),
    "a pipe": (lambda s: replace_file(s.index, os.mkfifo), "index.json is not a regular file"),
    "a link": (
        lambda s: replace_file(s.index, lambda p: p.symlink_to("x")),
        "unreadable: index.json Too many",
    ),
}
ROWS: dict[str, tuple[Damage, str]] = {
    "missing": (lambda s: row(s).unlink(), "sent message is missing: .*/1800000001000"),
    "the newest missing": (lambda s: row(s, 2).unlink(), "sent message is missing: .*/1800000002000"),
    "the first missing": (lambda s: row(s, 0).unlink(), "sent message is missing: .*/1800000000000"),
    "extra": (
        lambda s: s.put(f"messages/{OTHER}.json", {**load(row(s)), "filename": OTHER}),
        f"does not list message {OTHER}",
    ),
    "substituted": (
        lambda s: edit_document(row(s), body="another\n"),
        "a sent message does not match its hash in the ledger: 1800000001000",
    ),
    "swapped": (lambda s: row(s, 0).write_bytes(row(s, 1).read_bytes()), "it contains a different message"),
    "corrupt": (lambda s: row(s).write_bytes(row(s).read_bytes()[:-2]), "reading sent record"),
    "of another version": (lambda s: edit_document(row(s), version=3), "unsupported sent record version 3"),
    "with an unknown field": (lambda s: edit_document(row(s), more=1), "unknown field `more`"),
    "not named .json": (lambda s: s.put("messages/x", b""), "unexpected sent record 'x'"),
    "with a non-UTF-8 name": (
        lambda s: (s.directory("messages") / "\udcff").write_bytes(b""),
        "is not UTF-8",
    ),
    "a directory": (lambda s: replace_file(row(s), Path.mkdir), "is not a regular file"),
    "a link": (lambda s: replace_file(row(s), lambda p: p.symlink_to(row(s, 0))), "Too many levels"),
    "directory replaced by a file": (
        lambda s: (shutil.rmtree(s.directory("messages")), s.directory("messages").write_bytes(b"")),
        "Not a directory",
    ),
    "all gone": (lambda s: shutil.rmtree(s.directory("messages")), "sent message is missing"),
}
NODES: dict[str, tuple[Damage, str]] = {
    "missing": (lambda s: node(s).unlink(), "commits/.*json is missing"),
    "the newest missing": (lambda s: node(s, 0).unlink(), "commits/.*json is missing"),
    "extra": (
        lambda s: s.put_node({**s.chain()[0][1], "ordinal": 9}),
        "is not part of the agent's history",
    ),
    "under another name": (
        lambda s: edit_document(node(s), ordinal=7),
        "does not match the hash in its file name",
    ),
    "with a wrong ordinal": (
        lambda s: relink(s, 1, ordinal=7),
        "has position 7, expected 2",
    ),
    "with a lost predecessor": (lambda s: relink(s, 1, previous="0" * 64), "commits/0+.json is missing"),
    "that ends too early": (
        lambda s: relink(s, 1, previous=None),
        "counts 3, but the history has only 2",
    ),
    "that goes on too far": (lambda s: relink(s, 2, previous="0" * 64), "including commits/000"),
    "for one row twice": (lambda s: relink(s, 1, **same_row(s)), "lists a message twice"),
    "for a lost row": (lambda s: relink(s, 1, filename=OTHER), f"sent message is missing: .*/{OTHER}"),
    "for another row": (
        lambda s: relink(s, 1, rowDigest="0" * 64),
        "a sent message does not match its hash in the ledger",
    ),
    "of another version": (lambda s: relink(s, 1, version=2), "unsupported hash chain entry version 2"),
    "with a path for a row": (lambda s: relink(s, 1, filename="../x"), "invalid hash chain entry filename"),
    "corrupt": (lambda s: node(s).write_bytes(b"[]"), "reading hash chain entry"),
    "not named .json": (lambda s: s.put("commits/x", b""), "unexpected hash chain entry 'x'"),
}
KEYS: dict[str, tuple[Damage, str]] = {
    "missing": (lambda s: receipt(s).unlink(), "idempotency key of message .* is missing"),
    "for two rows": (repeated_key, f"does not match the sent message {OTHER}"),
    "extra": (foreign_receipt, "key for a message that is not in"),
    "for another row": (
        lambda s: edit_document(receipt(s), recordDigest="0" * 64),
        "does not match the sent message",
    ),
    "for another file": (
        lambda s: edit_document(receipt(s), filename=OTHER),
        "does not match the sent message",
    ),
    "under another name": (
        lambda s: edit_document(receipt(s), key="other"),
        "wrong recipient or idempotency key",
    ),
    "of another version": (
        lambda s: edit_document(receipt(s), version=2),
        "unsupported idempotency key file version 2",
    ),
    "corrupt": (lambda s: receipt(s).write_bytes(b"\xff"), "reading idempotency key file"),
    "not named .json": (lambda s: s.put("keys/x", b""), "unexpected idempotency key file 'x'"),
}
INTENTS: dict[str, tuple[Damage, str]] = {
    "two": (lambda s: (add_pending(s, 2), add_pending(s, 2, body="b")), "more than one message is pending"),
    "not named .json": (lambda s: s.put("pending/x", b""), "unexpected pending message 'x'"),
    "not named by a digest": (
        lambda s: s.put("pending/x.json", b""),
        "must be named after their SHA-256 hash",
    ),
    "under another digest": (
        lambda s: s.put(f"pending/{'0' * 64}.json", load(row(s))),
        "does not match its hash",
    ),
    "without filename": (lambda s: add_pending(s, 2, filename="x.md"), "invalid sent record filename"),
    "for an older row": (
        lambda s: add_pending(s, 1),
        "marks 1800000001000.* as unfinished",
    ),
    "for the newest row, but another": (
        lambda s: add_pending(s, 2, body="b"),
        "copies of the last sent message differ",
    ),
    "with the pointer to another": (
        lambda s: (add_pending(s, 2, True), edit_document(s.active, recordDigest="0" * 64)),
        "active.json does not match the pending message",
    ),
    "a pointer alone, to nothing": (
        lambda s: s.put_active({**load(row(s)), "filename": OTHER}),
        f"partly sent message {OTHER} is lost",
    ),
    "a pointer alone, to an older row": (
        lambda s: s.put_active(load(row(s, 1))),
        "active.json is out of date",
    ),
    "a pointer alone, to another row": (
        lambda s: s.put_active({**load(row(s, 2)), "body": "b"}),
        "does not match the sent message",
    ),
    "both, for an older row": (lambda s: add_pending(s, 1, True), "active.json is out of date"),
    "a corrupt pointer": (lambda s: s.active.write_bytes(b"{}"), "reading in-flight message"),
    "a pointer of another version": (
        lambda s: (s.put_active(load(row(s, 2))), edit_document(s.active, version=2)),
        "unsupported in-flight message version 2",
    ),
}
