"""Determine whether a role's topic is in the local log or on a network.

See docs/decisions/lite-claims.md#a-topic-stays-in-one-log.
"""

from __future__ import annotations

from typing import Final

from tessera.core.errors import Unavailable
from tessera.lite.claim_message import Commitments
from tessera.lite.local_log import LOCAL
from tessera.lite.ordered_log import OrderedLog
from tessera.lite.rows import TopicRow, WorkspaceRow
from tessera.storage.port import Transaction

_NETWORK_NOT_CONFIGURED: Final = (
    "the role's topic is on a network, but the local log is configured: set TESSERA_LITE_LOG=hedera"
)


def is_local_topic(tx: Transaction, workspace_id: str, role_id: str, topic_id: str) -> bool:
    """Return True if a role's topic is in the local log.

    A topic is local if its id matches the id derived from the workspace's secret. A topic that has messages
    in the store also counts as local, so the result stays correct if the secret has been tampered with.
    """
    workspace: WorkspaceRow = tx.one("workspace_named", workspace_id=workspace_id)
    if topic_id == Commitments(bytes.fromhex(workspace.secret)).topic(role_id):
        return True
    head: TopicRow = tx.one("topic_head", topic_id=topic_id)
    return head.sequence_number is not None


def log_for(log: OrderedLog, topic_is_local: bool) -> OrderedLog | None:
    """Return the log that holds a topic, or None if the topic is on a network that is not configured."""
    if topic_is_local:
        return LOCAL
    return None if log.is_local else log


def require_log(log: OrderedLog, topic_is_local: bool) -> OrderedLog:
    """Return the log that holds a topic. Raises `Unavailable` if its network is not configured."""
    found = log_for(log, topic_is_local)
    if found is None:
        raise Unavailable(_NETWORK_NOT_CONFIGURED, definite=True)
    return found
