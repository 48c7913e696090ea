"""An outage that begins while a store is being opened is waited for, like one that began earlier."""

from contextlib import closing

import psycopg
import pytest

import tessera
from tessera.core.errors import Unavailable
from tessera.storage.d1.database import Backoff
from tessera.storage.d1.worker import NoResponse, Worker
from tessera.storage.postgres import engine
from tessera.worker import outages
from tests.support import raw_sql

pytestmark = pytest.mark.empty_database


@pytest.mark.parametrize("fault", ["is not responding", "timed out on a row lock"])
def test_postgres_crashes_or_another_node_migrates(dsn, monkeypatch, caplog, world, fault):
    tessera.open(dsn).close()
    set_up = engine.set_up

    def disturbed(connection, *args):
        monkeypatch.setattr(engine, "set_up", set_up)
        connection.execute("set lock_timeout = 1")
        with psycopg.connect(dsn) as other:
            if "lock" in fault:
                other.execute("lock migrations")
            else:
                other.execute("select pg_terminate_backend(%s, 60000)", (connection.info.backend_pid,))
            set_up(connection, *args)

    monkeypatch.setattr(engine, "set_up", disturbed)
    with outages.when_available(world.runtime(), lambda: tessera.open(dsn)) as store:
        assert store.queues() == []
    assert fault in caplog.text


def test_a_file_is_locked(tmp_path, monkeypatch):
    monkeypatch.setattr("tessera.storage.sqlite.connection.BUSY_SECONDS_MAX", 0)
    with closing(raw_sql.connect(path := str(tmp_path / "store.db"))) as other:
        other.execute("begin exclusive")
        with pytest.raises(Unavailable, match="lock") as raised:
            tessera.open(path)
    assert not raised.value.permanent


def test_d1_does_not_respond(monkeypatch):
    def silence(*_):
        raise NoResponse("timed out")

    monkeypatch.setenv("TESSERA_D1_SECRET", "s" * 32)
    monkeypatch.setattr(Worker, "run", silence)
    monkeypatch.setattr(Backoff, "wait", lambda _: False)
    with pytest.raises(Unavailable, match="is not responding") as raised:
        tessera.open("d1://127.0.0.1:1")
    assert not raised.value.permanent
