"""A sender follows a task that a team has taken until it lands. The tests act as the team's workers."""

import re

import pytest

from tessera.core.canonical_json import json_text
from tessera.landing.lifecycle.team_tasks import enqueue_landing
from tessera.team.lead.blocking_delegation import Delegation
from tests.team.joined.joined_agents import machine, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly
WORK = {"answer": "Added it.", "branch": "tessera/a", "commit": "abcd", "files": ["a.txt"], "diff": "+a"}
LANDED = {"landed": "beef", "into": "main", "branch": "tessera/a"}
NOT_LANDED = {"landed": None, "branch": "tessera/a", "why": "The check fails."}


def reads(agent, prompt):
    if "you delegated" in prompt:
        agent.reports.append(agent.call("status"))


def finish(store, queue, output):
    lease = store.claim(queue, "w")
    if queue == "q":
        enqueue_landing(store, queue, lease.task_id, "Add a.txt", [])
    store.submit(lease.task_id, lease.fencing_token, output, lease.task_id)


@pytest.fixture
def lead(store, machine):
    """An agent whose task has been done once, and waits to land."""
    store.define_queue("q.landing")
    agent = machine.start(reads)
    agent.task_id = re.search(r"elegated as (\S+)\.", agent.call("delegate", text="Add a.txt"))[1]
    finish(store, "q", WORK | {"answer": "First try."})
    return agent


def send_back(store, task_id):
    returned = {"task": task_id, "times": 1}
    again = store.enqueue(queue="q", kind="task", brief={"not_landed": returned}, task_id=f"again1:{task_id}")
    finish(store, "q.landing", NOT_LANDED | {"sent_back_as": again})
    return again


def test_the_sender_is_woken_only_when_the_work_has_landed(cluster, store, lead):
    cluster.sleep(10)
    assert "has not landed. It waits for the merge queue" in lead.call("status")
    again = send_back(store, lead.task_id)
    assert "when the task runs" in lead.call("tell", task_id=lead.task_id, text="Keep it short.")
    assert "Keep it short." in store.handover(again).notes[0].text
    finish(store, "q", WORK)
    cluster.sleep(10)
    assert not any("you delegated" in prompt for prompt in lead.prompts)

    finish(store, "q.landing", LANDED)
    cluster.sleep(10)

    (report,) = lead.reports
    assert f"done by w:\n> {json_text(WORK)}\nIt has landed as commit beef." in report
    assert store.sent_tasks().tasks == []
    assert "commit beef" in lead.call("status", task_id=lead.task_id)


def test_work_that_a_person_refuses_is_rejected(cluster, store, lead):
    finish(store, "q.landing", NOT_LANDED)
    cluster.sleep(10)

    assert "was rejected:\n> The check fails." in lead.reports[0]


def test_work_that_cannot_land_has_failed(cluster, store, lead):
    lease = store.claim("q.landing", "w")
    store.submit(lease.task_id, lease.fencing_token, None, "k", ok=False, error="It broke.", retry=False)
    cluster.sleep(10)

    assert "failed, and is not retried again:\n> It broke." in lead.reports[0]


def test_the_error_of_a_landing_that_is_retried_is_shown(store, lead):
    lease = store.claim("q.landing", "w")
    frames = '  File "landing.py", line 1, in land\n    merge()\n' * 100
    error = f"Traceback (most recent call last):\n{frames}ValueError: it broke"
    store.submit(lease.task_id, lease.fencing_token, None, "k", ok=False, error=error)

    assert "An earlier attempt to land it failed:\n> ValueError: it broke" in lead.call("status")
    assert "ValueError: it broke" in Delegation(store, ["q"], is_running=True).progress(lead.task_id).reason


def test_a_waiting_landing_can_be_cancelled(store, lead):
    assert "message was not sent" in lead.call("tell", task_id=lead.task_id, text="Stop.")["detail"]
    assert "Cancelled" in lead.call("cancel", task_id=lead.task_id)
    assert store.task(f"land:{lead.task_id}").state == "cancelled"
    assert store.sent_tasks().tasks == []


def test_a_landings_question_is_relayed(cluster, store, lead):
    lease = store.claim("q.landing", "w")
    store.park(lease.task_id, lease.fencing_token, "May it land?", purpose="review")
    cluster.sleep(10)

    assert "waits for the user's answer:\n> May it land?" in lead.reports[0]


def test_a_missing_merge_queue_is_reported_once(cluster, lead):
    cluster.sleep(400)

    (report,) = lead.reports
    assert "none seems to run" in report
    assert "First try." in report


def test_a_result_keeps_its_fields_and_ends_the_status(store, machine):
    lead = machine.start(reads)
    task_id = re.search(r"elegated as (\S+)\.", lead.call("delegate", text="Look"))[1]
    output = {"answer": "Nothing.", "branch": None, "outcome": "no_change"}
    lease = store.claim("q", "w")
    store.register_job(task_id, lease.fencing_token, "j", "m")
    store.update_job("j", "completed", cost_usd=0.5)
    store.submit(task_id, lease.fencing_token, output, task_id)

    assert lead.call("status", task_id=task_id) == f"{task_id} | Look | done by w:\n> {json_text(output)}"
