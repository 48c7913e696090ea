"""Formats 3, 4, 6 and 8. `make.sh` has written 1, 2, 7 and 8, and `budgets` has 5."""

import json
from pathlib import Path

import pytest


@pytest.mark.parametrize("number", [3, 4, 6, 8])
def test_an_export_imports_completely_and_its_task_finishes(store, number):
    lines = [
        json.loads(line) for line in Path(__file__).with_name(f"{number}.jsonl").read_text().splitlines()
    ]
    assert lines[0]["format"] == number

    assert store.import_lines(lines).passed_over == {}

    for then, now in zip(lines[1:-1], list(store.export())[1:-1], strict=True):
        assert {name: now[name] for name in then} == then
    store.submit("t", store.claim("q", "w").fencing_token, "finished", "key")
    assert store.verify().findings == []
