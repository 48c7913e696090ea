"""Parsing the durations and times that users type."""

from __future__ import annotations

import time
from datetime import datetime, timedelta

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.settings import from_environ
from tessera.core.time_parsing import milliseconds_since_1970, seconds

NOW = 1_798_100_000_000


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("90", 90), ("0.5", 0.5), (" 5m ", 300), ("1h30m", 5_400), ("1 h 30 min", 5_400), ("2 days", 172_800),
        ("1.5h", 5_400), ("250ms", 0.25), ("1W", 604_800), ("1d12h", 129_600), ("-1", -1), ("1e3", 1_000),
        ("2 hrs", 7_200), ("1 hr, 30 mins", 5_400), ("1 hour and 30 minutes", 5_400), ("2 wks", 1_209_600),
    ],
)  # fmt: skip
def test_a_duration_is_read_as_it_is_typed(text: str, expected: float) -> None:
    """A bare number means seconds. Units can be short or long, and must be in descending order."""
    assert seconds(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        "",
        "m",
        "5_0",
        "5m1h",
        "5m5m",
        "1,5h",
        "5x",
        "5m?",
        "h5",
        "nan",
        "inf",
        "soon",
        "5 0",
        "2h ago",
        "1h,",
        "1h and",
        "\u0665",
    ],
)
def test_what_is_doubtful_is_no_duration(text: str) -> None:
    """A malformed duration is rejected with a list of the accepted forms."""
    with pytest.raises(ValueError, match="not a duration: expected seconds, or units such as 90s, 5m"):
        seconds(text)


def test_an_instant_is_read_as_it_is_typed(monkeypatch: pytest.MonkeyPatch) -> None:
    """Dates are local, offsets are honored, durations count back from now, and Unix times use s or ms."""
    monkeypatch.setenv("TZ", "Europe/Berlin")
    time.tzset()
    try:
        midnight = datetime.fromisoformat("2026-12-24T00:00+01:00").timestamp() * 1_000
        read = {
            text: milliseconds_since_1970(text, NOW) - midnight
            for text in ("2026-12-24", "20261224", "2026-12-24 15:30", "2026-12-24T00:00:00Z")
        }
    finally:
        monkeypatch.undo()
        time.tzset()
    assert list(read.values()) == [0, 0, 15.5 * 3_600_000, 3_600_000]
    assert milliseconds_since_1970("2h", NOW) == NOW - 7_200_000
    for word, days in (("today", 0), ("Yesterday", 1)):
        day = datetime.fromtimestamp(NOW / 1_000).astimezone().date() - timedelta(days)
        assert milliseconds_since_1970(word, NOW) == milliseconds_since_1970(str(day), NOW)
    assert milliseconds_since_1970("1798000000", NOW) == milliseconds_since_1970("1798000000000", NOW)
    for doubtful in ("01/02/2024", "24.12.2026", "soon", "2026-13-01"):
        with pytest.raises(ValueError, match="not a valid time: expected a date"):
            milliseconds_since_1970(doubtful, NOW)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("1798270000.5", 1_798_270_000_500), ("1798270000500.0", 1_798_270_000_500), ("0", 0), ("0.0", 0),
        ("1.79827e9", 1_798_270_000_000), ("2 hours ago", NOW - 7_200_000), ("90s AGO", NOW - 90_000),
    ],
)  # fmt: skip
def test_unix_times_and_times_ago(text: str, expected: int) -> None:
    assert milliseconds_since_1970(text, NOW) == expected


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("202612241030", "write '2026-12-24 10:30'"), ("20261224103059", "write '2026-12-24 10:30:59'"),
        ("2026122410", "write '2026-12-24 10:00'"), ("3600", "add a unit"), ("90.5", "add a unit"),
        ("-5", "not a valid time"), ("-5 ago", "not a valid time"), ("1e999", "not a valid time"),
        ("1798270000000000", "in seconds or milliseconds"),
    ],
)  # fmt: skip
def test_ambiguous_numbers_are_rejected(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        milliseconds_since_1970(text, NOW)


def test_a_current_unix_time_is_never_taken_for_a_compact_date() -> None:
    assert milliseconds_since_1970("2026122410", 2_026_122_500_000) == 2_026_122_410_000


def test_a_setting_takes_a_duration_too() -> None:
    """Environment variables accept the same durations as options."""
    assert from_environ({"TESSERA_REAP_SECONDS": "1m"}).reap_seconds == 60
    with pytest.raises(InvalidRequest, match="TESSERA_REAP_SECONDS: not a duration"):
        from_environ({"TESSERA_REAP_SECONDS": "soon"})
