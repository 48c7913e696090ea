"""`tessera results`."""

from __future__ import annotations

import csv
import io
import json

import pytest

from tessera.cli.tasks import results


@pytest.fixture
def ended(store, enqueue, monkeypatch) -> list[str]:
    """More than a page of done, dead and cancelled tasks, and one ready task."""
    monkeypatch.setattr(results, "PAGE_MAX", 1)
    store.define_queue("q", max_attempts=1)
    tasks = [enqueue(title=f"Page {number}", brief={"number": number, "title": "A"}) for number in range(5)]
    for output, ok, error in [
        ({"pages": 12, "state": "é"}, True, None),
        ("a\nb", True, None),
        (None, False, "no\n"),
    ]:
        lease = store.claim("q", "w1")
        store.submit(lease.task_id, lease.fencing_token, output, lease.task_id, ok=ok, error=error)
    store.cancel(tasks[3], "no longer needed")
    return tasks


def test_every_format_lists_every_ended_task(cli, store, ended, tmp_path) -> None:
    """Every format shows all ended tasks with title, brief, worker, output, error and successor."""
    done, text, dead, cancelled, _ = ended
    again = store.requeue(dead)

    listed = [json.loads(line) for line in cli("results", "q", "--json").stdout.splitlines()]
    rows = list(csv.DictReader(io.StringIO(cli("results", "q", "--csv").stdout)))
    shown = cli("results", "q").stdout.splitlines()

    assert listed[0] == {
        "task_id": done,
        "title": "Page 0",
        "kind": "k",
        "state": "done",
        "requeued_as": None,
        "worker": "w1",
        "output": {"pages": 12, "state": "é"},
        "error": None,
        "brief": {"number": 0, "title": "A"},
    }
    assert [(result["task_id"], result["state"], result["error"]) for result in listed[1:]] == [
        (text, "done", None),
        (dead, "dead", "no"),
        (cancelled, "cancelled", "no longer needed"),
    ]
    assert (rows[0]["pages"], rows[0]["output.state"], rows[0]["state"]) == ("12", "é", "done")
    assert [row["output"] for row in rows] == ["", "a\nb", "", ""]
    assert [row["requeued_as"] for row in rows] == ["", "", again, ""]
    assert [(row["title"], row["brief.number"]) for row in rows] == [(f"Page {n}", str(n)) for n in range(4)]
    assert [line.split()[0] for line in shown if line.startswith("t_")] == [done, text, cancelled]


def test_output_file_is_written_atomically(cli, ended, tmp_path) -> None:
    """The extension selects the format. After a store error, the file keeps its previous content."""
    target = tmp_path / "results.csv"
    cli("results", "q", "--state", "done", "--output", str(target))
    written = target.read_text()

    cli("results", "absent", "--output", str(target), code=1)

    assert written.splitlines()[0] == (
        "task_id,title,kind,state,requeued_as,worker,error,output,brief,pages,output.state,brief.number,brief.title"
    )
    assert target.read_text() == written
    assert list(tmp_path.glob("results*")) == [target]
