"""Stop agents from claiming tasks after a provider's usage limit, a spent budget or repeated failures.

Usage limits and queues' budgets are tracked in the store, so they apply to every worker that shares it.
"""

from __future__ import annotations

from tessera.team.agents.agent_limits.accounts import account_pauses
from tessera.team.agents.agent_limits.approvals import QUEUE
from tessera.team.agents.agent_limits.claim_gate import AgentLimits

__all__ = ["QUEUE", "AgentLimits", "account_pauses"]
