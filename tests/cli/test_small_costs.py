"""A cost below a cent does not look free."""

import pytest

from tessera.team.agents.task_costs import spent_on


@pytest.mark.parametrize("command", ["costs", "status", "stats", "stats --by time"])
def test_a_cost_below_a_cent_has_four_decimals(cli, store, command):
    store.define_queue("cheap")
    task_id = store.enqueue(queue="cheap", kind="k", brief={})
    step = {"key": "a", "name": "ask", "model": "small", "cost_usd": 0.0032}
    store.record_steps(task_id, store.claim("cheap", "w").fencing_token, [step])

    assert "0.0032" in cli(*command.split()).stdout
    assert spent_on(store, "cheap").dollars == "$0.0032"


def test_a_budget_below_a_cent_has_four_decimals(cli):
    assert "0.0040" in cli("limits", "budget", "tenant", "--usd", "0.004").stdout
