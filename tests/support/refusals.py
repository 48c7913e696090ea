"""The error codes of each operation, and assertions that a rejected operation changes nothing."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import apsw
import pytest

import tessera
from tessera.core.errors import TesseraError
from tests.support.harness import StoreHarness
from tests.support.raw_sql import open_sqlite

Dump = dict[str, list[tuple[Any, ...]]]

# Any operation can fail with `unauthorized` (invalid key), `unavailable` (the store cannot respond) or
# `internal` (unexpected error). REFUSALS lists the other codes of each operation.
EVERY_VERB = frozenset({"unauthorized", "unavailable", "internal"})
_LEASE = {"invalid_request", "not_found", "forbidden", "scope_denied", "stale_lease"}
_CHANGE = {"invalid_request", "not_found", "forbidden", "scope_denied", "invalid_state"}
REFUSALS: dict[str, set[str]] = {
    "define_queue": {"invalid_request", "scope_denied", "forbidden"},
    "pause_queue": {"invalid_request", "scope_denied", "forbidden", "not_found"},
    "resume_queue": {"invalid_request", "scope_denied", "forbidden", "not_found"},
    "define_limit": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "define_shared_limit": {"invalid_request", "forbidden", "scope_denied"},
    "remove_shared_limit": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "shared_limits": {"invalid_request", "forbidden", "scope_denied"},
    "limits": {"invalid_request", "not_found", "forbidden"},
    "pause_starts": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "queues": {"invalid_request"},
    "enqueue": {"invalid_request", "not_found", "forbidden", "scope_denied", "idempotency_conflict"},
    "enqueue_batch": {"invalid_request", "not_found", "forbidden", "scope_denied", "idempotency_conflict"},
    "claim": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "claim_batch": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "heartbeat": _LEASE,
    "submit": _LEASE | {"idempotency_conflict"},
    "submit_batch": {"invalid_request"},  # errors of single items are returned, not raised
    "submit_and_claim": {"invalid_request"},
    "heartbeat_batch": {"invalid_request"},
    "fan_out": _LEASE,
    "update_waits": _LEASE,
    "group_results": {"invalid_request", "not_found", "forbidden"},
    "child_results": {"invalid_request", "not_found", "forbidden"},
    "split": _LEASE,
    "park": _LEASE,
    "release": _LEASE,
    "resume": {"invalid_request", "not_found", "forbidden", "scope_denied", "invalid_state"},
    "cancel": {"invalid_request", "not_found", "forbidden", "scope_denied", "invalid_state"},
    "requeue": {"invalid_request", "not_found", "forbidden", "scope_denied", "invalid_state"},
    "define_schedule": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "schedules": {"invalid_request"},
    "run_schedule": {"invalid_request", "not_found", "forbidden", "scope_denied", "idempotency_conflict"},
    "remove_schedule": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "find_tasks": {"invalid_request", "not_found", "forbidden"},
    "count_tasks": {"invalid_request", "not_found", "forbidden"},
    "failures": {"invalid_request", "not_found", "forbidden"},
    # reasons for skipping a task are returned, not raised
    "requeue_tasks": {"invalid_request", "scope_denied"},
    "cancel_tasks": {"invalid_request", "scope_denied"},
    "dismiss_tasks": {"invalid_request", "scope_denied"},
    "export_entries": {"invalid_request", "scope_denied", "forbidden", "not_found"},
    "import_entries": {"invalid_request", "scope_denied"},
    "edit_tasks": {"invalid_request", "scope_denied", "forbidden", "not_found"},
    "change": {"invalid_request", "scope_denied"},
    "workers": {"invalid_request"},
    "statistics": {"invalid_request", "not_found", "forbidden"},
    "update_statistics": {"invalid_request", "scope_denied"},
    "costs": {"invalid_request", "not_found", "forbidden"},
    "register_job": _LEASE | {"idempotency_conflict"},
    "update_job": {"invalid_request", "not_found", "forbidden", "scope_denied", "invalid_state"},
    "jobs": {"invalid_request", "not_found", "forbidden"},
    "reap": {"scope_denied"},
    "task": {"invalid_request", "not_found", "forbidden"},
    "tasks": {"invalid_request", "not_found", "forbidden"},
    "results": {"invalid_request", "not_found", "forbidden"},
    "overview": {"invalid_request", "not_found", "forbidden"},
    "handover": {"invalid_request", "not_found", "forbidden"},
    "note": {"invalid_request", "not_found", "forbidden"},
    "notes": {"invalid_request", "not_found", "forbidden"},
    "ask": _LEASE,
    "append_transcript": _LEASE,
    "append_streams": _LEASE,
    "stream": {"invalid_request", "not_found", "forbidden"},
    "streams": {"invalid_request", "not_found", "forbidden"},
    "send_message": _CHANGE | {"idempotency_conflict"},
    "record_costs": {"invalid_request", "not_found", "forbidden"},
    "start_step": _LEASE,
    "rerun": _CHANGE | {"idempotency_conflict"},
    "define_budget": {"invalid_request", "forbidden", "scope_denied"},
    "budgets": {"invalid_request", "forbidden", "scope_denied"},
    "check_budget": {"invalid_request", "not_found", "forbidden"},
    "task_messages": {"invalid_request", "not_found", "forbidden"},
    "workflow_cost": {"invalid_request", "not_found", "forbidden"},
    "doubts": {"invalid_request", "not_found", "forbidden"},
    "workflow_waits": {"invalid_request", "not_found", "forbidden"},
    "reclaim": _LEASE,
    "claimable": {"scope_denied", "invalid_request", "not_found", "forbidden"},
    "announce_worker": {"invalid_request", "not_found", "forbidden"},
    "record_steps": _LEASE,
    "put_step_blob": _LEASE,
    "steps": {"invalid_request", "not_found", "forbidden"},
    "step_blob": {"invalid_request", "not_found", "forbidden", "range_not_satisfiable"},
    "transcript": {"invalid_request", "not_found", "forbidden"},
    "answer": {"invalid_request", "not_found", "forbidden", "scope_denied", "invalid_state"},
    "question": {"invalid_request", "not_found", "forbidden"},
    "questions": {"invalid_request", "not_found", "forbidden"},
    "set_instructions": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "instructions": {"invalid_request", "not_found", "forbidden"},
    "counts": {"invalid_request"},
    "backlog": {"invalid_request", "not_found", "forbidden"},
    "read_lease": _LEASE,
    "health": set(),
    "events": {"invalid_request", "scope_denied"},
    "alerts": {"invalid_request", "scope_denied"},
    "dismiss_alert": {"invalid_request", "scope_denied", "not_found"},
    "set_retention": {"invalid_request", "scope_denied", "not_found", "invalid_state"},
    "retention": {"scope_denied"},
    "expired": {"invalid_request", "scope_denied", "not_found", "invalid_state"},
    "remove_expired": {"scope_denied"},
    "removed_task": {"invalid_request", "not_found", "forbidden"},
    "put_record": {"invalid_request", "forbidden", "version_conflict"},
    "erase_records": {"invalid_request", "scope_denied", "forbidden", "invalid_state"},
    "erase_objects": {"invalid_request", "scope_denied", "forbidden", "not_found"},
    "erase_tasks": {"invalid_request", "scope_denied", "forbidden", "not_found", "invalid_state"},
    "erase_blob": {"invalid_request", "scope_denied", "forbidden", "invalid_state"},
    "remove_queue": {"invalid_request", "scope_denied", "forbidden", "invalid_state"},
    "purge": {"scope_denied"},
    "put_records": {"invalid_request", "forbidden", "version_conflict"},
    "get_record": {"invalid_request", "forbidden", "not_found"},
    "record_history": {"invalid_request", "forbidden", "not_found"},
    "stores": {"invalid_request", "forbidden"},
    "list_records": {"invalid_request", "forbidden"},
    "feeds": {"invalid_request", "forbidden"},
    "publish_feed": {"invalid_request", "forbidden"},
    "poll_feed": {"invalid_request", "forbidden"},
    "put_blob": {"invalid_request", "forbidden"},
    "get_blob": {"invalid_request", "forbidden", "not_found", "range_not_satisfiable"},
    "blob_meta": {"invalid_request", "forbidden", "not_found"},
    "define_bucket": {"invalid_request", "forbidden"},
    "buckets": {"invalid_request", "forbidden"},
    "put_object": {"invalid_request", "forbidden", "not_found", "version_conflict"},
    "get_object": {"invalid_request", "forbidden", "not_found", "range_not_satisfiable"},
    "object_meta": {"invalid_request", "forbidden", "not_found"},
    "list_objects": {"invalid_request", "forbidden", "not_found"},
    "object_history": {"invalid_request", "forbidden", "not_found"},
    "issue_key": {"invalid_request", "scope_denied", "not_found"},
    "search_nouns": {"invalid_request", "forbidden", "not_found"},
    "noun": {"invalid_request", "forbidden", "not_found"},
    "read_noun": {"invalid_request", "forbidden", "not_found"},
    "match_reflex": {"invalid_request", "forbidden"},
    "expiring_keys": {"invalid_request"},
    "keys": {"invalid_request", "scope_denied"},
    "revoke_key": {"invalid_request", "not_found", "scope_denied"},
    "issue_approval": {"invalid_request", "scope_denied"},
    "define_workspace": {"invalid_request", "scope_denied"},
    "define_role": {"invalid_request", "scope_denied", "not_found", "invalid_state", "idempotency_conflict"},
    "assign_queue": {"invalid_request", "scope_denied", "not_found", "forbidden", "invalid_state"},
    "define_agent": {"invalid_request", "scope_denied", "not_found"},
    "define_lite_task": {
        "invalid_request",
        "scope_denied",
        "not_found",
        "forbidden",
        "idempotency_conflict",
    },
    "workspaces": {"invalid_request"},
    "workspace": {"invalid_request", "not_found"},
    "claims": {"invalid_request", "not_found"},
    "claim_next": {"invalid_request"},  # a denial by policy is returned, not raised
    "claim_task": {"invalid_request", "not_found"},
    "recover_claims": {"scope_denied"},
    "topic_messages": {"invalid_request", "not_found"},
    "workspace_secret": {"invalid_request", "scope_denied", "not_found"},
}
# Codes that only the HTTP interface and features outside the queue return.
ELSEWHERE = frozenset({"method_not_allowed", "rate_limited"})


def dump(path: Path) -> Dump:
    """Return every row of every table in a store file, except the time of the last write."""
    with closing(open_sqlite(path, read_only=True)) as file:
        return _rows(file)


def _rows(file: apsw.Connection) -> Dump:
    names = [name for (name,) in file.execute("select name from sqlite_schema where type = 'table'")]
    tables = {name: sorted(file.execute(f'select * from "{name}"'), key=repr) for name in names}
    tables["meta"] = [row for row in tables["meta"] if row[0] != "last_instant"]
    return tables


@contextmanager
def refusals_store_nothing(path: Path) -> Iterator[None]:
    """Assert that no table has changed if the block raises `TesseraError`.

    Comparing rows is slow, so they are compared only if SQLite reports a commit.
    """
    connections = [open_sqlite(path, read_only=True) for _ in range(2)]
    with closing(connections[0]) as before, closing(connections[1]) as after:
        # Pin a snapshot. Unlike a select, the pragma does so without parsing the schema.
        before.execute("begin; pragma schema_version").fetchall()
        version = after.execute("pragma data_version").get
        try:
            yield
        except TesseraError:
            if after.execute("pragma data_version").get != version:
                assert _rows(after) == _rows(before)
            raise


def refused(
    harness: StoreHarness, code: str, operation: Callable[..., Any], *args: Any, **fields: Any
) -> TesseraError:
    """Assert that an operation fails with `code` and changes no table. Return the error."""

    def call() -> None:
        with refusals_store_nothing(harness.path):
            operation(*args, **fields)

    return _expect_error(code, call)


def all_refused(
    harness: StoreHarness, code: str, operation: Callable[..., Any], calls: Iterable[tuple[Any, ...]]
) -> None:
    """Assert that an operation fails with `code` for each tuple of arguments, and that no table changes."""
    before = dump(harness.path)
    for args in calls:
        _expect_error(code, operation, *args)
    assert dump(harness.path) == before


def refused_after_lapse(
    harness: StoreHarness,
    code: str,
    operation: Callable[..., Any],
    *args: Any,
    queue: str = "q",
    **fields: Any,
) -> TesseraError:
    """Assert that an operation fails with `code` and changes nothing beyond processing overdue work."""
    expected = _dump_after_overdue_work(harness, queue)
    assert expected != dump(harness.path), "there was no overdue work"
    error = _expect_error(code, operation, *args, **fields)
    assert dump(harness.path) == expected
    return error


def unchanged(harness: StoreHarness, operation: Callable[..., Any], *args: Any, **fields: Any) -> Any:
    """Call an operation, assert that it changes no table, and return its result."""
    before = dump(harness.path)
    result = operation(*args, **fields)
    assert dump(harness.path) == before
    return result


def _expect_error(code: str, operation: Callable[..., Any], *args: Any, **fields: Any) -> TesseraError:
    with pytest.raises(TesseraError) as caught:
        operation(*args, **fields)
    error = caught.value
    assert error.code == code, f"{error.code}: {error.detail}"
    assert error.definite is (code != "internal")
    assert 0 < len(error.detail) <= 300
    return error


def _dump_after_overdue_work(harness: StoreHarness, queue: str) -> Dump:
    """Return the tables as they would be after processing a queue's overdue work, using a copy of the
    store.
    """
    with tempfile.TemporaryDirectory(prefix="twin-") as directory:
        copy = Path(directory) / "twin.db"
        with closing(open_sqlite(harness.path)) as file:
            file.execute("vacuum into ?", (str(copy),))
        with tessera.open(str(copy), runtime=harness.world.runtime()) as store:
            assert store.claim(queue, "settles", kinds=[]) is None
            return dump(copy)
