"""The `/work` pages: who sees which parked tasks, and how they are answered."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from conformance.receipts import receipt as receipt_of
from tests.server.pages.answers import answer
from tests.server.pages.ui_client import Page, UiClient, parked
from tests.server.running import RunningService

UiClientFactory = Callable[..., UiClient]
SCHEMA = {
    "type": "object",
    "properties": {
        "approve": {"type": "boolean", "title": "Go ahead?"},
        "branch": {"enum": ["main", "next"]},
        "checks": {"type": "array", "items": {"enum": ["lint", "test"]}},
        "note": {"type": "string", "description": "For the record"},
        "retries": {"type": "integer", "minimum": 0, "maximum": 9},
    },
    "required": ["approve"],
}


def field(page: Page, label: str) -> str:
    """Return the input name of the field with the given label."""
    properties = sorted(SCHEMA["properties"])
    assert label in properties
    return f"field-{properties.index(label)}"


def test_a_parked_task_shows_its_reason(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """The pages show the reason, brief, time left, parking key's name and earlier answers, but not the
    key.
    """
    key = service.key(name="the <painter>")
    task_id = parked(service, queue, "red or green?", brief={"wall": "north"}, resume_within=7_000, key=key)
    ui = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    assert "red or green?" in ui.get("/work").text
    page = ui.get(path)
    assert "red or green?" in page.text
    assert '"wall": "north"' in page.text
    assert "1 h 56 min left" in page.text
    assert "asked with key the <painter> " in page.text
    assert key not in page.text
    ui.send(path, path, input="a shade of red")
    lease = service.call("POST", "/v1/tasks/claim", {"queue": queue, "worker": "w"}, key=key).json
    again = {"task_id": task_id, "fencing_token": lease["fencing_token"], "reason": "which shade?"}
    assert service.post("/v1/tasks/park", again, key=key).status == 200

    assert "a shade of red" in ui.get(path).text
    assert "no deadline" in ui.get(path).text


def test_a_text_answer_is_stored_as_a_string(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """A text answer becomes a JSON string with its line breaks, and the page confirms it."""
    task_id = parked(service, queue)
    ui = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    location = ui.send(path, path, input="yes,\r\nbut 'gently'").headers["location"]
    assert "Answered" in ui.get(location).text
    assert {"href": f"/admin/tasks/{task_id}", "dir": "auto"} in ui.get(location).named("a")

    assert answer(service, task_id) == "yes,\nbut 'gently'"


def test_a_json_answer_is_stored_as_given(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """A JSON answer is used as is. Invalid JSON gives 400, changes nothing and stays in the form."""
    task_id = parked(service, queue)
    ui = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    refused = ui.send(f"{path}?as=json", path, 400, input='{"a": }')
    assert "is not valid JSON" in refused.text
    assert '{"a": }' in Page(refused.text).text
    assert "would be rounded" in ui.send(f"{path}?as=json", path, 400, input="1234567890.123456789012").text
    ui.send(f"{path}?as=json", path, input='{"a": [1, null]}')

    assert answer(service, task_id) == {"a": [1, None]}


def test_a_schema_produces_a_form(service: RunningService, queue: str, ui_client: UiClientFactory) -> None:
    """A schema produces one field per property. Filled fields become the input; empty ones are omitted."""
    task_id = parked(service, queue, input_schema=SCHEMA)
    ui = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    page = ui.get(path)
    assert "Go ahead?" in page.text
    assert "For the record" in page.text
    filled = {
        field(page, "approve"): "true",
        field(page, "branch"): '"next"',
        field(page, "retries"): "2",
        field(page, "checks"): ['"lint"', '"test"'],
        field(page, "note"): "",
    }
    ui.send(path, path, **filled)

    assert answer(service, task_id) == {
        "approve": True,
        "branch": "next",
        "checks": ["lint", "test"],
        "retries": 2,
    }


@pytest.mark.parametrize(
    ("label", "value", "expected"),
    [
        ("approve", "", "Go ahead?: a value is required"),
        ("branch", '"other"', "Branch: must be one of the listed choices"),
        ("retries", "2.5", "Retries: must be a whole number"),
        ("retries", "11", "Retries: must be at most 9"),
    ],
)
def test_an_invalid_form_keeps_the_task_parked(
    service: RunningService, queue: str, ui_client: UiClientFactory, label: str, value: str, expected: str
) -> None:
    """An invalid value gives 400 and names the field. The task stays parked and the input is kept."""
    task_id = parked(service, queue, input_schema=SCHEMA)
    ui = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    page = ui.get(path)
    filled = {field(page, "approve"): "true", field(page, "note"): "keep this", field(page, label): value}
    refused = ui.send(path, path, 400, **filled)

    assert expected in Page(refused.text).text
    assert "keep this" in refused.text
    assert service.get(f"/v1/tasks/{task_id}").json["state"] == "waiting"


def test_a_key_cannot_answer_a_task_it_parked(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """The key that parked a task does not see it in the list and cannot answer it."""
    key = service.key(name="its own")
    task_id = parked(service, queue, key=key)
    elsewhere = parked(service, queue)
    own_service = ui_client(key)
    path = f"/work/tasks/{task_id}"
    assert [task_id in own_service.get("/work").text, elsewhere[-12:] in own_service.get("/work").text] == [
        False,
        True,
    ]
    assert "may not resume it" in own_service.get(path, status=403).text
    form = own_service.get(f"/work/tasks/{elsewhere}").form(f"/work/tasks/{elsewhere}")
    own_service.post(path, {**form, "input": "yes"}, status=403)

    assert service.get(f"/v1/tasks/{task_id}").json["state"] == "waiting"


def test_the_list_is_limited_to_the_keys_grant(service: RunningService, ui_client: UiClientFactory) -> None:
    """The list is limited to the key's queues, kinds and effect classes. `write-repo` needs an admin key."""
    queues = [service.queue(f"rights-{name}") for name in ("a", "b")]
    tasks = {
        (queue, kind, effect): parked(service, queue, kind=kind, effect_class=effect, key=service.admin)
        for queue in queues
        for kind in ("k", "l")
        for effect in ("read", "write-internal", "write-repo")
    }

    def seen(**grant: Any) -> set[tuple[str, str, str]]:
        text = ui_client(service.key(**grant)).get("/work").text
        return {name for name, task_id in tasks.items() if task_id[-12:] in text}

    a, b = queues
    assert seen(queues=[a]) == {(a, "k", "read"), (a, "l", "read")}
    assert seen(queues=[a, b], kinds=["l"]) == {(a, "l", "read"), (b, "l", "read")}
    assert seen(queues=[b], effect_classes=["write-internal"], kinds=["k"]) == {(b, "k", "write-internal")}
    assert seen(queues=[b], effect_classes=["write-repo"]) == set()
    assert seen(queues=[b], effect_classes=["write-repo"], scopes=["admin"]) == {
        (b, "k", "write-repo"),
        (b, "l", "write-repo"),
    }
    filtered = ui_client(service.key()).get(f"/work?queue={a}").text
    assert [tasks[q, "k", "read"][-12:] in filtered for q in queues] == [True, False]


def test_a_parked_task_is_answered_only_once(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """A form that is submitted twice or belongs to an earlier park gives 409 and changes nothing."""
    task_id = parked(service, queue)
    first = ui_client(service.admin)
    second = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    late = second.get(path).form(path)
    first.send(path, path, input="yes")
    text = second.post(path, {**late, "input": "no"}, status=409).text
    assert "not waiting for an answer: it was already resumed" in text
    assert "it was already resumed" in second.get(path, status=409).text
    lease = service.claim(queue).json
    again = {"task_id": task_id, "fencing_token": lease["fencing_token"], "reason": "and now?"}
    service.post("/v1/tasks/park", again)
    second.post(path, {**late, "input": "no"}, status=409)

    assert service.get(f"/v1/tasks/{task_id}").json["parks"] == 2


def test_an_answer_is_recorded_with_its_key(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """An answer from the UI is logged like an API call by the same key, and the result's receipt verifies."""
    issued = service.post("/v1/admin/keys", {"name": "answerer", "queues": [queue]}).json
    task_id = parked(service, queue)
    path = f"/work/tasks/{task_id}"
    ui_client(issued["key"]).send(path, path, input="yes")
    lines = service.get("/v1/events?limit=10000").json["events"]
    (line,) = [line for line in lines if line["task_id"] == task_id and line["type"] == "resumed"]
    lease = service.claim(queue).json
    submit = {"task_id": task_id, "fencing_token": lease["fencing_token"], "output": lease["inputs"]}
    receipt = service.post("/v1/tasks/submit", submit, headers={"idempotency-key": task_id}).json

    assert (line["key_id"], line["data"]) == (issued["grant"]["key_id"], {"park": 1})
    assert receipt["sha256"] == receipt_of(task_id, lease["fencing_token"], True, lease["inputs"], None)


def test_an_answer_cannot_contain_the_key(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """An answer that contains the signed-in key is rejected, because it would be stored and shown."""
    task_id = parked(service, queue)
    ui = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    refused = ui.send(path, path, 400, input=f"use {service.admin} please")

    assert service.admin not in refused.text
    assert service.get(f"/v1/tasks/{task_id}").json["state"] == "waiting"
    ui.send(path, path, input="use tessera_another-key-that-is-nobody's")


def test_a_malformed_form_is_rejected(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """A body that is not a form or has no park number is rejected."""
    task_id = parked(service, queue)
    ui = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    form = ui.get(path).form(path)
    assert ui.http.post(path, json=form).status_code == 415
    garbled = {"content-type": "application/x-www-form-urlencoded"}
    assert ui.http.post(path, content=b"input=%ff&form=\xff", headers=garbled).status_code == 400
    for park in ("", "x", "0x1", "9" * 17, "\u0661"):
        ui.post(path, {**form, "park": park, "input": "yes"}, status=400)
    ui.post(path, {**form, "mode": "fields", "input": "yes"}, status=400)
    ui.get(f"{path}?as=poem", status=400)
    ui.get("/work?order=1", status=400)

    assert service.get(f"/v1/tasks/{task_id}").json["state"] == "waiting"


def test_only_accessible_parked_tasks_can_be_answered(
    service: RunningService, queue: str, ui_client: UiClientFactory
) -> None:
    """A missing task gives 404, one that is not parked 409, and one in another queue 403."""
    ui = ui_client(service.key(queues=[queue]))
    elsewhere = parked(service, service.queue(f"{queue}-other"))
    ui.get("/work/tasks/nothing", status=404)
    ui.get(f"/work/tasks/{'x' * 200}", status=404)
    ui.get(f"/work/tasks/{service.enqueue(queue)}", status=409)

    ui.get(f"/work/tasks/{elsewhere}", status=403)


@pytest.mark.parametrize("schema", [None, {"$comment": "Any answer is valid."}], ids=["no-schema", "comment"])
def test_a_non_blocking_question_can_be_answered(
    service: RunningService, queue: str, ui_client: UiClientFactory, schema: dict[str, str] | None
) -> None:
    """A non-blocking question is listed, can be answered once, and the answer reaches the worker's lease."""
    task_id = service.enqueue(queue)
    key = service.key(queues=[queue])
    service.call("POST", "/v1/tasks/claim", {"queue": queue, "worker": "curious"}, key=key)
    body = {"task_id": task_id, "fencing_token": 1, "question": "Tabs or spaces?", "answer_schema": schema}
    question = service.call("POST", "/v1/questions", body, key=key).json["question_id"]
    path = f"/work/questions/{question}"
    assert "Tabs or spaces?" not in ui_client(key).get("/work").text
    ui = ui_client(service.admin)
    assert "Tabs or spaces?" in ui.get("/work").text
    assert "Tabs or spaces?" in ui.get(f"/admin/tasks/{task_id}").text
    form = ui.get(path).form(path)
    ui.post(path, {**form, "mode": "json", "input": "{"}, status=400)
    location = ui.post(path, {**form, "input": "spaces"}).headers["location"]
    assert "spaces" in ui.get(location).text
    ui.post(path, {**form, "input": "tabs"}, status=409)

    assert service.get(f"/v1/questions/{question}").json["answer"] == "spaces"
