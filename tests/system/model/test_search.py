"""The search reports a defect as a short history that reproduces it."""

from __future__ import annotations

import re
from typing import Any

import pytest

import tessera
from tests.system.model import search
from tests.system.model.engines import Sqlite
from tests.system.model.expect import Mismatch


@pytest.mark.costly
def test_a_failure_is_shrunk_to_a_history_that_replays(monkeypatch: pytest.MonkeyPatch) -> None:
    enqueue = tessera.Tessera.enqueue

    def drop_priority(store: tessera.Tessera, **fields: Any) -> str:
        return enqueue(store, **fields | {"priority": 0})

    monkeypatch.setattr(tessera.Tessera, "enqueue", drop_priority)
    with pytest.raises(AssertionError, match=r"TESSERA_MODEL_SEED=\d+ fails: task.priority") as failure:
        search.explore(Sqlite(), runs=1, long_runs=1, length=100, must_reach=[])

    call = str(failure.value).partition("\n")[2]
    assert re.findall(r"\(\d+, '(\w+)'", call) == ["define_queue", "enqueue"]
    with pytest.raises(Mismatch, match=r"task\.priority"):
        exec(call, {"replay": search.replay, "Sqlite": Sqlite})
