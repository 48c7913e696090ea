"""Workspaces and lite claims on PostgreSQL, including contention between nodes."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import tessera
from tessera.claims.models import Claimed, Missed, NoTasks, Rejected
from tests.claims.workspace_helpers import ROLE, agents_key, claims, fresh, put, set_up_workspace

TASKS = 24
NODES = 2
AGENTS = 3


def test_postgres_matches_sqlite(dsn: str) -> None:
    """A claim is won, repeated, rejected and hidden on PostgreSQL as on SQLite."""
    with tessera.open(dsn) as store:
        set_up_workspace(store)
        set_up_workspace(store, "ws_b", "letters")
        task_id = put(store, required_capabilities=["english"])
        agent = agents_key(store)
        won = agent.claim_next("drafts", "agt_ann", "once")
        assert isinstance(won, Claimed)
        assert (won.task_id, won.brief, won.proof.status) == (task_id, "the brief of it", "verified")
        assert agent.claim_next("drafts", "agt_ann", "once") == won
        assert isinstance(agent.claim_next("drafts", "agt_ann", fresh()), NoTasks)
        assert isinstance(agent.claim_task(task_id, "agt_bob", fresh()), Missed)
        assert agent.claim_next("letters", "agt_ann", fresh()) == Rejected("queue_not_found", retryable=False)
        assert list(agent.counts(recount=True).queues) == ["drafts"]
        child = {"brief": {"title": "a part", "brief": "do it"}}
        agent.split(task_id, won.fencing_token, [child])
        part = agent.claim_next("drafts", "agt_bob", fresh())
        agent.submit(part.task_id, part.fencing_token, "done", "part")
        again = agent.claim_next("drafts", "agt_ann", fresh())
        assert [child.output for child in again.children] == ["done"]
        assert [claim.state for claim in claims(store)] == ["claimed"] * 3
        assert store.recover_claims().void == 0
        found = sorted((topic.rows, topic.claims, topic.finding) for topic in store.verify_topics().topics)
        assert found == [(0, 0, None), (3, 3, None)]
        assert len(store.topic_messages(ROLE, "ws_a").messages) == 3


def test_nodes_race(dsn: str) -> None:
    """Agents of two nodes race for the tasks of one queue: each task has one winner, and each node's claims
    are the log's.
    """
    with tessera.open(dsn) as first, tessera.open(dsn) as two:
        set_up_workspace(first, "ws_a", "drafts", *(f"agt_{n}" for n in range(NODES * AGENTS)))
        for number in range(TASKS):
            put(first, title=f"number {number}")

        def drain(n: int) -> list[str]:
            store = (first, two)[n % NODES]
            found = []
            while not (
                isinstance(answer := store.claim_next("drafts", f"agt_{n}", fresh()), NoTasks)
                and answer.retry_after_seconds > 1
            ):
                found += [answer.task_id] if isinstance(answer, Claimed) else []
            return found

        with ThreadPoolExecutor(NODES * AGENTS) as pool:
            won = [task_id for some in pool.map(drain, range(NODES * AGENTS)) for task_id in some]
        assert len(won) == len(set(won)) == TASKS
        states = [claim.state for claim in claims(first)]
        assert states.count("claimed") == TASKS
        assert "reserved" not in states
        assert first.counts(recount=True).agree
