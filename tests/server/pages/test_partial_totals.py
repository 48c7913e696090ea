"""Every page marks a total that leaves out calls of unknown cost."""

import re

import tessera


def test_no_page_shows_a_partial_total_as_complete(service, queue, ui_client):
    steps = [
        {"key": "a", "name": "ask", "model": "large", "cost_usd": 0.25},
        {"key": "b", "name": "check", "model": "large", "cost_usd": 0.07},
        {"key": "c", "name": "interrupted", "model": "large", "input_tokens": 0},
    ]
    with tessera.open(str(service.store)) as store:
        task_id = store.enqueue(queue=queue, kind="k", brief={})
        store.enqueue(queue=queue, kind="k", brief={}, depends_on=[task_id])
        store.record_steps(task_id, store.claim(queue, "w").fencing_token, steps)
        store.update_statistics()
    ui = ui_client(service.admin)
    task = f"/tasks/{task_id}"

    for page in (task, f"{task}/workflow", f"/tasks?queue={queue}", "/queues", "/costs"):
        assert set(re.findall(r"\$0\.32 ?(.)", ui.get(f"/admin{page}").text)) == {"+"}, page
    assert re.search(r"Spent today \(UTC\)\s*\$[\d.,]+\+", ui.get("/admin").text)
