"""The workflow view, a task's outcome, and the pages of steps."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

import tessera
from tests.server.pages.page_parts import links
from tests.server.pages.ui_client import UiClient
from tests.server.running import RunningService

UiClientFactory = Callable[..., UiClient]
PATCH = (
    "diff --git a/a.py b/a.py\nindex 1..2 100644\n--- a/a.py\n+++ b/a.py\n@@ -1 +1 @@\n-old\n+<b>new</b>\n"
)


@pytest.mark.costly
def test_a_workflow_leads_to_its_failures(service: RunningService, ui_client: UiClientFactory) -> None:
    """Any member links to the whole graph, which names the failure and opens its fold as a paged list."""
    queue = service.queue("study", max_attempts=1)
    other = service.queue("study-secret")
    with tessera.open(str(service.store)) as store:
        root = store.enqueue(queue=queue, kind="study", brief={}, title="The <i>study</i>")
        after = store.enqueue(queue=other, kind="publish", brief={}, title="Embargoed", depends_on=[root])
        children = [{"brief": {}, "kind": "part", "title": f"Part {number}."} for number in range(60)]
        ids = store.split(root, store.claim(queue, "w").fencing_token, children)
        good, bad, asking, running = (store.claim(queue, "w") for _ in range(4))
        store.ask(running.task_id, running.fencing_token, "Which font?")
        store.submit(good.task_id, good.fencing_token, 1, f"{root}-1")
        store.submit(bad.task_id, bad.fencing_token, None, f"{root}-2", ok=False, error="Torn page")
        store.park(asking.task_id, asking.fencing_token, reason="May I skip it?")
    ui = ui_client(service.admin, "/admin")
    path = f"/admin/tasks/{ids[-1]}/workflow"
    assert path in links(ui.get(f"/admin/tasks/{ids[-1]}"))
    page = ui.get(path)

    for expected in ("The <i>study</i>", "1 of 62 tasks done", "1 of 60 done", "Torn page", "May I skip it?"):
        assert expected in page.text
    assert {f"/admin/tasks/{bad.task_id}", f"/admin/tasks/{after}", f"/work/tasks/{asking.task_id}"} <= {
        *links(page)
    }
    assert "Which font?" in page.text
    assert any(link.startswith("/work/questions/") for link in links(page))
    fold = next(link for link in links(page) if "?fold=" in link)
    first, second = (re.findall(r"Part (\d+)\.", ui.get(f"{fold}&page={n}").text) for n in (1, 2))
    assert (len(first), sorted(map(int, first + second))) == (50, list(range(60)))
    assert int(first[0]) == ids.index(bad.task_id)
    assert len(re.findall(r"Part \d+\.", ui.get(f"{path}?under={root}&state=parked").text)) == 2
    assert f"/admin/tasks/{root}/workflow?under={root}" in links(ui.get(f"/admin/tasks/{root}"))
    for query, status in (("state=lost", 400), ("page=x", 400), ("fold=nobody", 404)):
        ui.get(f"{path}?{query}", status)

    reader = ui_client(service.key(queues=[queue]), "/admin")
    for address in (path, f"{path}?page=2", f"/admin/tasks/{root}"):
        assert not re.search(f"Embargoed|publish|of 62|{after}", reader.http.get(address).text)
    reader.get(f"{path}?fold={after}", 404)
    reader.get(f"/admin/tasks/{after}/workflow", 403)


def test_a_task_begins_with_its_outcome(service: RunningService, ui_client: UiClientFactory) -> None:
    """An error appears once, with its traceback. An agent's output is an answer and a diff."""
    queue = service.queue("outcomes", max_attempts=1)
    ui = ui_client(service.admin, "/admin")
    error = "ValueError: no ink"
    trace = 'Traceback (most recent call last):\n  File "press.py"\n'
    with tessera.open(str(service.store)) as store:
        dead = store.enqueue(queue=queue, kind="k", brief={"pages": 2})
        lease = dead, store.claim(queue, "w").fencing_token
        store.record_steps(*lease, [{"key": "a", "name": "draft", "output": "<b>A draft</b>"}])
        store.append_transcript(*lease, 1, [{"kind": "output", "label": "traceback", "text": trace + error}])
        store.submit(*lease, None, dead, ok=False, error=error)
        html = ui.http.get(f"/admin/tasks/{dead}").text
        again = store.requeue(dead)
        work = {"answer": "I fixed it.", "branch": "b", "commit": "c" * 40, "base": "d" * 40, "diff": PATCH}
        store.submit(again, store.claim(queue, "w").fencing_token, work, again)
    done = ui.get(f"/admin/tasks/{again}")

    assert re.findall(r"<h2>(.*?)</h2>", html) == ["Error", "Input", "Timeline"]
    assert (html.count(error), html.count("press.py")) == (1, 1)
    assert re.search(r"I fixed it\..*a\.py.*\+<b>new</b>.*Input.*draft inherited", done.text, re.DOTALL)
    assert {"class": "added"} in done.named("tr")
    step = f"/admin/tasks/{again}/steps/1"
    assert step in links(done)
    assert step in links(ui.get(f"/admin/tasks/{again}/steps?name=draft"))
    assert "<b>A draft</b>" in ui.get(step).text
    ui.get(f"/admin/tasks/{again}/steps/2", 404)
