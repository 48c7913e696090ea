"""Idempotency keys and receipts: replays, and hashes that match across languages."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any

import pytest

from tests.support.harness import StoreHarness
from tests.support.refusals import dump, refused, unchanged

MIB = 1 << 20
VECTORS = json.loads(
    (Path(__file__).parents[3] / "conformance" / "canonical_vectors.json").read_text(encoding="utf-8")
)
# Each row has an output, its canonical text, and the receipt hash of a successful first attempt of task `t`.
# The text and the hash were computed by Node.js.
BY_NODE: list[tuple[Any, str, str]] = [
    (
        {"\ue000": 1, "\U0001f600": 2}, '{"\U0001f600":2,"\ue000":1}',
        "9c4af5069843d30ae96e6641a63e7305198dc273adadc71c0ef838c4583d8f56",
    ),
    (
        [1e-5, 1e-6, 1e-7, 5e-324, 1e21, -1.5e300], "[0.00001,0.000001,1e-7,5e-324,1e+21,-1.5e+300]",
        "db13d2248ef3c88efa8d387a514a6c51183ace2ceac8c03fd804e78ab7b9f861",
    ),
    (
        {"é\u2028": "\x00\x7f/", "a": [1.0, -0.0, 0.1, 100.0]},
        '{"a":[1,0,0.1,100],"é\u2028":"\\u0000\x7f/"}',
        "3aefe6aff248c7c95ec2ce833977869b300264530365d42095b7817dd144b8b6",
    ),
    (
        {"a": "", "A": {}, " ": [], "": None}, '{"":null," ":[],"A":{},"a":""}',
        "6e08b832cce249abbcd78b86482acb5ffd5669cbb31483a7d870e17cacf42c56",
    ),
    (
        "\u20ac\U0001f600\x07\b\t\n\f\r\"\\\u2029",
        '"\u20ac\U0001f600\\u0007\\b\\t\\n\\f\\r\\"\\\\\u2029"',
        "e4ed74401f62627ba46d602db80c293251cece3a996041c77ca3c9082d3d6917",
    ),
    (1.7976931348623157e308, "1.7976931348623157e+308",
     "09b0daa96d6e1ef060f5bec2f34f24b3664a01bf22ff054910fe969e2d4307fb"),
    (2**53 - 1, "9007199254740991", "695cfe21ade6195210461c9b8252e0de41800c50649fecd171ab434f8d834886"),
    (1 - 2**53, "-9007199254740991", "99a810876539f33a39e7f2ba0459ebf7bebd0d7128051fa6aaa3f777b753b8f6"),
    ([-0.0, -0, 0, 0.0, {"x": -0.0e5}], '[0,0,0,0,{"x":0}]',
     "f7e6a9d7af7d88fc6cf7a61076b9dcdc6ef264c76ee97adf1815e3ebb358cf1a"),
    (123456.789e3, "123456789", "01773ab4486b577502c40c863e864f783d3294a934069da167d801ac89be39ca"),
]  # fmt: skip


def stored(harness: StoreHarness) -> list[str]:
    """Return the stored text of each output, oldest first."""
    return [row[6] for row in dump(harness.path)["results"]]


def submit_raw(harness: StoreHarness, output: bytes) -> tuple[str, str]:
    """Submit raw JSON as an output, and return the stored text and the receipt hash."""
    lease = harness.leased()
    request = {"task_id": lease.task_id, "fencing_token": 1, "idempotency_key": harness.name("i")}
    body = json.dumps(request)[:-1].encode() + b',"output":' + output + b"}"
    receipt = harness.raw("submit", body)
    (row,) = [row for row in dump(harness.path)["results"] if row[1] == request["idempotency_key"]]
    return row[6], receipt.sha256


def test_i03_replay_returns_first_receipt(harness: StoreHarness) -> None:
    """I03: a reused idempotency key returns the first receipt, even after a new lease or with another body.

    An API key without access to the task gets `forbidden` instead.
    """
    key = harness.key()
    stranger = harness.key(queues=["other"])
    harness.enqueue(task_id="t")
    assert key.claim("q", "w") is not None
    first = key.submit("t", 1, {"first": 1}, "k", ok=False, error="e")
    assert (first.replayed, first.state) == (False, "ready")
    assert harness.claim(worker="second").fencing_token == 2
    for request in (
        ("t", 1, {"first": 1}, "k", False, "e"),
        ("t", 1, "other", "k"),
        ("t", 2, None, "k", True),
    ):
        replay = unchanged(harness, key.submit, *request)
        assert (replay.replayed, replay.sha256) == (True, first.sha256)
        assert (replay.ok, replay.state) == (False, "ready")
        assert (replay.fencing_token, replay.submitted_at) == (1, first.submitted_at)
        refused(harness, "forbidden", stranger.submit, *request)
    assert harness.store.submit("t", 2, "done", "k2").state == "done"
    assert unchanged(harness, key.submit, "t", 1, {"first": 1}, "k", ok=False, error="e").state == "ready"
    assert [result.idempotency_key for result in harness.store.results("t")] == ["k", "k2"]


def test_i04_one_key_for_two_tasks(harness: StoreHarness) -> None:
    """I04: an idempotency key used for one task is rejected for another, even with the same worker and
    output.

    The error reveals nothing about the first task, and the second lease stays valid.
    """
    first = harness.leased(task_id="first-task")
    second = harness.leased(task_id="second-task")
    harness.store.submit(first.task_id, 1, {"same": "output"}, "shared")
    error = refused(
        harness, "idempotency_conflict", harness.store.submit, second.task_id, 1, {"same": "output"}, "shared"
    )
    for word in ("first-task", "same", "shared"):
        assert word not in error.detail
    assert harness.store.heartbeat(second.task_id, 1).fencing_token == 1
    assert harness.store.submit(second.task_id, 1, {"same": "output"}, "fresh").state == "done"


def test_i05_idempotency_key_format(harness: StoreHarness) -> None:
    """I05: an idempotency key must be 1 to 255 visible ASCII characters, or the request stores nothing."""
    lease = harness.leased()
    long = ["k" * 256, "k" * 10_240]
    for key in (None, "", *long, "é", "€", " k", "k ", "k\tk", "k\r\n", "k\nX: y", "\x00", "\x7f"):
        refused(harness, "invalid_request", harness.store.submit, lease.task_id, 1, None, key)
        if key is not None:
            refused(harness, "invalid_request", harness.store.claim, "q", "w", idempotency_key=key)
    assert stored(harness) == []
    for key in ("k", "k" * 255):
        lease = harness.leased()
        assert harness.store.submit(lease.task_id, 1, None, key).idempotency_key == key


@pytest.mark.parametrize(("output", "text", "sha256"), BY_NODE, ids=lambda value: ascii(value)[:20])
def test_i06_one_hash_in_two_languages(harness: StoreHarness, output: Any, text: str, sha256: str) -> None:
    """I06: an output's canonical text and receipt match JavaScript's, including key order and number
    format.
    """
    harness.leased(task_id="t")
    assert harness.store.submit("t", 1, output, "k").sha256 == sha256
    assert stored(harness) == [text]


def test_i07_integers_that_javascript_would_round(harness: StoreHarness) -> None:
    """I07: an integer beyond 2^53 - 1 is rejected in any notation, so no two integers share a receipt.

    Even an integer with thousands of digits is an ordinary `invalid_request`.
    """
    lease = harness.leased()
    for literal in (
        "9007199254740992",
        "9007199254740993",
        "-9007199254740992",
        "1e16",
        "1e20",
        "100000000000000000000",
        "9007199254740992.0",
        "1.2345678901234568e17",
        "1" * 5_000,
        "-" + "9" * 5_000,
        "9" * 400,
    ):
        request = (
            f'{{"task_id":"{lease.task_id}","fencing_token":1,"idempotency_key":"k","output":[{literal}]}}'
        )
        error = refused(harness, "invalid_request", harness.raw, "submit", request.encode())
        assert error.detail.startswith("output[0]")
    for value in (2**53, -(2**53), 10**20, 1e20, 10**4_999, 10**10_000):
        refused(harness, "invalid_request", harness.store.submit, lease.task_id, 1, {"n": value}, "k")
    texts = {submit_raw(harness, literal)[0] for literal in (b"9007199254740991", b"9007199254740990")}
    assert texts == {"9007199254740991", "9007199254740990"}


def test_i08_zeros_are_normalized(harness: StoreHarness) -> None:
    """I08: negative and fractional zeros are stored, returned and hashed as 0."""
    outputs = [b"-0.0", b"-0", b"0", b"0.0", b"0e5", b"-0.0e-5"]
    assert {submit_raw(harness, output)[0] for output in outputs} == {"0"}
    assert submit_raw(harness, b'[-0.0,{"x":-0.0e5}]')[0] == '[0,{"x":0}]'
    for task in harness.store.tasks().tasks:
        (result,) = harness.store.results(task.task_id)
        row = next(row for row in dump(harness.path)["results"] if row[1] == result.idempotency_key)
        for output in (json.loads(row[6]), result.output):
            assert result.sha256 == receipt_of(task.task_id, output)


def receipt_of(task_id: str, output: Any) -> str:
    """Compute a receipt hash with the standard library, for outputs that it serializes as JavaScript does."""
    document = {"task_id": task_id, "fencing_token": 1, "ok": True, "output": output, "error": None}
    text = json.dumps(document, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    return hashlib.sha256(text.encode()).hexdigest()


@pytest.mark.costly
def test_i09_the_published_vectors(harness: StoreHarness) -> None:
    """I09: every valid published vector is stored as its canonical text, and every invalid one is
    rejected.
    """
    assert len(VECTORS["valid"]) >= 40
    for vector in VECTORS["valid"]:
        document = bytes.fromhex(vector.get("document_hex", "")) or vector["document"].encode()
        text, _ = submit_raw(harness, document)
        assert text == vector["canonical"]
        assert hashlib.sha256(text.encode()).hexdigest() == vector["sha256"]
    task_id = harness.leased().task_id.encode()
    assert len(VECTORS["refused"]) >= 40
    for vector in VECTORS["refused"]:
        document = bytes.fromhex(vector.get("document_hex", "")) or vector.get("document", "").encode()
        request = b'{"task_id":"%s","fencing_token":1,"idempotency_key":"k","output":%s}' % (
            task_id,
            document,
        )
        refused(harness, "invalid_request", harness.raw, "submit", request)


@pytest.mark.parametrize(
    "output", [None, [], 0, "", False, "a\x00b", {"k\x00": ["\x00"]}, {}, [None]], ids=ascii
)
def test_i11_unusual_outputs(harness: StoreHarness, output: Any) -> None:
    """I11: null, empty, false and NUL outputs reach readers and dependents unchanged.

    NUL is removed from error messages, and a null output is distinguishable from no result.
    """
    harness.queue("q", max_attempts=2)
    harness.enqueue(task_id="t", kind="first")
    harness.enqueue(task_id="d", depends_on=["t"])
    harness.store.submit("t", harness.claim().fencing_token, None, "k1", ok=False, error="a\x00b")
    harness.store.submit("t", harness.claim().fencing_token, output, "k2")
    failed, done = harness.store.results("t")
    assert (failed.error, harness.store.task("t").last_error) == ("ab", "ab")
    assert done.output == output
    assert type(done.output) is type(output)
    (dependency,) = harness.claim().dependencies
    assert dependency.output == output
    assert dependency.result_id == done.result_id
    refused(harness, "invalid_request", harness.enqueue, brief=None)


def test_i12_non_finite_numbers_are_rejected(harness: StoreHarness) -> None:
    """I12: NaN, infinities and literals that overflow to infinity are rejected in every numeric position."""
    lease = harness.leased()
    at = f'"task_id":"{lease.task_id}","fencing_token":1'
    for literal in ("NaN", "Infinity", "-Infinity", "1e400", "-1e400", "1" + "0" * 400 + ".5"):
        for operation, body in (
            ("submit", f'{{{at},"idempotency_key":"k","output":{literal}}}'),
            ("submit", f'{{{at},"idempotency_key":"k","output":{{"a":[{literal}]}}}}'),
            ("enqueue", f'{{"queue":"q","kind":"k","brief":{{"a":{literal}}}}}'),
            ("enqueue", f'{{"queue":"q","kind":"k","brief":{{}},"priority":{literal}}}'),
            ("enqueue", f'{{"queue":"q","kind":"k","brief":{{}},"delay_seconds":{literal}}}'),
            ("park", f'{{{at},"reason":"r","resume_within":{literal}}}'),
            ("park", f'{{{at},"reason":"r","input_schema":{{"minimum":{literal}}}}}'),
            ("release", f'{{{at},"delay_seconds":{literal}}}'),
            ("heartbeat", f'{{"task_id":"{lease.task_id}","fencing_token":{literal}}}'),
        ):
            refused(harness, "invalid_request", harness.raw, operation, body.encode())


def test_i13_request_bodies_are_unambiguous(harness: StoreHarness) -> None:
    """I13: the last of duplicate JSON keys wins at any depth, and a body that is not UTF-8 JSON is
    rejected.
    """
    lease = harness.leased()
    valid = f'{{"task_id":"{lease.task_id}","fencing_token":1,"idempotency_key":"k","ok":true}}'
    for body in (
        b"",
        b"null",
        b"[]",
        b"\xef\xbb\xbf" + valid.encode(),
        valid.encode("utf-16"),
        valid.encode() + b"x",
        valid.encode()[:-1],
        valid.replace("k", "\xff").encode("latin-1"),
        valid.encode() * 2,
    ):
        refused(harness, "invalid_request", harness.raw, "submit", body)
    refused(
        harness, "stale_lease", harness.raw, "submit", valid.replace(":1,", ':1,"fencing_token":2,').encode()
    )
    twice = valid[:-1] + ',"ok":false,"ok":true,"output":{"a":1,"a":2}}'
    assert harness.raw("submit", twice.encode()).state == "done"
    (result,) = harness.store.results(lease.task_id)
    assert (result.ok, result.output) == (True, {"a": 2})


@pytest.mark.costly
@pytest.mark.parametrize("character", ["€", "\U0001f600", "x", "\\u20ac"], ids=ascii)
def test_i15_the_limit_counts_canonical_bytes(harness: StoreHarness, character: str) -> None:
    """I15: the 1 MiB limit applies to the canonical text, including quotes, however the request escapes it.

    Exactly 1 MiB is accepted, and one more byte is rejected.
    """
    width = len("€".encode()) if character == "\\u20ac" else len(character.encode())
    full = character * ((MIB - 2) // width) + "x" * ((MIB - 2) % width)
    lease = harness.leased()
    for operation, fields in (
        ("submit", f'"task_id":"{lease.task_id}","fencing_token":1,"idempotency_key":"k","output"'),
        ("resume", f'"task_id":"{harness.parked().task_id}","input"'),
    ):
        refused(harness, "invalid_request", harness.raw, operation, f'{{{fields}:"{full}x"}}'.encode())
        harness.raw(operation, f'{{{fields}:"{full}"}}'.encode())
    assert len(stored(harness)[0].encode()) == MIB
    assert len(dump(harness.path)["task_inputs"][0][2].encode()) == MIB
