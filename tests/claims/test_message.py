"""The claim message format."""

from __future__ import annotations

import json
from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tessera.claims.claim_message import Commitments, LiteClaim, decode, encode
from tessera.core.errors import InvalidRequest
from tessera.core.limits import INTEGER_MAX, TOPIC_MESSAGE_BYTES_MAX
from tests.claims.log_helpers import IDS, SECRET, claim, message

FORBIDDEN = (
    "task_title", "task_brief", "brief_ref", "task_input", "plan_json", "workflow_name", "dependency_graph",
    "artifact_ref", "artifact_body", "completion_summary", "model_output", "logs", "secrets",
    "private_memory",
)  # fmt: skip
MADE = [name for name in LiteClaim.__struct_fields__ if name not in ("fencing_token", "lease_seconds")]
TEXTS = ["type", *MADE]


def with_fields(**fields: Any) -> bytes:
    """Encode a claim with fields replaced or added."""
    return msgspec.json.encode({**json.loads(message()), **fields})


def test_claim_round_trip() -> None:
    """What was encoded decodes to the same claim: its ids are commitments, its numbers are as given."""
    found = claim()

    assert encode(found) == message()
    assert message().startswith(b'{"type":"lite_claim_v1","version":1,"claim_id":"clm_00000001",')
    assert found.claim_id == IDS["claim_id"]
    assert (found.fencing_token, found.lease_seconds, found.created_at) == (1, 600, IDS["created_at"])
    names = Commitments(SECRET)
    assert found.task == names.of("task", "t_1")
    assert found.agent == names.of("agent", "agt_1")
    assert (found.role, found.queue) == (names.of("role", "role_writer"), names.of("queue", "mail"))
    assert found.workspace == names.of("workspace", "ws_a")
    assert found.idempotency_sha256 == names.of("idempotency", "once")


@pytest.mark.parametrize("name", FORBIDDEN)
def test_task_content_fields_are_rejected(name: str) -> None:
    """A message with task content in any field can be neither decoded nor encoded."""
    assert decode(with_fields()) is not None
    assert decode(with_fields(**{name: "words"})) is None
    assert decode(with_fields(**{name.upper(): "words"})) is None
    assert decode(with_fields(task={name: "words"})) is None
    with pytest.raises(TypeError):
        LiteClaim(**{**msgspec.structs.asdict(claim()), name: "words"})


@pytest.mark.parametrize("field", TEXTS)
@pytest.mark.parametrize("form", ["{}", "task_{}", "{}\n", " {}"])
def test_no_field_accepts_free_text(field: str, form: str) -> None:
    """No string field accepts free text."""
    text = form.format("the quarterly numbers of Acme")
    assert decode(with_fields(**{field: text})) is None
    if field in MADE:
        with pytest.raises(InvalidRequest) as raised:
            encode(msgspec.structs.replace(claim(), **{field: text}))
        assert "Acme" not in raised.value.detail


@pytest.mark.parametrize("field", TEXTS)
def test_values_have_one_canonical_form(field: str) -> None:
    """A valid value becomes invalid with a newline, a space or uppercase letters."""
    right = json.loads(message())[field]
    for wrong in (right + "\n", f" {right}", right.swapcase(), "", None, 7, [right]):
        assert decode(with_fields(**{field: wrong})) is None


@pytest.mark.parametrize("field", ["version", "fencing_token", "lease_seconds"])
def test_numbers_are_positive_integers(field: str) -> None:
    """Numeric fields accept only numbers."""
    for wrong in (0, -1, 1.5, "1", True, None, INTEGER_MAX + 1):
        assert decode(with_fields(**{field: wrong})) is None


def test_messages_have_one_canonical_form() -> None:
    """Whitespace, reordering, escapes, repeated or missing fields and extra bytes make a message invalid."""
    right = message()
    fields = json.loads(right)
    first = b'{"type":"lite_claim_v1",'
    wrong = [
        json.dumps(fields).encode(),
        b" " + right,
        right + b" ",
        right + b"\n",
        b"\xef\xbb\xbf" + right,
        msgspec.json.encode(dict(sorted(fields.items()))),
        right.replace(first, first + first[1:]),
        right.replace(b'"lite_claim_v1"', rb'"\u006cite_claim_v1"'),
        right.replace(b'":1,', b'":1.0,'),
        b"",
        b"null",
        b"[]",
        b"{}",
        b"\xff",
        b"[" * 1_000,
        right[:-1],
        right + right,
        right[:-1] + b" " * (TOPIC_MESSAGE_BYTES_MAX - len(right)) + b"}",
    ]

    assert [content for content in wrong if decode(content) is not None] == []
    for name in fields:
        assert decode(msgspec.json.encode({key: fields[key] for key in fields if key != name})) is None


def test_longest_message_fits_one_chunk() -> None:
    """Ids of the greatest length and the greatest numbers stay below 1,024 bytes."""
    longest = message(
        claim_id="clm_" + "f" * 40,
        workspace_id="w" * 128,
        queue_id="q" * 64,
        role_id="r" * 128,
        task_id="t" * 128,
        agent_id="a" * 128,
        fencing_token=INTEGER_MAX,
        lease_seconds=INTEGER_MAX,
        idempotency_key="i" * 255,
    )

    assert len(longest) < TOPIC_MESSAGE_BYTES_MAX


@given(st.binary(max_size=1_100))
@settings(max_examples=200, deadline=None)
def test_arbitrary_bytes_decode_safely(noise: bytes) -> None:
    """Any bytes decode either to a claim that encodes to the same bytes, or to None."""
    found = decode(noise)
    assert found is None or encode(found) == noise


WORDS = st.text(min_size=12, max_size=60).filter(lambda text: text.strip("0123456789abcdef \0"))


@pytest.mark.costly
@given(
    st.dictionaries(
        st.sampled_from(
            [name for name in IDS if name.endswith("_id") and name != "claim_id"] + ["idempotency_key"]
        ),
        WORDS,
    )
)
@settings(max_examples=200, deadline=None)
def test_no_id_is_in_the_message(ids: dict[str, str]) -> None:
    """An id never appears in the message, plain or escaped."""
    made = message(**ids)
    without = message()
    for text in ids.values():
        for form in (text.encode(), json.dumps(text)[1:-1].encode()):
            assert form in without or form not in made  # unless it is part of a field name


@given(st.text(max_size=40), st.text(max_size=40))
@settings(max_examples=100, deadline=None)
def test_workspaces_are_unlinkable(first: str, other: str) -> None:
    """The same ids in two workspaces have no commitment in common; in one workspace no two kinds of id, and
    no two ids of a kind, have either.
    """
    ids = {name: first for name in IDS if name.endswith(("_id", "_key")) and name != "claim_id"}
    mine, theirs = (json.loads(message(secret, **ids)) for secret in (SECRET, SECRET[::-1]))
    commitments = [name for name, value in mine.items() if len(str(value)) == 64]

    assert len(commitments) == 6
    assert len({found[name] for found in (mine, theirs) for name in commitments}) == 12
    names = Commitments(SECRET)
    assert (names.of("task", first) == names.of("task", other)) is (first == other)


def test_short_secret_is_rejected() -> None:
    """A secret that could be guessed is rejected."""
    with pytest.raises(ValueError, match="16 bytes"):
        Commitments(b"short")


def test_each_role_has_its_own_topic() -> None:
    """Each role in each workspace has a distinct topic id that reveals nothing about the role."""
    roles = ["role_a", "role_b"]
    topics = {Commitments(secret).topic(role) for secret in (SECRET, SECRET[::-1]) for role in roles}

    assert len(topics) == 4
    assert all(topic.startswith("0.0.") and int(topic[4:]) < 1 << 48 for topic in topics)
