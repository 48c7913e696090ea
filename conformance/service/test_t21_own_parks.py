"""T21: the key that parked a task may not resume it; a resume is recorded with its key."""

from __future__ import annotations

import pytest

from conformance.audit import audit
from conformance.bench import Bench
from conformance.raw import send_request


@pytest.mark.parametrize("scopes", [[], ["admin"]])
def test_key_cannot_resume_its_own_park(bench: Bench, scopes: list[str]) -> None:
    """The key that parked a task gets 403 on resume unless it is an admin key.

    Another key can resume the task, and the event records that key's id.
    """
    queue, url = bench.queue(), bench.backend.url
    task_id = bench.enqueue(queue)
    grant = {"queues": [queue], "effect_classes": ["read"]}
    agent = bench.client.issue_key(scopes=scopes, **grant)
    person = bench.client.issue_key(**grant)
    lease = send_request(url, "POST", "/v1/tasks/claim", agent.key, {"queue": queue, "worker": "agent"}).body
    handle = {"task_id": task_id, "fencing_token": lease["fencing_token"]}
    parked = send_request(url, "POST", "/v1/tasks/park", agent.key, {**handle, "reason": "may I?"})
    assert (parked.status, parked.body["parked_by"]) == (200, agent.grant.key_id)
    request = {"task_id": task_id, "input": {"approved": True}}
    own = send_request(url, "POST", "/v1/tasks/resume", agent.key, request)
    if not scopes:
        assert own.is_error(403, "forbidden"), own
        assert bench.state(task_id) == "waiting"
        own = send_request(url, "POST", "/v1/tasks/resume", person.key, request)
    assert (own.status, own.body["state"]) == (200, "ready")
    assert bench.last(task_id, "resumed").key_id == (agent if scopes else person).grant.key_id
    assert bench.claim(queue).inputs[-1].input == {"approved": True}
    audit(bench)
