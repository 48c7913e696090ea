"""`Tessera` methods for API keys.

A key's grant is its set of permissions. The class is a mixin of `Tessera`, whose `_call` runs the named
operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Unpack

from tessera import models
from tessera.api.typed_arguments import GrantFields, KeyFields
from tessera.core.errors import Forbidden, ScopeDenied


class KeyMethods:
    """The methods of `Tessera` that manage API keys. They need an admin key or direct access to the store."""

    _call: Callable[..., Any]
    _all_pages: Callable[[str], list[Any]]

    # Keys

    def issue_key(self, **body: Unpack[KeyFields]) -> models.IssuedKey:
        """Create an API key. Requires admin permission.

        Args:
            **body: Any of the following.
                queues: The queues that the key can access; `*` means all. Up to 1000. Default: ["*"].
                kinds: The task kinds that the key can access; `*` means all. Up to 1000. Default: ["*"].
                effect_classes: The effect classes (kinds of side effect) that the key permits. Default:
                    ["read"].
                scopes: Additional permissions: `admin`, `store` (records and files) or `agent:runtime`
                    (claiming one tenant's tasks with `claim_next` or `claim_task`). `delegate` instead
                    forbids claiming tasks and answering questions, and `view` forbids all changes and reading
                    recorded steps. Records and files are shared by all queues, so `queues` does not limit
                    `store`.
                days: The key's lifetime. From 1 to 14. Default: 14.
                workspace_id: The tenant (workspace). Required with the `agent:runtime` scope, and otherwise
                    not allowed.
                name: A label for the key.
                approval: The token that `issue_approval` returns. Required if `effect_classes` includes
                    `public` (side effects that are visible to the outside world).

        Returns:
            The secret in `key` and its permissions in `grant`. The secret cannot be retrieved later.

        Raises:
            ScopeDenied: The "public" effect class was requested, but the approval is missing, already used,
                expired or issued for different permissions.
            NotFound: The workspace does not exist.

        Example:
            secret = store.issue_key(name="mailer", queues=["mail"], days=7).key
        """
        return self._call("issue_key", **body)

    def issue_approval(self, **grant: Unpack[GrantFields]) -> models.Approval:
        """Approve the creation of one API key that permits "public" side effects, such as publishing.

        The approval is valid for one hour, for a single use, and only for exactly these permissions.
        Approving requires direct access to the store's file or database. An admin key is not enough.

        Args:
            **grant: The permissions of the key, as they will be passed to `issue_key`.
                queues: The queues that the key can access. Default: `["*"]` (all).
                kinds: The task kinds that the key can access. Default: `["*"]` (all).
                effect_classes: The effect classes (kinds of side effect) that the key permits. Default:
                    `["read"]`.
                scopes: Additional permissions: "admin", "store" (records and files) or "agent:runtime"
                    (claiming one tenant's tasks with `claim_next` or `claim_task`). "delegate" instead
                    forbids claiming tasks and answering questions, and "view" forbids all changes and
                    reading recorded steps. Records and files are shared by all queues, so `queues` does
                    not limit "store". Default: none.
                days: The key's lifetime, from 1 to 14. Default: 14.
                workspace_id: The tenant (workspace) of a key with the "agent:runtime" scope.

        Returns:
            The `approval` to pass to `issue_key`, and its expiry time.

        Raises:
            InvalidRequest: The store is a remote service. This operation needs direct access.
            ScopeDenied: The store was opened with an API key.
        """
        return self._call("issue_approval", **grant)

    def revoke_key(self, key_id: str) -> models.KeyGrant:
        """Revoke an API key with immediate effect. Revoking it again changes nothing.

        Args:
            key_id: The key's id, not its secret.

        Returns:
            The key's permissions, with `revoked_at` set.

        Raises:
            NotFound: The key does not exist.
        """
        return self._call("revoke_key", key_id=key_id)

    def keys(self) -> list[models.KeyGrant]:
        """List all API keys. Requires admin permission.

        Returns:
            The keys without their secrets, oldest first.
        """
        return self._all_pages("keys")

    def keys_page(self, *, limit: int = 100, after: str | None = None) -> models.Keys:
        """List one page of API keys without their secrets, oldest first. Requires admin permission.

        Args:
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `keys` and the `next` cursor, which is None on the last page.
        """
        return self._call("keys", limit=limit, after=after)

    def expiring_keys(self, *, own: bool = False) -> models.ExpiringKeys:
        """List the API keys in use that expire within three days, or expired within the last day.

        Args:
            own: Check only the caller's key. Without admin permission, that is always so.

        Returns:
            The `keys`, each with its `seconds_left` and a `warning` for people, and `caller_key_id`.
        """
        return self._call("expiring_keys", own=own)


def is_admin(store: KeyMethods) -> bool:
    """Return True if `store` was opened with admin permission, which is tested by listing API keys."""
    try:
        store.keys_page(limit=1)
    except (Forbidden, ScopeDenied):
        return False
    return True
