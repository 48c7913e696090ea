"""Documents of many levels, for callers that are many calls deep themselves."""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import Any

import pytest

import tessera
from tessera.core.canonical_json import LEVELS_MAX


def nested(levels: int) -> Any:
    """A document of so many levels."""
    document: Any = 1
    for _ in range(levels - 1):
        document = [document]
    return {"a": document}


def deep(calls: int, act: Callable[[], Any]) -> Any:
    """What an act gives when it is so many calls down."""
    return act() if not calls else deep(calls - 1, act)


@pytest.mark.parametrize("calls", [0, sys.getrecursionlimit() - 300])
def test_a_caller_may_be_as_deep_as_its_documents(store: tessera.Tessera, calls: int) -> None:
    """A caller's own depth changes nothing: what it enqueues is taken, a lease comes whole, and so does what
    it hands in.
    """
    store.define_queue("q")
    document = nested(LEVELS_MAX)
    deep(calls, lambda: store.enqueue(queue="q", kind="k", brief=document))
    lease = deep(calls, lambda: store.claim("q", "w"))
    assert str(lease.brief) == str(document)
    deep(calls, lambda: store.submit(lease.task_id, lease.fencing_token, document, idempotency_key="once"))
    (result,) = deep(calls, lambda: store.results(lease.task_id))
    assert str(result.output) == str(document)


def test_what_is_too_deep_is_refused_at_any_depth(store: tessera.Tessera) -> None:
    """A document of more levels than there may be, or that holds itself, is refused as such."""
    store.define_queue("q")
    endless: list[Any] = []
    endless.append(endless)
    for document in (nested(LEVELS_MAX + 1), {"a": endless}):
        with pytest.raises(tessera.TesseraError, match="nested too deeply") as refusal:
            deep(600, lambda document=document: store.enqueue(queue="q", kind="k", brief=document))
        assert refusal.value.code == "invalid_request"
