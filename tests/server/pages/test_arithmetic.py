"""The calculations behind the web UI's charts and text formatting."""

from __future__ import annotations

from typing import Any

from tessera.core.limits import SAMPLES_MAX
from tessera.monitoring.triage.rows import DoneInMinute
from tessera.monitoring.triage.ui_queries import RecentThroughput
from tessera.server.pages.rendering import duration
from tessera.server.pages.sparklines import CHART_HEIGHT, CHART_WIDTH, MINUTE_US, Activity, bars
from tessera.server.pages.user_text import document, text


def throughput(minute: int, *done: tuple[str, int, int], since: int | None = None) -> RecentThroughput:
    """Build the throughput data read at the end of a minute."""
    begin = None if since is None else since * MINUTE_US
    return RecentThroughput(
        [DoneInMinute(*entry) for entry in done], minute, begin, (minute + 1) * MINUTE_US - 1
    )


def test_throughput_is_counted_per_minute() -> None:
    """Counts for one minute are summed and kept for an hour. Partial data reports its start time."""
    activity = Activity()
    activity.add(throughput(100, ("q", 98, 3), ("q", 100, 7), ("z", 100, 12), ("b", 41, 9), since=90))
    activity.add(throughput(101, ("q", 100, 1), ("q", 101, 1), ("a", 101, 12)))

    assert activity.minutes("q") == [0] * (SAMPLES_MAX - 4) + [3, 0, 8, 1]
    assert activity.minutes("b") == activity.minutes("unknown") == [0] * SAMPLES_MAX
    assert activity.busiest(9) == ["a", "q", "z"]
    assert activity.busiest(1) == ["a"]
    assert activity.since == 90 * MINUTE_US
    activity.add(throughput(100 + 3 * SAMPLES_MAX))
    assert (activity.busiest(9), activity.since) == ([], None)


def test_bars_fill_the_chart() -> None:
    """Bars scale to the busiest minute, are at least a pixel high unless zero, and end at the right edge."""
    path = bars([1_000, 0, 1])

    assert path.count("M") == 2
    assert path.startswith(f"M{CHART_WIDTH - 3 * CHART_WIDTH / SAMPLES_MAX:g} {CHART_HEIGHT}v-{CHART_HEIGHT}")
    assert f"M{CHART_WIDTH - CHART_WIDTH / SAMPLES_MAX:g} {CHART_HEIGHT}v-1h" in path
    assert bars([]) == bars([0, 0]) == ""


def test_text_is_formatted_for_display() -> None:
    """Control characters are replaced, long text is truncated, JSON is indented and durations have two
    units.
    """
    long: Any = "x" * 100_000

    assert text("a\x1b[2J\x00b\tc\nd\x9b") == "a\ufffd[2J\ufffdb\tc\nd\ufffd"
    assert text(None) == ""
    assert text(long).endswith(f"… and {100_000 - 65_536:,} more characters")
    assert document('{"a":[1]}') == '{\n  "a": [\n    1\n  ]\n}'
    assert document("broken") == "(invalid JSON)"
    assert document(r'"one line"') == '"one line"'
    assert document(r'"Looks fine.\n\u0000Ship it."') == "Looks fine.\n\ufffdShip it."
    assert [duration(s) for s in (0, 59.9, 3_621, 90_061)] == ["0 s", "59 s", "1 h", "1 d 1 h"]
