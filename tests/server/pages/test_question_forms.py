"""Buttons for short questions, and forms for the schemas of Pydantic and msgspec."""

from __future__ import annotations

from collections.abc import Callable
from datetime import date, datetime
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal

import msgspec
import pydantic
import pytest

from tessera.core.errors import InvalidRequest
from tessera.durable.validation.values import schema_of
from tessera.queue.parking import input_schema
from tests.server.pages.answers import answer
from tests.server.pages.ui_client import Page, UiClient, parked
from tests.server.running import RunningService


class Method(Enum):
    CARD = "card"
    CREDIT = "credit"


class Address(pydantic.BaseModel):
    street: str
    country: str = "DE"


class Refund(pydantic.BaseModel):
    note: str | None = None
    amount: Decimal = pydantic.Field(gt=0, description="In euros.")
    method: Method
    speed: Literal["normal", "express"] = "normal"
    due: date
    call_at: datetime | None = None
    address: Address | None = None
    orders: list[int] = []
    copy_to: str | None = "accounts"


class AddressStruct(msgspec.Struct):
    street: str
    country: str = "DE"


class RefundStruct(msgspec.Struct, kw_only=True):
    note: str | None = None
    amount: Decimal
    method: Method
    speed: Literal["normal", "express"] = "normal"
    due: date
    call_at: Annotated[datetime, msgspec.Meta(tz=True)] | None = None
    address: AddressStruct | None = None
    orders: list[int] = []
    copy_to: str | None = "accounts"


@pytest.mark.costly
@pytest.mark.parametrize(
    "schema",
    [
        Refund.model_json_schema(),
        msgspec.json.schema(RefundStruct),
        schema_of(Refund),
        schema_of(RefundStruct),
    ],
    ids=["pydantic", "msgspec", "pydantic-approval", "msgspec-approval"],
)
def test_model_becomes_a_form_in_its_own_order(
    service: RunningService, queue: str, ui_client: Callable[..., UiClient], schema: dict[str, Any]
) -> None:
    task_id = parked(service, queue, input_schema=schema)
    ui = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    names = {name: f"field-{sorted(Refund.model_fields).index(name)}" for name in Refund.model_fields}
    ids = [attributes.get("id") for _, attributes in ui.get(path).tags]
    assert [name for name in ids if name in names.values()] == list(names.values())

    def send(status: int, **values: str) -> Page:
        filled = {names.get(name, name): value for name, value in values.items()}
        return Page(ui.send(path, path, status, **filled).text)

    refused = send(400, note="Arrived broken", amount="lots", due="soon", **{"field-0-0": "FR"})
    invalid = {p["id"] for p in refused.named("p") if p.get("class") == "field-error"}
    assert invalid == {f"{names[name]}-error" for name in ("amount", "method", "due")}
    assert "Arrived broken" in refused.text
    assert refused.form(path)[names["amount"]] == "lots"
    valid = {"amount": "19.90", "method": '"card"', "due": "2030-01-31", "call_at": "2030-01-02T09:30"}
    send(303, note="Arrived broken", orders="7\r\n\r\n8", copy_to="", **valid)
    assert answer(service, task_id) == {
        "note": "Arrived broken",
        "amount": "19.90",
        "method": "card",
        "due": "2030-01-31",
        "call_at": "2030-01-02T09:30:00Z",
        "orders": [7, 8],
        "copy_to": None,
    }


@pytest.mark.parametrize(
    ("limits", "hint"),
    [
        ({"exclusiveMinimum": 0, "maximum": 80}, "Euros to refund. More than 0 and at most 80."),
        ({"minimum": 0, "maximum": 80}, "Euros to refund. From 0 to 80."),
        ({"exclusiveMaximum": 80, "description": "How much?"}, "How much? Less than 80."),
    ],
)
def test_a_hint_has_sentences_and_both_bounds(
    service: RunningService, queue: str, ui_client: Callable[..., UiClient], limits: dict[str, Any], hint: str
) -> None:
    amount = {"type": "number", "description": "Euros to refund", **limits}
    task_id = parked(service, queue, input_schema={"type": "object", "properties": {"amount": amount}})
    assert hint in ui_client(service.admin).get(f"/work/tasks/{task_id}").text


def test_list_answers_only_the_whole_question_that_it_shows(
    service: RunningService, queue: str, ui_client: Callable[..., UiClient]
) -> None:
    schema = {"properties": {"ship": {"type": "boolean"}, "note": {"type": "string"}}, "required": ["ship"]}
    task_id = parked(service, queue, "Ship it?", input_schema=schema, title="Release 2.0")
    long = parked(service, queue, "Run this?\n" + "x" * 600, input_schema={"enum": ["allow", "refuse"]})
    ui = ui_client(service.admin)
    path = f"/work/tasks/{task_id}"
    listed = ui.get(f"/work?queue={queue}")
    assert "Release 2.0" in listed.text
    assert [button["value"] for button in listed.named("button") if "value" in button] == ["true", "false"]
    assert 'value="&#34;allow&#34;"' in ui.http.get(f"/work/tasks/{long}").text
    assert '<h1 dir="auto">Ship it?</h1>' in ui.http.get(path).text

    no = {**listed.form(path), "field-1": "false"}
    assert not any("class" in button for button in listed.named("button") if "value" in button)
    confirmation = ui.post(path, no).headers["location"]
    assert "Answered ship: No. Release 2.0" in ui.get(confirmation).text
    outsider = ui_client(service.key(queues=["other"]))
    assert "ship" not in outsider.get(confirmation.replace(f"&queue={queue}", "")).text
    lease = service.claim(queue).json
    assert lease["inputs"][-1]["input"] == {"ship": False}
    again = {"task_id": task_id, "fencing_token": lease["fencing_token"], "reason": "Delete it?"}
    service.post("/v1/tasks/park", {**again, "input_schema": {"type": "boolean"}})
    assert "asked a new question" in ui.post(path, no, 409).text
    assert "Release 2.0" not in ui_client(service.key(queues=["other"])).get(f"/work?resumed={task_id}").text


@pytest.mark.parametrize("target", ["0", "next"])
def test_recursive_and_exploding_definitions_are_rejected(target: str) -> None:
    definitions: dict[str, Any] = {
        str(level): {"allOf": [{"$ref": f"#/$defs/{level + 1 if target == 'next' else 0}"}] * 8}
        for level in range(10)
    }
    schema = msgspec.Raw(msgspec.json.encode({"$ref": "#/$defs/0", "$defs": definitions | {"10": {}}}))
    with pytest.raises(InvalidRequest, match=r"\$ref"):
        input_schema.validate_schema(input_schema.stored_text(schema, "input_schema") or "")
