"""T33: a task waits for children, answers and a timer together, and is cleaned up after a cancellation."""

from __future__ import annotations

from functools import partial

from conformance.bench import Bench, together


def test_the_first_wait_that_ends_wakes_the_task(bench: Bench) -> None:
    """An answer and then a complete group wake the task, and its end cancels the remaining child."""
    client, queue, others = bench.client, bench.queue(), bench.queue()
    parent = bench.enqueue(queue)
    children = [{"task_id": bench.name(), "brief": {}, "queue": others, "group": group} for group in "gggh"]
    questions = [{"key": key, "text": key} for key in "xy"]
    suspend = partial(client.update_waits, parent, children=children, groups=["g", "h"], suspend=True)
    suspend(bench.claim(queue).fencing_token, questions=questions, wake_in=3600)
    held = {lease.task_id: lease for lease in client.claim_batch(others, "worker", 4)}
    assert (bench.task(parent).wait_reason, bench.task(parent).park_reason) == ("input", "x")

    client.answer(client.questions(parent, open=True).questions[1].question_id, {"go": True})
    token = bench.claim(queue).fencing_token
    assert [(each.key, each.answer) for each in client.update_waits(parent, token).answers] == [
        ("y", {"go": True})
    ]
    suspend(token, questions=[])
    assert (bench.task(parent).wait_reason, client.questions(parent, open=True).questions) == ("children", [])

    together(3, lambda number: bench.ok(held[children[number]["task_id"]], number))
    bench.ok(bench.claim(queue))
    results = client.group_results(parent, ["g", "h", *(f"{number:0100}" for number in range(998))]).children
    assert [child.output for child in results] == [0, 1, 2, None]
    assert (results[-1].state, bench.story(parent).count("parent_ready")) == ("cancelled", 1)
    with bench.refused("stale_lease", parent):
        suspend(token)


def test_a_cancelled_durable_task_gets_a_clean_up_task(bench: Bench) -> None:
    """The clean-up task has the steps of the cancelled task, followed by a record of the cancellation."""
    client, queue = bench.client, bench.queue()
    task_id = bench.enqueue(queue)
    token = bench.claim(queue).fencing_token
    client.record_steps(
        task_id, token, [{"key": key, "name": key, "kind": "internal"} for key in ("format", "a:1")]
    )
    client.update_waits(task_id, token, suspend=True, wake_in=3600, needs_cleanup=True)

    assert client.cancel(task_id, "changed plans").state == "cancelled"

    steps = client.steps(bench.claim(queue).task_id, from_last="a:").steps
    assert [step.key for step in steps] == ["a:1", "cancelled"]
    assert steps[-1].output == {"task_id": task_id, "reason": "changed plans"}
