"""`enqueue-batch` with more tasks than fit in one batch."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterator

import pytest

from tessera.core.limits import TASKS_PER_BATCH_MAX
from tests.support.terminal import run_on_terminal

LINES = 2 * TASKS_PER_BATCH_MAX + 500


def lines(count: int = LINES, **fields: object) -> Iterator[str]:
    """Return tasks for `q` as JSON Lines."""
    for n in range(count):
        yield json.dumps({"queue": "q", "kind": "k", "brief": {"n": n}, **fields}) + "\n"


def numbers(store) -> list[int]:
    """Return the numbers in all tasks' briefs, oldest first."""
    found = []
    page = store.tasks(limit=1_000)
    while True:
        found += [task.brief["n"] for task in page.tasks]
        if page.next is None:
            return found
        page = store.tasks(limit=1_000, after=page.next)


def test_a_long_file_is_stored_in_batches(cli, store) -> None:
    """Every task is stored once, in the order of the file, and its id is printed."""
    result = cli("enqueue-batch", "-", input="".join(lines()))

    assert numbers(store) == list(range(LINES))
    assert result.stdout.split() == sorted(set(result.stdout.split()))
    assert len(cli.json("enqueue-batch", "-", input="".join(lines()))["task_ids"]) == LINES


@pytest.mark.costly
@pytest.mark.parametrize(
    ("broken", "code", "why"),
    [
        ('{"queue": "q"\n', 2, "invalid JSON: line 2101: "),
        ('{"queue": "absent", "kind": "k", "brief": {}}\n', 1, "(tasks[100] is in line 2101)"),
    ],
)
def test_an_interrupted_run_resumes_without_duplicates(cli, store, broken, code, why) -> None:
    """An interrupted run prints how to resume. Resuming creates no duplicates, even without the count."""
    given = list(lines())

    interrupted = cli(
        "enqueue-batch", "-", input="".join([*given[:2_100], broken, *given[2_100:]]), code=code
    )

    assert why in " ".join(interrupted.stderr.split())
    assert "2,000 tasks are stored, up to line 2000." in interrupted.stderr
    assert len(interrupted.stdout.split()) == 2_000
    mark = re.search(r"--continue (t_\w+:2000)", interrupted.stderr)[1]
    assert len(cli("enqueue-batch", "-", "--continue", mark, input="".join(given)).stdout.split()) == 500
    assert numbers(store) == list(range(LINES))
    cli("enqueue-batch", "-", "--continue", mark.partition(":")[0], input="".join(given))
    assert len(numbers(store)) == LINES
    assert "is not a mark" in cli("enqueue-batch", "-", "--continue", "5", input="", code=2).stderr


def test_a_duplicate_id_is_reported_with_its_line(cli) -> None:
    """A duplicate id within a batch is rejected with both lines. An id already in the store gets a
    warning.
    """
    given = [next(lines(task_id="a")), *lines(2), next(lines(task_id="a", brief={"n": "other"}))]
    rejected = cli("enqueue-batch", "-", input="".join(given), code=1).stderr

    assert "tasks[3]: task_id: tasks[0] has the same id but a different brief" in rejected
    assert "(tasks[3] is in line 4, tasks[0] is in line 1)" in rejected
    cli("enqueue-batch", "-", input=given[0])
    warned = cli("enqueue-batch", "-", input="".join(given[1:]), code=1)
    assert warned.stderr.startswith("warning: a (line 3) already exists and keeps its original input\n")


@pytest.mark.costly
def test_a_long_file_shows_a_progress_bar(url, store, tmp_path) -> None:
    """In a terminal, the progress bar goes to stderr and the ids to stdout."""
    (tmp_path / "tasks.jsonl").write_text("".join(lines()))
    command = [sys.executable, "-m", "tessera.cli.main", "enqueue-batch", "tasks.jsonl"]

    ran = run_on_terminal(command, "stderr", cwd=tmp_path, env={"TESSERA_STORE": url})

    assert len(ran.stdout.split()) == LINES
    assert "2,500 tasks" in ran.stderr
