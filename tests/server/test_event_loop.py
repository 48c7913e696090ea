"""Work that must not wait for the next iteration of the event loop."""

from __future__ import annotations

import json
import signal
import sys
from pathlib import Path

import pytest

from tessera.server.lifecycle import ACCEPTS_PER_TURN, YOUNG_OBJECTS_MAX
from tests.server.raw_requests import request
from tests.server.running import RunningService, read_reply, serving

BUSY_AFTERWARDS = """
import asyncio, pathlib, sys, time
from tessera.cli.main import main
from tessera.server import server
from tessera.storage.sqlite import loop_engine as loop

loop.SPOT_SYNC_US_MAX = 10**9  # however slow the disk is
serve_request, heard = server.serve_request, pathlib.Path(sys.argv.pop(1))

def stay_busy():
    for _ in range(12_000):
        if heard.exists():
            print("the client has it", file=sys.stderr)
            return
        time.sleep(0.01)

async def serve_before_other_work(handler, scope, receive, send):
    if scope["path"].endswith("heartbeat"):
        asyncio.get_running_loop().call_soon(stay_busy)
    await serve_request(handler, scope, receive, send)

server.serve_request = serve_before_other_work
main()
"""


def test_a_heartbeat_response_is_sent_in_the_same_loop_iteration(tmp_path: Path) -> None:
    """A heartbeat's response is sent in the iteration that starts its handler, before any later work."""
    marker = tmp_path / "heard"
    program = [sys.executable, "-c", BUSY_AFTERWARDS, str(marker), "serve"]
    with serving(tmp_path, program=program) as service:
        service.queue("q")  # caches the key
        task_id = service.enqueue("q")
        service.claim("q")
        beat = {"task_id": task_id, "fencing_token": 1}
        with service.raw(request(service, "/v1/tasks/heartbeat", json.dumps(beat).encode())) as sock:
            assert read_reply(sock).status == 200
        marker.touch()
        service.get("/healthz")
        assert "the client has it" in service.log.read_text()


PRINTS_GC_THRESHOLD = """
import atexit, gc, sys
from tessera.cli.main import main

atexit.register(lambda: print("young objects:", gc.get_threshold()[0], file=sys.stderr))
main()
"""


def test_the_service_lowers_the_gc_threshold(tmp_path: Path) -> None:
    """The service lowers the garbage collection threshold that the CLI sets."""
    with serving(tmp_path, program=[sys.executable, "-c", PRINTS_GC_THRESHOLD, "serve"]) as service:
        assert service.stop() == 0
    assert f"young objects: {YOUNG_OBJECTS_MAX}\n" in service.log.read_text()


SLOW_TURNS = """
import asyncio, sys, time
from tessera.cli.main import main
from tessera.server.server import _Connection as Connection
from tessera.server.lifecycle import _ServiceRunner

turns, made, run = 0, Connection.connection_made, _ServiceRunner.run

def turn():
    global turns
    turns += 1
    time.sleep(0.02)
    asyncio.get_running_loop().call_soon(turn)

def note(connection, transport):
    print("turn", turns, file=sys.stderr)
    made(connection, transport)

async def run_slowly(serving):
    asyncio.get_running_loop().call_soon(turn)
    await run(serving)

Connection.connection_made, _ServiceRunner.run = note, run_slowly
main()
"""


def test_simultaneous_connections_are_accepted_in_batches(tmp_path: Path) -> None:
    """Simultaneous connections are accepted several per loop iteration."""
    with serving(tmp_path, program=[sys.executable, "-c", SLOW_TURNS, "serve"]) as service:
        service.process.send_signal(signal.SIGSTOP)
        crowd = [service.raw() for _ in range(4 * ACCEPTS_PER_TURN)]
        service.process.send_signal(signal.SIGCONT)
        crowd[-1].sendall(b"GET /healthz HTTP/1.1\r\nhost: h\r\n\r\n")
        assert read_reply(crowd[-1]).status == 200
        for client in crowd:
            client.close()
        turns = [int(line.split()[1]) for line in service.log.read_text().splitlines() if line[:5] == "turn "]

    assert len(turns) == len(crowd)
    assert turns[-1] - turns[0] < len(crowd) // 4


@pytest.mark.costly
def test_garbage_after_a_request_does_not_affect_others(own_service: RunningService) -> None:
    """Garbage sent while a response is pending does not affect other requests in the same commit.

    The sender's lease is released.
    """
    own_service.queue("q")
    spec = json.dumps({"queue": "q", "kind": "k", "brief": {}}).encode()
    body = json.dumps({"queue": "q", "worker": "w"}).encode()
    head = f"host: h\r\nauthorization: Bearer {own_service.admin}\r\ncontent-length: "
    enqueuing = f"POST /v1/tasks HTTP/1.1\r\n{head}{len(spec)}\r\n\r\n".encode() + spec
    claiming = f"POST /v1/tasks/claim HTTP/1.1\r\n{head}{len(body)}\r\n\r\n".encode() + body
    neighbours = [own_service.raw() for _ in range(8)]
    for _ in range(40):
        malformed = [own_service.raw(request + b"x\r\n\r\n") for request in (enqueuing, claiming)]
        for neighbour in neighbours:
            neighbour.sendall(enqueuing)
        for neighbour in neighbours:
            assert read_reply(neighbour).status == 201
        for client in malformed:
            client.close()
    for neighbour in neighbours:
        neighbour.close()

    assert "Traceback" not in own_service.log.read_text()
    assert own_service.get("/healthz").status == 200
    counts = own_service.get("/v1/counts?recount=true").json
    assert counts["agree"]
    assert own_service.claim("q").status == 200
