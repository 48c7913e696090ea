"""A chaos test worker that claims tasks, follows the plan in each brief and records the responses.

    python -m tests.system.chaos.worker NAME JOURNAL URL...

Each journal line is written before the next request, so a crash loses at most one response. The worker exits
when stdin is closed.
"""

from __future__ import annotations

import json
import random
import select
import sys
import zlib
from pathlib import Path
from typing import Any

from tessera.core.errors import NotFound, StaleLease, TesseraError, VersionConflict
from tessera.queue.models import Lease
from tests.system.chaos.failover_client import FailoverClient, outcome_is_unknown

QUEUE = "storm"
TALLY = "tally"  # a record store whose two records always change together
TALLIES = ("left", "right")
PARK_SECONDS = 0.3
TALLY_SHARE = 0.2  # the fraction of tasks after which the tally is updated


class ChaosWorker:
    """Claims and processes tasks, recording each response in a journal."""

    def __init__(self, name: str, journal: Path, urls: list[str]) -> None:
        seed = zlib.crc32(name.encode())
        self._name = name
        self._nodes = FailoverClient(urls, first=seed)
        self._journal = journal.open("a", encoding="utf-8")
        self._rng = random.Random(seed)

    def claim(self, number: int) -> Lease | None:
        """Claim a task with an idempotency key, so that a retry at any node returns the same lease."""
        key = f"{self._name}:{number}"
        lease = self._nodes.call(
            lambda node: node.claim_or_wait(QUEUE, self._name, idempotency_key=key, wait_seconds=0.5)
        )
        return lease if isinstance(lease, Lease) else None

    def work(self, lease: Lease) -> None:
        """Run the next step of the task's plan, and give up on the task if the lease is lost."""
        held = (lease.task_id, lease.fencing_token)
        self._write("lease", held)
        try:
            if not self._end_without_success(lease, lease.brief["plan"]):
                self._submit(lease)
        except StaleLease:
            self._write("stale", held)
        except TesseraError as error:
            if not outcome_is_unknown(error):
                raise
            self._write("unknown", held)  # if the lease is still held, it will expire
        if self._rng.random() < TALLY_SHARE:
            self._update_tally()

    def _end_without_success(self, lease: Lease, plan: str) -> bool:
        """Split, park, release or fail the task if its plan calls for that. Return True if the lease
        ended.
        """
        held = (lease.task_id, lease.fencing_token)
        if plan == "parent" and not lease.children:
            children = [{"brief": {"plan": "plain"}}] * 2
            self._nodes.call(lambda node: node.split(*held, children), idempotent=False)
        elif plan == "parked" and not lease.parks:
            self._nodes.call(lambda node: node.park(*held, "later", PARK_SECONDS), idempotent=False)
        elif plan == "returned" and lease.attempts == 1:
            self._nodes.call(lambda node: node.release(*held), idempotent=False)
        elif plan == "flaky" and not lease.failures:
            self._submit_result(lease, None, ok=False, error="as planned")
        else:
            return False
        return True

    def _submit(self, lease: Lease) -> None:
        if lease.brief["plan"] == "slow":
            for _ in range(3):
                self._nodes.call(lambda node: node.heartbeat(lease.task_id, lease.fencing_token))
        step = {"key": f"token-{lease.fencing_token}", "name": "work"}
        self._nodes.call(lambda node: node.record_steps(lease.task_id, lease.fencing_token, [step]))
        self._write("step", (lease.task_id, step["key"]))
        self._submit_result(lease, {"by": self._name, "of": [child.output for child in lease.children]})

    def _submit_result(self, lease: Lease, output: Any, **options: Any) -> None:
        held = (lease.task_id, lease.fencing_token)
        key = f"{self._name}:{lease.task_id}:{lease.fencing_token}"
        receipt = self._nodes.call(lambda node: node.submit(*held, output, key, **options))
        self._write("receipt", (*held, receipt.ok, receipt.sha256))

    def _update_tally(self) -> None:
        """Update both tally records in one batch, in random order."""
        order = self._rng.sample(TALLIES, 2)
        writes = [
            {"store": TALLY, "key": key, "value": {"by": self._name}, "expected_version": self._version(key)}
            for key in order
        ]
        self._write("tally_attempt", order)
        try:
            versions = self._nodes.call(lambda node: node.put_records(writes), idempotent=False)
        except VersionConflict:
            return
        except TesseraError as error:
            if not outcome_is_unknown(error):
                raise
            return
        self._write("tally", [record.version for record in versions])

    def _version(self, key: str) -> int | None:
        try:
            return self._nodes.call(lambda node: node.get_record(TALLY, key)).version
        except NotFound:
            return None

    def _write(self, kind: str, value: Any) -> None:
        self._journal.write(json.dumps({kind: value}) + "\n")
        self._journal.flush()


def main(name: str, journal: str, urls: list[str]) -> None:
    """Process tasks until stdin is closed."""
    worker = ChaosWorker(name, Path(journal), urls)
    number = 0
    while not select.select([sys.stdin], [], [], 0)[0]:
        number += 1
        if lease := worker.claim(number):
            worker.work(lease)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], sys.argv[3:])
