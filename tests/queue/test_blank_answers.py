"""Blank text does not answer a question."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tessera.core.errors import InvalidRequest
from tests.support.harness import StoreHarness


def ways_to_answer(harness: StoreHarness, schema: Any) -> list[Callable[[Any], object]]:
    """Ask questions that keep or end their leases, and return a function that answers each."""
    store = harness.store
    running, parked = (harness.leased() for _ in range(2))
    asked = store.ask(running.task_id, running.fencing_token, "Which?", answer_schema=schema)
    store.park(parked.task_id, parked.fencing_token, "Which?", input_schema=schema)
    (blocking,) = store.questions(parked.task_id).questions
    return [
        lambda text: store.answer(asked.question_id, text),
        lambda text: store.answer(blocking.question_id, text),
    ]


@pytest.mark.parametrize("schema", [None, True, {"type": "string"}])
def test_blank_text_is_refused(harness: StoreHarness, schema: Any) -> None:
    for answer in ways_to_answer(harness, schema):
        for blank in ("", "   ", "\r\n\t", "\u00a0\u200b\u3000"):
            with pytest.raises(InvalidRequest, match="must not be blank"):
                answer(blank)
        answer(" This one ")


@pytest.mark.parametrize("schema", [{"enum": [" ", ","]}, {"anyOf": [{"const": " "}]}, {"default": " "}])
def test_a_schema_can_offer_blank_text(harness: StoreHarness, schema: Any) -> None:
    for answer in ways_to_answer(harness, schema):
        answer(" ")
    assert harness.store.questions(open=True).questions == []
