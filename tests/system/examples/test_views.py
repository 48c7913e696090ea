"""The example's terminal output."""

from __future__ import annotations

from io import StringIO

from rich.console import Console

from examples.stdlib_swarm.views import open_view
from examples.stdlib_swarm.watch import Snapshot
from tessera.queue.models import QueueCounts


def look(seconds: float, done: int, news: list[str] | None = None) -> Snapshot:
    queues = {"study": QueueCounts(leased=2, done=done, ready=8 - done)}
    return Snapshot(seconds, expected=10, queues=queues, doing={"worker-1": "json/[x].py"}, news=news or [])


def test_at_most_one_line_per_second() -> None:
    """Messages between two lines are added to the next line, and unchanged lines are not repeated."""
    console = Console(file=StringIO(), width=40)
    with open_view(console) as view:
        for seconds, done, news in [
            (0, 0, []),
            (0.4, 1, ["a"]),
            (0.8, 2, ["b"]),
            (1.2, 3, []),
            (2.4, 3, []),
            (3.6, 3, []),
        ]:
            view.show(look(seconds, done, news))

    assert isinstance(console.file, StringIO)
    assert console.file.getvalue().splitlines() == [
        "   0 s  0 of 10 done; 8 ready, 2 leased",
        "   1 s  3 of 10 done; 5 ready, 2 leased; a; b",
        "   2 s  3 of 10 done; 5 ready, 2 leased",
    ]


def test_live_view_on_a_terminal() -> None:
    """A terminal shows six counts per queue, progress, each worker's task and messages, ignoring markup."""
    console = Console(file=StringIO(), width=100, height=40, force_terminal=True, color_system=None)
    with open_view(console) as view:
        view.show(look(3, 4, ["worker-1 failed at [bold]x"]))

    assert isinstance(console.file, StringIO)
    shown = console.file.getvalue()
    for expected in ("dead", "cancelled", "4 of 10 tasks", "json/[x].py", "worker-1 failed at [bold]x"):
        assert expected in shown
