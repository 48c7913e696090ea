"""Joined agents give each other tasks, and hear back. All durations are simulated."""

import re

import pytest

from tessera.team.lead import new_tasks, reporter
from tessera.wake import states
from tests.team.joined.joined_agents import (  # noqa: F401
    HOUR,
    coarse,
    delegate,
    enqueue,
    holder,
    ignores,
    machine,
    outcome,
    reads,
    store,
    works,
)

# ruff: noqa: F811

pytestmark = pytest.mark.costly


def finishes(agent, prompt):
    """Submit the held task with the results of its parts, and otherwise work."""
    if "you delegated" in prompt:
        agent.call("submit", **agent.lease, output=agent.call("status"))
    else:
        works()(agent, prompt)


def test_a_lead_is_woken_once_with_all_results(cluster, store, machine):
    lead = machine.start(reads)
    machine.start(works(40))
    codex = machine.start(works(25), program="codex")
    checks = [delegate(lead, f"Check {name}.py") for name in "abc"]
    review = delegate(lead, "Review the findings", to="codex", after=checks)
    assert lead.claim() is None
    cluster.sleep(400)

    (report,) = lead.reports
    assert report.count("\n> done") == 4
    assert f"{review} | Review the findings | done by {codex.holder.name}" in report
    assert store.sent_tasks().tasks == []


@pytest.mark.parametrize("to", ["codex", "Codex-1"])
def test_only_the_recipient_is_woken_and_the_sender_learns_that_it_is_absent(cluster, machine, to):
    lead = machine.start(reads)
    other = machine.start(works())
    assert "running" in lead.call("delegate", text="Review", to=to)
    cluster.sleep(100)
    assert (lead.prompts, other.prompts, other.claim()) == ([], [], None)
    assert "waits for codex" in lead.call("status")
    machine.start(works(), program="codex")
    cluster.sleep(15)

    assert "done by pc.api-codex-1" in lead.reports[0]


def test_an_absent_recipient_does_not_hold_back_other_results(coarse, cluster, machine):
    lead = machine.start(reads)
    machine.start(works())
    delegate(lead, to="gemini")
    delegate(lead)
    cluster.sleep(HOUR)

    (report,) = lead.reports
    assert "> done" in report
    assert "waits for gemini" in report


@pytest.mark.parametrize("event", ["fails", "is cancelled", "asks", "parks"])
def test_trouble_wakes_the_sender_early_and_once(cluster, store, machine, event):
    store.define_queue("q", max_attempts=1)
    lead = machine.start(reads)
    task_id = delegate(lead)
    delegate(lead, to="codex")
    store.claim("q", "w")
    match event:
        case "fails":
            store.submit(task_id, 1, None, "k", ok=False, error="Which year?")
        case "is cancelled":
            store.cancel(task_id, "Which year?")
        case "asks":
            store.ask(task_id, 1, "Which year?")
        case "parks":
            store.park(task_id, 1, "Which year?")
    cluster.sleep(150)

    assert ["> Which year?" in report for report in lead.reports] == [True]


def test_the_result_of_a_retry_reaches_the_sender(cluster, store, machine):
    lead = machine.start(reads)
    task_id = delegate(lead)
    store.cancel(task_id, "Not now.")
    cluster.sleep(10)
    store.requeue_tasks([task_id])
    machine.start(works())
    cluster.sleep(15)

    assert ["> done" in report for report in lead.reports] == [False, True]


def test_results_wait_for_a_restarted_sender(cluster, machine):
    lead = machine.start(reads)
    machine.start(works(10))
    delegate(lead)
    lead.kill()
    cluster.sleep(60)
    restarted = machine.start(reads)
    cluster.sleep(10)

    assert ["> done" in report for report in restarted.reports] == [True]


@pytest.mark.parametrize("keeps_name", [False, True])
def test_a_resumed_lead_gets_results_that_its_successor_has_read(cluster, machine, keeps_name):
    lead = machine.start(reads)
    machine.start(works(10), program="codex")
    delegate(lead)
    lead.kill()
    successor = machine.start(reads)
    if keeps_name:
        successor.call("send_mail", to="operator", text="Hello")
    cluster.sleep(60)
    resumed = machine.start(reads, resumes=lead)
    cluster.sleep(20)
    assert ["> done" in report for report in successor.reports + resumed.reports] == [True, True]
    resumed.kill()
    again = machine.start(reads, resumes=lead)
    cluster.sleep(20)

    assert again.prompts == []


def test_an_agent_is_not_woken_for_the_results_of_a_name_that_it_has_just_lost(cluster, store, machine):
    lead = machine.start(reads)
    store.cancel(delegate(lead), "No.")
    lead.kill()
    successor = machine.start(reads)
    cluster.sleep(20)
    successor.holder.step = lambda: None  # its own thread is slow to notice
    resumed = machine.start(reads, resumes=lead)
    cluster.sleep(20)

    assert (len(successor.prompts), len(resumed.prompts)) == (1, 1)


@pytest.mark.parametrize("dies", [True, False])
def test_the_sender_is_told_if_the_recipient_has_died_but_not_if_it_is_busy(coarse, cluster, machine, dies):
    lead = machine.start(reads)
    codex = machine.start(ignores, program="codex")
    codex.status = "busy"
    delegate(lead, to="codex")
    if dies:
        codex.claim()
        codex.kill()
    cluster.sleep(HOUR)

    expected = ["That agent has exited", "no codex agent is running"] if dies else []
    assert all(text in report for text, report in zip(expected, lead.reports, strict=True))


def test_status_explains_returned_tasks_and_dead_workers(cluster, machine):
    lead = machine.start(ignores)
    worker = machine.start(ignores)
    delegate(lead)
    worker.call("release", **worker.claim(), reason="No shell.")
    assert "No shell." in lead.call("status")
    cluster.sleep(35)
    worker.claim()
    worker.kill()

    assert "has exited" in lead.call("status")


def test_nothing_is_delegated_for_a_task_that_has_just_been_cancelled(cluster, store, machine):
    agent = holder(cluster, machine)
    store.cancel("t", "Not needed.")

    assert "Not needed." in agent.call("delegate", text="Help")["detail"]
    assert store.sent_tasks().tasks == []


def test_reminders_for_a_sender_that_does_not_read_are_bounded(coarse, cluster, store, machine):
    async def swallow(delivery, gate):
        return states.Result(states.WRITTEN)

    lead = machine.start(ignores)
    lead.write = swallow
    store.cancel(delegate(lead), "No.")
    cluster.sleep(20 * HOUR)

    assert len(machine.wakes()) == 1 + reporter.REMINDERS_MAX
    assert len(store.sent_tasks().tasks) == 1


def test_a_repeated_call_adds_a_task_only_after_its_result_was_read(store, machine):
    lead = machine.start(ignores)
    first = delegate(lead)
    assert delegate(lead) == first
    store.submit(first, store.claim("q", "w").fencing_token, "fine", "k")
    assert delegate(lead) == first
    lead.call("status")
    second = delegate(lead)

    assert [task.task_id for task in store.tasks().tasks] == [first, second]
    assert delegate(lead) == second


def test_the_same_words_work_after_their_task_was_removed(store, machine):
    lead = machine.start(ignores)
    first = delegate(lead)
    lead.call("cancel", task_id=first)
    store.erase_tasks([first], purge=False)

    assert outcome(store, delegate(lead)) == ("ready", 0, 0)


@pytest.mark.parametrize("character", ["x", "語"])
def test_long_results_are_read_completely_in_parts(store, machine, character):
    lead = machine.start(ignores)
    for number in range(5):
        task_id = delegate(lead, f"Part {number}")
        store.submit(task_id, store.claim("q", "w").fencing_token, character * 12_000, task_id)
    pages = [lead.call("status")]
    while "call status again" in pages[-1]:
        pages.append(lead.call("status"))
    for page in pages:
        for task_id, first in re.findall(r"task_id (\S+) and first (\d+)", page):
            pages.append(lead.call("status", task_id=task_id, first=int(first)))

    assert "".join(pages).count(character) == 60_000
    assert max(len(page.encode()) for page in pages) < 11_000


def test_a_sender_corrects_and_cancels_only_its_own_tasks(cluster, store, machine):
    lead = machine.start(reads)
    worker = machine.start(ignores)
    task_id = delegate(lead)
    lease = worker.claim()
    cluster.sleep(1)
    assert worker.call("cancel", task_id=task_id)["code"] == "forbidden"
    assert lead.call("tell", task_id=task_id, text="Only 2026.") == "Sent to pc.api-agent-2."
    assert worker.call("heartbeat", **lease)["notes"] == ["pc.api-agent-1: Only 2026."]
    lead.call("cancel", task_id=task_id, reason="Wrong file")
    cluster.sleep(10)

    assert "Wrong file" in worker.call("submit", **lease)["detail"]
    assert lead.call("tell", task_id=task_id, text="Hello?")["code"] == "invalid_state"
    assert lead.prompts == []


def test_a_correction_is_not_called_sent_if_a_plain_worker_has_the_task(store, machine):
    lead = machine.start(reads)
    task_id = delegate(lead)
    store.claim(store.task(task_id).queue, "box")
    response = lead.call("tell", task_id=task_id, text="Only 2026.")
    assert response.startswith("Added as a note. The task has already started")


def test_a_holder_keeps_its_task_while_it_waits(coarse, cluster, store, machine):
    agent = holder(cluster, machine, finishes)
    machine.start(works(HOUR))
    delegate(agent)
    agent.status = "idle"
    cluster.sleep(HOUR + 300)

    assert (outcome(store), len(agent.prompts)) == (("done", 1, 0), 1)


def test_the_next_holder_gets_what_a_dead_one_delegated(cluster, store, machine):
    agent = holder(cluster, machine)
    part = delegate(agent, to="codex")
    heir = machine.start(finishes)
    heir.status = "busy"
    agent.kill()
    cluster.sleep(200)
    store.reap()
    cluster.sleep(60)
    lease = heir.call("claim")["lease"]
    heir.lease = {"task_id": "t", "fencing_token": lease["fencing_token"]}
    assert "already delegated" in "".join(lease["notes"])
    assert delegate(heir, to="codex") == part
    heir.status = "idle"
    machine.start(works(), program="codex")
    cluster.sleep(20)

    assert "done by pc.api-codex-1" in store.result("t", 0)


@pytest.mark.parametrize("case", ["held", "released", "parked", "held, on a service of 0.7"])
def test_a_sender_hears_once_that_the_parts_of_a_task_were_cancelled(
    cluster, store, machine, monkeypatch, case
):
    agent = holder(cluster, machine, reads)
    delegate(agent)
    delegate(agent, "Check vat.py")
    match case:
        case "released":
            agent.call("release", **agent.lease, reason="No time.")
        case "parked":
            agent.call("park", **agent.lease, reason="Which year?")
        case "held, on a service of 0.7":
            monkeypatch.setattr("tessera.queue.lifecycle.endings._parts_of", lambda *_: [])
    store.cancel("t", "Not needed.")
    agent.status = "idle"
    cluster.sleep(150)

    (report,) = agent.reports
    assert report.count("was cancelled:\n> It was part of t, which was cancelled") == 2
    assert store.sent_tasks().tasks == []


def test_two_holders_that_delegate_to_each_other_both_finish(cluster, store, machine):
    agents = [machine.start(finishes), machine.start(finishes)]
    for agent, other, task_id in zip(agents, reversed(agents), "ab", strict=True):
        enqueue(store, task_id, priority=1 if task_id == "a" else 2)
        agent.lease = agent.claim()
        delegate(agent, to=other.holder.name)
    cluster.sleep(30)

    assert [task.state for task in store.tasks().tasks] == ["done"] * 4


def test_a_holder_does_not_wait_for_its_own_review(cluster, store, machine):
    agent = holder(cluster, machine)
    assert "finish that without it" in agent.call("delegate", text="Review", after=["t"])
    agent.status = "idle"
    cluster.sleep(70)

    assert ["You still hold" in prompt for prompt in agent.prompts] == [True]


def test_a_holder_that_blocks_its_own_part_is_told(coarse, cluster, store, machine):
    store.define_limit("q", at_once=1)
    agent = holder(cluster, machine, reads)
    machine.start(works())
    delegate(agent)
    agent.status = "idle"
    cluster.sleep(HOUR)

    (prompt,) = agent.prompts
    assert "has not started" in prompt


def test_a_part_has_the_effect_class_and_labels_of_the_task_that_it_is_for(store, machine):
    agent = machine.start(ignores)
    assert store.task(delegate(agent)).effect_class == "read"
    enqueue(store, "reads", labels={"tenant": "acme"})
    enqueue(store, "writes", effect_class="write-repo")
    agent.claim()
    agent.claim()
    assert "reads, writes" in agent.call("delegate", text="Help")["next"]
    reading, writing = (store.task(delegate(agent, part_of=each)) for each in ("reads", "writes"))

    assert (reading.effect_class, reading.labels["tenant"]) == ("read", "acme")
    assert writing.effect_class == "write-repo"


def test_depth_is_bounded_even_through_splits(machine):
    agent = machine.start(ignores)
    for _ in range(new_tasks.DEPTH_MAX):
        delegate(agent)
        agent = machine.start(ignores)
        agent.call("split", **agent.claim(), children=[{"brief": {}}])
        agent.claim()

    assert agent.call("delegate", text="Deeper")["next"] == "Do the work yourself."


@pytest.mark.parametrize("holds_task", [True, False])
def test_the_number_is_bounded(cluster, machine, holds_task):
    agent = holder(cluster, machine) if holds_task else machine.start(ignores)
    limit = new_tasks.PER_TASK_MAX if holds_task else new_tasks.PER_CONVERSATION_MAX
    task_ids = [delegate(agent, f"Part {number}") for number in range(limit)]

    assert agent.call("delegate", text="One more")["code"] == "forbidden"
    assert delegate(agent, f"Part {limit - 1}") == task_ids[-1]
    assert f"{limit} unfinished" in agent.call("status")


@pytest.mark.parametrize("bad", [{"text": " \n"}, {"to": "agent-1"}, {"after": ["missing"]}, {"to": "a,b"}])
def test_a_bad_call_adds_nothing(store, machine, bad):
    assert machine.start(ignores).result("delegate", **{"text": "Check", **bad}).is_error
    assert store.tasks().tasks == []
