"""Deeply nested JSON documents, passed by callers whose own call stack is deep."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

import pytest

import tessera
from tessera.core.canonical_json import LEVELS_MAX


def nested(levels: int) -> Any:
    """Return a document nested `levels` deep."""
    document: Any = 1
    for _ in range(levels - 1):
        document = [document]
    return {"a": document}


def call_at_depth(calls: int, function: Callable[[], Any]) -> Any:
    """Call `function` from `calls` stack frames deeper and return its result."""
    return function() if not calls else call_at_depth(calls - 1, function)


@pytest.mark.parametrize("calls", [0, sys.getrecursionlimit() - 300])
def test_nested_documents_round_trip_from_a_deep_stack(store: tessera.Tessera, calls: int) -> None:
    """A maximally nested brief and output round-trip, however deep the caller's stack is."""
    store.define_queue("q")
    document = nested(LEVELS_MAX)
    call_at_depth(calls, lambda: store.enqueue(queue="q", kind="k", brief=document))
    lease = call_at_depth(calls, lambda: store.claim("q", "w"))
    assert str(lease.brief) == str(document)
    call_at_depth(
        calls, lambda: store.submit(lease.task_id, lease.fencing_token, document, idempotency_key="once")
    )
    (result,) = call_at_depth(calls, lambda: store.results(lease.task_id))
    assert str(result.output) == str(document)


def test_excessive_nesting_is_rejected_from_a_deep_stack(store: tessera.Tessera) -> None:
    """A document that exceeds the nesting limit or contains itself is rejected as nested too deeply."""
    store.define_queue("q")
    circular: list[Any] = []
    circular.append(circular)
    for document in (nested(LEVELS_MAX + 1), {"a": circular}):
        with pytest.raises(tessera.TesseraError, match="nested too deeply") as error:
            call_at_depth(600, lambda document=document: store.enqueue(queue="q", kind="k", brief=document))
        assert error.value.code == "invalid_request"
