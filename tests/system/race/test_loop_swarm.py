"""Hundreds of callers on one event loop, some with failing operations, while a second process writes."""

from __future__ import annotations

import asyncio
import os
import random
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.access.grants import OWNER
from tessera.api.operations import OPERATIONS
from tessera.core.canonical_json import receipt_hash, strict_json
from tessera.core.errors import InvalidState, StaleLease, TesseraError
from tessera.core.models import decode
from tessera.core.names import EVENT_NUMBER
from tessera.core.runtime import real_runtime
from tessera.storage.sqlite.loop_engine import LoopEngine
from tests.support.raw_sql import open_sqlite

CALLERS = 300
ACTIONS = 60 if "TESSERA_LONG" in os.environ else 16
GUARDED = {name: row.run() for name, row in OPERATIONS.items()}
NEIGHBOUR = """
import sys, tessera
with tessera.open(sys.argv[1]) as store:
    print("open", flush=True)
    for number in range(int(sys.argv[2])):
        store.enqueue(queue="q", kind="k", brief={"from": "neighbour"})
        lease = store.claim("q", "neighbour")
        if lease is not None:
            store.submit(lease.task_id, lease.fencing_token, number, f"{lease.task_id}:{lease.fencing_token}")
"""


class Caller:
    """A simulated agent that tracks its leases, parked tasks and receipts."""

    def __init__(self, engine: LoopEngine, name: str, receipts: dict[str, str]) -> None:
        self.engine = engine
        self.name = name
        self.receipts = receipts
        self.rng = random.Random(name)
        self.leases: list[Any] = []
        self.parked: list[str] = []

    async def call(self, operation: str, **fields: Any) -> Any:
        """Run an operation on the event loop engine."""
        return await self.engine.submit(
            GUARDED[operation], OWNER, decode(strict_json(fields), OPERATIONS[operation].request)
        )

    async def run(self) -> None:
        """Run random operations, ignoring `StaleLease` and `InvalidState`."""
        actions = (
            self.enqueue,
            self.claim,
            self.claim,
            self.submit,
            self.submit,
            self.split,
            self.park,
            self.resume,
            self.release,
            self.cancel,
            self.heartbeat,
            self.run_buggy_operation,
        )
        for _ in range(ACTIONS):
            with suppress(StaleLease, InvalidState):
                await self.rng.choice(actions)()

    async def enqueue(self) -> None:
        specs = [
            dict(queue="q", kind=f"k{n}", brief={"by": self.name}) for n in range(self.rng.choice((1, 4)))
        ]
        if len(specs) == 1:
            await self.call("enqueue", **specs[0])
        else:
            await self.call("enqueue_batch", tasks=specs)

    async def claim(self) -> None:
        if self.rng.random() < 0.7:
            lease = await self.call("claim", queue="q", worker=self.name)
            self.leases += [lease] if isinstance(lease, OPERATIONS["claim"].response) else []
        else:
            response = await self.call("claim_batch", queue="q", worker=self.name, limit=3)
            self.leases += getattr(response, "leases", [])

    async def submit(self) -> None:
        if not self.leases:
            return
        lease = self.leases.pop(self.rng.randrange(len(self.leases)))
        key = f"{lease.task_id}:{lease.fencing_token}"
        request = dict(
            task_id=lease.task_id,
            fencing_token=lease.fencing_token,
            output={"by": self.name},
            ok=self.rng.random() < 0.8,
            idempotency_key=key,
        )
        receipt = await self.call("submit", **request)
        again = await self.call("submit_batch", submits=[request])
        assert again.results[0].replayed
        assert again.results[0].sha256 == receipt.sha256
        self.receipts[key] = receipt.sha256

    async def split(self) -> None:
        if self.leases and self.leases[-1].depth < 2:
            lease = self.leases.pop()
            await self.call(
                "split",
                task_id=lease.task_id,
                fencing_token=lease.fencing_token,
                children=[{"brief": {}}, {"brief": {}, "after": [0]}],
            )

    async def park(self) -> None:
        if self.leases:
            lease = self.leases.pop()
            await self.call("park", task_id=lease.task_id, fencing_token=lease.fencing_token, reason="why")
            self.parked.append(lease.task_id)

    async def resume(self) -> None:
        if self.parked:
            await self.call("resume", task_id=self.parked.pop(), input={"go": True})

    async def release(self) -> None:
        if self.leases:
            lease = self.leases.pop()
            await self.call("release", task_id=lease.task_id, fencing_token=lease.fencing_token)

    async def cancel(self) -> None:
        if self.leases and self.rng.random() < 0.3:
            await self.call("cancel", task_id=self.leases[-1].task_id, reason="no more")

    async def heartbeat(self) -> None:
        if self.leases:
            lease = self.leases[-1]
            await self.call("heartbeat", task_id=lease.task_id, fencing_token=lease.fencing_token)

    async def run_buggy_operation(self) -> None:
        with pytest.raises(TesseraError, match="unexpected error"):
            await self.engine.submit(buggy_operation)


def buggy_operation(tx: Any, runtime: Any) -> None:
    """Simulate a buggy operation that writes and then raises inside a shared transaction."""
    tx.write("set_meta", name="broken", value=1)
    raise ZeroDivisionError


async def run_callers(path: str, receipts: dict[str, str]) -> None:
    """Run all callers concurrently while another process uses the same store."""
    engine = LoopEngine(path, real_runtime(), asyncio.get_running_loop())
    request = decode(
        b'{"name":"q","backoff_base_seconds":0,"max_attempts":2}', OPERATIONS["define_queue"].request
    )
    await engine.submit(GUARDED["define_queue"], OWNER, request)
    neighbour = subprocess.Popen(
        [sys.executable, "-c", NEIGHBOUR, path, str(ACTIONS * 5)], stdout=subprocess.PIPE, text=True
    )
    assert neighbour.stdout is not None
    await asyncio.to_thread(neighbour.stdout.readline)
    await asyncio.gather(*(Caller(engine, f"w{n}", receipts).run() for n in range(CALLERS)))
    assert await asyncio.to_thread(neighbour.wait, 120) == 0
    neighbour.stdout.close()
    engine.close()


@pytest.mark.costly
def test_many_callers_on_one_loop(tmp_path: Path) -> None:
    """No acknowledged result is lost or duplicated, and the store stays consistent."""
    path = str(tmp_path / "s.db")
    receipts = {}
    asyncio.run(run_callers(path, receipts))

    connection = open_sqlite(path)
    assert connection.execute("pragma integrity_check").get == "ok"
    assert connection.execute("select count(*) from meta where name = 'broken'").get == 0
    leased = set(connection.execute("select serial, fencing_token from tasks where state = 1"))
    assert leased == set(connection.execute("select serial, fencing_token from leases"))
    claimed = connection.execute(
        "select task_id, fencing_token from events where type = ?", (EVENT_NUMBER["claimed"],)
    ).fetchall()
    assert max(Counter(claimed).values()) == 1
    tokens = dict(connection.execute("select task_id, fencing_token from tasks where fencing_token > 0"))
    assert Counter(task_id for task_id, _ in claimed) == tokens
    connection.close()
    with tessera.open(path) as store:
        assert store.counts(recount=True).agree
        stored = {result.idempotency_key: result for task_id in tokens for result in store.results(task_id)}
        for result in stored.values():
            output = strict_json(result.output).decode()
            assert result.sha256 == receipt_hash(
                result.task_id, result.fencing_token, result.ok, output, result.error
            )
        assert {key: stored[key].sha256 for key in receipts} == receipts
        assert len(receipts) > CALLERS // 3
