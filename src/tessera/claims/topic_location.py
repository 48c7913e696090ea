"""Determine where a topic (a log of agents' claims on tasks) is kept.

A topic is either in the store or on Hedera, a public ledger. The location is determined from the topic's id,
so all processes agree on it even if their settings differ.
"""

from __future__ import annotations

from typing import Final

from tessera.access.rows import WorkspaceRow
from tessera.claims.claim_message import Commitments
from tessera.claims.local_log import LOCAL
from tessera.claims.ordered_log import OrderedLog
from tessera.claims.rows import TopicRow
from tessera.core.errors import Unavailable
from tessera.storage.port import Transaction

_NETWORK_NOT_CONFIGURED: Final = (
    "the role's topic is on Hedera, but the local log is configured: set TESSERA_LITE_LOG=hedera"
)


def is_local_topic(tx: Transaction, workspace_id: str, role_id: str, topic_id: str) -> bool:
    """Return True if the claim log `topic_id` is kept in the store, not on the public Hedera ledger.

    A log is local if its id was derived from `role_id`, or if the store already holds messages for it.
    """
    workspace: WorkspaceRow = tx.one("workspace_named", workspace_id=workspace_id)
    if topic_id == Commitments(bytes.fromhex(workspace.secret)).topic(role_id):
        return True
    head: TopicRow = tx.one("topic_head", topic_id=topic_id)
    return head.sequence_number is not None


def log_for(log: OrderedLog, topic_is_local: bool) -> OrderedLog | None:
    """Return a client that can read a topic (message stream), or None if none is configured.

    A local topic is read from the database. A topic on the Hedera ledger is read through `log`, which must
    then be a Hedera client.
    """
    if topic_is_local:
        return LOCAL
    return None if log.is_local else log


def require_log(log: OrderedLog, topic_is_local: bool) -> OrderedLog:
    """Return a client that can read a topic (message stream).

    A local topic is read from the database. A topic on the Hedera ledger is read through `log`. Raises
    `Unavailable` if that requires Hedera and `log` is not a Hedera client.
    """
    found = log_for(log, topic_is_local)
    if found is None:
        raise Unavailable(_NETWORK_NOT_CONFIGURED, definite=True)
    return found
