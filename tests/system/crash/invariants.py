"""Invariants that every store must satisfy, even after crashes."""

from __future__ import annotations

import hashlib
import json
from collections import Counter, defaultdict
from typing import Any

import tessera
from tessera.core.names import EVENT_TYPES
from tessera.core.states import CHILDREN, DEAD, DEPENDENCIES, DONE, ENDED, INPUT, LEASED, STATES, WAITING
from tessera.maintenance.verify import verify
from tessera.storage.sqlite.readers import query_file
from tessera.testing import World
from tests.support import raw_sql
from tests.support.raw_sql import Raw
from tests.support.raw_sql import dicts as rows
from tests.system.crash.files import assert_files_consistent
from tests.system.model.event_rules import INFORMATIONAL, TRANSITIONS
from tests.system.model.spec.entities import receipt_hash

Row = dict[str, Any]


def assert_consistent(path: str, *, damaged: tuple[str, ...] = ()) -> None:
    """Assert that the store passes `verify` and that its tables agree with each other and with the event
    log.
    """
    if path.startswith("postgresql://"):
        with tessera.open(path, runtime=World().runtime()) as store:
            verified = store.verify()
    else:
        verified = query_file(path, World().runtime(), verify, lambda *news: None)
    assert {finding.thing for finding in verified.findings} <= {f"task {task_id}" for task_id in damaged}, (
        verified.findings
    )
    connection = raw_sql.connect(path)
    try:
        with connection:
            tasks = _tasks(connection)
            _check_counts(connection, tasks)
            _check_leases(connection, tasks)
            _check_waits(connection, tasks)
            _check_briefs(connection, tasks, damaged)
            log = _check_events(connection, tasks)
            _check_results(connection, tasks, log)
            _check_parks(connection, tasks, log)
            _check_tombstones(connection, tasks)
            _check_records_and_feeds(connection)
            assert_files_consistent(connection)
    finally:
        connection.close()


def _tasks(connection: Raw) -> dict[int, Row]:
    return {row["serial"]: row for row in rows(connection, "select * from tasks")}


def _check_counts(connection: Raw, tasks: dict[int, Row]) -> None:
    """Check that the stored counts match the tasks."""
    tally = Counter((task["queue"], STATES[task["state"]]) for task in tasks.values())
    for row in rows(connection, "select * from counts"):
        assert {state: row[state] for state in STATES} == {
            state: tally[row["queue"], state] for state in STATES
        }


def _check_leases(connection: Raw, tasks: dict[int, Row]) -> None:
    """Check that exactly the leased tasks have a lease, each with the current fencing token."""
    leases = rows(connection, "select * from leases")
    assert sorted((lease["serial"], lease["queue"], lease["fencing_token"]) for lease in leases) == sorted(
        (task["serial"], task["queue"], task["fencing_token"])
        for task in tasks.values()
        if task["state"] == LEASED
    )


def _check_waits(connection: Raw, tasks: dict[int, Row]) -> None:
    """Check that tasks wait if, and only if, they are parked or have unfinished children or dependencies."""
    children = Counter(task["parent"] for task in tasks.values() if task["state"] not in ENDED)
    dependencies = Counter(
        row["dependent"]
        for row in rows(connection, "select * from task_deps")
        if tasks[row["dependency"]]["state"] not in ENDED
    )
    for serial, task in tasks.items():
        if task["state"] in ENDED:
            continue
        waits = {CHILDREN: children[serial], DEPENDENCIES: dependencies[serial]}
        assert (task["pending_children"], task["pending_deps"]) == tuple(waits.values())
        if task["state"] != WAITING:
            assert task["wait_reason"] is None
            assert not any(waits.values())
        elif task["wait_reason"] != INPUT:
            assert waits[task["wait_reason"]] > 0


def _check_briefs(connection: Raw, tasks: dict[int, Row], damaged: tuple[str, ...]) -> None:
    """Check that every task has a brief that matches its hash, unless the task is listed in `damaged`."""
    briefs = {row["serial"]: row for row in rows(connection, "select * from briefs")}
    assert briefs.keys() == tasks.keys()
    for serial, row in briefs.items():
        intact = hashlib.sha256(row["brief"].encode()).hexdigest() == row["sha256"]
        assert intact or tasks[serial]["task_id"] in damaged


def _check_events(connection: Raw, tasks: dict[int, Row]) -> dict[str, Counter[str]]:
    """Check the event log and return each task's event counts by type.

    Sequence numbers have no gaps, timestamps never decrease, each task's events lead to its current state,
    and no fencing token is issued twice.
    """
    events = rows(connection, "select * from events order by seq")
    assert [event["seq"] for event in events] == list(range(1, len(events) + 1))
    instants = [event["at"] for event in events]
    assert instants == sorted(instants)
    possible_states: dict[str, set[str]] = defaultdict(lambda: {"nothing"})
    event_counts: dict[str, Counter[str]] = defaultdict(Counter)
    for event in events:
        task_id = event["task_id"]
        event_type = EVENT_TYPES[event["type"]]
        if task_id is None or event_type in INFORMATIONAL:
            continue
        before, after = TRANSITIONS[event_type]
        assert before & possible_states[task_id], f"{task_id}: {event_type} after {possible_states[task_id]}"
        possible_states[task_id] = after
        event_counts[task_id][event_type] += 1
        if event_type == "claimed":
            assert event["fencing_token"] == event_counts[task_id]["claimed"]
    assert event_counts.keys() == {task["task_id"] for task in tasks.values()}
    for task in tasks.values():
        assert STATES[task["state"]] in possible_states[task["task_id"]]
        assert task["fencing_token"] == task["attempts"] == event_counts[task["task_id"]]["claimed"]
    return event_counts


def _check_results(connection: Raw, tasks: dict[int, Row], log: dict[str, Counter[str]]) -> None:
    """Check that each submit has a result with a valid receipt, and each done task exactly one success."""
    results = rows(connection, "select * from results")
    stored = Counter()
    good = Counter()
    for result in results:
        task = tasks[result["serial"]]
        stored[task["task_id"]] += 1
        good[task["task_id"]] += result["ok"]
        assert result["sha256"] == receipt_hash(
            task["task_id"],
            result["fencing_token"],
            bool(result["ok"]),
            json.loads(result["output"]),
            result["error"],
        )
    assert len({(result["serial"], result["fencing_token"]) for result in results}) == len(results)
    for task in tasks.values():
        assert stored[task["task_id"]] == log[task["task_id"]]["submitted"]
        assert good[task["task_id"]] == (task["state"] == DONE)


def _check_parks(connection: Raw, tasks: dict[int, Row], log: dict[str, Counter[str]]) -> None:
    """Check that each park was resumed once or is still open."""
    recorded_responses = Counter(row["serial"] for row in rows(connection, "select * from task_inputs"))
    for serial, task in tasks.items():
        event_counts = log[task["task_id"]]
        assert event_counts["parked"] == task["parks"]
        assert event_counts["resumed"] + event_counts["park_expired"] == recorded_responses[serial]
        parked = task["state"] == WAITING and task["wait_reason"] == INPUT
        if task["state"] not in ENDED:
            assert recorded_responses[serial] == task["parks"] - parked


def _check_tombstones(connection: Raw, tasks: dict[int, Row]) -> None:
    """Check that exactly the dead tasks have a tombstone."""
    tombstones = rows(
        connection,
        "select key from record_heads join records using (store, key, version) "
        "where store = 'negative.knowledge'",
    )
    assert sorted(tombstone["key"] for tombstone in tombstones) == sorted(
        task["task_id"] for task in tasks.values() if task["state"] == DEAD
    )


def _check_records_and_feeds(connection: Raw) -> None:
    """Check that record versions and feed cursors run from 1 to their head without gaps."""
    versions = defaultdict(list)
    for row in rows(connection, "select store, key, version from records order by store, key, version"):
        versions[row["store"], row["key"]].append(row["version"])
    heads = {
        (row["store"], row["key"]): row["version"] for row in rows(connection, "select * from record_heads")
    }
    assert {name: list(range(1, head + 1)) for name, head in heads.items()} == versions
    cursors = defaultdict(list)
    for row in rows(connection, "select feed, cursor from feed_items order by feed, cursor"):
        cursors[row["feed"]].append(row["cursor"])
    feeds = {row["feed"]: row["head"] for row in rows(connection, "select * from feeds")}
    assert {feed: list(range(1, head + 1)) for feed, head in feeds.items()} == cursors
