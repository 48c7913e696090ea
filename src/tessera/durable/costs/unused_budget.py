"""Store a doubt if a workflow ends without any cost that its budget could have counted."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.core.errors import TesseraError
from tessera.core.names import CALL_KIND
from tessera.durable.history import entries as events
from tessera.durable.history.doubts import DoubtRecorder
from tessera.durable.running.execution import Execution
from tessera.durable.running.interception import interceptor

_NO_COST: Final = (
    "and the rest of the workflow recorded no cost, so its budget has no effect. Return the model's whole "
    "response from each step (include_raw=True in LangChain), or call tessera.durable.record_cost, with 0 "
    "for free work"
)


async def check_budget(execution: Execution, doubts: DoubtRecorder) -> None:
    """Check the workflow of a task that may have a budget, and that has returned."""
    lease = execution.held.lease
    is_test = interceptor.get() is not None  # its model may be a mock
    owns_budget = lease.parent_id is None or execution.policy.budget
    if execution.has_recorded_cost or not owns_budget or is_test:
        return
    history = execution.history
    work = [each.name for each in history.members(history.results) if not each.name.startswith("enqueue ")]
    if not work or CALL_KIND in work:  # a swarm reports the costs of its agents
        return
    if any(isinstance(each.event, events.Forked) for each in history.entries):
        return  # the original of a copy has paid for the steps that it reuses
    with suppress(TesseraError):
        cost = await execution.held.link.store.workflow_cost(lease.task_id)
        budget = cost.budget
        if cost.calls == 0 and budget and not (budget.spent_usd or budget.spent_tokens):
            doubts.add(work[-1], _NO_COST)
