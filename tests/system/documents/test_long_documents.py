"""Malicious multi-megabyte documents must not block other requests for long."""

from __future__ import annotations

import json
import time

import pytest

from tessera.core.canonical_json import canonical
from tessera.core.errors import InvalidRequest
from tessera.service.request_parsing import Headers, params_from_body
from tessera.surface import SURFACE


@pytest.mark.parametrize(
    ("filling", "last", "reason"),
    [
        (b"12,", b"1e400", "number is too large for a double"),
        (b"12,", b"9" * 5_000, "integer exceeds 2^53 - 1: send it as a string"),
        (b"[],", b"1", "more than the maximum size of 1048576 bytes when encoded as JSON"),
        (b'{"a":""},', b"1", "more than the maximum size of 1048576 bytes when encoded as JSON"),
    ],
)
def test_a_large_document_is_rejected_faster_than_it_is_parsed(
    filling: bytes, last: bytes, reason: str
) -> None:
    """A large invalid document is rejected faster than `json.loads` parses it.

    The error omits the JSON path, because no other request is served during validation.
    """
    document = b'{"a": [%s%s]}' % (filling * ((2 << 20) // len(filling)), last)
    start = time.process_time()
    with pytest.raises(InvalidRequest) as raised:
        canonical(document, "brief", 1 << 20)
    between = time.process_time()
    json.loads(document, parse_int=str)
    assert raised.value.detail == f"brief: {reason}"
    assert between - start < time.process_time() - between


@pytest.mark.parametrize("filling", [b"{},", b"[],"])
def test_the_duplicate_key_scan_is_faster_than_parsing(filling: bytes) -> None:
    """Scanning a large body for duplicate keys takes a fraction of the time that `json.loads` needs.

    No other request is served during the scan.
    """
    brief = b'{"kind": [%s{}]}' % (filling * ((1 << 20) // len(filling)))
    body = b'{"queue": "q", "kind": "k", "brief": %s}' % brief
    start = time.process_time()
    params_from_body(SURFACE["enqueue"], {}, {}, Headers(()), body)
    between = time.process_time()
    json.loads(body, object_pairs_hook=list)
    assert between - start < (time.process_time() - between) / 3
