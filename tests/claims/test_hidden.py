"""A workspace is invisible to other keys on every interface, and its content never enters the log."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tessera.api.results import ReceiptsAndLeases
from tessera.core.errors import TesseraError
from tessera.library import Tessera
from tessera.testing import World
from tests.claims.workspace_helpers import (
    ROLE,
    SECRETS,
    Steps,
    agents_key,
    assert_sound,
    commitment,
    file_of,
    fresh,
    messages,
    next_of,
    put,
    set_up_workspace,
    won,
)

Call = Callable[[Tessera, str, str], Any]
# Every operation that names a queue or a task, called without any other knowledge of it.
CALLS: dict[str, Call] = {
    "enqueue": lambda key, queue, task: key.enqueue(queue=queue, kind="lite", brief={}),
    "enqueue_batch": lambda key, queue, task: key.enqueue_batch(
        [{"queue": queue, "kind": "lite", "brief": {}}]
    ),
    "depends_on": lambda key, queue, task: key.enqueue(queue="plain", kind="k", brief={}, depends_on=[task]),
    "claim": lambda key, queue, task: key.claim(queue, "w"),
    "claim_queues": lambda key, queue, task: key.claim(["plain", queue], "w"),
    "claim_batch": lambda key, queue, task: key.claim_batch(queue, "w", 2),
    "heartbeat": lambda key, queue, task: key.heartbeat(task, 1),
    "submit": lambda key, queue, task: key.submit(task, 1, None, "once"),
    "submit_batch": lambda key, queue, task: key.submit_batch(
        [{"task_id": task, "fencing_token": 1, "idempotency_key": "once"}]
    ),
    "heartbeat_batch": lambda key, queue, task: key.heartbeat_batch([{"task_id": task, "fencing_token": 1}]),
    "submit_and_claim": lambda key, queue, task: key.submit_and_claim(
        [{"task_id": task, "fencing_token": 1, "idempotency_key": "once"}], queue, "w", 1
    ),
    "fan_out": lambda key, queue, task: key.fan_out(task, 1, [{"brief": {}}]),
    "child_results": lambda key, queue, task: key.child_results(task),
    "update_waits": lambda key, queue, task: key.update_waits(task, 1),
    "group_results": lambda key, queue, task: key.group_results(task, ["g"]),
    "split": lambda key, queue, task: key.split(task, 1, [{"brief": {}}]),
    "park": lambda key, queue, task: key.park(task, 1, "why"),
    "release": lambda key, queue, task: key.release(task, 1),
    "resume": lambda key, queue, task: key.resume(task, 1),
    "cancel": lambda key, queue, task: key.cancel(task, "why"),
    "register_job": lambda key, queue, task: key.register_job(task, 1, "j", "m"),
    "update_job": lambda key, queue, task: key.update_job(f"job-{task}", "completed"),
    "jobs": lambda key, queue, task: key.jobs(task),
    "jobs_after": lambda key, queue, task: key.jobs(after=f"job-{task}"),
    "task": lambda key, queue, task: key.task(task),
    "tasks": lambda key, queue, task: key.tasks(queue),
    "tasks_after": lambda key, queue, task: key.tasks(after=task),
    "results": lambda key, queue, task: key.results(task),
    "overview": lambda key, queue, task: key.overview(queue),
    "handover": lambda key, queue, task: key.handover(task),
    "note": lambda key, queue, task: key.note("text", task),
    "notes": lambda key, queue, task: key.notes(queue=queue),
    "append_transcript": lambda key, queue, task: key.append_transcript(
        task, 1, 1, [{"kind": "message", "text": "Done."}]
    ),
    "transcript": lambda key, queue, task: key.transcript(task),
    "append_streams": lambda key, queue, task: key.append_streams(
        [{"task_id": task, "fencing_token": 1, "key": "k", "parts": []}]
    ),
    "stream": lambda key, queue, task: key.stream(task),
    "streams": lambda key, queue, task: key.streams([{"task_id": task}]),
    "send_message": lambda key, queue, task: key.send_message(task, 1),
    "record_costs": lambda key, queue, task: key.record_costs(task, 1),
    "start_step": lambda key, queue, task: key.start_step(task, 1),
    "check_budget": lambda key, queue, task: key.check_budget("task", task),
    "task_messages": lambda key, queue, task: key.task_messages(task),
    "workflow_cost": lambda key, queue, task: key.workflow_cost(task),
    "doubts": lambda key, queue, task: key.doubts(task),
    "workflow_waits": lambda key, queue, task: key.workflow_waits(task),
    "reclaim": lambda key, queue, task: key.reclaim(task, 1),
    "claimable": lambda key, queue, task: key.claimable(queue),
    "announce_worker": lambda key, queue, task: key.announce_worker("w", [queue], 1),
    "announce_agent": lambda key, queue, task: key.announce_agent("a", [queue], "codex", "idle", "m"),
    "record_steps": lambda key, queue, task: key.record_steps(task, 1, [{"key": "a", "name": "a"}]),
    "steps": lambda key, queue, task: key.steps(task),
    "put_step_blob": lambda key, queue, task: key.put_step_blob(task, 1, b"1"),
    "step_blob": lambda key, queue, task: key.step_blob(task, "0" * 64),
    "statistics": lambda key, queue, task: key.statistics(queue=queue, by="worker"),
    "ask": lambda key, queue, task: key.ask(task, 1, "why"),
    "questions": lambda key, queue, task: key.questions(task),
    "instructions": lambda key, queue, task: key.instructions(queue),
    "claim_next": lambda key, queue, task: key.claim_next(queue, "agt_ann", "once"),
    "claim_task": lambda key, queue, task: key.claim_task(task, "agt_ann", "once"),
}


def response_text(call: Call, key: Tessera, queue: str, task: str) -> str:
    """Return a key's response or error, with the names from its own request removed."""
    try:
        answer: Any = call(key, queue, task)
    except TesseraError as rejection:
        answer = rejection.problem()
    if isinstance(answer, ReceiptsAndLeases):
        answer = [*answer.results, answer.leases, answer.retry_after_seconds]
    if isinstance(answer, list):
        answer = [item.problem() if isinstance(item, TesseraError) else item for item in answer]
    return repr(answer).replace(queue, "QUEUE").replace(task, "TASK")


@pytest.fixture
def populated(store: Tessera) -> Tessera:
    """A plain queue, and two workspaces with a leased task each, whose holder has a model job."""
    store.define_queue("plain")
    for name, queue, agent in (("ws_a", "drafts", "agt_ann"), ("ws_b", "letters", "agt_zoe")):
        set_up_workspace(store, name, queue, agent)
        task_id = put(store, name, queue, task_id=f"task_of_{name}")
        won(store, queue, agent)
        store.register_job(task_id, 1, f"job-{task_id}", "m")
    return store


@pytest.mark.costly
@pytest.mark.parametrize("call", CALLS)
def test_other_workspaces_appear_not_to_exist(populated: Tessera, call: str) -> None:
    """To other keys, a workspace's queue and task look exactly like ones that do not exist."""
    plain = populated.as_key(populated.issue_key(scopes=["store"]).key)
    for key in (plain, agents_key(populated, "ws_b")):
        theirs = response_text(CALLS[call], key, "drafts", "task_of_ws_a")
        assert theirs == response_text(CALLS[call], key, "no-such", "task_that_is_not")
        assert "not_found" in theirs or "unauthorized_scope" in theirs


@pytest.mark.parametrize("call", ["enqueue", "enqueue_batch", "claim", "claim_queues", "claim_batch"])
def test_workspace_queue_accepts_only_lite_operations(populated: Tessera, call: str) -> None:
    """A workspace's queue accepts only lite operations, even from keys that can see it."""
    admin = populated.as_key(populated.issue_key(scopes=["admin"]).key)
    populated.define_queue("plain")
    for key in (populated, admin):
        assert "'forbidden'" in response_text(CALLS[call], key, "drafts", "task_of_ws_a")


def test_lists_and_counts_are_scoped_to_the_workspace(populated: Tessera) -> None:
    """Queues, counts, health, tasks and jobs show each key only its own workspace."""
    plain = populated.as_key(populated.issue_key(scopes=["store"]).key)
    admin = populated.as_key(populated.issue_key(scopes=["admin"]).key)
    everything = ["drafts", "letters", "plain"]
    for key, names in (
        (plain, ["plain"]),
        (agents_key(populated), ["drafts"]),
        (agents_key(populated, "ws_b"), ["letters"]),
        (admin, everything),
        (populated, everything),
    ):
        counts = key.counts(recount=True)
        assert [queue.name for queue in key.queues()] == names
        assert sorted(counts.queues) == sorted(counts.recount) == names
        assert sorted(key.health().queues) == names
        found = {name for name in names if name != "plain"}
        assert {task.queue for task in key.tasks().tasks} == found
        assert len(key.jobs().jobs) == len(found)


def test_a_brief_is_shown_under_its_lease(populated: Tessera) -> None:
    """A workspace's key sees a task's content only through its own lease."""
    task_id = put(populated)
    mine = agents_key(populated)
    other = agents_key(populated)
    assert mine.task(task_id).brief is None
    lease = mine.claim_next("drafts", "agt_ann", fresh())
    assert mine.task(task_id).brief["brief"] == lease.brief
    for answer in (other.task(task_id), other.tasks().tasks[-1]):
        assert answer.brief is None
        assert not any(secret in repr(answer) for secret in SECRETS)
    mine.append_transcript(task_id, lease.fencing_token, 1, [{"kind": "prompt", "text": lease.brief}])
    assert [len(key.transcript(task_id).entries) for key in (mine, other)] == [1, 0]
    assert mine.park(task_id, lease.fencing_token, "why").brief is None
    assert other.resume(task_id, 1).brief is None
    assert other.cancel(task_id, "why").brief is None
    assert populated.task(task_id).brief["title"] == SECRETS[0]


def test_tombstones_omit_task_content(populated: Tessera, world: World) -> None:
    """A workspace task's tombstone has no error or hash, and the store scope reveals nothing else about
    it.
    """
    populated.define_queue("drafts", max_attempts=1)
    lease = agents_key(populated).claim_next("drafts", "agt_ann", fresh())
    put(populated)
    lease = won(populated)
    populated.submit(lease.task_id, lease.fencing_token, None, "k", ok=False, error="because of the secret")
    tomb = populated.get_record("negative.knowledge", lease.task_id).value
    assert (tomb["last_error"], tomb["brief_sha256"], tomb["failures"]) == (None, None, 1)
    assert "secret" not in repr(tomb)


def test_children_stay_in_the_workspace(populated: Tessera) -> None:
    """A workspace's task has children of its kind, form and workspace, or none."""
    populated.define_queue("more")
    populated.assign_queue("ws_a", "more")
    task_id = put(populated)
    lease = won(populated)
    part = {"title": "T", "brief": "B"}
    for child in (
        {"brief": part, "queue": "plain"},
        {"brief": part, "queue": "letters"},
        {"brief": part, "kind": "k"},
        {"brief": {}},
        {"brief": {**part, "more": 1}},
        {"brief": {"title": 1, "brief": "B"}},
    ):
        with pytest.raises(TesseraError) as raised:
            populated.split(task_id, lease.fencing_token, [child])
        assert raised.value.code == "invalid_request"
    ids = populated.split(task_id, lease.fencing_token, [{"brief": part}, {"brief": part, "queue": "more"}])
    assert won(populated).task_id == ids[0]
    assert won(populated, "more").task_id == ids[1]
    assert_sound(populated)


def test_a_requeued_task_is_won_again(populated: Tessera) -> None:
    """A requeued task keeps its role and capability requirements."""
    populated.define_queue("drafts", max_attempts=1)
    put(populated, required_capabilities=["english"])
    lease = won(populated)
    populated.submit(lease.task_id, lease.fencing_token, None, "k", ok=False)
    again = populated.requeue(lease.task_id)
    assert won(populated, agent="agt_ann").task_id == again


def test_task_content_never_enters_the_log(store: Tessera) -> None:
    """No title, brief, input, output, id or key appears in the log, the claims or the events."""
    words = [f"word{number}xyz" for number in range(12)]
    set_up_workspace(store, "ws_" + words[0], "q" + words[1], "agt_" + words[2])
    ws = "ws_" + words[0]
    queue = "q" + words[1]
    agent = "agt_" + words[2]
    store.define_agent(ws, agent, [ROLE], [words[3]])
    task = put(
        store,
        ws,
        queue,
        task_id=words[4],
        title=words[5],
        brief=words[6],
        input={words[7]: words[8]},
        required_capabilities=[words[3]],
    )
    lease = agents_key(store, ws).claim_next(queue, agent, words[9])
    store.submit(task, lease.fencing_token, {"summary": words[10]}, words[11])
    with file_of(store) as file:
        log = b"".join(row[0] for row in file.execute("select message from topic_messages"))
        kept = repr(file.execute("select message, idempotency_sha256, topic_id from claims").fetchall())
        events = repr(file.execute("select data from events").fetchall())
    assert len(log) > 500
    assert [word for word in words if word.encode() in log or word in kept] == []
    assert [word for word in words[3:] if word in events] == []


def test_equal_ids_look_unrelated(store: Tessera) -> None:
    """Two workspaces with the same ids share no commitment and no topic."""
    found = []
    for name, queue in (("ws_a", "drafts"), ("ws_b", "letters")):
        set_up_workspace(store, name, queue)
        put(store, name, queue)
        won(store, queue)
    first, second = messages(store)
    for field in ("workspace", "queue", "role", "task", "agent", "idempotency_sha256"):
        assert getattr(first, field) != getattr(second, field)
        found += [getattr(first, field), getattr(second, field)]
    assert len(set(found)) == 12
    assert commitment(store, "agent", "agt_ann") == first.agent
    assert commitment(store, "agent", "agt_ann", "ws_b") == second.agent


def test_details_come_after_claim_and_proof(store: Tessera) -> None:
    """A task's content is returned only after the claim, lease and proof are stored."""
    set_up_workspace(store)
    task_id = put(store)
    ann = Steps(store, next_of())
    seen: list[str] = []
    ann._outcome = _noting(ann._outcome, seen)
    ann.until("settle_claim")
    assert seen
    assert not any(secret in text for text in seen for secret in SECRETS)
    answer = ann.finish()
    assert answer.brief == SECRETS[1]
    with file_of(store) as file:
        row = file.execute("select state, sequence_number, proof_status from claims").fetchall()
    assert row == [(1, 1, "verified")]
    assert store.task(task_id).state == "leased"


def _noting(outcome: Callable[[Any], Any], seen: list[str]) -> Callable[[Any], Any]:
    def noted(step: Any) -> Any:
        came = outcome(step)
        seen.append(repr(came))
        return came

    return noted
