"""Bytes and digests are those of the format, to the byte."""

from __future__ import annotations

import json
from typing import Any

import msgspec
import pytest

from tessera.messages import json_rows, ledger_documents, message_text
from tests.messages.catalog_helpers import canonical, sha
from tests.messages.vectors import VECTORS


def named(vectors: list[dict[str, Any]]) -> Any:
    return pytest.mark.parametrize("vector", vectors, ids=[vector["name"] for vector in vectors])


@named(VECTORS["renderings"])
def test_rendered_messages(vector: dict[str, Any]) -> None:
    """A message is rendered to exactly these bytes, and says again what it was made of."""
    given = dict(vector["inputs"])
    text = message_text.render(given.pop("from"), given.pop("body"), **given)
    parsed = message_text.parse(text)

    assert (text, sha(text.encode())) == (vector["text"], vector["sha256"])
    assert (parsed.from_, parsed.from_id) == (vector["inputs"]["from"], given["from_id"])
    assert (parsed.subject, parsed.tags) == (given["subject"], given["tags"])
    assert parsed.body == vector["inputs"]["body"] + ("" if parsed.body == vector["inputs"]["body"] else "\n")


@named(VECTORS["documents"])
def test_documents(vector: dict[str, Any]) -> None:
    """A document is parsed and written again to exactly its bytes, under exactly its digest."""
    raw = vector["text"].encode()
    document = ledger_documents.parse(getattr(ledger_documents, vector["kind"]), raw, "vector")

    assert ledger_documents.canonical_bytes(document) == raw == canonical(json.loads(raw))
    assert ledger_documents.digest(document) == vector["sha256"] == sha(raw)


def test_name_of_a_receipt() -> None:
    """A receipt is kept under the digest of the recipient and the key."""
    key = VECTORS["key"]

    assert ledger_documents.key_digest(key["to"], key["key"]) == key["sha256"]


def test_order_of_keys_and_white_space_change_no_digest() -> None:
    """A row written with other spacing and order is the same row; sorted keys are not what is hashed."""
    raw = VECTORS["reordered"]["text"].encode()
    row = ledger_documents.parse(ledger_documents.Record, raw, "vector")

    assert ledger_documents.digest(row) == VECTORS["reordered"]["sha256"]
    assert ledger_documents.digest(row) != VECTORS["alphabetical_trap"]
    assert (
        sha(json.dumps(json.loads(raw), sort_keys=True, separators=(",", ":")).encode())
        == (VECTORS["alphabetical_trap"])
    )


@named(VECTORS["envelopes"])
def test_envelopes(vector: dict[str, Any]) -> None:
    """`sent --json` is exactly these bytes, the coverage's tag first, absent fields absent."""
    raw = vector["text"].encode()
    result = msgspec.json.decode(raw, type=json_rows.SentMessages)

    assert msgspec.json.encode(result) == raw
    assert sha(raw) == vector["sha256"]
