"""Crash a process that uses a PostgreSQL store.

Acknowledged writes survive, no write is partial, and the scenario resumes and ends as it does on SQLite.
"""

from __future__ import annotations

import os
import sys
from collections import Counter
from pathlib import Path

import pytest

from tessera.testing import die_at
from tests.system.crash.story import Story
from tests.system.crash.test_crash import DAMAGED, assert_nothing_answered_is_lost, ending, rehearsed
from tests.system.crash.wholeness import assert_whole

STORY = str(Path(__file__).parent / "story.py")
LONG = os.environ.get("TESSERA_LONG") == "1"
SOME = ("claim.written:1", "submit.written:2", "settle.written:1", "commit.before:60", "commit.written:80")


def stops() -> list[str]:
    """Return a few crash points or, with TESSERA_LONG=1, the first hit of each point and twenty commits."""
    if not LONG:
        return list(SOME)
    points = [
        f"{point}:1" for point in sorted(rehearsed("direct")[0]) if not point.startswith("commit.synced")
    ]
    return points + [
        f"{point}:{nth}" for point in ("commit.before", "commit.written") for nth in range(5, 105, 10)
    ]


def test_postgres_scenario_ends_as_on_sqlite(dsn: str, tmp_path: Path) -> None:
    """The scenario reaches the same crash points and the same final state on both databases."""
    passed: Counter[str] = Counter()
    story = Story(dsn, str(tmp_path / "answers"), reach=lambda point: passed.update([point]))
    story.tell()
    story.store.close()

    assert_whole(dsn, damaged=DAMAGED)
    assert ending(dsn) == rehearsed("direct")[1]
    only_files = {point for point in rehearsed("direct")[0] if point.startswith("commit.")}
    assert passed.keys() - only_files == rehearsed("direct")[0].keys() - only_files


@pytest.mark.parametrize("stop", stops())
def test_postgres_crash(dsn: str, tmp_path: Path, stop: str) -> None:
    """A crash at this point loses no acknowledged write and leaves no partial or duplicate write."""
    answers = str(tmp_path / "answers")
    die_at(stop, [sys.executable, STORY, dsn, answers])

    assert_whole(dsn, damaged=DAMAGED)
    story = Story(dsn, answers)
    assert_nothing_answered_is_lost(story)
    story.tell()
    story.store.close()
    assert_whole(dsn, damaged=DAMAGED)
    assert ending(dsn) == rehearsed("direct")[1]
