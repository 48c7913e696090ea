"""Limits that keep a worker's agents from claiming tasks: paused accounts, budgets and repeated failures.

Accounts and budgets are tracked in the store, so they apply to every worker that shares it.
"""

from __future__ import annotations

from tessera.swarm.runners.agent_limits.accounts import account_pauses
from tessera.swarm.runners.agent_limits.approvals import QUEUE
from tessera.swarm.runners.agent_limits.claim_gate import AgentLimits

__all__ = ["QUEUE", "AgentLimits", "account_pauses"]
