"""A page of tasks with their last results."""

from __future__ import annotations

import pytest

import tessera
from tessera.core.errors import Forbidden
from tessera.queue import queries


@pytest.fixture(params=["sqlite", "postgres"])
def url(request, tmp_path):
    return request.getfixturevalue("dsn") if request.param == "postgres" else str(tmp_path / "store.db")


def test_large_results_shorten_a_page_and_need_access_to_the_queue(url, monkeypatch):
    monkeypatch.setattr(queries, "PAGE_BRIEFS_BYTES_MAX", 1_500)
    with tessera.open(url) as store:
        store.define_queue("q", backoff_base_seconds=0)
        store.define_queue("other")
        task_ids = store.enqueue_batch([{"queue": "q", "kind": "k", "brief": {}}] * 4)
        for ok in (False, True):
            for lease in store.claim_batch("q", "w", 3):
                error = None if ok else "no"
                store.submit(
                    lease.task_id,
                    lease.fencing_token,
                    "x" * 1_000,
                    f"{ok}-{lease.task_id}",
                    ok=ok,
                    error=error,
                )
        first = store.tasks("q", results=True)
        second = store.tasks("q", after=first.next, results=True)
        assert [task.task_id for task in (*first, *second)] == task_ids
        assert [*first.results, *second.results] == [store.results(each)[-1] for each in task_ids[:3]]
        assert (len(first.tasks), second.next) == (2, None)
        assert not store.tasks("q").results
        with tessera.open(url, key=store.issue_key(queues=["other"]).key) as limited:
            assert limited.tasks(results=True).results == []
            with pytest.raises(Forbidden):
                limited.tasks("q", results=True)
