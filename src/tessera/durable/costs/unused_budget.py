"""Ask a person before a workflow ends without any cost that its budget could have counted."""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from tessera.core.errors import TesseraError
from tessera.core.names import CALL_KIND
from tessera.durable.history import entries as events
from tessera.durable.running.execution import Execution
from tessera.durable.running.interception import interceptor
from tessera.worker.outcomes import Park, Release, Split

_UNUSED_BUDGET_ANSWER: Final = "finish"
_UNUSED_BUDGET_QUESTION: Final = (
    "This workflow has run all its steps, but none recorded a cost, so its budget limited nothing. Answer "
    f'"{_UNUSED_BUDGET_ANSWER}" to accept its result; no step runs again. For later tasks, return the model\'s whole '
    "response from each step (with include_raw=True in LangChain, or include_usage in a stream), or call "
    "tessera.durable.record_cost, with 0 for free work."
)


async def _unused_budget_question(execution: Execution) -> Park | None:
    """Return the question that holds back the result of a task that may have a budget, or None."""
    lease = execution.held.lease
    is_test = interceptor.get() is not None  # its model may be a mock
    owns_budget = lease.parent_id is None or execution.policy.budget
    if execution.has_recorded_cost or not owns_budget or is_test:
        return None
    if isinstance(execution.result, Park | Release | Split) or any(
        each.input == _UNUSED_BUDGET_ANSWER for each in lease.inputs
    ):
        return None
    history = execution.history
    work = [each.name for each in history.members(history.results) if not each.name.startswith("enqueue ")]
    if not work or CALL_KIND in work:  # a team reports the costs of its agents
        return None
    if any(isinstance(each.event, events.Forked) for each in history.entries):
        return None  # the original of a copy has paid for the steps that it reuses
    with suppress(TesseraError):
        cost = await execution.held.link.store.workflow_cost(lease.task_id)
        budget = cost.budget
        is_unmeasured = cost.calls == 0 or cost.unpriced_models
        if is_unmeasured and budget and not (budget.spent_usd or budget.spent_tokens):
            return Park(_UNUSED_BUDGET_QUESTION, input_schema={"enum": [_UNUSED_BUDGET_ANSWER]})
    return None
