"""Addresses cost nothing for the tasks and claims that they do not concern."""

import psycopg
import pytest

import tessera
from benchmarks.recipients import TASK, claim_steps
from tests.storage.server_state import OTHERS
from tests.support.waiting import until


@pytest.mark.costly
@pytest.mark.parametrize("is_limited", [False, True])
def test_a_claim_does_not_read_the_tasks_of_others(is_limited):
    beside = claim_steps(2_000, is_limited=is_limited)
    for case, alone in claim_steps(0, is_limited=is_limited).items():
        assert 0 < beside[case] < 1.05 * alone, case


def test_a_task_without_addresses_runs_no_statement_for_them(harness):
    statements = []
    harness.enqueue(sender="lead", recipient="codex")
    harness.store.door._engine._writer.connection.exec_trace = lambda _, sql, __: not statements.append(sql)

    harness.store.requeue(harness.dead(labels={"tenant": "acme"}))
    harness.ok(harness.claim())

    assert statements
    assert not [sql for sql in statements if "sent_tasks" in sql or "~ *" in sql or "task_groups" in sql]


def test_an_agent_claims_a_task_without_a_sender_without_reading_the_lists(harness):
    statements = []
    harness.enqueue(recipient="codex")
    harness.store.door._engine._writer.connection.exec_trace = lambda _, sql, __: not statements.append(sql)

    assert harness.claim(addresses=["codex"])
    assert not [sql for sql in statements if "sent_tasks" in sql]


@pytest.mark.parametrize("analyzed_after", [0, 1, 4])
def test_postgres_does_not_read_the_tasks_of_others(dsn, analyzed_after):
    with psycopg.connect(dsn, autocommit=True) as server:
        with tessera.open(dsn) as store:
            store.define_queue("q")
            for batch in range(5):
                if batch == analyzed_after:
                    server.execute("vacuum analyze")
                store.enqueue_batch([{**TASK, "recipient": "absent"}] * (1_000 if batch else 3))
            store.enqueue(TASK, recipient="codex")
            assert store.claim("q", "w", addresses=["codex"])
            assert not store.claim("q", "w", addresses=["codex"])
        until(lambda: not server.execute(OTHERS).rowcount)  # a session reports its statistics when it ends

        rows_read = (
            "select sum(idx_tup_read) from pg_stat_user_indexes where indexrelname ~ '^tasks_(ready|in)_'"
        )
        assert 0 < server.execute(rows_read).fetchone()[0] < 100
