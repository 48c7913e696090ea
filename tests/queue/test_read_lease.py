"""The `read_lease` operation."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tessera.queue.models import Lease, LeaseText
from tests.support.harness import LAPSE, StoreHarness
from tests.support.refusals import refused


@pytest.fixture
def laden(harness: StoreHarness) -> Lease:
    """A lease with a dependency's output, a resume input and two children's outputs."""
    harness.enqueue(task_id="first", kind="first")
    harness.enqueue(task_id="t", depends_on=["first"], brief={"do": "🦊" * 50})
    harness.ok(harness.claim(), {"out": "ü" * 500})
    harness.claim()
    harness.store.park("t", 1, "?")
    harness.store.resume("t", "yes")
    harness.claim()
    harness.store.split("t", 2, [{"brief": {}}, {"brief": {}}])
    harness.ok(harness.claim(), [1])
    harness.ok(harness.claim(), [2])
    return harness.claim()


@pytest.mark.costly
@pytest.mark.parametrize("part", ["brief", "children", "dependencies", "inputs"])
@pytest.mark.parametrize("length", [1, 100, 65_536])
def test_parts_in_pieces(harness: StoreHarness, laden: Lease, part: str, length: int) -> None:
    """Slices follow `next`, never split a character, and add up to what the claim returned."""
    text = ""
    first = 0
    while True:
        piece = harness.store.read_lease("t", laden.fencing_token, part, first, length)
        assert (piece.part, piece.first, piece.length) == (part, first, len(piece.text.encode()))
        text += piece.text
        if piece.next is None:
            break
        assert piece.next == first + piece.length > first
        first = piece.next
    assert piece.size == len(text.encode())
    parsed: Any = json.loads(text)
    given = getattr(laden, part)
    if part == "brief":
        assert parsed == given
    else:
        key = "input" if part == "inputs" else "output"
        assert [one[key] for one in parsed] == [getattr(one, key) for one in given] != []


def test_beyond_the_end(harness: StoreHarness, laden: Lease) -> None:
    """Reading past the end returns an empty slice, not an error."""
    size = len('"yes"')
    brief = harness.store.read_lease("t", laden.fencing_token, "brief")
    assert harness.store.read_lease("t", laden.fencing_token, "brief", brief.size + size) == LeaseText(
        "brief", brief.size, brief.size + size, 0, "", None
    )


def test_who_may_not_read(harness: StoreHarness) -> None:
    """Only the holder of a live lease can read it, and a read does not process overdue work."""
    lease = harness.leased()
    held = lease.task_id, lease.fencing_token, "brief"
    refused(harness, "invalid_request", harness.store.read_lease, *held[:2], "output")
    refused(harness, "not_found", harness.store.read_lease, "nobody", 1, "brief")
    refused(harness, "stale_lease", harness.store.read_lease, lease.task_id, 2, "brief")
    refused(harness, "forbidden", harness.key(queues=["other"]).read_lease, *held)
    refused(harness, "scope_denied", harness.key().read_lease, *held)
    harness.world.pass_seconds(LAPSE)
    refused(harness, "stale_lease", harness.store.read_lease, *held)
