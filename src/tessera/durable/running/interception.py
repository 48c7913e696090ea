"""The hook through which `tessera.testing` observes and replaces the functions of tasks and steps."""

from __future__ import annotations

from collections.abc import Mapping
from contextvars import ContextVar
from functools import partial
from typing import Any, Protocol

from tessera.durable.declaration import Declaration


class Interceptor(Protocol):
    """A test hook that observes or replaces task and step functions when a worker calls them."""

    def call_task(self, task: Declaration, arguments: Mapping[str, Any], context: object) -> Any:
        """Call a task's function. For an async function, return an awaitable."""

    def step_function(self, name: str, function: partial[Any]) -> partial[Any]:
        """Return `function`, or a test's replacement for it, just before the step `name` runs."""


interceptor: ContextVar[Interceptor | None] = ContextVar("tessera_interceptor", default=None)
