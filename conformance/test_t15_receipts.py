"""T15: every receipt is a hash of the stored outcome that any client can recompute."""

from __future__ import annotations

import hashlib
import json
from pathlib import Path
from typing import Any

import pytest

from conformance.audit import audit
from conformance.bench import Bench
from conformance.receipts import canonical
from tessera.models import Receipt

VECTORS = Path(__file__).parent / "canonical_vectors.json"
MIB = 1 << 20

# Values and their canonical JSON, according to RFC 8785 and ECMAScript's Number::toString.
TRICKY: list[tuple[Any, str]] = [
    (1.0, "1"),
    (-0.0, "0"),
    (0.1, "0.1"),
    (1e-6, "0.000001"),
    (1e-7, "1e-7"),
    (1.5e-9, "1.5e-9"),
    (123456789.25, "123456789.25"),
    (4.5e15, "4500000000000000"),
    (5e-324, "5e-324"),
    (2**53 - 1, "9007199254740991"),
    (-(2**53 - 1), "-9007199254740991"),
    ('\u20ac$\u000f\nA\'B"\\"/', '"€$\\u000f\\nA\'B\\"\\\\\\"/"'),
    ("\u2028\x7f", '"\u2028\x7f"'),
    ({"b": 2, "a": [True, None, {}], "": []}, '{"":[],"a":[true,null,{}],"b":2}'),
    ({"\ufb33": 1, "\U0001f600": 2, "\u20ac": 3}, '{"\u20ac":3,"\U0001f600":2,"\ufb33":1}'),
    ({"10": 1, "9": 2, "a": 3, "A": 4}, '{"10":1,"9":2,"A":4,"a":3}'),
]
# Values that JSON or JavaScript cannot represent.
UNREPRESENTABLE: list[Any] = [
    float("nan"), float("inf"), -float("inf"), "\ud800", {"\udfff": 1}, 2**53, [-(2**53)], {"n": 1e16},
]  # fmt: skip


def shared_vectors(part: str) -> list[dict[str, Any]]:
    """Return one section of the shared canonical JSON test vectors, or [] if the file is missing."""
    if not VECTORS.exists():
        return []
    vectors: list[dict[str, Any]] = json.loads(VECTORS.read_text(encoding="utf-8"))[part]
    return vectors


def parsed(vector: dict[str, Any]) -> list[Any]:
    """Return an invalid vector's value as a one-item list, or [] if it is invalid only as text."""
    if "document" not in vector or vector.get("seen_by_value") is False:
        return []
    try:
        return [json.loads(vector["document"])]
    except ValueError:
        return []


def submitted(bench: Bench, queue: str, output: Any) -> Receipt:
    """Run one task to success with `output` and return its receipt."""
    bench.enqueue(queue)
    return bench.ok(bench.claim(queue), output)


def expected_hash(receipt: Receipt, output: str, error: str = "null") -> str:
    """Compute a receipt's hash by string concatenation, without a JSON encoder."""
    ok = "true" if receipt.ok else "false"
    text = (
        f'{{"error":{error},"fencing_token":{receipt.fencing_token},"ok":{ok},'
        f'"output":{output},"task_id":"{receipt.task_id}"}}'
    )
    return hashlib.sha256(text.encode()).hexdigest()


@pytest.mark.parametrize(
    "output", [None, True, "done", 7, [], {}, ["a", 1, None], {"z": {"b": 1, "a": 2}, "y": "ü"}], ids=repr
)
def test_a_receipt_is_the_hash_of_its_outcome(bench: Bench, output: Any) -> None:
    """The receipt, the stored result and a recomputation from plain JSON all have the same hash."""
    queue = bench.queue()
    receipt = submitted(bench, queue, output)
    plain = json.dumps(output, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    assert receipt.sha256 == expected_hash(receipt, plain)
    (result,) = bench.client.results(receipt.task_id)
    assert (result.sha256, result.output, result.error, result.ok) == (receipt.sha256, output, None, True)
    assert (result.idempotency_key, result.submitted_at) == (receipt.idempotency_key, receipt.submitted_at)
    audit(bench)


def test_failures_have_receipts_too(bench: Bench) -> None:
    """A failed submit's receipt covers its error, output and fencing token."""
    queue = bench.queue(max_attempts=3)
    bench.enqueue(queue)
    first = bench.fail(bench.claim(queue), 'line one\nline "two"')
    assert first.sha256 == expected_hash(first, "null", '"line one\\nline \\"two\\""')
    second = bench.fail(bench.claim(queue), "", {"partial": [1.0]})
    assert second.sha256 == expected_hash(second, '{"partial":[1]}', '""')
    third = bench.ok(bench.claim(queue), {"partial": [1.0]})
    assert third.sha256 == expected_hash(third, '{"partial":[1]}')
    assert len({first.sha256, second.sha256, third.sha256}) == 3
    audit(bench)


def test_tricky_documents_hash_as_in_any_other_language(bench: Bench) -> None:
    """Numbers, escapes and key order follow RFC 8785, so a receipt computed elsewhere matches."""
    queue = bench.queue()
    shared = [(json.loads(vector["document"]), vector["canonical"]) for vector in shared_vectors("valid")]
    for output, text in TRICKY + shared:
        assert canonical(output) == text
        receipt = submitted(bench, queue, output)
        assert receipt.sha256 == expected_hash(receipt, text), text
        (result,) = bench.client.results(receipt.task_id)
        assert canonical(result.output) == text
    audit(bench)


def test_values_without_a_canonical_form_are_rejected(bench: Bench) -> None:
    """NaN, infinities, lone surrogates and integers outside JavaScript's safe range are rejected."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    for output in UNREPRESENTABLE + [
        value for vector in shared_vectors("refused") for value in parsed(vector)
    ]:
        with bench.refused("invalid_request", task_id):
            bench.client.submit(task_id, lease.fencing_token, output, bench.name("k"))
    assert bench.ok(lease, str(2**53)).state == "done"
    audit(bench)


def test_output_is_limited_to_one_mebibyte(bench: Bench) -> None:
    """The limit counts canonical UTF-8 bytes. A larger output is rejected and leaves the lease intact."""
    queue = bench.queue()
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    for output in ("x" * (MIB - 1), "é" * (MIB // 2)):
        with bench.refused("invalid_request", task_id):
            bench.client.submit(task_id, lease.fencing_token, output, bench.name("k"))
    with bench.refused("invalid_request", task_id):
        bench.client.submit(task_id, lease.fencing_token, None, bench.name("k"), ok=False, error="x" * 8_193)
    largest = "x" * (MIB - 2)
    receipt = bench.ok(lease, largest)
    assert receipt.sha256 == expected_hash(receipt, f'"{largest}"')
    audit(bench)


def test_parent_sees_the_hash_from_the_child_receipt(bench: Bench) -> None:
    """The output hash in a parent's lease equals the hash in the child's receipt."""
    queue = bench.queue()
    bench.enqueue(queue)
    lease = bench.claim(queue)
    bench.client.split(lease.task_id, lease.fencing_token, [{"brief": {}}])
    receipt = bench.ok(bench.claim(queue), {"deep": [{"é": 0.5}]})
    (child,) = bench.claim(queue).children
    assert (child.output, child.output_sha256) == ({"deep": [{"é": 0.5}]}, receipt.sha256)
    audit(bench)
