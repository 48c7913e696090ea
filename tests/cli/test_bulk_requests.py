"""Exports and repeated imports make requests for pages of tasks, not for each task."""

from __future__ import annotations

from collections import Counter
from pathlib import Path

import pytest

from tessera.opening import LocalTransport

ROWS = 60
ADD = ("enqueue", "q", "--file", "in.csv", "--column", "prompt")


@pytest.fixture
def task_ids(cli, store):
    """The tasks of a sheet, each of which has failed once and is then answered with its words."""
    store.define_queue("q", backoff_base_seconds=0)
    Path("in.csv").write_text("prompt\n" + "".join(f"row {number}\n" for number in range(ROWS)))
    task_ids = cli(*ADD).stdout.split()
    for lease in store.claim_batch("q", "w", ROWS):
        store.submit(
            lease.task_id, lease.fencing_token, "partial", f"1-{lease.task_id}", ok=False, error="no"
        )
    for lease in store.claim_batch("q", "w", ROWS):
        store.submit(lease.task_id, lease.fencing_token, lease.brief["do"].upper(), f"2-{lease.task_id}")
    return task_ids


@pytest.fixture
def requests(task_ids, monkeypatch):
    """The number of requests by operation."""
    counts = Counter()
    call = LocalTransport.call

    def counting(transport, operation, *arguments, **options):
        counts[operation] += 1
        return call(transport, operation, *arguments, **options)

    monkeypatch.setattr(LocalTransport, "call", counting)
    return counts


@pytest.mark.parametrize("flags", [("--csv",), ("--json",), (), ("--sheet", "in.csv")])
def test_an_export_reads_pages(cli, requests, flags):
    exported = cli("results", "q", *flags).stdout
    assert exported.count("ROW ") == ROWS
    assert "partial" not in exported
    assert requests.total() < ROWS / 3


def test_stored_rows_are_not_sent_again(cli, store, task_ids, requests):
    assert cli(*ADD).stdout.split() == task_ids
    assert requests["enqueue_batch"] == 0
    Path("in.csv").write_text("prompt\nrow 1\nnew\nrow 0\n")
    first, new, last = cli(*ADD).stdout.split()
    assert [last, first] == task_ids[:2]
    assert store.task(new).brief == {"do": "new"}
