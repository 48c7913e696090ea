"""`tessera.testing_postgres` finds PostgreSQL and makes it runnable for the server's user."""

from __future__ import annotations

import os
from pathlib import Path

import psycopg
import pytest

from tessera import testing_postgres
from tessera.testing_postgres import Server


def test_a_server_of_the_machines_own_postgresql_answers() -> None:
    """The programs are those of an installed PostgreSQL, the newest one."""
    folder = testing_postgres.programs()

    assert (folder / "initdb").exists()
    with Server() as server, psycopg.connect(server.dsn) as connection:
        assert connection.execute("select 1").fetchone() == (1,)


def test_programs_in_a_private_folder_are_copied_with_their_libraries(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the server's user cannot access the programs, they are copied along with their libraries."""
    private = tmp_path / "private"
    (private / "package.libs").mkdir(parents=True)
    (private / "package.libs" / "libpq.so").write_text("a library")
    programs = private / "package" / "pginstall18" / "bin"
    programs.mkdir(parents=True)
    (programs / "initdb").write_text("a program")
    private.chmod(0o700)
    monkeypatch.setattr(testing_postgres, "programs", lambda: programs)

    server = Server()
    try:
        found = server.programs
        assert (found / "initdb").read_text() == "a program"
        assert (found / "../../../package.libs/libpq.so").resolve().read_text() == "a library"
        assert server.folder in found.parents or os.geteuid() != 0
    finally:
        server.throw_away()
