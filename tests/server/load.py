"""A load generator whose clients claim and submit tasks and record their receipts."""

from __future__ import annotations

import http.client
import json
import threading
import time
from pathlib import Path
from typing import Any

import tessera
from conformance.receipts import receipt as receipt_of
from tests.server.running import HOST, RunningService
from tests.support.waiting import until

QUEUE = "load"
RETRYABLE = (429, 503)


class Load:
    """Client threads, each with one connection that it reopens when needed."""

    def __init__(self, service: RunningService, clients: int, tasks: int = 2_000) -> None:
        self._service = service
        self._end = threading.Event()
        self._lock = threading.Lock()
        self.receipts: dict[str, dict[str, Any]] = {}  # submit responses by task id
        self.unexpected: list[str] = []
        self._threads = [threading.Thread(target=self._work, args=(n,)) for n in range(clients)]
        if tasks:
            service.queue(QUEUE, heartbeat_seconds=1, miss_limit=1, backoff_base_seconds=0, max_attempts=20)
            for _ in range(0, tasks, 1_000):
                specs = [{"queue": QUEUE, "kind": "k", "brief": {}}] * min(tasks, 1_000)
                assert service.post("/v1/tasks/batch", {"tasks": specs}).status == 201

    def start(self) -> None:
        """Start the clients."""
        for thread in self._threads:
            thread.start()

    def reach(self, receipts: int) -> None:
        """Wait until the given number of submits has been acknowledged or no tasks remain."""
        until(
            lambda: len(self.receipts) >= receipts or not any(thread.is_alive() for thread in self._threads)
        )

    def finish(self) -> None:
        """Wait until every task has finished, as long as there is progress."""
        before = -1
        end = 0.0
        while (done := self._service.get("/v1/counts").json["queues"][QUEUE]["done"]) < self._all():
            if done > before:
                before = done
                end = time.monotonic() + 120
            assert time.monotonic() < end, "the work did not finish"
            time.sleep(0.05)
        self.stop()

    def _all(self) -> int:
        return sum(self._service.get("/v1/counts").json["queues"][QUEUE].values())

    def stop(self) -> None:
        """Ask the clients to stop after their current request."""
        self._end.set()

    def join(self) -> None:
        """Wait for the clients to exit."""
        for thread in self._threads:
            thread.join(120)
            assert not thread.is_alive()

    def remember(self, directory: Path) -> None:
        """Save the receipts, merged with those from earlier runs of the service."""
        file = directory / "receipts.json"
        earlier = json.loads(file.read_text()) if file.exists() else {}
        assert not {
            task for task in earlier if task in self.receipts and earlier[task] != self.receipts[task]
        }
        self.receipts.update(earlier)
        file.write_text(json.dumps(self.receipts))

    def check(self, path: Path) -> None:
        """Check that every receipt is stored once and is valid, and that the counts are correct."""
        with tessera.open(str(path)) as store:
            assert store.counts(recount=True).agree
            for task_id, receipt in self.receipts.items():
                (result,) = [result for result in store.results(task_id) if result.ok]
                assert result.sha256 == receipt["sha256"]
                assert result.sha256 == receipt_of(task_id, result.fencing_token, True, result.output, None)

    def _work(self, number: int) -> None:
        worker = f"worker-{number}"
        held = None
        connection = http.client.HTTPConnection(HOST, self._service.port, timeout=120)
        while not self._end.is_set():
            try:
                held = self._step(connection, worker, held)
            except (http.client.HTTPException, OSError):  # closed without a response: retry unless stopping
                connection.close()
                if self._service.process.poll() is not None:
                    return
        connection.close()

    def _step(self, connection: http.client.HTTPConnection, worker: str, held: Any) -> Any:
        """Claim a task or submit the held one, and return the lease now held."""
        if held is None:
            body = {"queue": QUEUE, "worker": worker, "wait_seconds": 0.2}
            reply = self._service.on(connection, "POST", "/v1/tasks/claim", body)
            if reply.status == 200:
                return reply.json
            self._expect(reply.status, 204, *RETRYABLE)
            return None
        task_id = held["task_id"]
        token = held["fencing_token"]
        body = {"task_id": task_id, "fencing_token": token, "output": {"by": worker}}
        headers = {"idempotency-key": f"{task_id}:{token}"}
        reply = self._service.on(connection, "POST", "/v1/tasks/submit", body, headers=headers)
        if reply.status in RETRYABLE:
            return held
        self._expect(reply.status, 200, 409)
        if reply.status == 200:
            with self._lock:
                self.receipts[task_id] = reply.json
        return None

    def _expect(self, status: int, *expected: int) -> None:
        if status not in expected:
            self.unexpected.append(f"status {status}")
