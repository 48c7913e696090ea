"""Any interleaving of claim steps, crashes, expiries, cancellations and recoveries has one winner."""

from __future__ import annotations

import os
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from tessera.claims.models import Claimed
from tessera.core.errors import TesseraError
from tessera.testing import World, temporary_store
from tests.claims.workspace_helpers import (
    Steps,
    assert_sound,
    claims,
    file_of,
    fresh,
    next_of,
    one_of,
    put,
    set_up_workspace,
)

LONG = os.environ.get("TESSERA_LONG") == "1"
AGENTS = st.sampled_from(["agt_ann", "agt_bob", "agt_cem"])
SETTINGS = settings(
    max_examples=200 if LONG else 12,
    stateful_step_count=60 if LONG else 35,
    deadline=None,
    suppress_health_check=list(HealthCheck),
    derandomize=not LONG,
)


class Claims(RuleBasedStateMachine):
    """A state machine of concurrent claims whose steps can interleave freely."""

    def __init__(self) -> None:
        super().__init__()
        self.world = World()
        self._opened = temporary_store(self.world)
        self.store = self._opened.__enter__()
        set_up_workspace(self.store, "ws_a", "drafts", "agt_ann", "agt_bob", "agt_cem")
        self.calls: list[Steps] = []
        self.leases: dict[tuple[str, int], str] = {}  # (task, token) -> the claim that received the lease

    @rule(priority=st.integers(-2, 2))
    def more_work(self, priority: int) -> None:
        """Add a task."""
        put(self.store, priority=priority)

    @rule(agent=AGENTS, seconds=st.sampled_from([5, 600]))
    def claim_next(self, agent: str, seconds: int) -> None:
        """Start a claim for the next task."""
        self.calls.append(Steps(self.store, next_of(agent, key=fresh(), lease_seconds=seconds)))

    @precondition(lambda self: self.store.tasks().tasks)
    @rule(agent=AGENTS, data=st.data())
    def claim_directly(self, agent: str, data: Any) -> None:
        """Start a claim for a specific task."""
        task = data.draw(st.sampled_from([task.task_id for task in self.store.tasks().tasks]))
        self.calls.append(Steps(self.store, one_of(task, agent)))

    @precondition(lambda self: self.calls)
    @rule(data=st.data(), steps=st.integers(1, 4))
    def advance(self, data: Any, steps: int) -> None:
        """Advance a claim by a few steps."""
        call = data.draw(st.sampled_from(self.calls))
        for _ in range(steps):
            if not call.over:
                call.take()
        self._note(call)

    @precondition(lambda self: self.calls)
    @rule(data=st.data())
    def crash(self, data: Any) -> None:
        """Abandon a claim, as if its process had crashed."""
        call = data.draw(st.sampled_from(self.calls))
        call.die()
        self.calls.remove(call)

    @rule(seconds=st.sampled_from([1, 10, 61, 200]))
    def time_passes(self, seconds: int) -> None:
        """Advance the clock, so that leases expire and claims age."""
        self.world.pass_seconds(seconds)
        self.store.reap()

    @rule()
    def recovers(self) -> None:
        """Run recovery."""
        self.store.recover_claims()

    @precondition(lambda self: self.leases)
    @rule(data=st.data(), end=st.sampled_from(["submit", "release", "cancel"]))
    def a_lease_ends(self, data: Any, end: str) -> None:
        """End a lease by submitting, releasing or cancelling."""
        task_id, token = data.draw(st.sampled_from(sorted(self.leases)))
        try:
            if end == "submit":
                self.store.submit(task_id, token, 1, fresh("submit"))
            elif end == "release":
                self.store.release(task_id, token)
            else:
                self.store.cancel(task_id, "why")
        except TesseraError as rejection:
            assert rejection.code in {"stale_lease", "invalid_state"}  # noqa: PT017 - it may have ended before

    @invariant()
    def one_lease_each(self) -> None:
        """Check that each lease belongs to the single winner of its contest."""
        with file_of(self.store) as file:
            leases = file.execute(
                "select h.serial, h.fencing_token, count(c.claim_id) from leases h left join claims c on"
                " c.serial = h.serial and c.fencing_token = h.fencing_token and c.state = 1"
                " group by h.serial, h.fencing_token"
            ).fetchall()
        assert all(number == 1 for *_, number in leases)

    def teardown(self) -> None:
        """Settle everything, then check that the log, claims and leases agree."""
        for call in self.calls:
            call.finish()
            self._note(call)
        self.world.pass_seconds(61)
        self.store.recover_claims()
        assert not [claim for claim in claims(self.store) if claim.state == "reserved"]
        assert_sound(self.store)
        self._opened.__exit__(None, None, None)

    def _note(self, call: Steps) -> None:
        if isinstance(call.answer, Claimed):
            won = call.answer
            assert self.leases.setdefault((won.task_id, won.fencing_token), won.claim_id) == won.claim_id


@pytest.mark.costly
def test_no_interleaving_shares_a_lease() -> None:
    """No interleaving gives two agents the same lease."""
    from hypothesis.stateful import run_state_machine_as_test

    run_state_machine_as_test(Claims, settings=SETTINGS)


@pytest.mark.parametrize("rivals", [2, 5])
def test_one_of_several_reservations_wins(rivals: int) -> None:
    """Of several agents that reserved the same task, exactly one wins, in any order of settling."""
    with temporary_store(World()) as store:
        set_up_workspace(store)
        task_id = put(store)
        calls = [Steps(store, one_of(task_id, "agt_ann", fresh())) for _ in range(rivals)]
        for call in calls:
            call.until("append_message")
        for call in reversed(calls):
            call.take()
        answers = [call.finish().status for call in calls]
        assert answers == ["missed"] * (rivals - 1) + ["claimed"]
        assert_sound(store)
