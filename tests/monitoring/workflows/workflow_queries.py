"""Load a task's workflow without a service."""

from __future__ import annotations

from typing import Any

from tessera.access.grants import OWNER, Caller
from tessera.access.guard import Guarded
from tessera.monitoring.workflows import members
from tessera.monitoring.workflows.members import Workflow
from tessera.queue.models import TaskRef
from tests.support.harness import StoreHarness


def read(harness: StoreHarness, query: Any, request: Any, caller: Caller = OWNER) -> Any:
    """Run one of the web UI's queries."""
    return harness.store._transport._engine.read(Guarded(query, None), caller, request)


def workflow(harness: StoreHarness, task_id: str, caller: Caller = OWNER) -> Workflow:
    """Load a task's workflow."""
    return read(harness, members.workflow, TaskRef(task_id=task_id), caller)
