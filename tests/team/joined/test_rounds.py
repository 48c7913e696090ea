"""A sender follows a task that a team has taken until it lands. The tests act as the team's workers."""

import re

import pytest

from tessera.changes.change import Ending, Work
from tessera.changes.events import Merged, SentBack, Stopped, Submitted
from tessera.changes.stored import Landed
from tessera.core.canonical_json import json_text
from tessera.core.task_addresses import DEFAULT_LANDER
from tessera.team.lead.blocking_delegation import Delegation
from tests.team.joined.joined_agents import machine, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly
WORK = {"answer": "Added it.", "branch": "tessera/a", "commit": "abcd", "files": ["a.txt"], "diff": "+a"}
SUBMITTED = Submitted(Work("tessera/a", "abcd"), lands=True)


def reads(agent, prompt):
    if "you delegated" in prompt:
        agent.reports.append(agent.call("status"))


def claim(store):
    return store.claim("q", "w", addresses=[DEFAULT_LANDER])


def report(store, event, output=None):
    lease = claim(store)
    store.advance_code_change(lease.task_id, event, fencing_token=lease.fencing_token, output=output)


@pytest.fixture
def lead(store, machine):
    """An agent whose task has been done once, and waits to land."""
    store.define_queue("q", coding_agents=True)
    agent = machine.start(reads)
    agent.task_id = re.search(r"elegated as (\S+)\.", agent.call("delegate", text="Add a.txt"))[1]
    report(store, SUBMITTED, WORK | {"answer": "First try."})
    return agent


def test_the_sender_is_woken_only_when_the_work_has_landed(cluster, store, lead):
    cluster.sleep(10)
    assert "has not landed. It waits for the merge queue" in lead.call("status")
    report(store, SentBack("The check fails."))
    assert "when the task runs" in lead.call("tell", task_id=lead.task_id, text="Keep it short.")
    assert "Keep it short." in store.handover(lead.task_id).notes[0].text
    report(store, SUBMITTED, WORK)
    cluster.sleep(10)
    assert not any("you delegated" in prompt for prompt in lead.prompts)

    report(store, Merged(Landed("beef", "main", "tessera/a")))
    cluster.sleep(10)

    (text,) = lead.reports
    assert "done by w:\n> First try.\n> \n> Added it.\nIt has landed in main as commit beef." in text
    assert store.sent_tasks().tasks == []
    assert "commit beef" in lead.call("status", task_id=lead.task_id)


def test_work_that_a_person_refuses_is_rejected(cluster, store, lead):
    report(store, Stopped(Ending.REJECTED, "The check fails."))
    cluster.sleep(10)

    assert "was rejected:\n> The check fails." in lead.reports[0]


def test_work_that_cannot_land_has_failed(cluster, store, lead):
    lease = claim(store)
    store.submit(lease.task_id, lease.fencing_token, None, "k", ok=False, error="It broke.", retry=False)
    cluster.sleep(10)

    assert "failed, and is not retried again:\n> It broke." in lead.reports[0]


def test_the_error_of_a_landing_that_is_retried_is_shown(store, lead):
    lease = claim(store)
    frames = '  File "landing.py", line 1, in land\n    merge()\n' * 100
    error = f"Traceback (most recent call last):\n{frames}ValueError: it broke"
    store.submit(lease.task_id, lease.fencing_token, None, "k", ok=False, error=error)

    assert "An earlier attempt to land it failed:\n> ValueError: it broke" in lead.call("status")
    assert "ValueError: it broke" in Delegation(store, ["q"], is_running=True).progress(lead.task_id).reason


def test_a_waiting_landing_can_be_cancelled(store, lead):
    assert "message was not sent" in lead.call("tell", task_id=lead.task_id, text="Stop.")["detail"]
    assert "Cancelled" in lead.call("cancel", task_id=lead.task_id)
    assert store.task(lead.task_id).state == "cancelled"
    assert store.sent_tasks().tasks == []


def test_a_landings_question_is_relayed(cluster, store, lead):
    lease = claim(store)
    store.park(lease.task_id, lease.fencing_token, "May it land?", purpose="review")
    cluster.sleep(10)

    assert "waits for the user's answer:\n> May it land?" in lead.reports[0]


def test_a_missing_merge_queue_is_reported_once(cluster, lead):
    cluster.sleep(400)

    (text,) = lead.reports
    assert "none seems to run" in text
    assert "First try." in text


def test_a_result_keeps_its_fields_and_ends_the_status(store, machine):
    lead = machine.start(reads)
    task_id = re.search(r"elegated as (\S+)\.", lead.call("delegate", text="Look"))[1]
    output = {"answer": "Nothing.", "branch": None, "outcome": "no_change"}
    lease = store.claim("q", "w")
    store.register_job(task_id, lease.fencing_token, "j", "m")
    store.update_job("j", "completed", cost_usd=0.5)
    store.submit(task_id, lease.fencing_token, output, task_id)

    assert lead.call("status", task_id=task_id) == f"{task_id} | Look | done by w:\n> {json_text(output)}"
