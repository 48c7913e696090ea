"""Terminal escape sequences are removed whole."""

from __future__ import annotations

import pytest

from tessera.core.text.safe_text import strip_escapes
from tessera.library import Tessera


@pytest.mark.parametrize(
    "text",
    [
        "\x1b[31mred\x1b[0m light",
        "\x1b[38:2::255:0:0mred\x1b(B\x1b[m light",
        "\x1b[?25l\x1b[2K\x1b[1Gred\x1b7 light\x1b[1 q",
        "\x1b]0;window title\x07red light",
        "\x1b]8;;https://example.org/\x1b\\red\x1b]8;;\x1b\\ light",
        "red light\x1b[38;5",
        "red light\x1b]8;;https://exam",
    ],
)
def test_titles_have_no_remains_of_escape_sequences(store: Tessera, text: str) -> None:
    """Given titles and titles taken from the brief, which also become commit subjects."""
    store.define_queue("q")
    store.enqueue(queue="q", kind="k", brief={}, title=text)
    store.enqueue(queue="q", kind="k", brief={"prompt": text})

    assert [lease.handover.title for lease in store.claim_batch("q", "w", 2, handover=True)] == [
        "red light"
    ] * 2


def test_an_unterminated_string_does_not_swallow_later_lines() -> None:
    """Only its introducer is removed."""
    assert strip_escapes("\x1b]first\nsecond\x07") == "first\nsecond\x07"
