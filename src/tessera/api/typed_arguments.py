"""Types of the library's keyword arguments, for editors and type checkers.

The request models validate the values. Generated from those models by `make generate`; do not edit.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, TypedDict


class QueueSettings(TypedDict, total=False):
    """The settings of a queue."""

    heartbeat_seconds: int
    miss_limit: int
    lease_seconds: int
    max_attempts: int
    backoff_base_seconds: int
    backoff_cap_seconds: int
    weight: int
    paused: bool
    max_crashes: int
    turns_by: str | None
    coding_agents: bool


class TaskFields(TypedDict, total=False):
    """A task to enqueue; `queue`, `kind` and `brief` are required."""

    queue: str
    kind: str
    brief: Any
    effect_class: str
    priority: int
    task_id: str | None
    depends_on: Sequence[str]
    delay_seconds: float
    cancel_after_seconds: float
    traceparent: str | None
    title: str | None
    unique_key: str | None
    unique_until: str | None
    unique_seconds: float
    uses: Sequence[str]
    alone: Sequence[str]
    budget_usd: float | None
    budget_tokens: int | None
    labels: Mapping[str, str]
    sender: str | None
    recipient: str | None
    needs: Sequence[str]
    after: Sequence[str]
    layout: str


class ScheduleSettings(TypedDict, total=False):
    """The settings of a schedule: its task and when it runs."""

    task: Mapping[str, Any]
    cron: str | None
    timezone: str
    every_seconds: int | None
    missed: str
    overlap: str
    paused: bool


class LiteTaskFields(TypedDict, total=False):
    """A task for a workspace's agents; the first five fields are required."""

    workspace_id: str
    queue_id: str
    title: str
    brief: str
    required_role_id: str
    input: Any
    required_capabilities: Sequence[str]
    priority: int
    task_id: str | None
    depends_on: Sequence[str]


class GrantFields(TypedDict, total=False):
    """The permissions of an API key."""

    queues: Sequence[str]
    kinds: Sequence[str]
    effect_classes: Sequence[str]
    scopes: Sequence[str]
    days: int
    workspace_id: str | None


class KeyFields(GrantFields, total=False):
    """The permissions, name and approval of a new API key."""

    name: str | None
    approval: str | None


class TaskFilterFields(TypedDict, total=False):
    """Task search filters. An omitted filter matches every task."""

    queue: str | None
    kind: str | None
    state: str | None
    effect_class: str | None
    worker: str | None
    error: str | None
    text: str | None
    cause: str | None
    since: str | None
    until: str | None
    unresolved: bool
    min_priority: int | None
    max_priority: int | None
    id_prefix: str | None
    labels: Mapping[str, str] | None
    runs: bool
    as_shown: bool
