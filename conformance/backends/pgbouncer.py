"""A PostgreSQL store in a schema of its own, behind a real PgBouncer in transaction mode."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psycopg

from conformance.backends.postgres import PostgresBackend
from tessera.core.runtime import real_runtime

UNPACKED = Path(sys.prefix) / "pgbouncer"  # by `make pgbouncer`
# Ends the program when stdin closes, even if the tests are killed.
UNTIL_EOF = """trap '' INT TERM; "$0" "$@" & read -r more; kill -s KILL $!; wait"""
START_POLLS_MAX = 3_000


@contextmanager
def pgbouncer(dsn: str, **settings: object) -> Iterator[str]:
    """Run PgBouncer on loopback in front of one database, and yield its URL.

    By default, it rotates through its server connections, which exposes any reliance on session state.
    """
    program = shutil.which("pgbouncer") or shutil.which(UNPACKED / "usr/sbin/pgbouncer")
    if program is None:
        raise FileNotFoundError("PgBouncer is not installed; run `make pgbouncer`")
    with psycopg.connect(dsn) as connection:
        fields = {
            name: getattr(connection.info, name) for name in ("host", "port", "dbname", "user", "password")
        }
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    defaults = {
        "listen_addr": "127.0.0.1",
        "listen_port": port,
        "unix_socket_dir": "",
        "auth_type": "any",
        "pool_mode": "transaction",
        "server_round_robin": 1,
    }
    lines = [
        "[databases]",
        "pooled = " + " ".join(f"{name}='{value}'" for name, value in fields.items() if value),
        "[pgbouncer]",
        *(f"{name} = {value}" for name, value in (defaults | settings).items()),
    ]
    as_user = ["--user", "nobody"] if os.geteuid() == 0 else []  # it refuses to run as root
    libraries = os.pathsep.join({str(library.parent) for library in UNPACKED.rglob("*.so.*")})
    with tempfile.TemporaryDirectory() as directory:
        config, log = Path(directory, "pgbouncer.ini"), Path(directory, "log")
        config.write_text("\n".join(lines) + "\n")
        with log.open("w") as stderr:
            process = subprocess.Popen(
                ["/bin/sh", "-c", UNTIL_EOF, program, *as_user, config],
                stdin=subprocess.PIPE,
                stderr=stderr,
                env={"LD_LIBRARY_PATH": libraries},
            )
        with process:
            _wait_until_up(log)
            yield f"postgresql://{fields['user']}@127.0.0.1:{port}/pooled?sslmode=disable"


def _wait_until_up(log: Path) -> None:
    for _ in range(START_POLLS_MAX):
        if "process up" in log.read_text():
            return
        if "FATAL" in log.read_text():
            break
        real_runtime().sleep(0.01)
    raise RuntimeError(f"PgBouncer did not start: {log.read_text()}")


class PooledBackend(PostgresBackend):
    """An in-process PostgreSQL store whose connections share four server sessions."""

    def _new_store(self) -> str:
        pooled = self._stack.enter_context(pgbouncer(super()._new_store(), default_pool_size=4))
        return f"{pooled}&schema=tessera"
