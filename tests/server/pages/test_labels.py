"""Labels and their budgets in the web UI."""

import tessera
from tests.server.pages.page_parts import links
from tests.server.pages.ui_client import parked


def test_a_label_links_to_its_tasks_and_has_costs_and_a_budget(service, queue, ui_client):
    with tessera.open(str(service.store)) as store:
        store.define_budget(queue, usd=1)
        own, other = (
            store.enqueue(queue=queue, kind="k", brief={}, labels={queue: name}) for name in ("<a&b>", "z")
        )
        lease = own, store.claim(queue, "w").fencing_token
        store.record_steps(*lease, [{"key": "a", "name": "ask", "model": "large", "cost_usd": 1.5}])
        store.update_waits(*lease, suspend=True, await_budget=True)
        question = f"/work/questions/{store.budget(queue, '<a&b>').question_id}"
    ui = ui_client(service.admin)

    (path,) = (link for link in links(ui.get(f"/admin/tasks/{own}")) if "labels=" in link)
    assert [f"/admin/tasks/{each}" in links(ui.get(path)) for each in (own, other)] == [True, False]
    costs = ui.get(f"/admin/costs?by_label={queue}")
    assert (costs.text.count(f"{queue}=<a&b>"), question in links(costs)) == (2, True)
    assert "$1.50 of $1.00" in costs.text


def test_lists_of_tasks_and_questions_show_labels(service, queue, ui_client):
    task_id = parked(service, queue, labels={"tenant": "<acme>"})
    ui = ui_client(service.admin)
    for path in ("/admin/tasks", "/admin", "/work", f"/work/tasks/{task_id}"):
        page = ui.get(path)
        assert "tenant=<acme>" in page.text, path
        assert "/admin/tasks?labels=tenant%3D%3Cacme%3E" in links(page), path


def test_a_recipient_is_a_label_like_any_other(service, queue, ui_client):
    with tessera.open(str(service.store)) as store:
        task_id = store.enqueue(queue, "Review it", recipient=queue)
    ui = ui_client(service.admin)
    assert f"/admin/tasks/{task_id}" in links(ui.get(f"/admin/tasks?labels=tessera:to={queue}"))
    assert "By label" in ui.get("/admin/costs?by_label=tessera:to").text
