"""`tessera.testing.postgres` finds PostgreSQL and makes it runnable for the server's user."""

from __future__ import annotations

import os
from pathlib import Path

import psycopg
import pytest

from tessera.testing import postgres
from tessera.testing.postgres import Server


@pytest.mark.external
def test_server_starts_from_the_installed_postgresql() -> None:
    """A test server starts from the installed PostgreSQL programs and accepts queries."""
    directory = postgres.programs()

    assert (directory / "initdb").exists()
    with Server() as server, psycopg.connect(server.dsn) as connection:
        assert connection.execute("select 1").fetchone() == (1,)


def test_inaccessible_programs_are_copied_with_their_libraries(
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
    monkeypatch.setattr(postgres, "programs", lambda: programs)

    server = Server()
    try:
        found = server.programs
        assert (found / "initdb").read_text() == "a program"
        assert (found / "../../../package.libs/libpq.so").resolve().read_text() == "a library"
        assert server.folder in found.parents or os.geteuid() != 0
    finally:
        server.throw_away()
