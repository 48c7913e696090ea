"""Tasks are compared by what their authors wrote."""

import pytest

from tessera.api.untrusted import attributed
from tessera.changes.assignments import ASSIGNMENT
from tessera.changes.change import RETURNED
from tessera.core.text_tasks import own_words

WORDS = "Fix the tax\n\n> It rounds down.\nSee tax.py."


@pytest.mark.parametrize(
    "brief",
    [
        {"do": WORDS},
        {"do": attributed("task", WORDS, "The AI agent pc.api-codex-1")},
        {
            "do": f"{attributed('task', WORDS)}\n\nDo not change any file.",
            "report": True,
            ASSIGNMENT: {"summary": "a"},
        },
        {"do": WORDS, RETURNED: {"why": "conflict"}, "forge_issue": {"number": 3}},
        {"title": "Fix the tax", "steps": ["> It rounds down.", {"hint": "See tax.py.", "password": "abc"}]},
    ],
)
def test_only_the_authors_words_remain(brief):
    assert own_words(brief) == ("Fix the tax", "> It rounds down.\nSee tax.py.")


@pytest.mark.parametrize(
    ("brief", "body"), [(None, ""), ({}, ""), ("a", "a"), ({"do": [1], "title": 2}, "1\n2")]
)
def test_any_value_is_accepted(brief, body):
    assert own_words(brief) == ("", body)
