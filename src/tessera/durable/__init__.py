"""Typed task functions with durable steps.

Example:
    app = tessera.App("pipeline.db")

    @app.task
    async def summarise(context: tessera.TaskContext, text: str) -> str:
        facts = await context.step("extract", extract, text)  # not repeated after a crash
        return await context.step("shorten", shorten, facts)

    summary = summarise.enqueue("...").result()  # run the worker with: tessera work pipeline:app

`running` executes one run of a task function. `history` reads and writes what it has recorded, `stored`
encodes results and exceptions, and `inputs` compares a step's inputs with its record. `scheduling` delivers
recorded results in their original order. `deploying` prepares the store, and tries new code on old histories.
"""

from __future__ import annotations

from tessera.core.documents.plain_json import InvalidValue
from tessera.core.errors import TaskFailed
from tessera.durable.app import App, Task
from tessera.durable.coding_agents import Check, CodingAgent, Work
from tessera.durable.context import SyncTaskContext, TaskContext, current_context, emit, record_cost
from tessera.durable.costs.rate_limits import Limit, is_rate_limit
from tessera.durable.costs.usage import idempotency_key
from tessera.durable.errors import (
    ApprovalTimeout,
    CodeChanged,
    InvalidMessage,
    MessageTimeout,
    StepStopped,
    TaskCrashed,
)
from tessera.durable.handle import Handle
from tessera.durable.stored.custom import register_codec
from tessera.durable.stream_reader import Stream

__all__ = [
    "App",
    "ApprovalTimeout",
    "Check",
    "CodeChanged",
    "CodingAgent",
    "Handle",
    "InvalidMessage",
    "InvalidValue",
    "Limit",
    "MessageTimeout",
    "StepStopped",
    "Stream",
    "SyncTaskContext",
    "Task",
    "TaskContext",
    "TaskCrashed",
    "TaskFailed",
    "Work",
    "current_context",
    "emit",
    "idempotency_key",
    "is_rate_limit",
    "record_cost",
    "register_codec",
]
