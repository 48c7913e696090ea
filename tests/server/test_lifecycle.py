"""Service startup errors, graceful shutdown and crash recovery."""

from __future__ import annotations

import errno
import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

import tessera
from tessera.core.limits import SECOND_US
from tessera.core.runtime import real_runtime
from tests.server.load import Load
from tests.server.running import (
    FOREVER_SECONDS,
    SERVE,
    BackgroundCall,
    RunningService,
    read_reply,
    serving,
    with_limits,
)
from tests.support.waiting import until

KILLS = 10 if os.environ.get("TESSERA_LONG") == "1" else 3


def startup_error(directory: Path, *options: str, **env: str) -> str:
    """Start a service that must fail with exit code 1, and return its one-line error."""
    ended = subprocess.run(
        [*SERVE, "--store", str(directory / "store.db"), *options],
        capture_output=True,
        text=True,
        timeout=120,
        env={**os.environ, **env},
        check=False,
    )
    assert ended.returncode == 1
    assert ended.stdout == ""
    assert len(ended.stderr.splitlines()) == 1
    assert not (directory / "store.db").exists()
    return ended.stderr


@pytest.mark.parametrize(("name", "value"), [
    ("TESSERA_PORT", "http"), ("TESSERA_PORT", "65536"), ("TESSERA_CORS_ORIGINS", "*"),
    ("TESSERA_CORS_ORIGINS", "https://a.example, https://b.example/"), ("TESSERA_REAP_SECONDS", "0"),
    ("TESSERA_REAP_SECONDS", "61"), ("TESSERA_CLAIMS_PER_MINUTE", "-1"), ("TESSERA_LOG", "xml"),
    ("TESSERA_MAX_PENDING_CLAIMS", "0"), ("TESSERA_CLAIM_DEADLINE_SECONDS", "soon"),
    ("TESSERA_EDGE_SECRET", "short"),
])  # fmt: skip
def test_an_invalid_setting_prevents_startup(tmp_path: Path, name: str, value: str) -> None:
    """An invalid setting is named in one line, without its value, before anything is opened."""
    stderr = startup_error(tmp_path, **{name: value})

    assert name in stderr
    assert "Expected `" not in stderr or "got" not in stderr
    assert len(value) < 3 or value not in stderr.removeprefix("error: invalid_request: ")


def test_an_invalid_setting_lists_the_valid_values(tmp_path: Path) -> None:
    """Errors list the valid choices or format and name the option as given. An HTTP store is rejected."""
    assert "TESSERA_LOG: Must be one of text, json" in startup_error(tmp_path, TESSERA_LOG="xml")
    assert "TESSERA_REAP_SECONDS: not a duration: expected seconds, or units such as" in startup_error(
        tmp_path, TESSERA_REAP_SECONDS="soon"
    )
    for text in ("*", "https://a.example/", "https://A.example", "a.example", "https://a.example:"):
        stderr = startup_error(tmp_path, TESSERA_CORS_ORIGINS=f"https://b.example, {text}")
        assert "TESSERA_CORS_ORIGINS: item 2: Expected an origin such as https://" in stderr
        assert "regex" not in stderr
    assert "without a port" in startup_error(tmp_path, TESSERA_MCP_HOSTS="a.example:80")
    assert "run it on the service's machine" in startup_error(tmp_path, "--store", "http://127.0.0.1:8787")
    ended = subprocess.run(
        [*SERVE, "--port", "99999"], capture_output=True, text=True, timeout=120, check=False
    )
    assert ended.returncode == 2
    assert "--port" in ended.stderr


def test_a_non_loopback_address_needs_protection(tmp_path: Path) -> None:
    """A non-loopback address requires TLS, an edge secret or --insecure."""
    assert "--insecure" in startup_error(tmp_path, "--host", "0.0.0.0")
    # A port conflict is the next check, and stops the service before it listens on a public address.
    allowed = startup_error(
        tmp_path, "--host", "0.0.0.0", "--insecure", "--port", "9464", TESSERA_METRICS_PORT="9464"
    )
    assert "TESSERA_METRICS_PORT" in allowed


@pytest.mark.parametrize("host", ["localhost.example.com", "127.example.com", "::1:2", "0:0:0:0:0:0:0:1"])
def test_an_address_is_judged_by_its_value(tmp_path: Path, host: str) -> None:
    """The port conflict stops the service before it resolves the host."""
    error = startup_error(tmp_path, "--host", host, "--port", "9464", TESSERA_METRICS_PORT="9464")

    assert ("--insecure" in error) == (host != "0:0:0:0:0:0:0:1")


def test_a_port_in_use_is_reported(tmp_path: Path, service: RunningService) -> None:
    """A port in use gives a one-line error and creates no store."""
    error = startup_error(tmp_path, "--port", str(service.port))
    assert "cannot listen on" in error
    assert "pass --port 0" in error
    taken = startup_error(tmp_path, "--port", "0", TESSERA_METRICS_PORT=str(service.port))
    assert "TESSERA_METRICS_PORT" in taken
    assert "cannot listen on" in taken


# Another program starts to listen on the service's port while the service opens its store.
_RIVAL = """
import os, socket, sys
from tessera.cli.main import main
from tessera.server import lifecycle

rival, open_store = socket.socket(), lifecycle.open_store
rival.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
rival.bind(("127.0.0.1", 0))
"""
_LOSES_THE_PORT = f"""{_RIVAL}
lifecycle.open_store = lambda *arguments: rival.listen() or open_store(*arguments)
sys.argv += ["--port", str(rival.getsockname()[1])]
main()
"""


def test_a_port_that_is_taken_during_startup_is_reported(tmp_path: Path) -> None:
    argv = [sys.executable, "-c", _LOSES_THE_PORT, "serve", "--store", str(tmp_path / "store.db")]
    ended = subprocess.run(argv, capture_output=True, text=True, timeout=120, check=False)

    assert ended.returncode == 1
    created, line = ended.stderr.splitlines()
    assert created.startswith("created a new store: ")
    assert line.startswith("error: invalid_request: cannot listen on 127.0.0.1:")


def test_the_metrics_port_cannot_be_taken_during_startup(tmp_path: Path) -> None:
    program = f"""{_RIVAL}
def compete(*_):
    try:
        rival.listen()
    except OSError as error:
        os._exit(error.errno)
    os._exit(0)

lifecycle.open_store = compete
os.environ["TESSERA_METRICS_PORT"] = str(rival.getsockname()[1])
main()
"""
    argv = [sys.executable, "-c", program, "serve", "--store", str(tmp_path / "store.db"), "--port", "0"]

    assert subprocess.call(argv, timeout=60) == errno.EADDRINUSE


def test_the_metrics_port_must_differ_from_the_service_port(tmp_path: Path) -> None:
    """A metrics port equal to the service port gives a one-line error that names the setting."""
    assert "TESSERA_METRICS_PORT" in startup_error(tmp_path, "--port", "9464", TESSERA_METRICS_PORT="9464")


@pytest.fixture
def draining_service(tmp_path: Path) -> Iterator[RunningService]:
    """A service that waits for its open connections when it stops, however long they take."""
    with serving(tmp_path, program=with_limits(DRAIN_SECONDS=FOREVER_SECONDS)) as running:
        yield running


@pytest.mark.costly
def test_sigterm_shuts_down_gracefully(draining_service: RunningService) -> None:
    """On SIGTERM, claims get a retryable 503, other requests get one last response, and the exit code is
    0.
    """
    draining_service.queue("q")
    draining_service.enqueue("q", kind="other")
    waiting = BackgroundCall(draining_service.claim, "q", kinds=["k"], wait_seconds=30)
    draining_service.until_waiting(1)
    key = draining_service.admin
    query = f"GET /v1/counts HTTP/1.1\r\nhost: h\r\nauthorization: Bearer {key}\r\n\r\n".encode()
    kept = draining_service.raw(query)
    assert read_reply(kept).status == 200
    ended = BackgroundCall(draining_service.stop)
    error = waiting.result()
    kept.sendall(query)
    last = read_reply(kept)
    kept.close()

    assert (error.status, error.code, error.json["definite"]) == (503, "unavailable", True)
    assert int(error.headers["retry-after"]) >= 1
    assert (last.status, last.headers["connection"]) == (200, "close")
    assert ended.result() == 0
    with tessera.open(str(draining_service.store)) as store:
        assert store.counts(recount=True).agree


@pytest.mark.costly
def test_sigterm_under_load_drops_no_request(own_service: RunningService) -> None:
    """On SIGTERM under load, each request succeeds, fails retryably or is never read. Results are stored
    once.
    """
    load = Load(own_service, clients=8)
    load.start()
    load.reach(100)
    assert own_service.stop() == 0
    load.join()

    assert load.unexpected == []
    load.check(own_service.store)


def test_sigkill_under_load_loses_and_duplicates_nothing(tmp_path: Path) -> None:
    """After repeated SIGKILLs under load, every acknowledged submit is stored once and all work finishes."""
    port = 0
    for run_number in range(KILLS + 1):
        with serving(tmp_path, port=port) as own_service:
            port = own_service.port
            load = Load(own_service, clients=8, tasks=(KILLS + 1) * 200 if run_number == 0 else 0)
            load.start()
            load.reach(80)
            if run_number < KILLS:
                own_service.stop(signal.SIGKILL)
                load.stop()
                load.join()
                load.remember(tmp_path)
                continue
            load.finish()
            load.join()
            load.remember(tmp_path)
            assert load.unexpected == []
            load.check(own_service.store)


def test_the_first_claim_after_a_crash_expires_leases(tmp_path: Path) -> None:
    """After a crash, the first claim expires its queue's leases, and health reports the other queue's."""
    path = tmp_path / "store.db"
    runtime = real_runtime()
    earlier = replace(runtime, now_us=lambda: runtime.now_us() - 2 * SECOND_US)
    with tessera.open(str(path), runtime=earlier) as store:
        for name in ("q", "other"):
            store.define_queue(name, heartbeat_seconds=1, miss_limit=1, backoff_base_seconds=0)
        store.define_queue("long")
        for name in ("q", "other", "long"):
            store.enqueue(queue=name, kind="k", brief={})
            assert store.claim(name, "before") is not None
    with serving(tmp_path, TESSERA_REAP_SECONDS="60") as own_service:
        lease = own_service.claim("q")
        health = own_service.get("/v1/health").json
        assert (lease.status, lease.json["fencing_token"], lease.json["failures"]) == (200, 2, 1)
        assert own_service.claim("long").status == 204
        assert health["queues"]["other"]["expired_leases"] == 1
        assert health["reaper_last_run"] is None


def test_the_reaper_runs_automatically(tmp_path: Path) -> None:
    """Leases expire without any claim, and health reports when the reaper last ran."""
    with serving(tmp_path, TESSERA_REAP_SECONDS="0.2") as own_service:
        own_service.queue("q", heartbeat_seconds=1, miss_limit=1)
        task_id = own_service.enqueue("q")
        own_service.claim("q")
        until(lambda: own_service.get(f"/v1/tasks/{task_id}").json["failures"])
        assert own_service.get("/v1/health").json["reaper_last_run"] is not None


def test_a_killed_reaper_leaves_no_lock(tmp_path: Path) -> None:
    """A service killed while reaping finishes that work as soon as it restarts."""
    with tessera.open(str(tmp_path / "store.db")) as store:
        store.define_queue("q", heartbeat_seconds=1, miss_limit=1)
        task_id = store.enqueue(queue="q", kind="k", brief={})
        store.claim("q", "w")
    with serving(tmp_path, TESSERA_REAP_SECONDS="0.2", TESSERA_CRASH_AT="settle.written") as own_service:
        assert own_service.process.wait(120) == 137
    with serving(tmp_path, TESSERA_REAP_SECONDS="0.2") as own_service:
        until(lambda: own_service.get(f"/v1/tasks/{task_id}").json["failures"])


def test_the_json_log_format(tmp_path: Path) -> None:
    """Each JSON log line has a timestamp. Request lines also have an id, route and status."""
    with serving(tmp_path, TESSERA_LOG="json") as own_service:
        own_service.get("/v1/queues")
        own_service.get("/v1/queues", key=None)
        own_service.stop()
        lines = [json.loads(line) for line in own_service.log.read_text().splitlines()]

    request_lines = [line for line in lines if line.get("route") == "/v1/queues"]
    assert [(line["status"], line["code"]) for line in request_lines] == [(200, None), (401, "unauthorized")]
    assert all(line["at"].endswith("Z") for line in lines)


def test_pipelined_responses_are_in_order(service: RunningService) -> None:
    """Pipelined requests are answered in order."""
    key = f"authorization: Bearer {service.admin}"
    pair = f"GET /healthz HTTP/1.1\r\nhost: h\r\n\r\nGET /v1/queues HTTP/1.1\r\nhost: h\r\n{key}\r\n\r\n"
    last = "GET /nothing HTTP/1.1\r\nhost: h\r\nconnection: close\r\n\r\n"
    text = b""
    with service.raw((pair * 20 + last).encode()) as sock:
        while data := sock.recv(65_536):
            text += data

    assert text.count(b"HTTP/1.1 200 OK") == 40
    assert text.count(b"HTTP/1.1 404") == 1


_IN_A_THREAD = """
import sys, threading, tessera
options = dict(started=lambda url: print(url, flush=True), store=sys.argv[2], port=0)
thread = threading.Thread(target=tessera.serve, kwargs=options)
thread.start()
thread.join()
"""


def test_the_service_runs_in_a_thread(tmp_path: Path) -> None:
    with serving(tmp_path, program=[sys.executable, "-c", _IN_A_THREAD]) as service:
        assert service.get("/v1/queues").status == 200
