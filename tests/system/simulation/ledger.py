"""An independent record of the leases, steps and receipts that the store has acknowledged."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from typing import Any

import msgspec
from msgspec.structs import replace

from tessera import models
from tessera.core.timestamps import instant_us
from tessera.worker import Report
from tests.support.simulation.cluster import Cluster
from tests.system.simulation.history import History

BATCHES = {"submits": "submit", "heartbeats": "heartbeat"}
ENDING = ("submit", "release", "park", "split", "fan_out", "suspend")


@dataclass
class Grant:
    """A lease, the token with which it was renewed or reclaimed, and the operation that ended it."""

    lease: models.Lease
    requested_with: int | None = None
    ended_by: str | None = None


class Ledger:
    """Watches the store's responses, and notes each that breaks a rule about leases or receipts."""

    def __init__(self, cluster: Cluster, history: History) -> None:
        self._now_us = cluster.runtime.now_us
        self._history = history
        self.violations: list[str] = []
        self.grants: dict[str, list[Grant]] = defaultdict(list)  # by task
        self.receipts: dict[str, tuple[models.Receipt, Any]] = {}  # with their outputs, by idempotency key
        self.recorded: set[str] = set()  # the values of steps
        self._store = cluster.store
        self._finished: set[tuple[str, int]] = set()  # the leases under which a success was sent
        cluster.observers.append(self._observe)

    def lapses(self, task_id: str) -> int:
        """Return how many leases of a finished task expired, counting those that were then reclaimed."""
        return sum(grant.ended_by is None for grant in self.grants[task_id])

    def note_request(self, operation: str, text: bytes) -> None:
        """Remember the successful results that a worker tries to submit."""
        if operation.startswith("submit"):
            request = msgspec.json.decode(text)
            for entry in request.get("submits", [request]):
                if entry.get("ok", True):
                    self._finished.add((entry["task_id"], entry["fencing_token"]))

    def check_report(self, report: Report) -> None:
        """Require that a worker neither fails a finished task, nor drops its result under a live lease."""
        lease = report.lease
        if report.word == "done" or (lease.task_id, lease.fencing_token) not in self._finished:
            return
        latest = self.grants[lease.task_id][-1].lease
        is_current = latest.fencing_token == lease.fencing_token and self._now_us() < instant_us(
            latest.expires_at
        )
        is_live = is_current and self._store.task(lease.task_id).state == "leased"
        is_discarded = is_live or report.word == "failed"
        self._require(not is_discarded, f"a result was discarded while its lease was live: {lease.task_id}")

    def _observe(self, operation: str, text: bytes, outcome: Any) -> None:
        request = msgspec.json.decode(text)
        if operation == "record_costs":  # like `update_job`, it reports spending and needs no live lease
            self._history.write(f"{operation} {request['task_id']}")
        elif "fencing_token" in request:
            self._written("suspend" if request.get("suspend") else operation, request, outcome)
        elif not isinstance(outcome, Exception):
            for field in BATCHES.keys() & request.keys():
                for entry, result in zip(request[field], outcome.results, strict=True):
                    self._written(BATCHES[field], entry, result)
            for lease in [outcome] if isinstance(outcome, models.Lease) else getattr(outcome, "leases", ()):
                self._claimed(lease)

    def _claimed(self, lease: models.Lease) -> None:
        self._history.write(f"claim {lease.task_id}, token {lease.fencing_token}")
        if grants := self.grants[lease.task_id]:
            last = grants[-1].lease
            if (lease.fencing_token, lease.worker) == (last.fencing_token, last.worker):
                return  # the claim was repeated
            is_free = grants[-1].ended_by or instant_us(last.expires_at) <= self._now_us()
            self._require(is_free, f"two live leases on {lease.task_id}")
            self._require(lease.fencing_token > last.fencing_token, f"a reused token for {lease.task_id}")
        grants.append(Grant(lease))

    def _written(self, operation: str, request: dict[str, Any], outcome: Any) -> None:
        task_id = request["task_id"]
        token = request["fencing_token"]
        what = f"{operation} {task_id}, token {token}"
        if isinstance(outcome, Exception | dict):
            self._history.write(f"{what}: {outcome['code'] if isinstance(outcome, dict) else outcome.code}")
            is_repeat = request.get("idempotency_key") in self.receipts
            self._require(not is_repeat, f"a replay did not return the first receipt: {what}")
            return
        if operation != "heartbeat" or request.get("renew"):
            self._history.write(f"{what} {request.get('error') or ''}".rstrip())
        if operation == "submit" and self._is_replay(outcome, request.get("output")):
            return
        grant = self.grants[task_id][-1]
        # A renewal or a reclaim can be repeated with the token that it replaced.
        is_repeat = isinstance(outcome, models.Lease) and token == grant.requested_with
        is_live = (token == grant.lease.fencing_token or is_repeat) and grant.ended_by in (None, operation)
        self._require(is_live, f"a stale write was accepted: {what}")
        if operation in ENDING:
            grant.ended_by = operation
        elif operation == "record_steps":
            for row in request["steps"]:
                if row.get("kind") == "step" and not row.get("error"):
                    self.recorded.add(row["output"])
        elif isinstance(outcome, models.Lease) and outcome.fencing_token == grant.lease.fencing_token:
            grant.lease = outcome
        elif isinstance(outcome, models.Lease):
            grant.ended_by = None if operation == "reclaim" else "renewal"
            self.grants[task_id].append(Grant(outcome, token))

    def _is_replay(self, receipt: models.Receipt, output: Any) -> bool:
        first, _ = self.receipts.setdefault(receipt.idempotency_key, (receipt, output))
        if first is not receipt:
            is_same = replace(first, replayed=True, state=receipt.state) == receipt
            self._require(is_same, f"a replay did not return the first receipt: {receipt.task_id}")
        return first is not receipt

    def _require(self, condition: object, violation: str) -> None:
        if not condition:
            self._history.write(f"VIOLATION: {violation}")
            self.violations.append(violation)
