"""What a lead and its agents hear of competing attempts. All durations are simulated."""

from unittest import mock

import msgspec
import pytest

from tessera.changes.assignments import Assignment, Merge, with_assignment
from tessera.changes.change import Work
from tessera.changes.events import Merged, Submitted
from tessera.changes.names import attempt_ids
from tessera.changes.reviews import diffs, questions
from tessera.changes.reviews.verdicts import Review
from tessera.changes.stored import Landed
from tessera.core.names import TEAM_QUEUE
from tessera.core.task_addresses import reserved_address
from tessera.landing.lifecycle import held_change
from tessera.team.agents import agent_tools, prompts
from tessera.team.lead.stalls import Stalls
from tessera.team.started.starter import Starter
from tests.team.joined.joined_agents import ignores, machine, store  # noqa: F401

# ruff: noqa: F811

pytestmark = pytest.mark.costly

IDS = attempt_ids("delegated-0123456789ab", 3)
ADDRESS = reserved_address("claude", "team")
TEXT = "Export the invoices as a spreadsheet"


def delegate(store, sender):
    brief = with_assignment({"text": TEXT}, Assignment(merge=Merge("main", ADDRESS, attempts=tuple(IDS))))
    store.define_queue(
        TEAM_QUEUE, max_attempts=1, lease_seconds=600, heartbeat_seconds=600, coding_agents=True
    )
    for task_id in IDS:
        store.enqueue(TEAM_QUEUE, brief=brief, task_id=task_id, title=TEXT, sender=sender, recipient=ADDRESS)
    return [store.claim(TEAM_QUEUE, f"w{number}", addresses=[ADDRESS]) for number in range(len(IDS))]


def offer(store, lease):
    """Finish an attempt, and ask the user about it."""
    task_id = lease.task_id
    submitted = Submitted(Work("b", "c" * 40), lands=True)
    store.advance_code_change(
        task_id, submitted, fencing_token=lease.fencing_token, output={"answer": "Done."}
    )
    landing = store.claim(TEAM_QUEUE, "lander", addresses=[ADDRESS])
    packed = diffs.pack(diffs.parse(b""), 1_000)
    review = Review("c" * 40, "b", TEXT, "main", "d" * 40, "0", packed, (task_id,), attempt="1 of 3")
    held = landing.task_id, landing.fencing_token
    store.heartbeat(*held, checkpoint={"review": msgspec.to_builtins(review)})
    store.park(*held, questions.text_for(review), purpose="review", subject=questions.subject_for(review))


def fail(store, lease):
    store.submit(lease.task_id, lease.fencing_token, None, "failure", ok=False, error=f"Cannot: {TEXT}")


def test_the_lead_is_woken_once_to_pick_and_once_for_the_result(cluster, store, machine, monkeypatch):
    monkeypatch.setattr(Starter, "is_set_up", True)
    monkeypatch.setattr(Stalls, "refresh", lambda *_: None)  # no supervisor runs
    lead = machine.start(ignores)
    lead.call("delegate", text="Learn the name")
    (own,) = store.sent_tasks().tasks
    lead.call("cancel", task_id=own.task_id)
    first, second, third = delegate(store, own.sender)
    lead.call("status")

    offer(store, first)
    cluster.sleep(100)
    fail(store, second)
    cluster.sleep(100)
    assert lead.prompts == []
    offer(store, third)
    cluster.sleep(100)

    (prompt,) = lead.prompts
    assert (prompt.count("is ready to be picked"), prompt.count("| failed")) == (2, 1)

    (asked,) = store.questions(IDS[0], open=True).questions
    store.answer(asked.question_id, {"decision": "approve", "commit": "c" * 40})
    landing = store.claim(TEAM_QUEUE, "lander", addresses=[ADDRESS])
    cluster.sleep(100)
    assert len(lead.prompts) == 1
    merged = Merged(Landed("c" * 40, "main", "b"))
    store.advance_code_change(landing.task_id, merged, fencing_token=landing.fencing_token)
    cluster.sleep(100)

    (_, result) = lead.prompts
    assert "done by w0" in result
    assert "was dropped" in result


def test_no_lesson_search_or_list_shows_a_rival(store):
    own, rival, _ = delegate(store, "lead")
    fail(store, rival)
    store.enqueue(TEAM_QUEUE, brief={"text": TEXT}, task_id="stranger", title=TEXT)
    stranger = store.claim(TEAM_QUEUE, "w")

    def hears(lease):
        context = mock.Mock(store=store, lease=lease, lost=False, handover=store.handover(lease.task_id))
        held_change.hold(context)
        requests = {
            "overview": {"state": "dead"},
            "match_reflex": {"query": TEXT},
            "search_nouns": {"query": TEXT},
        }
        found = [agent_tools.run_operation(context, *request) for request in requests.items()]
        return [rival.task_id in str(each) for each in (*found, prompts.related_work(context))]

    assert hears(stranger) == [True] * 4
    assert hears(own) == [False] * 4
