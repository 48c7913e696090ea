"""Two services on one store race for a workspace's tasks through the same ordered log."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.claims.models import Claimed, NoTasks
from tessera.claims.rules import winners
from tessera.claims.running_hash import GENESIS, entity, nanoseconds, running_hash
from tessera.core.errors import Unavailable
from tessera.testing import serving
from tests.claims.workspace_helpers import assert_sound, claims, log_rows, put, set_up_workspace
from tests.system.race.concurrency import LONG

TASKS = 1_000 if LONG else 200
AGENTS = 4  # per service


def drain(url: str, key: str, agent: str, won: list[Claimed]) -> None:
    """Claim until no tasks are left, retrying while the service is unavailable because the store is
    locked.
    """
    with tessera.open(url, key=key) as store:
        for number in range(10 * TASKS):
            response: Any = None
            while response is None:
                with suppress(Unavailable):
                    response = store.claim_next("drafts", agent, f"{agent}-{number}")
            if isinstance(response, Claimed):
                won.append(response)
            elif isinstance(response, NoTasks) and response.retry_after_seconds > 1:
                return


@pytest.fixture
def path(tmp_path: Path) -> str:
    """The path of a store with a workspace, agents and tasks."""
    path = str(tmp_path / "store.db")
    with tessera.open(path) as store:
        set_up_workspace(store, "ws_a", "drafts", *(f"agt_{side}{n}" for side in "ab" for n in range(AGENTS)))
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda n: put(store, title=f"number {n}"), range(TASKS)))
    return path


@pytest.mark.costly
def test_two_services_race(path: str) -> None:
    """Every task has one winner, every proof matches its log row, and losers move on to other tasks."""
    won: list[Claimed] = []
    with tessera.open(path) as store:
        key = store.issue_key(scopes=["agent:runtime"], workspace_id="ws_a").key
        with serving(path) as first, serving(path) as second, ThreadPoolExecutor(2 * AGENTS) as pool:
            list(
                pool.map(
                    lambda who: drain(who[0].url, key, f"agt_{who[1]}{who[2]}", won),
                    [
                        (service, side, n)
                        for service, side in ((first, "a"), (second, "b"))
                        for n in range(AGENTS)
                    ],
                )
            )

        assert len({response.task_id for response in won}) == len(won) == TASKS
        (topic,) = {first.topic_id for first in claims(store)}
        rows = log_rows(store, topic)
        assert chain_breaks(rows) == []
        decided = winners(rows, {row.payer_account_id for row in rows})
        places = {row.sequence_number: row for row in rows}
        for response in won:
            row = places[response.proof.sequence_number]
            assert response.proof.consensus_timestamp == row.consensus_timestamp
            assert response.claim_id in row.message.decode()
        assert {found.claim.claim_id for found in decided.values()} >= {response.claim_id for response in won}
        assert_sound(store)


def chain_breaks(rows: list[Any]) -> list[int]:
    """Return the sequence numbers whose running hash does not follow from the previous row."""
    broken = []
    previous = GENESIS
    for number, row in enumerate(rows, 1):
        previous = running_hash(
            previous,
            entity(row.payer_account_id),
            entity(row.topic_id),
            nanoseconds(row.consensus_timestamp),
            row.sequence_number,
            row.message,
        )
        if row.sequence_number != number or previous != row.running_hash:
            broken.append(number)
    return broken
