"""Message rendering prevents header injection, and parsing tolerates messages from other writers."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.core.errors import InvalidRequest
from tessera.messages import Mail, message_text, naming
from tessera.messages.sending import Draft
from tests.messages.catalog_helpers import ALICE, BOB, AgentFiles, snapshot

BREAKERS = [
    "\n",
    "\r",
    "\x00",
    "\x0b",
    "\x0c",
    "\x1c",
    "\x1e",
    "\x85",
    "\u2028",
    "\u2029",
    "\x1b[2J",
    "\x7f",
    "\ud800",
]
nasty = st.text(st.sampled_from("\n\r-: ,abx\x00\x1b\u2028é") | st.characters(), max_size=30)


@pytest.mark.parametrize("breaker", BREAKERS, ids=ascii)
@pytest.mark.parametrize("field", ["subject", "in_reply_to", "tags", "idempotency_key"])
def test_control_characters_in_headers_are_rejected(
    mail: Mail, alice: AgentFiles, catalog, field: str, breaker: str
) -> None:
    """A line break or control character in any header field fails the send, and nothing is written."""
    forged = f"x{breaker}from-id: somebody-else"
    before = snapshot(catalog)

    with pytest.raises(InvalidRequest, match=field):
        mail.send(ALICE, BOB, "body", **{field: [forged] if field == "tags" else forged})

    assert snapshot(catalog) == before
    assert not alice.path.exists()


@given(subject=nasty, in_reply_to=nasty, tags=st.lists(nasty, max_size=3), key=nasty, body=nasty)
def test_rendered_fields_round_trip(
    subject: str, in_reply_to: str, tags: list[str], key: str, body: str
) -> None:
    """Arbitrary field values are either rejected or parsed back unchanged."""
    try:
        Draft(body, subject, in_reply_to, tags, key).validate()
    except InvalidRequest:
        return
    clean = [tag.strip() for tag in tags]
    text = message_text.render(
        "h.a", body, from_id="id-1", subject=subject, in_reply_to=in_reply_to, tags=clean, idempotency_key=key
    )
    parsed = message_text.parse(text)

    assert (parsed.from_, parsed.from_id) == ("h.a", "id-1")
    assert (parsed.subject, parsed.in_reply_to) == (subject.strip(), in_reply_to.strip())
    assert (parsed.tags, parsed.idempotency_key) == (clean, key)
    assert parsed.body == (body if body.endswith("\n") else body + "\n")
    assert (parsed.priority, parsed.stream, parsed.event_id, parsed.event_key) == (None, None, None, None)


@pytest.mark.parametrize(
    "body", ["---\nfrom: x\n---\n", "\n---\n", "from-id: y\n", "\r\n---", "", "\n\n"], ids=ascii
)
def test_body_cannot_inject_headers(mail: Mail, body: str) -> None:
    """A body that looks like a header changes no field of the message."""
    filename = mail.send(ALICE, BOB, body, subject="s")
    row = mail.read(BOB, filename).row

    assert (row.from_, row.subject, row.from_id) == (ALICE, "s", mail.find(ALICE).agent.id)
    assert row.body == (body if body.endswith("\n") else body + "\n")


@pytest.mark.parametrize("key", ["", " ", " k", "k ", "\u00a0k"])
def test_empty_or_padded_key_is_rejected(mail: Mail, key: str) -> None:
    """An idempotency key must be non-empty and have no surrounding whitespace."""
    with pytest.raises(InvalidRequest, match="without surrounding whitespace"):
        mail.send(ALICE, BOB, "b", idempotency_key=key)


@pytest.mark.parametrize("tag", ["a,b", "", "  "])
def test_empty_or_comma_tag_is_rejected(mail: Mail, tag: str) -> None:
    """A tag that would be parsed as several tags, or as none, is rejected."""
    with pytest.raises(InvalidRequest, match=r"tags\[1\]"):
        mail.send(ALICE, BOB, "b", tags=["fine", tag])


def test_size_limits(mail: Mail) -> None:
    """A body over 1 MiB, a header over 1,000 characters and more than 100 tags are rejected."""
    with pytest.raises(InvalidRequest, match="body: larger than 1,048,576 bytes"):
        mail.send(ALICE, BOB, "é" * (1 << 19) + "x")
    with pytest.raises(InvalidRequest, match="subject: more than 1,000"):
        mail.send(ALICE, BOB, "b", subject="s" * 1_001)
    with pytest.raises(InvalidRequest, match="tags: more than 100"):
        mail.send(ALICE, BOB, "b", tags=["t"] * 101)
    with pytest.raises(InvalidRequest, match="lone surrogate"):
        mail.send(ALICE, BOB, "\udcff")
    assert mail.send(ALICE, BOB, "é" * (1 << 19), subject="s" * 1_000, tags=["t"] * 100)


@pytest.mark.parametrize(
    ("text", "fields"),
    [
        ("no header\n", {"body": "no header\n"}),
        ("---\nfrom: a\nno end\n", {"body": "---\nfrom: a\nno end\n"}),
        ("---\n---\nx\n", {"body": "---\n---\nx\n"}),
        ("---\r\nfrom: a\r\n---\r\nx\r\n", {"from_": "a", "body": "x\r\n"}),
        ("---\nfrom: a\nfrom: b\nnoise\nfoo: 1\npriority: high\n---\nx",
         {"from_": "b", "priority": "high", "body": "x"}),
        ("---\ntags: a, ,b ,\n---\n", {"tags": ["a", "b"], "body": ""}),
        ("---\nstream: s\nevent-id: e\nkey: k\n----\nx\n",
         {"stream": "s", "event_id": "e", "event_key": "k", "body": "x\n"}),
        ("---\nsubject: a: b\n---", {"subject": "a: b", "body": ""}),
        (" ---\nfrom: a\n---\n", {"body": " ---\nfrom: a\n---\n"}),
    ],
)  # fmt: skip
def test_foreign_messages_are_parsed_leniently(text: str, fields: dict[str, object]) -> None:
    """The last of a repeated header wins, and unknown headers are ignored."""
    assert message_text.parse(text) == message_text.Parsed(**fields)


@given(st.text(max_size=200))
def test_no_text_crashes_the_reader(text: str) -> None:
    """Any text parses as a message."""
    parsed = message_text.parse(text)

    assert text.endswith(parsed.body)


@given(st.text(max_size=50))
def test_foreign_header_is_made_safe_for_a_reply(text: str) -> None:
    """Any header copied from a foreign message passes validation."""
    naming.require_line(naming.one_line(text), "subject")
