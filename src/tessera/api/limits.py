"""`Tessera` methods for concurrency limits, rate limits, the budgets of labels and timed pauses.

A resource is a name for something that tasks use, such as `account:acme`. A label is a key and value on a
task, such as `tenant=acme`.

The class is a mixin of `Tessera`, whose `_call` runs the named operation with the given fields.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tessera import models
from tessera.core.errors import Forbidden


class LimitMethods:
    """The methods of `Tessera` that limit how many tasks start."""

    _call: Callable[..., Any]

    # Limits

    def define_limit(
        self,
        queue: str,
        *,
        kind: str | None = None,
        resource: str | None = None,
        at_once: int | None = None,
        per_minute: int | None = None,
    ) -> models.QueueLimit:
        """Set a concurrency limit or a rate limit on a queue, a kind of task or a resource.

        This replaces any earlier limit on the same target. Omit both `at_once` and `per_minute` to remove the
        limit. Existing leases are not affected. Requires admin permission.

        Args:
            queue: The queue's name.
            kind: Limit only tasks of this kind. Cannot be combined with `resource`.
            resource: Limit only tasks that use this resource. A pattern such as "account:*" gives each
                matching resource its own separate limit.
            at_once: The maximum number of tasks leased concurrently.
            per_minute: The maximum number of tasks started in any minute.

        Returns:
            The limit as stored.

        Raises:
            NotFound: The queue does not exist.

        Example:
            store.define_limit("mail", resource="account:*", at_once=2, per_minute=60)
        """
        return self._call(
            "define_limit", queue=queue, kind=kind, resource=resource, at_once=at_once, per_minute=per_minute
        )

    def limits(self, queue: str, *, limit: int = 100, after: str | None = None) -> models.Limits:
        """Get a queue's limits and their current usage.

        Args:
            queue: The queue's name.
            limit: The maximum number of resources per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The `limits` and the `next` cursor. `used` has the current usage of the queue, its task kinds and
            its resources. `held_back` is the number of ready tasks that are kept from starting.

        Raises:
            NotFound: The queue does not exist.
        """
        return self._call("limits", queue=queue, limit=limit, after=after)

    def define_shared_limit(
        self,
        resource: str,
        at_once: int | None = None,
        per_minute: int | None = None,
        tokens_per_minute: int | None = None,
    ) -> models.SharedLimit:
        """Set a concurrency or rate limit on a resource, such as a provider's account, in all queues.

        The limit covers current and future queues, in addition to any limits of their own. Running tasks
        continue and count towards the limit. Any earlier shared limit on `resource` is replaced. Requires
        admin permission for all queues.

        Once a resource has a shared limit, pausing the resource (see `pause_starts`) affects all queues.

        Args:
            resource: The resource that tasks name in `uses`. A pattern such as "account:*" gives each
                matching resource its own separate limit.
            at_once: The maximum number of tasks leased concurrently. Default: unlimited.
            per_minute: The maximum number of tasks started in any minute. Default: unlimited.
            tokens_per_minute: The tokens that durable steps may use in any minute. Steps that use the
                resource also have the first two limits, and are counted separately from tasks.

        Returns:
            The limit as stored.

        Example:
            store.define_shared_limit("provider:openai", at_once=4, per_minute=120)
        """
        return self._call(
            "define_shared_limit",
            resource=resource,
            at_once=at_once,
            per_minute=per_minute,
            tokens_per_minute=tokens_per_minute,
        )

    def remove_shared_limit(self, resource: str) -> models.RemovedSharedLimit:
        """Remove a shared limit. Requires admin permission for all queues.

        Args:
            resource: The name or pattern with which the limit was defined.

        Returns:
            The name of the removed limit.

        Raises:
            NotFound: No shared limit has this name.
        """
        return self._call("remove_shared_limit", resource=resource)

    def shared_limits(
        self, resource: str | None = None, *, limit: int = 100, after: str | None = None
    ) -> models.SharedLimits:
        """Get the concurrency and rate limits that apply across all queues.

        Listing all limits requires admin permission for all queues. Looking up one `resource` does not.

        Args:
            resource: Look up only this resource name or pattern. Usage is then not reported.
            limit: The page size, up to 1,000 resources.
            after: The `next` cursor of the previous page.

        Returns:
            The `limits`, the `next` cursor and `used`, which lists each resource that is in use or paused,
            with its number of leased tasks and the end of any pause.
        """
        return self._call("shared_limits", resource=resource, limit=limit, after=after)

    def define_budget(
        self,
        label: str,
        value: str | None = None,
        *,
        usd: float | None = None,
        tokens: int | None = None,
        per: str = "month",
    ) -> models.BudgetRule:
        """Give each value of a label a budget across all queues. Requires admin permission for all queues.

        What was already spent in the period counts. Without `usd` and `tokens`, the rule is removed.

        Args:
            label: The label's key, such as "tenant".
            value: Set the amounts of only this value, in place of those for every value.
            usd: The dollars that durable tasks may spend before a person is asked.
            tokens: The same limit in tokens.
            per: "month" or "day", in UTC, or "total".

        Returns:
            The rule.
        """
        return self._call("define_budget", label=label, value=value, usd=usd, tokens=tokens, per=per)

    def budgets(
        self,
        label: str | None = None,
        value: str | None = None,
        *,
        limit: int = 100,
        after: str | None = None,
    ) -> models.Budgets:
        """List the budgets of labels. Without `label`, this requires admin permission for all queues.

        Args:
            label: Look up only the rule for this key.
            value: Look up only this value of `label`.
            limit: The maximum number of items per page, up to 1,000.
            after: The `next` cursor of the previous page.

        Returns:
            The declared `rules`, what each value has `used`, and the `next` cursor.
        """
        return self._call("budgets", label=label, value=value, limit=limit, after=after)

    def budget(self, label: str, value: str) -> models.LabelBudget:
        """Get what the tasks with a label have spent in the current period, and what they may spend.

        Args:
            label: The label's key, such as "tenant".
            value: Its value.

        Returns:
            `spent_usd`, and the allowed `usd`, which is None if it is unlimited. Tokens are reported too.

        Raises:
            Forbidden: The label has tasks in a queue that the API key cannot read.
        """
        found: models.Budgets = self._call("budgets", label=label, value=value)
        if not found.used:
            raise Forbidden("the API key cannot read all tasks with this label: use a key for their queues")
        return found.used[0]

    def pause_starts(
        self,
        queue: str,
        seconds: float,
        *,
        kind: str | None = None,
        resource: str | None = None,
        reason: str | None = None,
    ) -> models.PausedStarts:
        """Keep tasks from starting for a while, for example after a provider's rate limit error.

        Existing leases are not affected. Only an admin key can shorten or end a pause, or pause for more than
        an hour. The pause of a shared resource (see `define_shared_limit`) applies to all queues.

        Args:
            queue: The queue's name.
            seconds: The length of the pause. 0 ends the current pause.
            kind: Pause only tasks of this kind.
            resource: Pause only tasks that use this resource.
            reason: Why the tasks are paused.

        Returns:
            The pause, with its end time in `paused_until`.

        Raises:
            NotFound: The queue does not exist.
        """
        return self._call(
            "pause_starts", queue=queue, seconds=seconds, kind=kind, resource=resource, reason=reason
        )
