"""Tests for the errors and timeouts when PostgreSQL is unusable or unreachable."""

from __future__ import annotations

import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict

import tessera
from tessera.core.errors import InvalidRequest, TesseraError, Unavailable
from tessera.core.runtime import real_runtime
from tessera.storage.postgres.connection import translate_error
from tessera.storage.postgres.dsn import Dsn
from tessera.testing.postgres import Server, on_database
from tests.storage.node_requests import send_request
from tests.storage.pooler import Pooler
from tests.storage.verified_store import wait_for_lock_waiter
from tests.support.waiting import until
from tests.system.chaos.nodes import SERVE, Node

POLL_SECONDS = 0.05
CLAIM = ("/v1/tasks/claim", {"queue": "q", "worker": "w"})
ENQUEUE = ("/v1/tasks", {"queue": "q", "kind": "k", "brief": {}})


@pytest.mark.parametrize("encoding", ["LATIN1", "SQL_ASCII"])
def test_a_database_of_another_encoding_is_rejected(postgres: str, encoding: str) -> None:
    """A database that is not UTF-8 is rejected with the command to create one that is."""
    name = f"tessera_test_{encoding.lower()}"
    with psycopg.connect(postgres, autocommit=True) as server:
        server.execute(f"create database {name} template template0 encoding '{encoding}'".encode())
        try:
            with pytest.raises(Unavailable, match=f"is {encoding}.*createdb -E UTF8 -T template0"):
                tessera.open(on_database(postgres, name))
            assert not tessera.doctor(on_database(postgres, name)).ok
        finally:
            server.execute(f"drop database {name} with (force)".encode())


@pytest.mark.parametrize(
    ("statement", "is_nul"),
    [
        (r"""select '{"a": "\u0000"}'::jsonb ->> 'a'""", True),
        (r"""select convert_from('\x00', 'UTF8')""", True),
        (r"""select convert_from('\x80', 'UTF8')""", False),
        ("select convert(convert_to('\u20ac', 'UTF8'), 'UTF8', 'LATIN1')", False),
    ],
)
def test_nul_is_named_only_if_it_was_rejected(postgres: str, statement: str, is_nul: bool) -> None:
    """An error mentions U+0000 only if that is the character that the server rejected."""
    with psycopg.connect(postgres) as connection, pytest.raises(psycopg.DataError) as refused:
        connection.execute(statement.encode())
    error = translate_error(refused.value)

    assert isinstance(error, InvalidRequest)
    assert ("U+0000" in error.detail) == is_nul


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("postgresql:///db", "postgresql:///db"),
        ("postgresql://me:sesame@a:1,b/db?sslmode=require", "postgresql://me@a:1,b/db?sslmode=require"),
        ("postgresql://me@a/db?pass%77ord=sesame&sslpassword=sesame", "postgresql://me@a/db"),
        ("postgresql://:ses%40me@a/db", "postgresql://a/db"),
    ],
)
def test_a_url_is_shown_without_its_password(given: str, expected: str) -> None:
    """A URL is displayed as given, without its passwords."""
    assert Dsn(given).shown == expected


def test_an_exhausted_pooler_queues_or_times_out(dsn: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """With an exhausted pooler, the open connection serves everything. Without one, requests time out."""
    with Pooler(dsn) as pooler, tessera.open(pooler.dsn) as store:
        store.define_queue("q")
        monkeypatch.setattr("tessera.storage.postgres.connection.CONNECT_SECONDS_MAX", 0.3)
        monkeypatch.setattr("tessera.storage.postgres.write_queue.DATABASE_WAIT_SECONDS_MAX", 0.5)
        monkeypatch.setattr("tessera.storage.postgres.readers.DATABASE_WAIT_SECONDS_MAX", 0.5)
        pooler.is_full = True
        errors: list[TesseraError] = []
        with ThreadPoolExecutor(8) as threads:
            with psycopg.connect(dsn) as other:
                other.execute("select pg_advisory_xact_lock(1413829459, 2)")  # blocks the event log
                request = {"queue": "q", "kind": "k", "brief": {}}
                tasks = [threads.submit(store.enqueue, **request)]
                wait_for_lock_waiter(dsn)  # the first task now occupies the only connection
                tasks += [threads.submit(store.enqueue, **request) for _ in range(7)]
                assert pooler.kept_waiting.wait(120)
                real_runtime().sleep(1)  # longer than the connection timeouts set above
            assert len({task.result() for task in tasks}) == 8
        assert store.claim("q", "w")
        assert store.counts()
        with psycopg.connect(dsn) as other:
            other.execute(
                "select pg_terminate_backend(pid, 60000) from pg_stat_activity "
                "where datname = current_database() and pid <> pg_backend_pid()"
            )
        for request in (lambda: store.claim("q", "w"), store.counts):
            with pytest.raises(
                Unavailable, match=r"cannot be reached.*did not respond for 0\.3 s"
            ) as refused:
                request()
            errors.append(refused.value)

    assert all(item.definite and "did not respond" not in item.detail for item in errors)


def test_outage_errors_hide_the_database_address(
    dsn: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    """During an outage, requests fail without revealing the database's address.

    The node logs the outage once, recovers afterwards, and stops on SIGTERM.
    """
    with tessera.open(dsn) as store:
        store.define_queue("q")
        key = store.issue_key(scopes=["admin"], effect_classes=["read", "write-internal"]).key
    with Pooler(dsn) as pooler:
        node = Node("node", pooler.dsn, tmp_path)
        request.addfinalizer(lambda: node.kill() if node.is_up() else None)
        assert send_request(node, key, *ENQUEUE).status == 201
    with ThreadPoolExecutor(24) as threads:
        given: list[tuple[Any, ...]] = [CLAIM, ENQUEUE, ("/v1/counts",)]
        replies = [
            item.result() for item in [threads.submit(send_request, node, key, *call) for call in given * 8]
        ]
    with Pooler(dsn, port=pooler.port):
        until(lambda: "listening again" in node.log.read_text())
        back = send_request(node, key, *CLAIM)
        log = node.log.read_text()
    ended = node.end()

    assert {(reply.status, reply.json["definite"]) for reply in replies} == {(503, True)}
    bodies = b" ".join(reply.body for reply in replies).decode()
    assert not [word for word in ("127.0.0.1", str(pooler.port), "whoever", "refused:") if word in bodies]
    assert [log.count(message) for message in ("not listening", "listening again")] == [1, 1]
    assert str(pooler.port) in log
    assert back.status == 200
    assert ended == 0


@pytest.mark.empty_database
def test_a_role_without_privileges_gets_a_clear_error(dsn: str) -> None:
    """A role without privileges gets a clear error when it opens the store."""
    tessera.open(dsn).close()
    with psycopg.connect(dsn, autocommit=True) as owner:
        role = f"{owner.info.dbname}_guest"
        owner.execute(f"create role {role} login".encode())
        try:
            with pytest.raises(Unavailable, match="must own the store's tables") as raised:
                tessera.open(as_user(dsn, role))
            assert raised.value.definite
        finally:
            owner.execute(f"drop role {role}".encode())


def test_open_nodes_are_detected_under_any_application_name(dsn: str) -> None:
    """A new epoch is rejected while a process has the store open, even under another application name."""
    with tessera.open(f"{dsn}&application_name=agents"), pytest.raises(Unavailable, match="is in use"):
        tessera.new_epoch(dsn)
    assert tessera.new_epoch(dsn)


def as_user(dsn: str, user: str) -> str:
    """Return the URL of the same database for another user."""
    given = conninfo_to_dict(dsn) | {"user": user}
    return "postgresql://?" + urlencode({name: str(value) for name, value in given.items()})


@pytest.mark.external
def test_a_service_waits_for_a_starting_database(tmp_path: Path, request: pytest.FixtureRequest) -> None:
    """A service waits for a database that is starting. It exits if it is rejected or gets SIGTERM."""
    with Server() as server:
        server.end()
        with ThreadPoolExecutor(1) as executor:
            starting = executor.submit(Node, "node", server.dsn, tmp_path)
            log = tmp_path / "node.log"
            while not (log.exists() and "waiting up to" in log.read_text()):
                assert not starting.done()
                real_runtime().sleep(POLL_SECONDS)
            server.start()
            node = starting.result()
        request.addfinalizer(lambda: node.kill() if node.is_up() else None)
        assert node.end() == 0
        command = [*SERVE, "--port", "0", "--store"]
        refused = subprocess.run(
            [*command, on_database(server.dsn, "nowhere")], capture_output=True, text=True, check=False
        )
        assert refused.returncode == 1
        assert "waiting" not in refused.stderr
        server.end()
        with subprocess.Popen([*command, server.dsn], stderr=subprocess.PIPE, text=True) as waits:
            assert waits.stderr is not None
            assert "waiting up to" in waits.stderr.readline()
            waits.terminate()
        assert waits.returncode == 0
