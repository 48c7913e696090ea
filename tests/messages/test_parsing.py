"""Strict parsing of ledger documents."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.messages import address_book, ledger_documents
from tessera.messages.errors import LedgerDamaged
from tessera.messages.ledger_documents import Active, Document, Index, Node, Receipt, Record
from tests.messages.catalog_helpers import canonical
from tests.messages.vectors import VECTORS

TEXTS = {vector["name"]: vector["text"] for vector in VECTORS["documents"]}
KIND_OF = {vector["name"]: getattr(ledger_documents, vector["kind"]) for vector in VECTORS["documents"]}
V1 = TEXTS["record-v1"]
V2 = TEXTS["record-v2-seed-example"]
HEAD = TEXTS["head-empty"]
NODE = TEXTS["commit-1-v1-row"]
ACTIVE = TEXTS["active-for-record-v1"]


def parse_error(text: str | bytes, kind: type[Document] = Record) -> str:
    """Parse an invalid document and return the error detail."""
    raw = text.encode() if isinstance(text, str) else text
    with pytest.raises(LedgerDamaged) as raised:
        ledger_documents.parse(kind, raw, "the file")
    return raised.value.detail


@pytest.mark.parametrize(
    ("text", "expected_error"),
    [
        (V1.replace('"tags":[]', '"tags":[],"tags":[]'), "duplicate key"),
        (V1.replace('"tags":[],', ""), "missing required field `tags`"),
        (V1.replace('"subject":null,', ""), "missing required field `subject`"),
        (V1.replace('"tags"', '"extra":1,"tags"'), "unknown field `extra`"),
        (V1.replace('"version":1', '"version":true'), "got `bool`"),
        (V1.replace('"version":1', '"version":"1"'), "got `str`"),
        (V1.replace('"version":1', '"version":1.0'), "got `float`"),
        (V1.replace('"ts":1786550000123', '"ts":-0'), "out of range"),
        (V1.replace('"ts":1786550000123', '"ts":-5'), "out of range"),
        (V1.replace('"ts":1786550000123', '"ts":18446744073709551616'), "out of range"),
        (V1.replace('"ts":1786550000123', '"ts":' + "9" * 5_000), "out of range"),
        (V1.replace('"ts":1786550000123', '"ts":NaN'), "invalid"),
        (V1.replace('"tags":[]', '"tags":null'), "got `null`"),
        (V1.replace('"tags":[]', '"tags":[1]'), "got `int`"),
        (V1.replace('"body":"', '"body":"\\ud800'), ""),
        (b"\xef\xbb\xbf" + V1.encode(), "malformed"),
        (V1.encode().replace(b'"body":"', b'"body":"\xff'), "UTF-8"),
        (V1.encode().replace(b'"body":"', b'"body":"\xed\xa0\x80'), "UTF-8"),
        (V1 + "x", "trailing"),
        (V1 + V1, "trailing"),
        ("", "truncated"),
        ("[" * 100_000, ""),
        ("null", "got `null`"),
        (V1.replace('"version":1', '"version":3'), "unsupported sent record version 3"),
        (V1.replace('"version":1', '"version":0'), "unsupported sent record version 0"),
        (V1[:-1] + ',"toKind":"agent"}', "carries version-2 endpoint fields"),
        (V1[:-1] + ',"toAddress":"h.b"}', "carries version-2 endpoint fields"),
        (V2.replace(',"toKind":"agent"', ""), "missing an explicit endpoint kind"),
        (V2.replace('"toKind":"agent"', '"toKind":"robot"'), "missing an explicit endpoint kind"),
        (V2.replace('"fromKind":"agent"', '"fromKind":null'), "missing an explicit endpoint kind"),
        (V1.replace("1786550000123-abc123.md", "../../etc/passwd"), "invalid sent record filename"),
        (V1.replace("1786550000123-abc123.md", "1786550000123-ABC123.md"), "invalid sent record filename"),
        (V1.replace("1786550000123-abc123.md", "1786550000123-abc123.md\\n"), "invalid sent record filename"),
    ],
)
def test_invalid_record_is_rejected(text: str | bytes, expected_error: str) -> None:
    """Each malformed record is rejected with the expected error."""
    assert expected_error in parse_error(text)


@pytest.mark.parametrize(
    ("text", "kind", "expected_error"),
    [
        (HEAD.replace('"version":1', '"version":2'), Index, "unsupported ledger index version 2"),
        (HEAD.replace('"count":0', '"count":1'), Index, "count and latest entry disagree"),
        (HEAD.replace("null", '"' + "a" * 64 + '"'), Index, "count and latest entry disagree"),
        (
            HEAD.replace('0,"tip":null', '1,"tip":"' + "A" * 64 + '"'),
            Index,
            "invalid latest entry in the ledger index",
        ),
        (HEAD.replace('0,"tip":null', '1,"tip":"../x"'), Index, "invalid latest entry in the ledger index"),
        (NODE.replace('"version":1', '"version":2'), Node, "unsupported hash chain entry version 2"),
        (NODE.replace("1786550000123-abc123.md", "x.md"), Node, "invalid hash chain entry filename"),
        (NODE.replace('"previous":null', '"previous":"x"'), Node, "invalid hash chain entry predecessor"),
        (
            NODE.replace('"rowDigest":"4', '"rowDigest":"G'),
            Node,
            "invalid message hash in a hash chain entry",
        ),
        (ACTIVE.replace('"version":1', '"version":2'), Active, "unsupported in-flight message version 2"),
        (ACTIVE.replace("1786550000123-abc123.md", "x.md"), Active, "invalid in-flight message filename"),
        (ACTIVE.replace('"recordDigest":"4', '"recordDigest":"'), Active, "invalid in-flight message"),
    ],
)
def test_invalid_head_node_or_marker_is_rejected(
    text: str, kind: type[Document], expected_error: str
) -> None:
    """Heads, nodes and active markers with an invalid version, count or name are rejected."""
    assert expected_error in parse_error(text, kind)


def test_null_optional_field_equals_an_absent_one() -> None:
    """`"toAddress":null` parses to the same record as an absent field."""
    without = V2.replace(',"toAddress":"dev4.fractal.chat"', "")
    with_null = V2.replace('"toAddress":"dev4.fractal.chat"', '"toAddress":null')
    parse = ledger_documents.parse

    assert parse(Record, with_null.encode(), "x") == parse(Record, without.encode(), "x")


@given(st.binary(max_size=400))
def test_no_bytes_crash_a_parser(raw: bytes) -> None:
    """Every parser rejects arbitrary bytes with LedgerDamaged."""
    for kind in (
        Index,
        Active,
        Node,
        Receipt,
        Record,
    ):
        with pytest.raises(LedgerDamaged):
            ledger_documents.parse(kind, raw, "noise")
    with pytest.raises(LedgerDamaged):
        address_book.parse_agent(raw, "noise")


values = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=4), inner, max_size=3),
    max_leaves=5,
)


@given(st.sampled_from(sorted(TEXTS)), st.data())
def test_changed_value_is_preserved_or_rejected(name: str, data: Any) -> None:
    """If a document with a changed or added field is accepted, it has exactly the file's values."""
    document = json.loads(TEXTS[name])
    key = data.draw(st.sampled_from([*document, "more"]))
    document[key] = data.draw(values)
    raw = json.dumps(document).encode()
    try:
        parsed = ledger_documents.parse(KIND_OF[name], raw, "changed")
    except LedgerDamaged:
        return
    optional = {"fromAddress", "toAddress", "fromKind", "toKind"}
    expected = {k: v for k, v in document.items() if v is not None or k not in optional}
    assert ledger_documents.canonical_bytes(parsed) == canonical(expected)


@given(st.sampled_from(sorted(TEXTS)), st.data())
def test_changed_byte_is_detected(name: str, data: Any) -> None:
    """A changed byte is either rejected or changes the digest."""
    raw = bytearray(TEXTS[name].encode())
    place = data.draw(st.integers(0, len(raw) - 1))
    raw[place] = data.draw(st.integers(0, 255).filter(lambda byte: byte != raw[place]))
    try:
        parsed = ledger_documents.parse(KIND_OF[name], bytes(raw), "flipped")
    except LedgerDamaged:
        return
    original = ledger_documents.parse(KIND_OF[name], TEXTS[name].encode(), "whole")
    assert ledger_documents.digest(parsed) != ledger_documents.digest(original)
