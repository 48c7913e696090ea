"""Decide which queues to offer to a user who adds a task by typing its text.

The offer depends on the caller's API key, and `enqueue` and `define_queue` enforce the same rules. The queues
that coding agents use internally are never offered.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct, json

from tessera.access import grants
from tessera.access.grants import Caller
from tessera.changes.names import helper_queues
from tessera.core.limits import SECOND_US, WORKER_GONE_SECONDS
from tessera.core.names import EFFECT_RANK, TEAM_QUEUE
from tessera.core.runtime import Runtime
from tessera.core.text_tasks import DEFAULT_KIND
from tessera.queue.rows import QueueRow
from tessera.queue.state import queue_settings
from tessera.storage.port import Transaction

CODING_KIND: Final = "code"


class Destinations(Struct, frozen=True):
    """The queues that a key may add to, each with its tasks' kind, and whether it may create another."""

    kinds: dict[str, str] = {}
    may_create: bool = False
    may_branch: bool = False  # it may have a branch created for a change in `TEAM_QUEUE`

    def __bool__(self) -> bool:
        return bool(self.kinds) or self.may_create


def destinations(tx: Transaction, runtime: Runtime, caller: Caller, request: None) -> Destinations:
    """Return where the caller may add a task."""
    has_effect = caller.effects is None or EFFECT_RANK["read"] in caller.effects
    if caller.is_viewer or caller.workspace_id is not None or not has_effect:
        return Destinations()
    queues: list[QueueRow] = tx.all("all_queues")
    names = {queue.name for queue in queues}
    coding_queues = {queue.name for queue in queues if queue_settings.get(tx, queue, "coding_agents")}
    excluded = helper_queues(coding_queues) | {queue.name for queue in queues if queue.workspace_id}
    kinds = {}
    for name in sorted(names - excluded):
        kind = CODING_KIND if name in coding_queues else DEFAULT_KIND
        if grants.sees_queue(caller, name) and _has_kind(caller, kind):
            kinds[name] = kind
    has_unused_name = caller.queues is None or not caller.queues <= names
    may_create = caller.admin and has_unused_name and _has_kind(caller, DEFAULT_KIND)
    return Destinations(kinds, may_create, caller.admin and kinds.get(TEAM_QUEUE) == CODING_KIND)


def handled_kinds(tx: Transaction, runtime: Runtime, caller: Caller, names: set[str]) -> dict[str, list[str]]:
    """Return, for each of the named queues, the only kinds that its running workers take.

    A queue is left out if it has no running worker, or one that takes every kind.
    """
    after = tx.now - WORKER_GONE_SECONDS * SECOND_US
    handled = {}
    for queue in tx.all("all_queues"):
        if queue.name in names and grants.sees_queue(caller, queue.name):
            announced = [row.value for row in tx.all("kinds_of_workers", queue=queue.queue, after=after)]
            if announced and all(announced):
                handled[queue.name] = sorted({kind for kinds in announced for kind in json.decode(kinds)})
    return handled


def _has_kind(caller: Caller, kind: str) -> bool:
    return caller.kinds is None or kind in caller.kinds
