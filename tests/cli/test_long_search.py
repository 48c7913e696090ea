"""`tasks find` searches past the end of one scan."""

from __future__ import annotations

import pytest

from tessera.monitoring.triage import filters


@pytest.fixture(autouse=True)
def _rare_matches(store, monkeypatch: pytest.MonkeyPatch) -> None:
    """1,000 tasks, of which three match and lie in different scans."""
    monkeypatch.setattr(filters, "TASKS_SCANNED_MAX", 200)
    store.enqueue_batch(
        [
            {"queue": "q", "kind": "k", "brief": {}, "task_id": f"t{n}", "priority": int(n % 300 == 250)}
            for n in range(1_000)
        ]
    )


@pytest.mark.parametrize(
    ("sort", "expected"), [("newest", ["t850", "t550", "t250"]), ("oldest", ["t250", "t550", "t850"])]
)
def test_pages_are_full(cli, sort: str, expected: list[str]) -> None:
    find = ("tasks", "find", "--min-priority", "1", "--sort", sort, "--limit", "2")

    first = cli.json(*find)
    last = cli.json(*find, "--after", first["next"])

    assert [task["task_id"] for task in first["tasks"]] == expected[:2]
    assert ([task["task_id"] for task in last["tasks"]], last["next"]) == (expected[2:], None)


def test_no_match_means_that_every_task_was_searched(cli) -> None:
    result = cli("tasks", "find", "--min-priority", "2")
    assert (result.stdout, result.stderr) == ("No matching tasks (1000 searched).\n", "")


def test_a_dry_run_shows_old_matches(cli) -> None:
    assert "t250" in cli("tasks", "cancel", "--min-priority", "1", "--reason", "x", "--dry-run").stderr
