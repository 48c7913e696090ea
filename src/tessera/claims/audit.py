"""Audit the log of task claims (`tessera lite verify`), or export it for an outside auditor.

An audit reads each topic (message stream) from the start, checks its hash chain, and compares its messages
with the claims in the store.

The log shows agent ids and task ids only as keyed hashes. To match them to the real ids, an outside auditor
also needs the workspace's secret.

The functions that return `Operation` are generators. They yield steps, such as a transaction, and receive
each step's result (see `storage/operations.py`).
"""

from __future__ import annotations

from functools import partial
from typing import Final

from msgspec import Struct

from tessera.access.grants import Caller, require_admin, require_owner, sees_workspace
from tessera.access.guard import Guarded
from tessera.claims import workspaces
from tessera.claims.local_log import LOCAL, is_local_topic, log_for
from tessera.claims.models import (
    TopicMessages,
    TopicRows,
    TopicsVerified,
    TopicVerified,
    WorkspaceRef,
    WorkspaceSecret,
)
from tessera.claims.ordered_log import OrderedLog
from tessera.claims.rows import PlacedClaim, RoleTopic, TopicRow
from tessera.claims.topic_check import TopicCheck
from tessera.claims.workspaces import decode_names
from tessera.core.canonical_json import json_text
from tessera.core.errors import InvalidRequest, NotFound, Unavailable
from tessera.core.limits import INTEGER_MAX, PAGE_MAX
from tessera.core.progress import ProgressCallback
from tessera.core.runtime import Runtime
from tessera.storage.operations import Operation, ReadStep, Work
from tessera.storage.port import Transaction

_UNREAD: Final = (
    "the topic is on a network, but the local log is configured: set TESSERA_LITE_LOG=hedera, or specify a "
    "mirror node with --mirror URL"
)


class SequenceRange(Struct, frozen=True):
    """A range of entries in the audit log `topic_id`, numbered from `after + 1` to `through`."""

    topic_id: str
    after: int
    through: int


class LocatedTopic(Struct, frozen=True):
    """A topic (log of task claims) and its location: the local database or the Hedera ledger."""

    topic: RoleTopic
    is_local: bool


def verify_topics(
    topic_id: str | None, log: OrderedLog, progress: ProgressCallback
) -> Operation[TopicsVerified]:
    """Audit one topic (a log of task claims), or all topics if `topic_id` is None.

    Each topic is replayed from the start, to check its hashes and find which agent claimed each task first.
    The results are compared with the stored claims.

    `log` is the client for reading topics that are kept outside the store. `progress` is called after each
    batch of entries. Raises `NotFound` if `topic_id` is unknown.
    """
    topics: list[LocatedTopic] = yield ReadStep(Guarded(topics_to_verify), topic_id)
    if topic_id is not None and not topics:
        raise NotFound("this store has no topic (audit log) with that id: omit the id to verify all topics")
    results = []
    for located in topics:
        topic_log = log_for(log, located.is_local)
        if topic_log is None:
            results.append(_unread(located.topic))
        else:
            results.append((yield from _verify_topic(located.topic, topic_log, progress)))
    return TopicsVerified(ok=not any(result.finding or result.unread for result in results), topics=results)


def _unread(topic: RoleTopic) -> TopicVerified:
    return TopicVerified(
        topic_id=topic.topic_id,
        role_id=topic.role_id,
        workspace_id=topic.workspace_id,
        rows=0,
        contests=0,
        claims=0,
        unseen=0,
        finding=None,
        unread=_UNREAD,
    )


def _verify_topic(topic: RoleTopic, log: OrderedLog, progress: ProgressCallback) -> Operation[TopicVerified]:
    trusted = decode_names(topic.accounts) or [(yield from log.payer())]
    check = TopicCheck(topic.topic_id, trusted)
    compared = 0
    unseen = 0
    finding = None
    last: int = yield ReadStep(Guarded(last_place), topic.topic_id)
    while finding is None:
        after = check.chain.sequence_number
        page = yield from log.read(topic.topic_id, after, PAGE_MAX)
        if not page:
            beyond: list[PlacedClaim] = yield ReadStep(
                Guarded(claims_placed), SequenceRange(topic.topic_id, after, INTEGER_MAX)
            )
            head: TopicRow = yield ReadStep(Guarded(topic_head), topic.topic_id)
            if (yield from log.read(topic.topic_id, after, 1)):
                continue  # the topic grew in the meantime
            unseen, finding = _check_beyond_end(beyond)
            if finding is None and log.is_local:
                finding = check.end(head.sequence_number or 0, head.running_hash)
            break
        finding = yield Work(partial(check.rows, page))
        if finding is None:
            through = check.chain.sequence_number
            claims: list[PlacedClaim] = yield ReadStep(
                Guarded(claims_placed), SequenceRange(topic.topic_id, after, through)
            )
            finding = yield Work(partial(check.claims, claims))
            compared += len(claims)
        if finding is None:
            known: set[str] = yield ReadStep(Guarded(claims_known), check.contested)
            finding = check.unknown(known)
            progress(f"topic {topic.topic_id}", through, max(through, last))
    return TopicVerified(
        topic_id=topic.topic_id,
        role_id=topic.role_id,
        workspace_id=topic.workspace_id,
        rows=check.chain.sequence_number,
        contests=len(check.winners.found),
        claims=compared,
        unseen=unseen,
        finding=finding,
    )


def _check_beyond_end(claims: list[PlacedClaim]) -> tuple[int, str | None]:
    """Decide whether `claims`, which point past the end of the audit log, indicate data loss.

    New claims can do so harmlessly, because reads lag behind writes. If all are new, return `(len(claims),
    None)`. If one was seen in the log before, return `(0, error message)`.
    """
    for claim in claims:
        if claim.proof_status != "pending":
            return 0, f"claim {claim.claim_id}: row {claim.sequence_number} is missing"
    return len(claims), None


def topics_to_verify(
    tx: Transaction, runtime: Runtime, caller: Caller, request: str | None
) -> list[LocatedTopic]:
    """List the topics (logs of task claims) to audit, and whether each is kept in the store.

    `request` is a topic id, or None for all topics.
    """
    require_admin(caller)
    topics: list[RoleTopic] = tx.all("topics_of_roles", topic_id=request)
    return [
        LocatedTopic(topic, is_local_topic(tx, topic.workspace_id, topic.role_id, topic.topic_id))
        for topic in topics
    ]


def topic_head(tx: Transaction, runtime: Runtime, caller: Caller, request: str) -> TopicRow:
    """Return the position and hash of the last entry in one of the store's claim logs (topics)."""
    require_admin(caller)
    return tx.one("topic_head", topic_id=request)


def last_place(tx: Transaction, runtime: Runtime, caller: Caller, request: str) -> int:
    """Return the highest sequence number that a stored claim has in an audit log, or 0.

    `request` is the log's topic id.
    """
    require_admin(caller)
    return tx.one("last_place", topic_id=request).value


def claims_placed(
    tx: Transaction, runtime: Runtime, caller: Caller, request: SequenceRange
) -> list[PlacedClaim]:
    """List the stored task claims whose audit log entries are in the requested range.

    Each row includes the values needed to rebuild the claim's log entry.
    """
    require_admin(caller)
    return tx.all(
        "claims_placed",
        topic_id=request.topic_id,
        after=request.after,
        through=request.through,
        limit=PAGE_MAX + 1,
    )


def claims_known(tx: Transaction, runtime: Runtime, caller: Caller, request: list[str]) -> set[str]:
    """Return the subset of the given claim ids that exist in the store."""
    require_admin(caller)
    return {row.value for row in tx.all("claims_known", claim_ids=json_text(request))}


def topic_messages(request: TopicRows, log: OrderedLog = LOCAL) -> Operation[TopicMessages]:
    """Return one page of the log of agents' attempts to claim tasks.

    Each agent role, such as `reviewer`, has its own log. The page starts after the sequence number `after`.
    Requires an admin key, or a key of the role's workspace (tenant).

    Messages have the same format as on the public Hedera ledger. If the log is kept there but the service is
    not configured for Hedera, the request fails with `unavailable`.
    """
    topic, is_local = yield ReadStep(Guarded(topic_of_role), request)
    topic_log = log_for(log, is_local)
    if topic_log is None:
        raise Unavailable(
            "the role's topic is on Hedera, but the local log is configured: set TESSERA_LITE_LOG=hedera",
            definite=True,
        )
    rows = yield from topic_log.read(topic.topic_id, request.after, request.limit)
    return TopicMessages(
        topic_id=topic.topic_id, messages=rows, next=rows[-1].sequence_number if rows else request.after
    )


def topic_of_role(
    tx: Transaction, runtime: Runtime, caller: Caller, request: TopicRows
) -> tuple[RoleTopic, bool]:
    """Look up the log of task claims (the topic) for the role `request.role_id`.

    Return the topic and a flag that is True if the topic is kept in the store, not on Hedera. Raises
    `NotFound` if the role does not exist or the caller may not see it.
    """
    if request.workspace_id is not None:
        workspaces.require_workspace(tx, caller, request.workspace_id)
    topics: list[RoleTopic] = tx.all(
        "topics_of_role_id", role_id=request.role_id, workspace_id=request.workspace_id or caller.workspace_id
    )
    visible = [topic for topic in topics if sees_workspace(caller, topic.workspace_id)]
    if not visible:
        raise NotFound("the role does not exist")
    if len(visible) > 1:
        raise InvalidRequest("workspace_id: required, because `role_id` matches roles in several workspaces")
    topic = visible[0]
    return topic, is_local_topic(tx, topic.workspace_id, topic.role_id, topic.topic_id)


def workspace_secret(
    tx: Transaction, runtime: Runtime, caller: Caller, request: WorkspaceRef
) -> WorkspaceSecret:
    """Return the secret that an auditor needs to read a workspace's log of task claims.

    The log hides task and agent ids by hashing them with this secret. Reading the secret requires direct
    access to the store. An API key is not enough.
    """
    require_owner(caller)
    workspace = workspaces.require_workspace(tx, caller, request.workspace_id)
    return WorkspaceSecret(workspace_id=workspace.workspace_id, secret=workspace.secret)
