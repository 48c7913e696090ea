"""Permission checks for the caller of an operation. No check reads the database.

An API key's permissions are called its grant. A grant lists:

- The queues and task kinds that the key may use. Using any other raises `Forbidden`.
- Effect classes: the side effects that a task may have, such as `write-repo`. A missing class raises
  `ScopeDenied`.
- Scopes: extra rights, such as `admin`. The admin scope alone gives no access to any effect class or queue.
  The `delegate` and `view` scopes instead remove rights.

See docs/decisions/keys.md#permissions.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Protocol

from msgspec import Struct

from tessera.access.models import ApprovalBody
from tessera.core.canonical_json import json_text
from tessera.core.errors import Forbidden, ScopeDenied, Unauthorized
from tessera.core.names import ADMIN_EFFECTS, ALL, DELEGATE, EFFECT_CLASSES, EFFECT_RANK, SCOPES, VIEW
from tessera.core.timestamps import rfc3339

if TYPE_CHECKING:
    from tessera.storage.port import Transaction


class Caller(Struct, frozen=True):
    """The identity and permissions behind a request.

    `queues` and `kinds` limit which tasks the caller may handle. `effects` limits what those tasks may do,
    such as only read, or write to a repository. None means no restriction. A caller without a `key_id` is the
    store's owner, who opened the database directly.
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

    @property
    def is_viewer(self) -> bool:
        """True if the caller has the `view` scope. `surface.Row.authorize` enforces it."""
        return VIEW in self.scopes

    def record(self, tx: Transaction, event: str, queue: int | None = None, /, **data: object) -> None:
        """Add an entry to the event log, with the caller's API key as its author."""
        tx.event(event, queue, key_id=self.key_id, data=json_text(data) if data else None)


OWNER = Caller(scopes=frozenset(SCOPES) - {DELEGATE, VIEW})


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
    """Return the workspace (tenant) id by which SQL queries filter this caller's results.

    Return None for an admin, who sees all workspaces. Return "" for a caller without a workspace, who sees
    only items outside any workspace.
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

    `effect` is an index into `EFFECT_CLASSES`. For example, 0 means a read-only task.
    """
    if caller.effects is not None and effect not in caller.effects:
        raise ScopeDenied(
            f"the API key does not allow tasks with `{EFFECT_CLASSES[effect]}` side effects: "
            f"use a key whose `effect_classes` include `{EFFECT_CLASSES[effect]}`"
        )


def may_start(caller: Caller, effect: int) -> None:
    """Raise `ScopeDenied` unless the caller may start a task whose side-effect level is `effect`.

    Starting means enqueuing or resuming. `effect` is an index into `EFFECT_CLASSES`, and the caller's API key
    must allow that class. Only an admin can start `write-repo` and `public` tasks.
    """
    require_effect_class(caller, effect)
    if effect in ADMIN_EFFECTS and not caller.admin:
        raise ScopeDenied(
            f"the task has `{EFFECT_CLASSES[effect]}` side effects, so you need an admin key "
            "to enqueue it, resume it or answer its questions"
        )


def require_admin(caller: Caller) -> None:
    """Raise `ScopeDenied` unless the caller has the admin scope."""
    if not caller.admin:
        raise ScopeDenied("this operation needs an admin key")


def require_admin_of_all_queues(caller: Caller, subject: str) -> None:
    """Raise an error unless the caller may manage `subject`, which applies to every queue."""
    require_admin(caller)
    if caller.queues is not None:
        raise Forbidden(f"{subject} applies to every queue: use an admin key that covers all queues")


def require_store_scope(caller: Caller) -> None:
    """Raise `Forbidden` unless the caller has the `store` scope, needed for stored data such as records."""
    if "store" not in caller.scopes:
        raise Forbidden("this operation needs an API key with the `store` scope")


def reject_workspace_queue(workspace_id: str | None) -> None:
    """Raise `Forbidden` if a queue belongs to a workspace (tenant), that is, if `workspace_id` is set.

    The `claim` operation calls this, because a workspace's tasks can be claimed only through the workspace
    API, such as `claim-next`.
    """
    if workspace_id is not None:
        raise Forbidden(
            "`claim` does not support queues that belong to a workspace (tenant): use `claim-next` instead"
        )


def reject_delegate(caller: Caller, action: str) -> None:
    """Raise `Forbidden` if the caller has the `delegate` scope, which rules out `action`.

    Approvals, budgets, reviews and acceptances are all answers to questions. Claims are ruled out too,
    because the holder of a change's lease decides whether it lands.
    """
    if DELEGATE in caller.scopes:
        raise Forbidden(f"an API key with the `{DELEGATE}` scope cannot {action}: use another key")


def require_owner(caller: Caller) -> None:
    """Raise `ScopeDenied` unless the caller is the store's owner, who opened the database directly."""
    if caller.key_id is not None:
        raise ScopeDenied(
            "this operation needs direct access: open the store's file or database without an API key"
        )


def require_unexpired(expires_at: int, revoked_at: int | None, now: int) -> None:
    """Raise `Unauthorized` if an API key has expired or was revoked."""
    if revoked_at is not None:
        raise Unauthorized
    if expires_at <= now:
        raise Unauthorized(
            f"the API key expired at {rfc3339(expires_at)[:19]}Z: get a new one with `tessera keys issue` on "
            "the store's machine, and put it in the key's file or in TESSERA_KEY"
        )


class ClaimFilters(Protocol):
    """The part of a claim that a grant restricts."""

    @property
    def kinds(self) -> Sequence[str] | None:
        """The requested task kinds, or None for any."""

    @property
    def effect_classes(self) -> Sequence[str] | None:
        """The requested effect classes, or None for any."""


def may_claim(caller: Caller, request: ClaimFilters) -> tuple[Sequence[str] | None, Sequence[int] | None]:
    """Return the task kinds and effect classes (allowed side effects) that a claim may pick from.

    None means any. Raises `Forbidden` or `ScopeDenied` if `request` asks for more than the caller's API key
    allows.
    """
    reject_delegate(caller, "claim tasks")
    kinds = caller.kinds
    if request.kinds is not None:
        kinds = frozenset(request.kinds)
        if caller.kinds is not None and not caller.kinds >= kinds:
            raise Forbidden("the API key does not grant access to every requested task kind")
    effects = caller.effects
    if request.effect_classes is not None:
        effects = frozenset(EFFECT_RANK[name] for name in request.effect_classes)
        if caller.effects is not None and not caller.effects >= effects:
            raise ScopeDenied(
                "`effect_classes` lists side effects that the API key does not allow: "
                "omit `effect_classes` to claim any task that the key allows"
            )
    return None if kinds is None else sorted(kinds), None if effects is None else sorted(effects)


def may_resume(caller: Caller, parked_by: str | None) -> None:
    """Raise `Forbidden` if the API key that paused a task for input tries to resume that task.

    `parked_by` is the id of the key that paused the task. Admins are exempt.
    """
    reject_delegate(caller, "answer questions")
    if caller.key_id is not None and caller.key_id == parked_by and not caller.admin:
        raise Forbidden(
            "the API key that paused a task for input may not resume it, because it would be answering "
            "its own question: use another key"
        )


def may_answer(caller: Caller, asked_by: str | None) -> None:
    """Raise `Forbidden` if a question is being answered with the same API key that it was asked with.

    Admins are exempt.
    """
    reject_delegate(caller, "answer questions")
    if caller.key_id is not None and caller.key_id == asked_by and not caller.admin:
        raise Forbidden("this API key asked the question, so it may not answer it: use another key")


def owns_lease(caller: Caller, key_id: str | None) -> None:
    """Raise `ScopeDenied` if a lease belongs to an API key other than the caller's.

    `key_id` is the key with which the task was claimed. A caller with direct database access may use any
    lease.
    """
    if caller.key_id is not None and caller.key_id != key_id:
        raise ScopeDenied("another API key claimed this lease: use the key that made the claim")
