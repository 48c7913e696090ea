"""Tests for a connection that is lost during the rollback before a standby check."""

from __future__ import annotations

import psycopg

import tessera


def test_the_operation_runs_again_on_a_new_connection(dsn, monkeypatch, caplog):
    with tessera.open(dsn) as store, psycopg.connect(dsn, autocommit=True) as admin:
        store.define_queue("q")
        disk = store._transport._engine._database.disk

        def end_connection(_opening):
            monkeypatch.undo()
            admin.execute(
                "select pg_terminate_backend(pid, 5000) from pg_stat_activity"
                " where datname = current_database() and pid <> pg_backend_pid() and xact_start is not null"
            )
            return False

        monkeypatch.setattr(disk, "expects_confirmation", end_connection)

        assert store.enqueue(queue="q", kind="k", brief={}, task_id="a") == "a"
        assert store.counts().queues["q"].ready == 1
    assert [record for record in caplog.records if record.exc_info] == []
