"""Errors from `submit`."""

from __future__ import annotations

from typing import Any

import pytest

from tessera.queue.models import Lease
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused, refused_after_lapse

MIB = 1 << 20
ERROR_BYTES = 8 << 10
KEYS = ["!", "~" * 255, "a-b_c.d:e/f", "'\"\\", "%00"]
NO_KEYS = [
    None, "", "x" * 256, "x" * 10_000, " x", "x ", "x y", "x\n", "\r\n", "x\x00", "\x7f", "é", "€", 1, {},
]  # fmt: skip


@pytest.fixture
def lease(harness: StoreHarness) -> Lease:
    """A live lease under the first token."""
    return harness.leased()


@pytest.mark.parametrize("key", KEYS, ids=ascii)
def test_idempotency_keys(harness: StoreHarness, lease: Lease, key: str) -> None:
    """Any 1 to 255 visible ASCII characters are a key, kept exactly."""
    assert harness.store.submit(lease.task_id, 1, None, key).idempotency_key == key
    assert harness.store.submit(lease.task_id, 1, None, key).replayed


def test_invalid_idempotency_key(harness: StoreHarness, lease: Lease) -> None:
    """Missing, empty, overlong and non-printable or non-ASCII keys are rejected, and nothing is stored."""
    for key in NO_KEYS:
        refusal = refused(harness, "invalid_request", harness.store.submit, lease.task_id, 1, None, key)
        assert "idempotency_key" in refusal.detail
        assert harness.store.results(lease.task_id) == []


def output_of(size: int, character: str) -> str:
    """Build a string whose canonical JSON, including quotes, has exactly this many bytes."""
    width = len(character.encode())
    return character * ((size - 2) // width) + "x" * ((size - 2) % width)


@pytest.mark.parametrize("character", ["x", "é", "€", "\U0001f600"])
def test_the_size_of_an_output(harness: StoreHarness, lease: Lease, character: str) -> None:
    """An output is limited to 1 MiB of canonical bytes, including quotes."""
    beyond = output_of(MIB + 1, character)
    refused(harness, "invalid_request", harness.store.submit, lease.task_id, 1, beyond, "i")
    harness.store.submit(lease.task_id, 1, output_of(MIB, character), "i")
    assert harness.store.results(lease.task_id)[0].output == output_of(MIB, character)


@pytest.mark.parametrize("character", ["x", "é", "€", "\U0001f600", "\n"])
@pytest.mark.parametrize("ok", [True, False])
def test_the_size_of_an_error(harness: StoreHarness, lease: Lease, character: str, ok: bool) -> None:
    """An error has at most 8 KiB of UTF-8, whatever its count of characters."""
    width = len(character.encode())
    error = character * (ERROR_BYTES // width) + "x" * (ERROR_BYTES % width)
    refusal = refused(
        harness, "invalid_request", harness.store.submit, lease.task_id, 1, None, "i", ok, error + "x"
    )
    assert "error" in refusal.detail
    harness.store.submit(lease.task_id, 1, None, "i", ok, error)
    assert harness.store.results(lease.task_id)[0].error == error


UNSAYABLE: list[Any] = [float("nan"), float("-inf"), 2**53, -(2**53), 1e16, "\udc00", b"b", {1: 2}, ...]


def test_an_output_that_json_cannot_represent(harness: StoreHarness, lease: Lease) -> None:
    """Values that JSON or JavaScript cannot represent exactly are rejected with their path."""
    for value in UNSAYABLE:
        for output, path in (({"a": [value]}, "output.a[0]"), (value, "output")):
            refusal = refused(harness, "invalid_request", harness.store.submit, lease.task_id, 1, output, "i")
            assert refusal.detail.startswith(path)


LITERALS: list[Any] = [b"NaN", b"1e400", b"-1e400", b"9007199254740992", b'"\\ud800"', b"01"]


def test_an_output_of_another_parser(harness: StoreHarness, lease: Lease) -> None:
    """Raw JSON numbers that would overflow or be rounded are rejected too."""
    for literal in LITERALS:
        ask = b'{"task_id":"%s","fencing_token":1,"idempotency_key":"i","output":[%s]}'
        refused(harness, "invalid_request", harness.raw, "submit", ask % (lease.task_id.encode(), literal))


@pytest.mark.parametrize("levels", [500, 501])
def test_the_depth_of_an_output(harness: StoreHarness, lease: Lease, levels: int) -> None:
    """An output may be nested 500 levels deep and not one more."""
    output: object = 1
    for _ in range(levels):
        output = [output]
    if levels == 500:
        harness.store.submit(lease.task_id, 1, output, "i")
        assert harness.store.results(lease.task_id)[0].output == output
    else:
        refused(harness, "invalid_request", harness.store.submit, lease.task_id, 1, output, "i")


NO_OUTCOMES: list[Any] = [{"ok": None}, {"ok": 1}, {"ok": "true"}, {"error": 5}, {"error": ["e"]}]


def test_invalid_outcome(harness: StoreHarness, lease: Lease) -> None:
    """`ok` is a boolean and `error` a text."""
    for field in NO_OUTCOMES:
        refused(harness, "invalid_request", harness.store.submit, lease.task_id, 1, None, "i", **field)


def test_invalid_token(harness: StoreHarness, lease: Lease) -> None:
    """A token is an integer from 1 to 2^53 - 1."""
    for token in [0, -1, 1.0, 2**53, "1", True, None]:
        refused(harness, "invalid_request", harness.store.submit, lease.task_id, token, None, "i")


def test_an_unknown_task(harness: StoreHarness, lease: Lease) -> None:
    """A task that does not exist is not found, even under a key that was used."""
    refused(harness, "not_found", harness.store.submit, "none", 1, None, "i")
    harness.store.submit(lease.task_id, 1, None, "i")
    refused(harness, "not_found", harness.store.submit, "none", 1, None, "i")


def test_a_key_of_another_task(harness: StoreHarness, lease: Lease) -> None:
    """A key used for one task conflicts on any other, even with an equal result.

    The lease stays live, and the error reveals nothing about the first task.
    """
    harness.store.submit(lease.task_id, 1, {"same": 1}, "shared")
    second = harness.leased()
    for token in (1, 2):
        refusal = refused(
            harness,
            "idempotency_conflict",
            harness.store.submit,
            second.task_id,
            token,
            {"same": 1},
            "shared",
        )
        assert lease.task_id not in refusal.detail
        assert "same" not in refusal.detail
    harness.store.submit(second.task_id, 1, {"same": 1}, "fresh")


def test_a_conflict_comes_before_the_lapse(harness: StoreHarness, lease: Lease) -> None:
    """The key is checked before the lease, so an expired lease still gets the conflict."""
    harness.ok(lease)
    harness.store.submit(harness.leased().task_id, 1, None, "shared")
    third = harness.leased()
    harness.world.pass_seconds(LAPSE)
    refused(harness, "idempotency_conflict", harness.store.submit, third.task_id, 1, None, "shared")
    assert harness.state(third.task_id) == "leased"


@pytest.mark.parametrize("ok", [True, False])
@pytest.mark.parametrize("attempts", [1, 3])
def test_a_lapsed_lease(harness: StoreHarness, ok: bool, attempts: int) -> None:
    """A submit on an expired lease records the expiry, stores no result and is rejected."""
    harness.queue("l", max_attempts=attempts)
    lease = harness.leased("l")
    harness.enqueue("l", task_id="d", kind="d", depends_on=[lease.task_id])
    harness.world.pass_seconds(LAPSE)
    refused_after_lapse(
        harness, "stale_lease", harness.store.submit, lease.task_id, 1, 1, "i", queue="l", ok=ok
    )
    task = harness.store.task(lease.task_id)
    dead = attempts == 1
    assert (task.state, task.failures) == ("dead" if dead else "ready", 1)
    assert harness.state("d") == ("ready" if dead else "waiting")
    assert harness.store.results(lease.task_id) == []
    refused(harness, "stale_lease", harness.store.submit, lease.task_id, 1, 1, "i", ok)


def test_live_to_the_last_microsecond(harness: StoreHarness, lease: Lease) -> None:
    """A submit one microsecond before the deadline is in time."""
    harness.world.pass_seconds(LAPSE - 0.000001)
    assert harness.store.submit(lease.task_id, 1, None, "i").state == "done"


@pytest.mark.parametrize("token", [1, 3, 2**53 - 1])
def test_another_token(harness: StoreHarness, lease: Lease, token: int) -> None:
    """Old and guessed tokens are rejected for every caller."""
    harness.world.pass_seconds(LAPSE)
    harness.claim(worker="second")
    for store in (harness.store, harness.key()):
        refused(harness, "stale_lease", store.submit, lease.task_id, token, None, "i")


def test_outside_the_grant(harness: StoreHarness, lease: Lease) -> None:
    """Keys for other queues or kinds can neither submit nor replay a receipt."""
    harness.queue("other")
    strangers = harness.key(queues=["other"]), harness.key(kinds=["x"])
    at = lease.task_id, 1, None, "i"
    before = [refused(harness, "forbidden", key.submit, *at).problem() for key in strangers]
    harness.store.submit(*at)
    assert [refused(harness, "forbidden", key.submit, *at).problem() for key in strangers] == before


def test_another_keys_lease(harness: StoreHarness, lease: Lease) -> None:
    """Only the claiming key or the owner can submit. An admin key cannot."""
    claiming = harness.key()
    harness.enqueue(task_id="theirs")
    assert claiming.claim("q", "w")
    for key in (harness.key(), harness.key(scopes=["admin"])):
        refused(harness, "scope_denied", key.submit, lease.task_id, 1, None, "i")
        refused(harness, "scope_denied", key.submit, "theirs", 1, None, "i")
    refused(harness, "scope_denied", claiming.submit, lease.task_id, 1, None, "i")
    assert harness.store.submit("theirs", 1, None, "i").state == "done"
