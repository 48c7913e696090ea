"""The caller of an operation, and its permission checks. No check reads the database.

An API key's permissions are called its grant. A grant lists queues, task kinds, scopes and effect classes
(allowed side effects, such as `write-repo`). The checks raise:

- `Forbidden` if the grant lacks a queue or task kind, or if the key that parked a task (made it wait for
  input) tries to resume that task.
- `ScopeDenied` if the key lacks an effect class or the admin scope, or uses another key's lease.

The admin scope alone gives no access to any effect class or queue.

See docs/decisions/keys.md#permissions.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec import Struct

from tessera.access.models import ApprovalBody
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, ScopeDenied, Unauthorized
from tessera.core.names import ADMIN_EFFECTS, ALL, EFFECT_CLASSES, EFFECT_RANK, SCOPES

if TYPE_CHECKING:
    from tessera.queue.models import Claim
    from tessera.storage.port import Transaction


class Caller(Struct, frozen=True):
    """The identity and permissions behind a request.

    If `queues`, `kinds` or `effects` is None, all values are allowed. A caller without a `key_id` is the
    store's owner.
    """

    key_id: str | None = None
    queues: frozenset[str] | None = None
    kinds: frozenset[str] | None = None
    effects: frozenset[int] | None = None
    scopes: frozenset[str] = frozenset()
    workspace_id: str | None = None
    name: str | None = None  # recorded with the answers of the owner, who has no key to be named after
    is_agent: bool = False  # the store was opened by a process that an agent may have started

    @property
    def admin(self) -> bool:
        """True if the caller has the admin scope."""
        return "admin" in self.scopes

    def record(self, tx: Transaction, event: str, queue: int | None = None, /, **data: object) -> None:
        """Log an event that records the caller's API key. The event does not belong to any task."""
        tx.event(event, queue, key_id=self.key_id, data=json_text(data) if data else None)


OWNER = Caller(scopes=frozenset(SCOPES))


def caller_of(key_id: str, grant: ApprovalBody) -> Caller:
    """Build the `Caller` for an API key from `grant`, the key's permissions."""
    return Caller(
        key_id=key_id,
        queues=None if ALL in grant.queues else frozenset(grant.queues),
        kinds=None if ALL in grant.kinds else frozenset(grant.kinds),
        effects=frozenset(EFFECT_RANK[name] for name in grant.effect_classes),
        scopes=frozenset(grant.scopes),
        workspace_id=grant.workspace_id,
    )


def sees_workspace(caller: Caller, workspace_id: str | None) -> bool:
    """Return True if the caller can see items in the given workspace (tenant).

    A `workspace_id` of None means items outside any workspace. Admin keys see everything. A workspace's key
    sees only that workspace. All other keys see only items outside any workspace.
    """
    return caller.admin or caller.workspace_id == workspace_id


def workspace_filter(caller: Caller) -> str | None:
    """Return the SQL parameter that limits a query to the caller's workspace.

    For a workspace's key, the value is the workspace id. For an admin, it is None, which means no limit. For
    other callers it is an empty string, which selects items outside any workspace.
    """
    return None if caller.admin else caller.workspace_id or ""


def require_queue_access(caller: Caller, queue: str) -> None:
    """Raise `Forbidden` unless the caller has access to the queue."""
    if not sees_queue(caller, queue):
        raise Forbidden("the API key does not grant access to this queue")


def sees_queue(caller: Caller, queue: str) -> bool:
    """Return True if the caller has access to the queue."""
    return caller.queues is None or queue in caller.queues


def require_task_access(caller: Caller, queue: str, kind: str) -> None:
    """Raise `Forbidden` unless the caller has access to both the queue and the task kind."""
    require_queue_access(caller, queue)
    if caller.kinds is not None and kind not in caller.kinds:
        raise Forbidden("the API key does not grant access to this task kind")


def require_effect_class(caller: Caller, effect: int) -> None:
    """Raise `ScopeDenied` unless the caller may handle tasks with the given level of side effects.

    `effect` is an index into `EFFECT_CLASSES`, which runs from `read` to `public`.
    """
    if caller.effects is not None and effect not in caller.effects:
        raise ScopeDenied(
            f"the API key lacks effect class {EFFECT_CLASSES[effect]}, "
            "so it cannot handle tasks with those side effects"
        )


def may_start(caller: Caller, effect: int) -> None:
    """Raise `ScopeDenied` unless the caller may enqueue or resume a task with these side effects.

    `effect` is an index into `EFFECT_CLASSES`. The classes `write-repo` and `public` also require the admin
    scope.
    """
    require_effect_class(caller, effect)
    if effect in ADMIN_EFFECTS and not caller.admin:
        raise ScopeDenied(f"starting a task with {EFFECT_CLASSES[effect]} side effects needs an admin key")


def require_admin(caller: Caller) -> None:
    """Raise `ScopeDenied` unless the caller has the admin scope."""
    if not caller.admin:
        raise ScopeDenied("this operation needs an admin key")


def require_store_scope(caller: Caller) -> None:
    """Raise `Forbidden` unless the caller has the `store` scope, needed for stored data such as records."""
    if "store" not in caller.scopes:
        raise Forbidden("this operation needs an API key with the `store` scope")


def reject_workspace_queue(workspace_id: str | None) -> None:
    """Raise `Forbidden` if `workspace_id` is set, which means that the queue belongs to a tenant.

    Workers must take tasks from a workspace's queue with `claim-next`, not `claim`. `claim-next` uses a
    public, ordered log to decide who gets each task.
    """
    if workspace_id is not None:
        raise Forbidden(
            "this queue belongs to a workspace (tenant): use the `claim-next` operation, not `claim`"
        )


def require_owner(caller: Caller) -> None:
    """Raise `ScopeDenied` unless the caller is the store's owner, who opens the store without an API key."""
    if caller.key_id is not None:
        raise ScopeDenied("this needs direct access: open the store's file or database without an API key")


def require_unexpired(expires_at: int, revoked_at: int | None, now: int) -> None:
    """Raise `Unauthorized` if an API key has expired or was revoked."""
    if revoked_at is not None or expires_at <= now:
        raise Unauthorized


def may_claim(caller: Caller, request: Claim) -> tuple[Sequence[str] | None, Sequence[int] | None]:
    """Return the task kinds and effect classes (allowed side effects) that a claim may match.

    None means any. Raises `Forbidden` or `ScopeDenied` if `request` asks for more than the caller's API key
    allows.
    """
    kinds = caller.kinds
    if request.kinds is not None:
        kinds = frozenset(request.kinds)
        if caller.kinds is not None and not caller.kinds >= kinds:
            raise Forbidden("the API key does not grant access to every requested task kind")
    effects = caller.effects
    if request.effect_classes is not None:
        effects = frozenset(EFFECT_RANK[name] for name in request.effect_classes)
        if caller.effects is not None and not caller.effects >= effects:
            raise ScopeDenied("the API key does not allow all the side effects requested in `effect_classes`")
    return None if kinds is None else sorted(kinds), None if effects is None else sorted(effects)


def may_resume(caller: Caller, parked_by: str | None) -> None:
    """Raise `Forbidden` if a non-admin key tries to resume a task that the same key parked.

    A parked task is waiting for input, which must come from another caller.
    """
    if caller.key_id is not None and caller.key_id == parked_by and not caller.admin:
        raise Forbidden("the key that parked a task may not resume it; use another key")


def may_answer(caller: Caller, asked_by: str | None) -> None:
    """Raise `Forbidden` if a non-admin key tries to answer its own question."""
    if caller.key_id is not None and caller.key_id == asked_by and not caller.admin:
        raise Forbidden("this API key asked the question, so it may not answer it: use another key")


def owns_lease(caller: Caller, key_id: str | None) -> None:
    """Raise `ScopeDenied` unless the caller's key claimed the lease. The store's owner is exempt."""
    if caller.key_id is not None and caller.key_id != key_id:
        raise ScopeDenied("another API key claimed this lease: use the key that made the claim")
