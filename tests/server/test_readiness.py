"""A node that cannot serve fails its readiness probe, but stays alive and recovers."""

from contextlib import closing

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

from tests.server.running import serving, with_limits
from tests.support import raw_sql
from tests.support.waiting import until


def probes(service):
    return [service.get(path, key=None).status for path in ("/healthz", "/readyz")]


@pytest.mark.parametrize("engine", ["sqlite", "postgres"])
def test_a_node_is_ready_while_it_understands_the_tables(engine, tmp_path, dsn):
    url = dsn if engine == "postgres" else str(tmp_path / "store.db")
    with serving(tmp_path, "--store", url) as service, closing(raw_sql.connect(url)) as newer:
        assert probes(service) == [200, 200]
        newer.execute("insert into migrations select max(version) + 1, 'more', 1 from migrations")
        newer.execute("alter table tasks add column more text")
        assert probes(service) == [200, 200]

        newer.execute("alter table tasks rename column lapse to renamed")
        assert probes(service) == [200, 503]
        assert service.get("/readyz", key=None).code == "unavailable"


def test_a_node_without_its_database_is_not_ready(tmp_path, postgres, dsn):
    name = conninfo_to_dict(dsn)["dbname"]
    program = with_limits(DATABASE_WAIT_SECONDS_MAX=1)
    with (
        serving(tmp_path, "--store", dsn, program=program) as service,
        psycopg.connect(postgres, autocommit=True) as server,
    ):
        server.execute(f'alter database "{name}" allow_connections false')
        disconnect = "select pg_terminate_backend(pid) from pg_stat_activity where datname = %s"
        until(lambda: not server.execute(disconnect, [name]).rowcount)
        assert probes(service) == [200, 503]
        assert name.encode() not in service.seen[-1]

        server.execute(f'alter database "{name}" allow_connections true')
        until(lambda: probes(service) == [200, 200])
