"""Determine whether a claim log (topic) is in the store or on the public Hedera network.

The answer comes from the topic's id, not from `TESSERA_LITE_LOG`. A process started without that setting
therefore cannot write a role's claims to the wrong log.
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
    "the role's topic is on Hedera, but the local log is configured: set TESSERA_LITE_LOG=hedera"
)


def is_local_topic(tx: Transaction, workspace_id: str, role_id: str, topic_id: str) -> bool:
    """Return True if a topic (a stream of claim messages) is kept in the store, not on Hedera.

    Either of two signs is enough: `topic_id` is the id that the store would generate for this role, or the
    store already holds messages for the topic.
    """
    workspace: WorkspaceRow = tx.one("workspace_named", workspace_id=workspace_id)
    if topic_id == Commitments(bytes.fromhex(workspace.secret)).topic(role_id):
        return True
    head: TopicRow = tx.one("topic_head", topic_id=topic_id)
    return head.sequence_number is not None


def log_for(log: OrderedLog, topic_is_local: bool) -> OrderedLog | None:
    """Return `LOCAL`, the store's own claim log, if `topic_is_local`. Otherwise return `log`.

    Return None if a log on the Hedera network is needed but `log` is local.
    """
    if topic_is_local:
        return LOCAL
    return None if log.is_local else log


def require_log(log: OrderedLog, topic_is_local: bool) -> OrderedLog:
    """Return the log that holds a topic: the store's own log if `topic_is_local`, otherwise `log`.

    Raises `Unavailable` if the topic is on Hedera but `log` is not a Hedera log.
    """
    found = log_for(log, topic_is_local)
    if found is None:
        raise Unavailable(_NETWORK_NOT_CONFIGURED, definite=True)
    return found
