"""T34: streams, messages, budgets, limits on steps, and running a task again from a step."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from conformance.bench import Bench, together
from tessera.models import Lease

INBOX = [{"name": "default"}]


def emit(bench: Bench, lease: Lease, key: str, *chunks: str | None) -> int:
    """Append one part for each JSON array, or a reset for None. Return the number of new parts."""
    parts = [{"step": "s", "name": "say", "chunks": each} for each in chunks]
    append = {"task_id": lease.task_id, "fencing_token": lease.fencing_token, "key": key, "parts": parts}
    return bench.client.append_streams([append]).stored


def spend(bench: Bench, lease: Lease, key: str, **fields: Any) -> None:
    """Record a step with a cost."""
    step = {"key": key, "name": key, "model": "m", **fields}
    bench.client.record_steps(lease.task_id, lease.fencing_token, [step])


def race(*acts: Callable[[], object]) -> None:
    """Call the functions concurrently."""
    together(len(acts), lambda number: acts[number]())


def test_a_stream_resumes_after_any_event_and_follows_a_requeue(bench: Bench) -> None:
    """An append is fenced and stored once. A successor without steps withdraws all earlier chunks."""
    client, queue = bench.client, bench.queue(max_attempts=1)
    task_id = bench.enqueue(queue)
    lease = bench.claim(queue)
    assert [emit(bench, lease, "k", '["a", "b"]', None, '[{"c": 1}]') for _ in range(2)] == [3, 0]

    page = client.stream(task_id)
    expected = [("chunk", "a"), ("chunk", "b"), ("reset", None), ("chunk", {"c": 1})]
    assert ([(event.type, event.data) for event in page.events], page.ended) == (expected, None)
    rests = client.streams({"task_id": task_id, "after": event.id} for event in page.events).pages
    assert [rest.events for rest in rests] == [page.events[seen:] for seen in (1, 2, 3, 4)]

    bench.fail(lease)
    with bench.refused("stale_lease", task_id):
        emit(bench, lease, "late", "[1]")
    assert client.stream(task_id, page.cursor).ended == "dead"
    client.requeue(task_id)
    emit(bench, bench.claim(queue), "k", '["d"]')
    (reset,) = client.stream(task_id, page.cursor).events
    assert (reset.type, reset.step) == ("reset", None)
    assert [event.data for event in client.stream(task_id, reset.id).events] == ["d"]


def test_a_stop_lasts_until_the_next_message_is_received(bench: Bench) -> None:
    """A stop covers a task's children, and is never counted among its unread messages."""
    client, queue = bench.client, bench.queue()
    task_id = bench.enqueue(queue)
    token = bench.claim(queue).fencing_token
    child = {"task_id": f"{task_id}.child", "kind": "k", "brief": {}, "group": "g"}
    client.update_waits(task_id, token, children=[child], groups=["g"])
    for mailbox in ("default", "tessera.stop", "default"):
        client.send_message(task_id, "text", mailbox=mailbox)
    before = client.task_messages(task_id, unread=True)
    assert ([each.number for each in before.messages], before.unread, before.last) == ([1, 3], 2, 3)
    assert client.task_messages(child["task_id"]).is_stopped

    detail = {"type": "received", "mailbox": "default", "number": 1}
    client.record_steps(task_id, token, [{"key": "r", "name": "receive", "output": "text", "detail": detail}])
    after = client.task_messages(task_id)
    assert ([each.is_received for each in after.messages], after.is_stopped) == ([True, True, False], False)


def test_concurrent_messages_are_numbered_and_follow_a_requeue(bench: Bench) -> None:
    """Each key is stored once, and the successor receives the messages in the order of their numbers."""
    client, queue = bench.client, bench.queue(max_attempts=1)
    task_id = bench.enqueue(queue)
    sent = together(6, lambda each: client.send_message(task_id, each % 3, key=str(each % 3)).number)
    assert (sorted(sent[:3]), sent[3:]) == ([1, 2, 3], sent[:3])

    bench.fail(bench.claim(queue))
    with bench.refused("invalid_state", task_id):
        client.send_message(task_id, "late")
    successor = client.requeue(task_id)
    assert client.send_message(task_id, "last").number == 4

    receive = partial(client.update_waits, successor, bench.claim(queue).fencing_token)
    pages = [receive(mailboxes=[{"name": "default", "after": after}]).messages for after in range(5)]
    assert [each.value for page in pages for each in page] == [*map(sent.index, (1, 2, 3)), "last"]


def test_a_message_that_races_with_a_suspension_wakes_the_task(bench: Bench) -> None:
    """Whichever commits first, the task can be claimed afterwards."""
    client, queue = bench.client, bench.queue()
    task_id = bench.enqueue(queue)
    for after in range(5):
        token, mailboxes = bench.claim(queue).fencing_token, [{"name": "default", "after": after}]
        race(
            partial(client.update_waits, task_id, token, mailboxes=mailboxes, suspend=True),
            partial(client.send_message, task_id, after),
        )
    bench.claim(queue)


def test_a_message_ends_no_other_wait(bench: Bench) -> None:
    """It ends neither a wait for another mailbox, nor a park, nor a delay."""
    client, queue = bench.client, bench.queue()
    task_id = bench.enqueue(queue)
    client.update_waits(task_id, bench.claim(queue).fencing_token, mailboxes=INBOX, suspend=True)
    client.send_message(task_id, 1, mailbox="other")
    bench.idle(queue)
    client.send_message(task_id, 2)

    client.park(task_id, bench.claim(queue).fencing_token, "Go?")
    client.send_message(task_id, 3)
    client.resume(task_id, True)
    client.release(task_id, bench.claim(queue).fencing_token, 3_600)
    client.send_message(task_id, 4)
    bench.idle(queue)


def test_a_spent_budget_raises_one_question(bench: Bench) -> None:
    """Children share the budget. One answer allows the amount again and wakes them all."""
    client, queue = bench.client, bench.queue()
    parent = bench.enqueue(queue, budget_usd=0.5, budget_tokens=100)
    client.split(parent, bench.claim(queue).fencing_token, [{"brief": {}}] * 5)
    leases = client.claim_batch(queue, "worker", 5)
    race(*(partial(spend, bench, lease, "a", cost_usd=0.125, input_tokens=2) for lease in leases))

    held = [(lease.task_id, lease.fencing_token) for lease in leases]
    waits = [partial(client.update_waits, *each, suspend=True, await_budget=True) for each in held]
    race(*waits[:3], *(partial(client.start_step, *each) for each in held[3:]))
    bench.idle(queue)
    (question,) = client.questions(queue=queue).questions
    assert (question.task_id, client.start_step(*held[4]).is_over_budget) == (parent, True)

    race(waits[3], partial(client.answer, question.question_id, "allow"))
    assert len(client.claim_batch(queue, "worker", 5)) == 4
    assert client.start_step(*held[4]).may_start
    cost = client.workflow_cost(parent)
    assert cost.budget is not None
    assert (cost.usd, cost.tokens, cost.budget.usd, cost.budget.tokens) == (0.625, 10, 1.125, 100)


def test_a_shared_limit_counts_running_steps(bench: Bench) -> None:
    """Of concurrent requests, only as many as the limit allows get a permit. Recording a step returns it."""
    client, queue, resource = bench.client, bench.queue(), bench.name("provider")
    client.define_shared_limit(resource, at_once=2)
    for _ in range(4):
        bench.enqueue(queue)
    leases = client.claim_batch(queue, "worker", 4)

    def start(number: int) -> bool:
        task_id, token = leases[number].task_id, leases[number].fencing_token
        return client.start_step(task_id, token, uses=[resource], permit=task_id).may_start

    started = together(4, start)
    assert sum(started) == 2
    winner = leases[started.index(True)]
    spend(bench, winner, "a", permit=winner.task_id, input_tokens=1)
    assert [start(number) for number in range(4) if not started[number]] == [True, False]
    client.remove_shared_limit(resource)


def test_a_late_charge_passes_its_permit_to_the_next_in_line(bench: Bench) -> None:
    """A held permit outlasts its lease. The costs count once, and the suspended task gets its turn."""
    client, queue, resource = bench.client, bench.queue(), bench.name("provider")
    client.define_shared_limit(resource, at_once=1)
    for _ in range(3):
        bench.enqueue(queue)
    first, second, third = ((each.task_id, each.fencing_token) for each in client.claim_batch(queue, "w", 3))

    def start(task_id: str, token: int) -> bool:
        return client.start_step(
            task_id, token, uses=[resource], permit=task_id, join_line=True, hold=True
        ).may_start

    assert start(*first)
    client.cancel(first[0], "no longer needed")
    assert [start(*second), start(*third)] == [False, False]
    client.update_waits(*second, suspend=True, await_limit=True)
    assert [each.running for each in client.limits(queue).steps] == [1]

    costs = [{"key": "a", "cost_usd": 2, "permit": first[0]}]
    assert [client.record_costs(*first, costs).existing for _ in range(2)] == [[], ["a"]]
    assert (client.workflow_cost(first[0]).usd, client.steps(first[0]).steps) == (2, [])
    (woken,) = client.claim_batch(queue, "w", 3)
    assert [start(woken.task_id, woken.fencing_token), start(*third)] == [True, False]
    client.remove_shared_limit(resource)


def test_a_rerun_reuses_the_steps_before_the_chosen_one(bench: Bench) -> None:
    """The new task also has the messages, and an unspent budget. The original does not change."""
    client, queue, new_id = bench.client, bench.queue(), bench.name()
    task_id = bench.enqueue(queue, budget_usd=1)
    lease = bench.claim(queue)
    spend(bench, lease, "format", kind="internal")
    for key in "ab":
        spend(bench, lease, key, input=f"of {key}", cost_usd=1)
    client.send_message(task_id, "hello")
    bench.ok(lease)

    assert [client.rerun(task_id, "b", new_task_id=new_id) for _ in range(2)] == [new_id] * 2

    steps = client.steps(new_id, inputs=True).steps
    assert [(step.name, step.input) for step in steps] == [("format", None), ("a", "of a"), ("forked", None)]
    token = bench.claim(queue).fencing_token
    assert [each.value for each in client.update_waits(new_id, token, mailboxes=INBOX).messages] == ["hello"]
    assert client.start_step(new_id, token).may_start
    assert (bench.state(task_id), len(client.steps(task_id).steps)) == ("done", 3)
