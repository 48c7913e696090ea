"""New operations are documented from their row, models and code, without handwritten OpenAPI."""

from __future__ import annotations

from typing import Annotated, Any

import jsonschema
import msgspec
import pytest

from generators.error_scan import table_entry
from tessera import models
from tessera.api.operations import Row
from tessera.core.errors import InvalidState, NotFound
from tessera.core.models import Model
from tessera.server.openapi.document import Operations
from tessera.server.openapi.operation_errors import OPERATION_ERRORS
from tessera.server.openapi.responses import Responses
from tessera.server.openapi.schemas import Schemas
from tessera.storage.operations import Operation, TakeBytes


def test_a_new_operation_is_documented_automatically(monkeypatch: pytest.MonkeyPatch) -> None:
    """A new operation needs only its row and the generated error list."""

    def paint(tx: Any, runtime: Any, caller: Any, request: Any) -> Any:
        """Paint it. Twice is once."""
        raise NotFound if request.door is None else InvalidState

    class Paint(Model, frozen=True):
        """What to paint."""

        wall: str
        door: Annotated[int, msgspec.Meta(ge=3)] | None = None
        stain: bytes = b""

    paint.__module__ = "tessera.verbs.paint"
    row = Row(paint, Paint, models.Written, "/v1/walls/{wall}", "admin", "paint", status=201)
    monkeypatch.setitem(OPERATION_ERRORS, row.name, table_entry(row))
    schemas = Schemas()
    described = Operations(schemas, Responses(schemas)).of([row])

    assert (described["operationId"], described["summary"]) == ("paint", "Paint it")
    assert {"201", "404", "409"} <= described["responses"].keys()
    assert schemas.definitions["PaintBody"]["properties"] == {
        "door": {"type": ["integer", "null"], "minimum": 3},
        "stain": {"type": "string", "contentEncoding": "base64"},
    }
    assert "RecordVersion" in schemas.definitions


class Won(Model, frozen=True, tag_field="status", tag="won"):
    """A winning result."""

    prize: int


class Lost(Model, frozen=True, tag_field="status", tag="lost"):
    """A losing result."""


def bet(request: models.QueueRef) -> Operation[Won | Lost]:
    """Place a bet."""
    yield TakeBytes()
    return Lost()


def test_a_union_response_is_documented() -> None:
    """A union result is documented with each model and its discriminator."""
    schemas = Schemas()
    described = Operations(schemas, Responses(schemas)).of(
        [Row(bet, models.QueueRef, Won, "/v1/bets", "admin", "bet")]
    )
    content = described["responses"]["200"]["content"]["application/json"]

    assert content["example"]["status"] == "won"
    validator = jsonschema.Draft202012Validator(
        {**content["schema"], "components": {"schemas": schemas.definitions}}
    )
    validator.validate({"status": "lost"})
    validator.validate({"status": "won", "prize": 1})
    assert not validator.is_valid({"status": "lost", "prize": 1})
    assert not validator.is_valid({"prize": 1})
