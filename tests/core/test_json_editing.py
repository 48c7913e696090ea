"""Editing a user's JSON text while preserving its formatting."""

from __future__ import annotations

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.core.documents.agent_files import edited_json

VALUES = st.recursive(
    st.none() | st.booleans() | st.integers(2, 99) | st.text(max_size=4),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=2), inner, max_size=3),
    max_leaves=8,
)
OBJECTS = st.dictionaries(st.text(max_size=2), VALUES, max_size=4)


@pytest.mark.costly
@given(OBJECTS, OBJECTS, st.sampled_from([None, 1, 2, "\t"]))
def test_the_text_says_what_it_should(before: dict[str, Any], after: dict[str, Any], indent: Any) -> None:
    """Whatever changes, the new text holds exactly the new document."""
    assert json.loads(edited_json(json.dumps(before, indent=indent), after)) == after


@pytest.mark.parametrize(
    "text",
    [
        '{"a":1}', '{\n  "a": 1\n}\n', '{\r\n\t"a": {\r\n\t\t"b": [ 1,2 ]\r\n\t}\r\n}\r\n', '{"g": {}}',
        '{"g": {\n  }\n}', '{"g": {"x": 1}, "z": [1]}', '  {\n "g":\n {"x" :1\n }}',
    ],
)  # fmt: skip
def test_what_was_added_goes_without_a_trace(text: str) -> None:
    """Whitespace, line endings and key order are preserved, and removing a value undoes adding it."""
    before = json.loads(text)
    after = json.loads(text)
    after.setdefault("g", {})["ours"] = {"command": "c", "args": [1]}

    longer = edited_json(text, after)

    assert json.loads(longer) == after
    assert edited_json(longer, before) == text
