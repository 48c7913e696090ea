"""Malicious multi-megabyte documents must not block other requests for long."""

from __future__ import annotations

from functools import partial

import pytest

from tessera.api.operations import OPERATIONS
from tessera.core.canonical_json import canonical
from tessera.core.errors import InvalidRequest
from tessera.server.http.request_parsing import Headers, params_from_body
from tests.support.work import peak_bytes, python_steps

MIB = 1 << 20
STEPS_MAX = 10_000  # each document has more than 200,000 values


def long_list(filling: bytes, last: bytes, size: int) -> bytes:
    return b'{"kind": [%s%s]}' % (filling * (size // len(filling)), last)


def rejection(document: bytes) -> str:
    with pytest.raises(InvalidRequest) as raised:
        canonical(document, "brief", MIB)
    return raised.value.detail


@pytest.mark.parametrize(
    ("last", "reason"),
    [
        (b"1e400", "number is too large for a double"),
        (b"9" * 5_000, "integer exceeds 2^53 - 1: send it as a string"),
    ],
    ids=["double", "integer"],
)
def test_a_large_invalid_document_is_not_searched(last: bytes, reason: str) -> None:
    """The error omits the JSON path, because no other request is served during validation."""
    reject = partial(rejection, long_list(b"12,", last, 2 * MIB))

    assert reject() == f"brief: {reason}"
    assert python_steps(reject) < STEPS_MAX


@pytest.mark.parametrize("filling", [b"[],", b'{"a":""},'])
def test_an_oversized_document_is_not_decoded(filling: bytes) -> None:
    """Its values would take 20 times the memory of its text."""
    reject = partial(rejection, long_list(filling, b"1", 2 * MIB))

    assert reject() == "brief: more than the maximum size of 1048576 bytes when encoded as JSON"
    assert python_steps(reject) < STEPS_MAX
    assert peak_bytes(reject) < 10 * MIB


@pytest.mark.parametrize("filling", [b"{},", b"[],"])
def test_the_duplicate_key_scan_does_not_decode_documents(filling: bytes) -> None:
    """No other request is served during the scan."""
    body = b'{"queue": "q", "kind": "k", "brief": %s}' % long_list(filling, b"{}", MIB)
    scan = partial(params_from_body, OPERATIONS["enqueue"], {}, {}, Headers(()), body)
    scan()  # builds the operation's decoder

    assert python_steps(scan) < STEPS_MAX
    assert peak_bytes(scan) < 10 * MIB
