"""Measure lite claims. Run with `python -m benchmarks.lite [--short]`.

Verification (following a topic's hash chain and finding the winners) is compared with the two SHA-384 hashes
per row that any reader must compute: one of the message and one for the running hash.

Claim-next on the store's own topic is compared with a plain durable claim (`lite_claims.py`).
"""

from __future__ import annotations

import hashlib
import statistics
import sys
import time
from collections.abc import Callable

from benchmarks.lite_claims import claiming
from tessera.claims.claim_message import Commitments, claim_message
from tessera.claims.models import TopicMessage
from tessera.claims.rules import winners
from tessera.claims.running_hash import GENESIS, entity, running_hash, timestamp
from tessera.claims.topic_check import Chain
from tessera.core.timestamps import rfc3339

TOPIC = "0.0.4711"
PAYER = "0.0.1002"
BEGIN_US = 1_800_000_000_000_000
PREIMAGE = bytes(27 + 48 + 78 + 10 + 48)
ROUNDS = 5


def seconds(operation: Callable[[], object]) -> float:
    """Return the duration of one call in seconds."""
    start = time.perf_counter()
    operation()
    return time.perf_counter() - start


def topic_of(rows: int) -> list[TopicMessage]:
    """Build a topic of claims a millisecond apart, with two agents competing for each task."""
    names = Commitments(bytes(32))
    messages = []
    previous = GENESIS
    for number in range(1, rows + 1):
        now_us = BEGIN_US + number * 1_000
        content = claim_message(
            names,
            claim_id=f"clm_{number:032x}",
            workspace_id="ws_a",
            queue_id="q",
            role_id="role_a",
            task_id=f"t_{number // 2}",
            agent_id=f"agt_{number % 2}",
            fencing_token=1,
            lease_seconds=600,
            idempotency_key=f"k{number}",
            created_at=rfc3339(now_us),
        )
        previous = running_hash(previous, entity(PAYER), entity(TOPIC), now_us * 1_000, number, content)
        messages.append(TopicMessage(timestamp(now_us * 1_000), content, PAYER, previous, 3, number, TOPIC))
    return messages


def bare(topic: list[TopicMessage]) -> None:
    """Compute two SHA-384 hashes per row, as the baseline."""
    sha384 = hashlib.sha384
    for row in topic:
        sha384(row.message).digest()
        sha384(PREIMAGE).digest()


def verify(topic: list[TopicMessage]) -> None:
    """Verify the topic's hash chain and find the winner of each task."""
    assert Chain(TOPIC).follow(topic) is None
    assert len(winners(topic, frozenset({PAYER}))) == len(topic) // 2 + 1


def verifying(rows: int) -> None:
    """Print the verification rate and its ratio to the baseline."""
    topic = topic_of(rows)
    rates = {
        operation: [rows / seconds(lambda operation=operation: operation(topic)) for _ in range(ROUNDS)]
        for operation in (bare, verify)
    }
    baseline, ours = (statistics.median(rates[operation]) for operation in (bare, verify))
    print(f"baseline: 2 SHA-384 per row {baseline:>10,.0f} rows/s")
    print(
        f"chain and winners           {ours:>10,.0f} rows/s   {ours / baseline:.2f} x (goal: at least 0.20)"
    )


if __name__ == "__main__":
    short = "--short" in sys.argv
    verifying(2_000 if short else 20_000)
    claiming(400 if short else 1_600, 3 if short else ROUNDS)
