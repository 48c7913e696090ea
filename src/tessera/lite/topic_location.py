"""Determine whether a topic (a stream of claim messages) is kept in the store or on Hedera.

The answer comes from the topic's id, not from `TESSERA_LITE_LOG`. Otherwise, a process started without that
setting would decide a Hedera topic's claims locally.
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
    """Return True if a topic (a stream of claim messages) is kept in the store, not on Hedera.

    A topic is local if its id is the one derived from `role_id` and the workspace's secret key. A topic whose
    messages are in the store also counts as local, in case that key has been altered.
    """
    workspace: WorkspaceRow = tx.one("workspace_named", workspace_id=workspace_id)
    if topic_id == Commitments(bytes.fromhex(workspace.secret)).topic(role_id):
        return True
    head: TopicRow = tx.one("topic_head", topic_id=topic_id)
    return head.sequence_number is not None


def log_for(log: OrderedLog, topic_is_local: bool) -> OrderedLog | None:
    """Return the log that holds a topic: the store's own log if `topic_is_local`, otherwise `log`.

    Return None if the topic is on Hedera but `log` is not a Hedera log.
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
