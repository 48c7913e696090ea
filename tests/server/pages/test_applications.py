"""Step inputs, reruns, budgets, streams and token limits in the web UI."""

import pytest

import tessera
from tests.server.pages.page_parts import links
from tests.support.doubts import doubted_task


def test_a_step_shows_its_input_and_runs_again(service, queue, ui_client):
    steps = [
        {"key": "format", "name": "format", "kind": "internal"},
        {"key": "a", "name": "draft", "input": "<i>any text</i>", "model": "homemade", "input_tokens": 1200},
        {"key": "b", "name": "polish", "input": '{"prompt":"Be brief.\\nThanks."}', "output": "Done."},
    ]
    chunks = [{"step": "s", "name": "polish", "chunks": text} for text in ('["withdrawn"]', None)]
    with tessera.open(str(service.store)) as store:
        task_id = store.enqueue(queue=queue, kind="k", brief={})
        token = store.claim(queue, "w").fencing_token
        store.record_steps(task_id, token, steps)
        store.append_streams([{"task_id": task_id, "fencing_token": token, "key": "k", "parts": chunks}])
        store.submit(task_id, token, None, task_id)
    ui = ui_client(service.admin)
    path = f"/admin/tasks/{task_id}"

    text = ui.get(path).text
    assert "No price for homemade" in text
    assert "withdrawn" not in text + ui.get(f"{path}/transcript").text
    assert "<i>any text</i>" in ui.get(f"{path}/steps/2").text
    assert "Be brief.\nThanks." in ui.get(f"{path}/steps/3").text
    for page, is_reused in ((f"{path}/steps/3", True), (path, False)):
        new = ui.get(ui.send(page, f"{path}/rerun").headers["location"])
        assert path in links(new)
        assert ("draft" in new.text, "polish" in new.text) == (is_reused, False)
        assert "Run again" not in ui_client(service.key(queues=[queue])).get(page).text
    ui.send(path, f"{path}/rerun", 404, from_step="none")


def test_a_task_shows_its_doubts(service, queue, ui_client):
    with tessera.open(str(service.store)) as store:
        task_id = doubted_task(store, queue, "<i>take</i>")

    text = ui_client(service.key(queues=[queue])).get(f"/admin/tasks/{task_id}").text
    assert "step '<i>take</i>' changed argument 1" in text


@pytest.mark.parametrize(("start", "result"), [("reuse", 100), ("rerun", 900)])
def test_a_stopped_task_offers_its_remedies(service, queue, ui_client, start, result):
    def flow(context):
        price = prices[-1]
        quoted = context.step("quote", lambda: price)
        context.receive()
        return quoted

    prices = [100]
    with tessera.open(str(service.store)) as store:
        app = tessera.App(store, queue=queue)
        handle = app.task(flow).enqueue()
        app.worker().run_once()
        prices.append(900)
        handle.send("go")
        app.worker().run_once()
        ui, path = ui_client(service.key(queues=[queue], scopes=["admin"])), f"/admin/tasks/{handle.task_id}"
        assert "Continue with the recorded result" in ui.get(path).text
        ui.post(f"{path}/requeue", ui.get(path).form(f"{path}/rerun") | {"start": start}, 303)
        app.worker().run_once()

        assert handle.result(0) == result


def test_a_task_shows_that_it_waits_for_its_budget(service, queue, ui_client):
    with tessera.open(str(service.store)) as store:
        task_id = store.enqueue(queue=queue, kind="k", brief={"count": 3}, budget_usd=1)
        lease = task_id, store.claim(queue, "w").fencing_token
        store.record_steps(*lease, [{"key": "a", "name": "ask", "model": "large", "cost_usd": 1.5}])
        store.update_waits(*lease, suspend=True, await_budget=True)
        question = f"/work/questions/{store.workflow_cost(task_id).budget.question_id}"
    ui = ui_client(service.admin)
    path = f"/admin/tasks/{task_id}"
    questions = f"/work?queue={queue}"

    page = ui.get(path)
    assert "waiting for budget" in page.text
    assert "$1.50 of $1.00" in page.text
    assert question in links(page)
    assert "waits for budget" in ui.get(f"/admin/tasks?queue={queue}").text
    listed = ui.get(questions)
    assert "has not stopped" not in listed.text
    (allow,) = (button for button in listed.named("button") if "Allow" in button.get("aria-label", ""))
    answered = ui.send(questions, question, **{allow["name"]: allow["value"]})
    assert "count: 3 has your answer" in ui.get(answered.headers["location"]).text
    assert "waiting for budget" not in ui.get(path).text


def test_a_workflow_shows_a_child_that_awaits_messages_as_waiting(service, queue, ui_client):
    with tessera.open(str(service.store)) as store:
        parent = store.enqueue(queue=queue, kind="k", brief={})
        (child,) = store.split(parent, store.claim(queue, "w").fencing_token, [{"brief": {}, "kind": "chat"}])
        token = store.claim(queue, "w").fencing_token
        store.update_waits(child, token, suspend=True, mailboxes=[{"name": "inbox", "after": 0}])
    assert "waiting · chat" in ui_client(service.admin).get(f"/admin/tasks/{parent}").text


def test_tokens_per_minute(service, queue, ui_client):
    ui = ui_client(service.admin)
    path = f"/admin/queues/{queue}/limits"
    limit = {"resource": f"provider:{queue}", "tokens_per_minute": "90000"}
    assert "share it with all queues" in ui.send(path, path, 400, **limit).text
    ui.send(path, path, all_queues="on", **limit)
    assert "90,000" in ui.get(path).text


def test_an_idle_conversation_is_waiting_in_every_view(service, queue, ui_client):
    with tessera.open(str(service.store)) as store:
        chat, fresh = (store.enqueue(queue=queue, kind=kind, brief={}) for kind in ("chat", "fresh"))
        for number in range(21):
            store.send_message(chat, f"<i>text {number}</i>", mailbox="other")
        lease = chat, store.claim(queue, "w", kinds=["chat"]).fencing_token
        detail = {"type": "abandoned", "call": {}}
        store.record_steps(
            *lease, [{"key": "a", "name": "reply", "error": "CancelledError", "detail": detail}]
        )
        store.update_waits(*lease, suspend=True, mailboxes=[{"name": "inbox"}])
        ui = ui_client(service.admin)
        path = f"/admin/tasks/{chat}"
        tab = f"/admin/tasks?queue={queue}&state="

        for state in ("", "ready", "waiting"):
            page = ui.get(tab + state)
            assert "Queued1Running0Waiting1" in "".join(page.text.split())
            assert (path in links(page)) == (state != "ready")
        ui.send(tab + "ready", "/admin/changes", act="cancel-all", reason="too late")
        assert (store.task(chat).state, store.task(fresh).state) == ("ready", "cancelled")
        store.cancel(chat, "over")

    text = ui.get(path).text
    assert "21 unread messages" in text
    assert "Waiting for a message" in text
    assert "<i>text 20</i>" in text
    assert "<i>text 0</i>" in ui.get(f"{path}?messages=1").text
    assert "CancelledError" not in text + ui.get(f"{path}/steps/1").text


def test_a_run_costs_what_its_visible_children_and_retries_spent(service, queue, ui_client):
    def spend(queue, usd):
        lease = store.claim(queue, "w")
        held = lease.task_id, lease.fencing_token
        store.record_steps(
            *held, [{"key": lease.task_id, "name": "ask", "model": "m", "input_tokens": 1, "cost_usd": usd}]
        )
        return held

    other = service.queue(f"{queue}-other")
    with tessera.open(str(service.store)) as store:
        first = store.enqueue(queue=queue, kind="k", brief={}, title="Study")
        store.submit(*spend(queue, 1), None, first, ok=False, retry=False)
        store.requeue(first)
        store.split(
            *spend(queue, 2), [{"brief": {}, "kind": "part", "queue": name} for name in (queue, other, other)]
        )
        for name, usd in ((queue, 4), (other, 8), (other, None)):
            spend(name, usd)

    for queues, total in (([queue], "$7.00"), ([queue, other], "$15.00+")):
        ui = ui_client(service.key(queues=queues))
        assert total in "".join(ui.get(f"/admin/tasks?queue={queue}").text.split())
        assert f"Study{total}" in "".join(ui.get("/admin/costs").text.split())
