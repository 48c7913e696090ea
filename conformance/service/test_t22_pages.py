"""T22 in the web UI: `/work` enforces the same permissions as the API.

A user without permission submits the exact form that was served to a user with all permissions.
"""

from __future__ import annotations

import pytest

from conformance.audit import audit
from conformance.bench import Bench
from conformance.raw import send_request
from conformance.service.pages import Visitor

ADMIN = ["admin"]


@pytest.mark.parametrize(
    ("task", "held", "scopes", "allowed"),
    [
        ("write-internal", ["read"], [], False),
        ("write-internal", ["write-repo"], ADMIN, False),
        ("write-internal", ["write-internal"], [], True),
        ("write-repo", ["write-repo"], [], False),
        ("write-repo", ["write-internal"], ADMIN, False),
        ("write-repo", ["write-repo"], ADMIN, True),
    ],
)
def test_web_answer_requires_task_permissions(
    bench: Bench, task: str, held: list[str], scopes: list[str], allowed: bool
) -> None:
    """Seeing and answering a parked task requires its effect class, plus `admin` for `write-repo`.

    Any other key gets 403, and the task stays parked.
    """
    queue, url = bench.queue(), bench.backend.url
    task_id = bench.enqueue(queue, effect_class=task)
    lease = bench.claim(queue)
    bench.client.park(lease.task_id, lease.fencing_token, "may I?")
    key = bench.client.issue_key(queues=[queue], effect_classes=held, scopes=scopes).key
    with Visitor(url, bench.backend.key) as admin, Visitor(url, key) as visitor:
        form = admin.answer_form(task_id)
        assert (f"/work/tasks/{task_id}" in visitor.page("/work")) == allowed
        assert visitor.status(f"/work/tasks/{task_id}") == (200 if allowed else 403)
        assert visitor.send(form, "yes") == (200 if allowed else 403)
    if allowed:
        assert bench.state(task_id) == "ready"
        assert bench.claim(queue).inputs[-1].input == "yes"
    else:
        assert (bench.state(task_id), bench.task(task_id).parks) == ("waiting", 1)
    audit(bench)


def test_key_cannot_answer_its_own_park_in_the_web_ui(bench: Bench) -> None:
    """The key that parked a task can neither see nor answer it at `/work`, but another key can."""
    queue, url = bench.queue(), bench.backend.url
    own = bench.client.issue_key(queues=[queue])
    task_id = bench.enqueue(queue)
    lease = send_request(url, "POST", "/v1/tasks/claim", own.key, {"queue": queue, "worker": "w"}).body
    park = {"task_id": task_id, "fencing_token": lease["fencing_token"], "reason": "may I?"}
    assert send_request(url, "POST", "/v1/tasks/park", own.key, park).status == 200
    with Visitor(url, bench.backend.key) as other, Visitor(url, own.key) as visitor:
        form = other.answer_form(task_id)
        assert f"/work/tasks/{task_id}" not in visitor.page("/work")
        assert visitor.send(form, "yes") == 403
        assert bench.state(task_id) == "waiting"
        assert other.send(form, "yes") == 200
    assert bench.last(task_id, "resumed").key_id != own.grant.key_id
    assert bench.state(task_id) == "ready"
    audit(bench)
