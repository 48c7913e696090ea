"""A lead and its user hear why an agent has stopped, and the others continue. All durations are simulated."""

import pytest

from tessera.core import text_tasks
from tessera.team.joined import task_wakes
from tests.team.joined.joined_agents import (  # noqa: F401
    HOUR,
    coarse,
    delegate,
    enqueue,
    holder,
    ignores,
    machine,
    needs_attention,
    outcome,
    reads,
    store,
    works,
)

# ruff: noqa: F811

pytestmark = pytest.mark.costly


def working_for(lead, machine, program="codex"):
    agent = machine.start(ignores, program=program)
    agent.status = "busy"
    agent.task_id = delegate(lead, to=program)
    agent.lease = agent.claim()
    return agent


def test_a_killed_agent_is_reported_within_seconds_and_can_resume(cluster, store, machine):
    lead = machine.start(reads)
    agent = working_for(lead, machine)
    cluster.sleep(5)
    agent.kill()
    assert 'pc.api-codex-1 has exited with "Check tax.py"' in needs_attention(machine)
    cluster.sleep(15)

    (report,) = lead.reports
    assert "pc.api-codex-1 has it, for " in report
    assert "\nThat agent has exited." in report
    resumed = machine.start(ignores, program="codex", resumes=agent)
    cluster.sleep(5)
    assert resumed.call("submit", **agent.lease, output="done")["state"] == "done"
    assert outcome(store, agent.task_id) == ("done", 1, 0)


def test_each_dialog_wakes_the_lead_once_if_it_stays_open_long_enough(cluster, machine):
    lead = machine.start(reads)
    agent = working_for(lead, machine)
    for seconds in (15, 60, 60, 150):
        agent.status = "blocked"
        cluster.sleep(seconds)
        shown = needs_attention(machine)
        agent.status = "busy"
        cluster.sleep(10)

    reason = "pc.api-codex-1 is waiting for your answer to a dialog in its terminal"
    assert reason in shown
    assert [reason in report for report in lead.reports] == [True, True]
    assert "is working on it" not in lead.reports[0]


@pytest.mark.parametrize("program", ["claude", "codex"])
def test_a_recipient_that_starts_and_reaches_its_limit_is_a_new_stall(
    coarse, cluster, store, machine, program
):
    lead = machine.start(reads)
    assert f"no {program} agent is running" in lead.call("delegate", text="Review", to=program)
    cluster.sleep(600)

    def turn(agent, prompt):
        if len(agent.prompts) == 1:
            return agent.transcript.limit(HOUR)
        return works()(agent, prompt)

    agent = machine.start(turn, program=program)
    cluster.sleep(HOUR - 300)
    (report,) = lead.reports
    assert f"{agent.holder.name} has reached its usage limit, until " in report
    assert "has reached its usage limit, until " in needs_attention(machine)
    assert len(agent.prompts) == 1

    cluster.sleep(600)
    assert "> done" in lead.reports[1]


def test_another_agent_takes_over_from_one_that_has_reached_its_limit(coarse, cluster, store, machine):
    agent = holder(cluster, machine)
    agent.transcript.limit(HOUR)
    agent.status = "idle"
    other = machine.start(works())
    cluster.sleep(180)

    assert outcome(store) == ("done", 2, 0)
    assert (agent.prompts, store.results("t")[0].worker) == ([], other.holder.name)
    assert "usage limit" in store.notes("t").notes[0].text


def test_a_pause_for_a_task_in_words_stops_only_that_program(coarse, cluster, store, machine):
    lead = machine.start(reads)
    agent = working_for(lead, machine)
    sibling = machine.start(works(), program="codex")
    agent.call("release", **agent.lease, pause_seconds=HOUR)
    agent.status = "idle"
    other = machine.start(works(), program="claude")
    for_anyone = delegate(lead, "Check cart.py")
    cluster.sleep(600)

    assert store.task(for_anyone).state == "done"
    assert (agent.prompts, sibling.prompts, agent.claim(), sibling.claim()) == ([], [], None, None)
    assert "pc.api-codex-2 is paused until" in lead.reports[0]
    assert "tessera limits pause q 0 --resource program:codex" in needs_attention(machine)
    store.enqueue(queue="q", kind="task", **text_tasks.fields("For a script"))
    assert store.claim("q", "script")
    other.kill()
    agent.status = "busy"
    enqueue(store)
    cluster.sleep(120)
    assert store.task("t").state == "done"
    store.enqueue(queue="q", kind="lint", brief={}, task_id="lint", recipient="codex")
    lease = agent.claim()
    assert lease["task_id"] == "lint"
    agent.call("submit", **lease, output="done")

    store.pause_starts("q", 0, resource="program:codex")
    cluster.sleep(HOUR / 4)
    assert store.task(agent.task_id).state == "done"


@pytest.mark.parametrize(
    ("fields", "paused"),
    [({"brief": {}}, ("task", None)), ({**text_tasks.fields("Ask"), "uses": ["api"]}, (None, "api"))],
)
def test_other_pauses_stay_as_they_are_and_are_shown(store, machine, fields, paused):
    agent = machine.start(ignores)
    store.enqueue(queue="q", kind="task", **fields)
    agent.call("release", **agent.claim(), pause_seconds=HOUR)

    assert [(each.kind, each.resource) for each in store.limits("q").used if each.paused_until] == [paused]
    assert "queue q is paused until" in needs_attention(machine)


@pytest.mark.parametrize("is_timed", [True, False])
def test_the_lead_hears_of_a_pause_that_holds_its_task(coarse, cluster, store, machine, is_timed):
    lead = machine.start(reads)
    machine.start(works())
    store.pause_starts("q", HOUR, kind="task") if is_timed else store.pause_queue("q")
    delegate(lead)
    cluster.sleep(600)

    (report,) = lead.reports
    assert ("tessera limits pause q 0 --kind task" if is_timed else "tessera queues resume q") in report


def lead_or_planner(cluster, machine, role):
    agent = machine.start(works(), program="claude")
    if role == "lead":
        delegate(agent, to="gemini")
    else:
        agent.transcript.is_planning = True
        agent.chat()
    cluster.sleep(5)
    return agent


@pytest.mark.parametrize("role", ["lead", "planner"])
def test_workers_go_first_but_a_lead_gets_its_own_tasks(cluster, store, machine, role):
    last = lead_or_planner(cluster, machine, role)
    worker = machine.start(works(20), program="claude")
    cluster.sleep(5)
    for number in range(4):
        enqueue(store, f"t{number}", recipient="claude" if number % 2 else None)
    cluster.sleep(90)
    assert {store.results(f"t{number}")[0].worker for number in range(4)} == {worker.holder.name}

    enqueue(store, recipient=last.holder.name)
    cluster.sleep(5)
    assert store.task("t").state == "done"


@pytest.mark.parametrize(("status", "seconds"), [("gone", 5), ("blocked", 5), ("busy", 40)])
def test_a_lead_gets_a_task_that_no_worker_takes(cluster, store, machine, monkeypatch, status, seconds):
    monkeypatch.setattr(task_wakes, "YIELD_SECONDS", 30)
    lead_or_planner(cluster, machine, "lead")
    lead_or_planner(cluster, machine, "planner")
    worker = machine.start(ignores)
    worker.status = status
    if status == "gone":
        worker.kill()
    cluster.sleep(5)
    enqueue(store)
    cluster.sleep(seconds)

    assert store.task("t").state == "done"
