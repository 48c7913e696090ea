"""Operational faults between a service and its clients: frozen processes, disconnects and slow responses."""

from __future__ import annotations

import json
import os
import random
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

import tessera
from tessera.core.errors import StaleLease
from tessera.core.timestamps import instant_us
from tessera.library import Tessera
from tessera.testing import Service, serving
from tessera.worker import Worker
from tests.support.waiting import until

HANG_UPS = 1_000 if os.environ.get("TESSERA_LONG") else 100
TIMEOUT_SECONDS = 120
HOLDER = """
import sys, tessera
with tessera.open(sys.argv[1]) as store:
    lease = store.claim("q", "holder")
    print(lease.task_id, lease.fencing_token, flush=True)
    sys.stdin.readline()
    for action in (lambda: store.heartbeat(lease.task_id, lease.fencing_token),
                lambda: store.submit(lease.task_id, lease.fencing_token, "late", "late")):
        try:
            action()
            print("done", flush=True)
        except tessera.TesseraError as error:
            print(error.code, flush=True)
"""


@pytest.fixture
def served_store(tmp_path: Path) -> Iterator[tuple[Tessera, Service, str]]:
    """The owner's store handle, a service on the store, and an API key for the queue `q`."""
    path = tmp_path / "store.db"
    with tessera.open(str(path)) as owner, serving(path, log=tmp_path / "log") as service:
        owner.define_queue("q", heartbeat_seconds=1, miss_limit=1, backoff_base_seconds=0, max_attempts=20)
        yield owner, service, owner.issue_key(queues=["q"]).key
        assert owner.counts(recount=True).agree
    assert "Traceback" not in (tmp_path / "log").read_text()


def request(service: Service, key: str, operation: str, body: dict[str, Any], **headers: str) -> bytes:
    """Return the raw bytes of an HTTP request."""
    content = json.dumps(body).encode()
    named = "".join(f"{name.replace('_', '-')}: {value}\r\n" for name, value in headers.items())
    head = (
        f"POST /v1/tasks/{operation} HTTP/1.1\r\nHost: {urlsplit(service.url).netloc}\r\n"
        f"Authorization: Bearer {key}\r\nContent-Type: application/json\r\n"
        f"Content-Length: {len(content)}\r\n{named}\r\n"
    )
    return head.encode() + content


def hang_up(service: Service, data: bytes, rng: random.Random) -> None:
    """Send all or part of a request, then disconnect without reading the response."""
    parts = urlsplit(service.url)
    with socket.create_connection((parts.hostname, parts.port), TIMEOUT_SECONDS) as connection:
        connection.sendall(data[: rng.choice([len(data), rng.randrange(len(data))])])


def sockets_of(service: Service) -> set[str]:
    """Return the service's sockets. Its other descriptors vary, because it opens readers on demand."""
    targets = set()
    for link in Path(f"/proc/{service.process.pid}/fd").iterdir():
        with suppress(FileNotFoundError):
            targets.add(os.readlink(link))
    return {target for target in targets if target.startswith("socket:")}


@pytest.mark.costly
def test_o08_clients_that_disconnect(served_store) -> None:
    """O08: a submit or split is atomic if its client disconnects at any point.

    The disconnect blocks no other client and leaks no connection.
    """
    owner, service, key = served_store
    rng = random.Random(8)
    owner.define_queue("q", heartbeat_seconds=600, miss_limit=10, lease_seconds=3_600)
    before = sockets_of(service)
    with tessera.Client(service.url, key) as client:
        for number in range(HANG_UPS):
            client.enqueue(queue="q", kind="k", brief={})
            lease = client.claim("q", "w")
            handle = {"task_id": lease.task_id, "fencing_token": lease.fencing_token}
            idempotency_key = f"once-{number}"
            if number % 2:
                data = request(
                    service, key, "submit", {**handle, "output": number}, Idempotency_Key=idempotency_key
                )
            else:
                children = [{"brief": {}, "queue": "q", "kind": "child"} for _ in range(3)]
                data = request(service, key, "split", {**handle, "children": children})
            hang_up(service, data, rng)
            _finish(client, handle, idempotency_key, number)
        for task in _all(owner):
            results = owner.results(task.task_id)
            assert len(results) == (task.state == "done")
            assert len(task.children) in (0, 3)
    until(lambda: sockets_of(service) <= before)


def _finish(client: Tessera, handle: dict[str, Any], idempotency_key: str, number: int) -> None:
    """Submit the task, which is a replay, a first submit, or rejected because the split was applied."""
    try:
        client.submit(handle["task_id"], handle["fencing_token"], number, idempotency_key)
    except StaleLease:
        task = client.task(handle["task_id"])
        assert (task.state, task.pending_children) == ("waiting", 3)
        for child in task.children:
            client.cancel(child, "enough")
        client.cancel(task.task_id, "enough")


def _all(owner: Tessera) -> list[Any]:
    page = owner.tasks("q", limit=1_000)
    found = list(page.tasks)
    while page.next:
        page = owner.tasks("q", limit=1_000, after=page.next)
        found += page.tasks
    return found


@contextmanager
def holder(service: Service, key: str) -> Iterator[subprocess.Popen[str]]:
    """Yield a process that claims, waits for a line on stdin, then sends a heartbeat and submits."""
    env = {**os.environ, "TESSERA_KEY": key}
    with subprocess.Popen(
        [sys.executable, "-c", HOLDER, service.url],
        env=env,
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
    ) as process:
        try:
            yield process
        finally:
            process.kill()


def test_o12_frozen_worker(served_store) -> None:
    """O12: a worker frozen past its lease gets `stale_lease` and does not affect the new lease holder."""
    owner, service, key = served_store
    task_id = owner.enqueue(queue="q", kind="k", brief={})
    with holder(service, key) as process, tessera.Client(service.url, key) as client:
        assert process.stdout.readline().split() == [task_id, "1"]
        process.send_signal(signal.SIGSTOP)
        owner.define_queue("q", heartbeat_seconds=600)
        lease = client.claim("q", "other", wait_seconds=30)
        process.send_signal(signal.SIGCONT)
        output, _ = process.communicate("go on\n", timeout=TIMEOUT_SECONDS)
        receipt = client.submit(lease.task_id, lease.fencing_token, "mine", "mine")

    assert output.split() == ["stale_lease", "stale_lease"]
    assert (lease.task_id, lease.fencing_token, receipt.state) == (task_id, 2, "done")
    assert [result.output for result in owner.results(task_id)] == ["mine"]


def test_o12_frozen_service(served_store) -> None:
    """O12: a service frozen past its leases rejects a queued heartbeat, and each task is claimed once
    more.
    """
    owner, service, key = served_store
    ids = {owner.enqueue(queue="q", kind="k", brief={}) for _ in range(5)}
    with tessera.Client(service.url, key) as client:
        held = client.claim_batch("q", "w", 5)
        deadline = max(lease.expires_at for lease in held)
        service.process.send_signal(signal.SIGSTOP)
        while owner.health().time <= deadline:
            time.sleep(0.02)
        service.process.send_signal(signal.SIGCONT)
        with pytest.raises(StaleLease):
            client.heartbeat(held[0].task_id, held[0].fencing_token)
        again = client.claim_batch("q", "w", 100)

    assert {lease.task_id for lease in again} == ids
    assert {(lease.fencing_token, lease.failures) for lease in again} == {(2, 1)}


@pytest.mark.costly
def test_o13_slow_responses(served_store) -> None:
    """O13: with responses delayed by half a second, a worker never overestimates the time left on its
    lease.
    """
    owner, service, key = served_store
    owner.define_queue("q", heartbeat_seconds=2, miss_limit=10)
    task_id = owner.enqueue(queue="q", kind="k", brief={})
    seen = []
    with delayed(service.url, 0.5) as url, tessera.Client(url, key) as client:
        worker = Worker("q", client)

        @worker.handles()
        def work(lease, context):
            for _ in range(20):
                now = owner.health().time  # read first, so that a pause here is not counted as an error
                seen.append((context.seconds_left, _seconds(now, owner.task(task_id).expires_at)))
                context.wait(0.1)

        worker.run_once()

    assert seen[0][0] <= 19.5
    assert [pair for pair in seen if pair[0] > max(0, pair[1]) + 0.05] == []
    assert owner.task(task_id).state == "done"


def _seconds(earlier: str, later: str) -> float:
    return (instant_us(later) - instant_us(earlier)) / 1_000_000


@contextmanager
def delayed(url: str, seconds: float) -> Iterator[str]:
    """Yield the URL of a proxy to the service that delays each response by `seconds`."""
    parts = urlsplit(url)
    listener = socket.create_server(("127.0.0.1", 0))
    sockets: list[socket.socket] = [listener]
    threads: list[threading.Thread] = []

    def forward(source: socket.socket, target: socket.socket, pause: float) -> None:
        with suppress(OSError):
            while data := source.recv(65_536):
                time.sleep(pause)
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)

    def accept() -> None:
        with suppress(OSError):
            while True:
                near, _ = listener.accept()
                far = socket.create_connection((parts.hostname, parts.port))
                sockets.extend((near, far))
                for arguments in ((near, far, 0.0), (far, near, seconds)):
                    threads.append(threading.Thread(target=forward, args=arguments))
                    threads[-1].start()

    accepting = threading.Thread(target=accept)
    accepting.start()
    try:
        yield f"http://127.0.0.1:{listener.getsockname()[1]}"
    finally:
        for sock in sockets:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)
        for thread in (accepting, *threads):
            thread.join()
        for sock in sockets:
            sock.close()
