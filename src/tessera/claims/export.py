"""Operations that let an auditor export the log of which agent claimed which task.

The log shows agent ids and task ids only as keyed hashes. To match them to the real ids, the auditor also
needs the secret key.
"""

from __future__ import annotations

from tessera.access.grants import Caller, require_owner, sees_workspace
from tessera.access.guard import Guarded
from tessera.claims import workspace_views
from tessera.claims.local_log import LOCAL
from tessera.claims.models import TopicMessages, TopicRows, WorkspaceRef, WorkspaceSecret
from tessera.claims.ordered_log import OrderedLog
from tessera.claims.rows import RoleTopic
from tessera.claims.topic_location import is_local_topic, require_log
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.runtime import Runtime
from tessera.storage.operations import Operation, ReadStep
from tessera.storage.port import Transaction


def topic_messages(request: TopicRows, log: OrderedLog = LOCAL) -> Operation[TopicMessages]:
    """Return one page of the log of agents' attempts to claim tasks.

    Each agent role, such as `reviewer`, has its own log. The page starts after the sequence number `after`.
    Requires an admin key, or a key of the role's workspace (tenant).

    Messages have the same format as on the public Hedera ledger. If the log is kept there but the service is
    not configured for Hedera, the request fails with `unavailable`.
    """
    topic, is_local = yield ReadStep(_TOPIC_OF_ROLE, request)
    rows = yield from require_log(log, is_local).read(topic.topic_id, request.after, request.limit)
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
        workspace_views.require_workspace(tx, caller, request.workspace_id)
    found: list[RoleTopic] = tx.all(
        "topics_of_role_id", role_id=request.role_id, workspace_id=request.workspace_id or caller.workspace_id
    )
    visible = [topic for topic in found if sees_workspace(caller, topic.workspace_id)]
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
    workspace = workspace_views.require_workspace(tx, caller, request.workspace_id)
    return WorkspaceSecret(workspace_id=workspace.workspace_id, secret=workspace.secret)


_TOPIC_OF_ROLE = Guarded(topic_of_role)
