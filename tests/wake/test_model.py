"""Stateful property test of delivery invariants under random sends, acks, crashes and delays."""

from __future__ import annotations

import shutil
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from tessera.testing import World
from tessera.wake import states
from tessera.wake.errors import AmbiguousEndpoint, IdempotencyConflict, InvalidState, Unavailable
from tessera.wake.storage import deliveries
from tests.support.long_runs import LONG
from tests.wake.conftest import WakeHarness

pytestmark = pytest.mark.costly

KEYS = st.sampled_from(["k1", "k2", "k3"])


class Wakes(RuleBasedStateMachine):
    """A state machine with one repository, changing endpoints and three idempotency keys."""

    def __init__(self) -> None:
        super().__init__()
        self.directory = Path(tempfile.mkdtemp(prefix="twm"))
        self.wake_harness = WakeHarness(self.directory, World())
        self.cap = 3
        self.known: dict[str, str] = {}  # key -> message id
        self.acked: set[str] = set()
        self.leases: list[tuple[str, str]] = []
        self.names = 0
        self.attempts: dict[str, list[tuple[Any, ...]]] = {}

    def teardown(self) -> None:
        self.wake_harness.close()
        shutil.rmtree(self.directory)

    def endpoints(self) -> list[str]:
        return [
            endpoint["endpoint_id"]
            for endpoint in self.wake_harness.call("endpoints", live=True)["endpoints"]
        ]

    @rule(mode=st.sampled_from(["acknowledged", "injected"]))
    def register(self, mode: str) -> None:
        self.names += 1
        self.wake_harness.file_endpoint(
            f"f{self.names}", delivery_ack_mode=mode, delivery_max_attempts=self.cap
        )

    @rule(which=st.integers(0, 5))
    def detach(self, which: int) -> None:
        if live := self.endpoints():
            self.wake_harness.call("detach", endpoint_id=live[which % len(live)])

    @rule(key=KEYS, which=st.integers(0, 5))
    def send(self, key: str, which: int) -> None:
        live = self.endpoints()
        with suppress(Unavailable, IdempotencyConflict):
            response = self.wake_harness.send(key, endpoint_id=live[which % len(live)] if live else None)
            assert response["deduplicated"] == (key in self.known)
            assert self.known.setdefault(key, response["message_id"]) == response["message_id"]

    @precondition(lambda self: self.known)
    @rule(key=KEYS)
    def acknowledge(self, key: str) -> None:
        if key in self.known:
            response = self.wake_harness.call("ack", message_id=self.known[key])
            assert response["already"] == (self.known[key] in self.acked)
            self.acked.add(self.known[key])

    @precondition(lambda self: self.known)
    @rule(key=KEYS)
    def retry(self, key: str) -> None:
        if key in self.known:
            message = self.wake_harness.message(self.known[key])
            is_free = message["state"] == "pending" and message["lease_expires_at"] is None
            is_left = is_free and message["deferred_reason"] == "endpoint_detached"
            can_start = message["state"] == "failed" or is_left
            with suppress(Unavailable, AmbiguousEndpoint) if can_start else pytest.raises(InvalidState):
                self.wake_harness.call("retry", message_id=self.known[key])

    @precondition(lambda self: self.known)
    @rule(key=KEYS)
    def claim_and_die(self, key: str) -> None:
        if key in self.known:
            taken = self.wake_harness.service.store.run(deliveries.claim, self.known[key])
            if taken is not None:
                self.leases.append((self.known[key], taken.lease_id))

    @precondition(lambda self: self.leases)
    @rule(outcome=st.sampled_from(states.OUTCOMES))
    def report_late(self, outcome: str) -> None:
        message_id, lease_id = self.leases.pop()
        self.wake_harness.service.store.run(deliveries.report, message_id, lease_id, outcome, None)

    @rule(seconds=st.sampled_from([0.5, 6.0, 31.0, 400.0]))
    def wait(self, seconds: float) -> None:
        self.wake_harness.pass_seconds(seconds)

    @rule()
    def restart(self) -> None:
        self.wake_harness.reopen()

    @invariant()
    def invariants_hold(self) -> None:
        for message_id in self.known.values():
            message = self.wake_harness.message(message_id)
            assert (message["state"] == "acknowledged") == (message_id in self.acked)
            assert message["attempt_count"] <= min(self.cap, message["total_attempts"])
            assert [attempt["n"] for attempt in message["attempts"]] == [
                n + 1 for n in range(message["total_attempts"])
            ]
            ended = [
                (attempt["n"], attempt["outcome"]) for attempt in message["attempts"] if attempt["ended_at"]
            ]
            before = self.attempts.get(message_id, [])
            assert [n for n, _ in ended[: len(before)]] == [n for n, _ in before]
            self.attempts[message_id] = ended
            assert sum(attempt["ended_at"] is None for attempt in message["attempts"]) <= 1
            if message["state"] in ("injected", "awaiting_ack"):
                assert any(attempt["outcome"] == "written" for attempt in message["attempts"])
            if message["state"] == "failed":
                assert message["attempt_count"] >= 1
                assert message["last_failure_reason"]


TestWakes = Wakes.TestCase
TestWakes.settings = settings(max_examples=100 if LONG else 12, stateful_step_count=25, deadline=None)
