"""Helpers for tests of the log: sample claims, rows in a mirror's format, and an operation runner."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any

import msgspec

from tessera.access.grants import OWNER
from tessera.claims.claim_message import Commitments, LiteClaim, claim_message, decode
from tessera.claims.models import TopicMessage
from tessera.claims.running_hash import GENESIS, entity, nanoseconds, running_hash, timestamp
from tessera.core.timestamps import rfc3339
from tessera.storage.operations import Answer, Operation, run_steps
from tessera.storage.sqlite.thread_engine import DirectEngine

SECRET = b"the secret of a workspace"
TOPIC = "0.0.4711"
PAYER = "0.0.1002"
NOON_US = 1_800_000_000_000_000
IDS = dict(
    claim_id="clm_00000001",
    workspace_id="ws_a",
    queue_id="mail",
    role_id="role_writer",
    task_id="t_1",
    agent_id="agt_1",
    fencing_token=1,
    lease_seconds=600,
    idempotency_key="once",
    created_at=rfc3339(NOON_US),
)


def message(secret: bytes = SECRET, **ids: Any) -> bytes:
    """Build a claim message from fixed defaults and the given overrides."""
    return claim_message(Commitments(secret), **{**IDS, **ids})


def claim(**ids: Any) -> LiteClaim:
    """Build a decoded claim from fixed defaults and the given overrides."""
    found = decode(message(**ids))
    assert found is not None
    return found


def rows(
    messages: Iterable[bytes], payer: str = PAYER, begin_us: int = NOON_US, payers: Sequence[str] = ()
) -> list[TopicMessage]:
    """Build a valid topic from messages, one second apart. `payers` optionally sets each message's payer."""
    topic = []
    previous = GENESIS
    for number, content in enumerate(messages, 1):
        payer = payers[number - 1] if payers else payer
        consensus_ns = (begin_us + number * 1_000_000) * 1_000
        previous = running_hash(previous, entity(payer), entity(TOPIC), consensus_ns, number, content)
        topic.append(TopicMessage(timestamp(consensus_ns), content, payer, previous, 3, number, TOPIC))
    return topic


def chained(topic: Iterable[TopicMessage]) -> bool:
    """Return True if every row's running hash follows from the previous row."""
    previous = GENESIS
    for row in topic:
        previous = running_hash(
            previous,
            entity(row.payer_account_id),
            entity(row.topic_id),
            nanoseconds(row.consensus_timestamp),
            row.sequence_number,
            row.message,
        )
        if previous != row.running_hash:
            return False
    return True


def done(engine: DirectEngine, act: Operation[Answer]) -> Answer:
    """Run an operation as the store's owner and return its result."""
    return run_steps(act, engine, OWNER, partial(bytes))


def changed(row: TopicMessage, **fields: Any) -> TopicMessage:
    """Return a copy of a row with some fields replaced."""
    return msgspec.structs.replace(row, **fields)
