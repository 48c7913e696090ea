"""T35: labels, and the budgets of labels."""

from __future__ import annotations

from functools import partial

import pytest

from conformance.bench import Bench
from conformance.test_t34_applications import race, spend
from tessera.errors import InvalidRequest


def test_children_inherit_labels_and_filters_require_all(bench: Bench) -> None:
    """A child can add a label, but not change one."""
    client, queue, key = bench.client, bench.queue(), bench.name("tenant")
    labels = {key: "a=b & ü"}
    parent = bench.enqueue(queue, labels=labels)
    split = partial(client.split, parent, bench.claim(queue).fencing_token)
    with pytest.raises(InvalidRequest):
        split([{"brief": {}, "labels": {key: "other"}}])
    plain, own = split([{"brief": {}}, {"brief": {}, "labels": {"user": "7"}}])
    bench.enqueue(queue, labels={"user": "7"})

    assert client.task(plain).labels == labels
    assert [task.task_id for task in client.tasks(labels=labels).tasks] == [parent, plain, own]
    assert [task.task_id for task in client.find_tasks(labels=labels | {"user": "7"}).tasks] == [own]
    assert client.count_tasks(labels=labels, state="ready") == 2


def test_a_label_has_one_budget_and_one_question_across_queues(bench: Bench) -> None:
    """Earlier costs count. Raising the amount wakes every task, even one that is just starting to wait."""
    client, queues, key = bench.client, [bench.queue(), bench.queue()], bench.name("tenant")
    for queue in queues * 2:
        bench.enqueue(queue, labels={key: "a"})
    leases = [bench.claim(queue) for queue in queues * 2]
    race(*(partial(spend, bench, lease, "a", cost_usd=0.25) for lease in leases))
    client.define_budget(key, usd=1)

    held = [(lease.task_id, lease.fencing_token) for lease in leases]
    waits = [partial(client.update_waits, *each, suspend=True, await_budget=True) for each in held]
    race(*waits[:3])
    assert sum(len(client.questions(queue=queue).questions) for queue in queues) == 1

    race(waits[3], partial(client.define_budget, key, "a", usd=2))
    leases = [bench.claim(queue) for queue in queues * 2]
    race(*(partial(spend, bench, lease, "b", cost_usd=0.125) for lease in leases))
    budget = client.budget(key, "a")
    assert (budget.usd, budget.spent_usd, client.costs(labels={key: "a"}).total_usd) == (2, 1.5, 1.5)
