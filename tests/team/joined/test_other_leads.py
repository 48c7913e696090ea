"""A lead sees the other leads' work, and takes over from one that has exited. All durations are simulated."""

import pytest

from tessera.core.task_addresses import DEPTH, ORIGIN
from tessera.team.lead import other_leads
from tests.team.joined.joined_agents import delegate, ignores, machine, reads, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly


def finish(store, lease, output="42"):
    store.submit(lease.task_id, lease.fencing_token, output, lease.task_id)


def results(agent):
    return sum(report.count("\n> 42") for report in agent.reports)


@pytest.fixture
def claude(store, machine):
    store.define_queue("q", lease_seconds=3_600)
    return machine.start(reads, program="claude")


@pytest.fixture
def codex(machine):
    """A lead of another program, which never takes a task."""
    return machine.start(
        lambda agent, prompt: "delegated" in prompt and reads(agent, prompt), program="codex"
    )


def test_a_running_leads_work_is_shown_but_not_taken(cluster, store, claude, codex):
    ended, running = (delegate(claude, f"Check {name}.py") for name in "ab")
    finish(store, store.claim("q", "w"))
    lease = store.claim("q", "w")
    cluster.sleep(120)

    listing = codex.call("status")
    assert f"{running} | Check b.py | w is working on it, for 2 min so far. | its lead " in listing
    assert f"{ended} | Check a.py | ended 2 min ago, and is unread" in listing
    assert listing.count("its lead pc.api-claude-1 is running") == 2
    assert "> 42\nIt belongs to pc.api-claude-1." in codex.call("status", task_id=ended)
    assert "Check b.py | w is working on it" in codex.call("status", task_id=running)
    assert codex.call("tell", task_id=running, text="Stop.")["code"] == "forbidden"
    assert codex.call("cancel", task_id=running)["code"] == "forbidden"
    finish(store, lease)
    cluster.sleep(20)

    assert (results(claude), results(codex)) == (2, 0)


@pytest.mark.parametrize("tool", ["status", "tell", "cancel"])
def test_one_call_takes_over_the_job_of_an_exited_lead(cluster, store, claude, codex, tool):
    first, _ = (delegate(claude, f"Check {name}.py") for name in "ab")
    leases = [store.claim("q", "w") for _ in "ab"]
    claude.kill()
    assert "its lead pc.api-claude-1 has exited" in codex.call("status")
    assert store.sent_tasks(codex.holder.name).tasks == []

    response = codex.call(tool, task_id=first, **({"text": "Only 2026."} if tool == "tell" else {}))
    assert isinstance(response, str), response
    asked = store.ask(leases[1].task_id, leases[1].fencing_token, "Which year?")
    cluster.sleep(20)
    assert f"Which year?\nIf you know, call answer with question_id {asked.question_id}" in codex.reports[0]
    for lease in leases[tool == "cancel" :]:
        finish(store, lease)
    cluster.sleep(20)

    assert results(codex) == (1 if tool == "cancel" else 2)
    assert store.sent_tasks().tasks == []


@pytest.mark.parametrize("resumes", ["before the result", "after it", "and exits again"])
def test_both_leads_get_the_result_if_the_first_is_resumed(cluster, store, machine, claude, codex, resumes):
    task_id = delegate(claude)
    lease = store.claim("q", "w")
    claude.kill()
    assert "you have taken it over" in codex.call("status", task_id=task_id)
    if resumes == "after it":
        finish(store, lease)
    cluster.sleep(20)
    resumed = machine.start(reads, program="claude", resumes=claude)
    cluster.sleep(20)
    if resumes == "and exits again":
        resumed.kill()
    if resumes != "after it":
        finish(store, lease)
    cluster.sleep(60)
    if resumes == "and exits again":
        resumed = machine.start(reads, program="claude", resumes=claude)
    cluster.sleep(300)

    assert (results(codex), results(resumed)) == (1, 1)
    assert store.sent_tasks().tasks == []


def test_a_later_namesake_does_not_take_work_back_from_a_running_lead(store, machine, claude, codex):
    task_id = delegate(claude)
    claude.kill()
    codex.call("status", task_id=task_id)
    namesake = machine.start(ignores, program="claude")

    assert namesake.holder.name == "pc.api-claude-1"
    assert namesake.call("cancel", task_id=task_id)["code"] == "forbidden"


def test_a_dismissed_result_stays_dismissed(cluster, store, machine):
    lead = machine.start(ignores)
    task_id = delegate(lead)
    finish(store, store.claim("q", "w"))
    store.mark_sent_tasks(lead.holder.name, [task_id], unread=False)
    cluster.sleep(20)

    assert store.sent_tasks().tasks == []


def test_the_list_is_bounded_and_leaves_out_other_queues(store, codex):
    labels = {ORIGIN: "0" * 16, DEPTH: "1"}
    task = {
        "queue": "q",
        "kind": "k",
        "brief": {},
        "sender": "gone-1",
        "recipient": "nobody",
        "labels": labels,
    }
    for _ in range(10):
        store.enqueue_batch([task] * 1_000)
    store.define_queue("elsewhere")
    store.enqueue(**task | {"queue": "elsewhere"})

    listing = codex.call("status")

    assert listing.count("waits for nobody") == other_leads.SHOWN_MAX
    assert "And 9,990 more" in listing
    assert len(listing) < 3_000
