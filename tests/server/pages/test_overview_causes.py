"""How the overview lists causes of failure."""

from __future__ import annotations

import pytest

import tessera
from tests.server.pages.ended_tasks import fail
from tests.server.pages.ui_client import UiClientFactory
from tests.server.running import RunningService


def test_at_most_five_causes_precede_the_questions(
    service: RunningService, ui_client: UiClientFactory
) -> None:
    """Failures that differ in a request id are one row. Smaller causes follow below, with their buttons."""
    queue = service.queue("causes", max_attempts=1)
    for request in ("0TY7gV12kX5jTUgeXS7V", "pQhRzwLmNbVcXsAdFgHj", "9Kd2LqPz8RtYw4MnBvCx"):
        fail(service, queue, f"Error code: 429 - {{'type': 'error', 'request_id': 'req_011C{request}'}}")
    for name in "abcdef":
        fail(service, queue, f"KeyError: '{name}'")
    service.enqueue(queue)
    lease = service.claim(queue).json
    parked = {"task_id": lease["task_id"], "fencing_token": lease["fencing_token"], "reason": "which one?"}
    assert service.post("/v1/tasks/park", parked).status == 200

    page = ui_client(service.key(queues=[queue], scopes=["admin"]), "/admin").get("/admin")

    above, below = page.text.split("which one?")
    assert (above.count("Error code: 429"), above.count("KeyError"), below.count("KeyError")) == (1, 4, 2)
    assert "Retry 3" in above
    assert len({form["fields"]["cause"] for form in page.forms if "cause" in form["fields"]}) == 7


@pytest.mark.parametrize("act", ["requeue-all", "dismiss-all"])
def test_a_failed_workflow_is_one_cause(
    service: RunningService, ui_client: UiClientFactory, act: str
) -> None:
    """A parent and a dependent are listed under the child that failed, and one button handles all three."""
    queue = service.queue(f"roots-{act}", max_attempts=1)
    with tessera.open(str(service.store)) as store:

        def fail_next(error: str) -> str:
            lease = store.claim(queue, "w")
            assert lease is not None
            store.submit(lease.task_id, lease.fencing_token, None, lease.task_id, ok=False, error=error)
            return lease.task_id

        parent = store.enqueue(queue=queue, kind="k", brief={"title": "Catalogue"})
        store.enqueue(queue=queue, kind="k", brief={"title": "Publish"}, depends_on=[parent])
        store.claim(queue, "w")
        store.split(parent, 1, [{"kind": "item", "brief": {"item": 7}}])
        child = fail_next("KeyError: 'size'")
        fail_next(f"TaskFailed: task {child} is dead: KeyError: 'size'")
        fail_next("nothing to publish")
    ui = ui_client(service.key(queues=[queue], scopes=["admin"]), "/admin")

    page = ui.get("/admin")

    assert page.text.count("KeyError") == 1
    assert all(
        part in page.text for part in ("item: 7", "2 failed as a result: Catalogue, Publish", "Retry 3")
    )
    forms = [form["fields"] for form in ui.get("/admin").forms if form["action"] == "/admin/changes"]
    ui.post("/admin/changes", forms[act == "dismiss-all"] | {"act": act})
    assert service.get(f"/v1/failures?queue={queue}").json["failures"] == []
