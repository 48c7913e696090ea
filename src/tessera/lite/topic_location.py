"""Determine whether a log of task claims is kept in the store or on the public Hedera ledger.

The location is derived from the log's id (`topic_id`), not from the process's settings. A misconfigured
process therefore cannot write to the wrong place.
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
    """Return the log that holds a topic (message stream), or None if it cannot be reached.

    A local topic is always reachable. A topic on the Hedera ledger is reachable only if `log`, the configured
    log, is a Hedera log.
    """
    if topic_is_local:
        return LOCAL
    return None if log.is_local else log


def require_log(log: OrderedLog, topic_is_local: bool) -> OrderedLog:
    """Return the log that holds a topic (message stream), or raise `Unavailable`.

    A local topic is always reachable. A topic on the Hedera ledger is reachable only if `log`, the configured
    log, is a Hedera log.
    """
    found = log_for(log, topic_is_local)
    if found is None:
        raise Unavailable(_NETWORK_NOT_CONFIGURED, definite=True)
    return found
