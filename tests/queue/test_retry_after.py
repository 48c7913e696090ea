"""Long polling: which requests wait, for how long, and which responses end the wait."""

from __future__ import annotations

import pytest

from tessera.data.records.models import FeedItem, FeedPage, PollFeed
from tessera.queue import long_polling
from tessera.queue.models import AskTask, Claim, ClaimBatch, Empty, TaskRef


def test_how_long_a_request_waits() -> None:
    """A claim waits for `wait_seconds`, a task or feed request for `wait`, and other requests not at all."""
    assert long_polling.seconds(Claim(worker="w", queue="q", wait_seconds=1.5)) == 1.5
    assert long_polling.seconds(ClaimBatch(worker="w", queue="q", limit=2, wait_seconds=2)) == 2
    assert long_polling.seconds(AskTask("t", 3)) == 3
    assert long_polling.seconds(PollFeed("f", wait=4)) == 4
    assert long_polling.seconds(TaskRef("t")) == long_polling.seconds(Claim(worker="w", queue="q")) == 0


@pytest.mark.parametrize(
    ("answer", "enough"),
    [
        (Empty(retry_after_seconds=1), False),
        (FeedPage("f", [], 0), False),
        (FeedPage("f", [FeedItem(1, 1, "now")], 1), True),
        ("anything else", True),
    ],
)
def test_what_was_waited_for(answer: object, enough: bool) -> None:
    """An empty claim or feed page continues the wait, and any other response ends it."""
    assert long_polling.ends_wait(answer) is enough
