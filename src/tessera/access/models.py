"""Request and response models for API keys and approvals."""

from __future__ import annotations

from typing import Annotated, Final

from msgspec import Meta, field

from tessera.core import limits, names
from tessera.core.models import Answer, EffectClass, KnownId, Listing, Model, NameOrAll, Scope, WorkspaceId

NAMES_PER_GRANT_MAX: Final = 1_000  # queue names or task kinds
KEY_DAYS_MAX: Final = 14

Covered = Annotated[list[NameOrAll], Meta(min_length=1, max_length=NAMES_PER_GRANT_MAX)]
Effects = Annotated[list[EffectClass], Meta(min_length=1, max_length=len(names.EFFECT_CLASSES))]


class ApprovalBody(Model, frozen=True):
    """A request to approve an API key before it is issued, listing the key's permissions.

    The approval is valid only for a key with exactly these permissions.
    """

    queues: Covered = field(default_factory=lambda: [names.ALL])
    """The queues that the key can access; `*` means all."""
    kinds: Covered = field(default_factory=lambda: [names.ALL])
    """The task kinds that the key can access; `*` means all."""
    effect_classes: Effects = field(default_factory=lambda: ["read"])
    """The effect classes (kinds of side effect) that the key permits."""
    scopes: Annotated[list[Scope], Meta(max_length=len(names.SCOPES))] = []
    """Additional permissions: `admin`, `store` (records and files) or `agent:runtime` (claiming one tenant's
    tasks with `claim_next` or `claim_task`). `delegate` instead forbids claiming tasks and answering
    questions, and `view` forbids all changes and reading recorded steps. Records and files are shared by all
    queues, so `queues` does not limit `store`."""
    days: Annotated[int, Meta(ge=1, le=KEY_DAYS_MAX)] = KEY_DAYS_MAX
    """The key's lifetime."""
    workspace_id: WorkspaceId | None = None
    """The tenant (workspace). Required with the `agent:runtime` scope, and otherwise not allowed."""


class IssueKeyBody(ApprovalBody, frozen=True):
    """A request to create an API key.

    A key for tasks that act on the outside world (the `public` effect class) requires an `approval` token.
    """

    name: Annotated[str, Meta(max_length=limits.LABEL_CHARS_MAX)] | None = None
    """A label for the key."""
    approval: Annotated[str, Meta(min_length=1, max_length=limits.LABEL_CHARS_MAX)] | None = None
    """The token that `issue_approval` returns. Required if `effect_classes` includes `public` (side effects
    that are visible to the outside world)."""


class KeyRef(Model, frozen=True):
    """A reference to an API key by its id."""

    key_id: KnownId


class KeyGrant(Answer, frozen=True):
    """An API key's id, permissions and lifetime, without its secret."""

    key_id: str
    name: str | None
    queues: list[str]
    kinds: list[str]
    effect_classes: list[str]
    scopes: list[str]
    workspace_id: str | None
    created_at: str
    expires_at: str
    revoked_at: str | None
    """When the API key was revoked."""


class IssuedKey(Answer, frozen=True):
    """A newly created API key. This is the only response that contains the key's secret."""

    key: str
    """The secret API key. This is the only time that it is shown."""
    grant: KeyGrant


class Approval(Answer, frozen=True):
    """A single-use token that lets an admin issue an API key for tasks with external side effects.

    Such tasks, for example sending email, have the effect class `public`. The token is shown only once.
    """

    approval: str
    expires_at: str


class Keys(Listing, frozen=True):
    """A page of API keys, oldest first. `next` is the cursor for the next page, or null on the last page."""

    keys: list[KeyGrant]
    next: str | None


class AskExpiringKeys(Model, frozen=True):
    """A request for the API keys that expire soon."""

    own: bool = False
    """Check only the caller's key, even for an admin."""


class ExpiringKey(Answer, frozen=True):
    """An API key that is in use, and expires soon or has just expired."""

    key_id: str
    name: str | None
    expires_at: str
    seconds_left: int
    """The time until the key expires. Negative if it has expired."""
    summary: str
    """Which key expires when, for people."""
    warning: str
    """The summary, followed by what to do."""


class ExpiringKeys(Answer, frozen=True):
    """The API keys that need to be rotated."""

    keys: list[ExpiringKey]
    """The keys, in the order in which they expire."""
    caller_key_id: str | None
    """The id of the key that made the request, whenever it expires."""
