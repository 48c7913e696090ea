"""What a refused verb leaves behind: nothing. And which verb can be refused how."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import apsw
import pytest

import tessera
from tessera.core.errors import TesseraError
from tests.support.harness import StoreHarness

Dump = dict[str, list[tuple[Any, ...]]]

# Which codes a verb can be refused with, beside those that every verb can: `unauthorized` for a key that does
# not count, `unavailable` for a store that cannot answer, `internal` for what nobody foresaw.
EVERY_VERB = frozenset({"unauthorized", "unavailable", "internal"})
_LEASE = {"invalid_request", "not_found", "forbidden", "scope_denied", "stale_lease"}
REFUSALS: dict[str, set[str]] = {
    "define_queue": {"invalid_request", "scope_denied", "forbidden"},
    "pause_queue": {"invalid_request", "scope_denied", "forbidden", "not_found"},
    "resume_queue": {"invalid_request", "scope_denied", "forbidden", "not_found"},
    "define_limit": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "limits": {"invalid_request", "not_found", "forbidden"},
    "pause_starts": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "queues": {"invalid_request"},
    "enqueue": {"invalid_request", "not_found", "forbidden", "scope_denied", "idempotency_conflict"},
    "enqueue_batch": {"invalid_request", "not_found", "forbidden", "scope_denied", "idempotency_conflict"},
    "claim": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "claim_batch": {"invalid_request", "not_found", "forbidden", "scope_denied"},
    "heartbeat": _LEASE,
    "submit": _LEASE | {"idempotency_conflict"},
    "submit_batch": {"invalid_request"},  # what one of its submits is refused with is a value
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
    "requeue_tasks": {"invalid_request", "scope_denied"},  # why one of them is passed over is a value
    "cancel_tasks": {"invalid_request", "scope_denied"},
    "dismiss_tasks": {"invalid_request", "scope_denied"},
    "export_entries": {"invalid_request", "scope_denied", "forbidden", "not_found"},
    "import_entries": {"invalid_request", "scope_denied"},
    "edit_tasks": {"invalid_request", "scope_denied", "forbidden", "not_found"},
    "change": {"invalid_request", "scope_denied"},
    "workers": {"invalid_request"},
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
    "claim_next": {"invalid_request"},  # what policy refuses is an answer
    "claim_task": {"invalid_request", "not_found"},
    "recover_claims": {"scope_denied"},
    "topic_messages": {"invalid_request", "not_found"},
    "workspace_secret": {"invalid_request", "scope_denied", "not_found"},
}
# Codes of doors and verbs that the queue itself does not have.
ELSEWHERE = frozenset({"method_not_allowed", "rate_limited"})


def dump(path: Path) -> Dump:
    """Every row of every table of a store's file, but for the instant it was last written at."""
    with closing(apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READONLY)) as file:
        return _rows(file)


def _rows(file: apsw.Connection) -> Dump:
    names = [name for (name,) in file.execute("select name from sqlite_schema where type = 'table'")]
    tables = {name: sorted(file.execute(f'select * from "{name}"'), key=repr) for name in names}
    tables["meta"] = [row for row in tables["meta"] if row[0] != "last_instant"]
    return tables


@contextmanager
def refusals_store_nothing(path: Path) -> Iterator[None]:
    """A refusal in here has left every table as it was. SQLite says whether anybody has committed since; only
    then are the rows compared, for that takes long.
    """
    looks = [apsw.Connection(str(path), flags=apsw.SQLITE_OPEN_READONLY) for _ in range(2)]
    with closing(looks[0]) as before, closing(looks[1]) as after:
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
    harness: StoreHarness, code: str, verb: Callable[..., Any], *args: Any, **fields: Any
) -> TesseraError:
    """The verb is refused with this code, certainly did nothing, and left every table as it was."""

    def act() -> None:
        with refusals_store_nothing(harness.path):
            verb(*args, **fields)

    return _refusal(code, act)


def refused_after_lapse(
    harness: StoreHarness, code: str, verb: Callable[..., Any], *args: Any, queue: str = "q", **fields: Any
) -> TesseraError:
    """The verb is refused, and left exactly what settling its queue leaves: what had fallen due, no more."""
    expected = _settled(harness, queue)
    assert expected != dump(harness.path), "nothing had fallen due"
    refusal = _refusal(code, verb, *args, **fields)
    assert dump(harness.path) == expected
    return refusal


def unchanged(harness: StoreHarness, verb: Callable[..., Any], *args: Any, **fields: Any) -> Any:
    """The verb's answer; it left every table as it was."""
    before = dump(harness.path)
    answer = verb(*args, **fields)
    assert dump(harness.path) == before
    return answer


def _refusal(code: str, verb: Callable[..., Any], *args: Any, **fields: Any) -> TesseraError:
    with pytest.raises(TesseraError) as caught:
        verb(*args, **fields)
    refusal = caught.value
    assert refusal.code == code, f"{refusal.code}: {refusal.detail}"
    assert refusal.definite is (code != "internal")
    assert 0 < len(refusal.detail) <= 300
    return refusal


def _settled(harness: StoreHarness, queue: str) -> Dump:
    """What the store would hold once everything due in a queue is settled: tried on a copy of its file."""
    with tempfile.TemporaryDirectory(prefix="twin-") as folder:
        twin = Path(folder) / "twin.db"
        with closing(apsw.Connection(str(harness.path))) as file:
            file.execute("vacuum into ?", (str(twin),))
        with tessera.open(str(twin), runtime=harness.world.runtime()) as store:
            assert store.claim(queue, "settles", kinds=[]) is None
            return dump(twin)
