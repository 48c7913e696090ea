"""Load a task's workflow without a service."""

from __future__ import annotations

from typing import Any

from tessera.features.access.grants import OWNER, Caller
from tessera.features.access.guard import Guarded
from tessera.features.queue.models import TaskRef
from tessera.features.workflows import members
from tessera.features.workflows.members import Workflow
from tests.support.harness import StoreHarness


def read(harness: StoreHarness, query: Any, request: Any, caller: Caller = OWNER) -> Any:
    """Run one of the web UI's queries."""
    return harness.store._transport._engine.read(Guarded(query, None), caller, request)


def workflow(harness: StoreHarness, task_id: str, caller: Caller = OWNER) -> Workflow:
    """Load a task's workflow."""
    return read(harness, members.workflow, TaskRef(task_id=task_id), caller)
