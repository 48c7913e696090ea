"""Every command marks a total that leaves out calls of unknown cost."""

import pytest

from tessera.changes.usage import used_by
from tessera.team.agents.task_costs import spent_on


@pytest.fixture(autouse=True)
def task_id(store):
    steps = [
        {"key": "a", "name": "ask", "model": "large", "cost_usd": 0.32},
        {"key": "b", "name": "local", "model": "homemade", "input_tokens": 9},
        {"key": "c", "name": "interrupted", "input_tokens": 0},
        {"key": "d", "name": "no model"},
    ]
    store.define_queue("mixed")
    task_id = store.enqueue(queue="mixed", kind="k", brief={})
    store.record_steps(task_id, store.claim("mixed", "w").fencing_token, steps)
    return task_id


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        ("costs", "0.32 USD for 1 LLM call + 2 unpriced calls"),
        ("status", "0.32 USD + 2 unpriced calls"),
        ("status", "0.32+"),
        ("stats", "$0.32+"),
        ("stats --by time", "$0.32+"),
        ("steps {}", "0.3200 USD + 2 unpriced calls"),
    ],
)
def test_commands(cli, task_id, command, shown):
    assert shown in " ".join(cli(*command.format(task_id).split()).stdout.split())


def test_the_totals_of_a_team(store, task_id):
    assert spent_on(store, "mixed").dollars == used_by(store, task_id).dollars == "$0.32 + 2 unpriced calls"
