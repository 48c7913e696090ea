"""Schemas are stored with their definitions inlined and their properties in order."""

from __future__ import annotations

from pathlib import Path

import pytest

import tessera
from tessera.core.errors import InvalidRequest
from tessera.queue.models import Lease

QUESTIONS = [("ask", "answer_schema"), ("park", "input_schema")]
SCHEMA = {
    "$defs": {"Place": {"properties": {"street": {"type": "string"}, "city": {"type": "string"}}}},
    "properties": {"to": {"$ref": "#/$defs/Place"}, "fee": {"maximum": 1.5}},
}


@pytest.mark.parametrize(("operation", "field"), QUESTIONS)
def test_properties_keep_their_order(
    store: tessera.Tessera, lease: Lease, operation: str, field: str
) -> None:
    getattr(store, operation)("t", lease.fencing_token, "Where?", **{field: SCHEMA})
    fields = store.questions("t").questions[0].answer_schema["properties"]
    assert [*fields, *fields["to"]["properties"]] == ["to", "fee", "street", "city"]


def test_a_schema_survives_repeats_and_an_export(
    store: tessera.Tessera, lease: Lease, tmp_path: Path
) -> None:
    asked = store.ask("t", lease.fencing_token, "Where?", answer_schema=SCHEMA)
    assert store.ask("t", lease.fencing_token, "Where?", answer_schema=SCHEMA) == asked
    reordered = SCHEMA | {"properties": dict(reversed(SCHEMA["properties"].items()))}
    store.park("t", lease.fencing_token, "Where?", input_schema=reordered)

    with tessera.open(tmp_path / "copy.db") as copy:
        assert not copy.import_lines(store.export()).passed_over
        assert not copy.import_lines(store.export()).passed_over
        (question,) = copy.questions("t").questions
        assert (question.question_id, question.answer_schema) == (asked.question_id, asked.answer_schema)
        with pytest.raises(InvalidRequest, match="city"):
            copy.resume("t", {"to": {"city": 1}})
        assert copy.verify().ok
