"""The small examples."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

import tessera
from tessera.testing import serving

EXAMPLES = Path(__file__).parents[3] / "examples"


@pytest.mark.parametrize(
    ("name", "lines"),
    [
        ("hello.py", ["Hello, world!", "is done; its receipt is"]),
        ("human_approval.py", ["Send this to the team?", "cannot approve its own task", "the task is done"]),
        ("limits.py", ["12 calls are done; peak concurrency per account: 2"]),
        ("map_reduce.py", ["'swarm': 2", "4 tasks are done; the receipt is"]),
        (
            "pipeline.py",
            ["is waiting for 3 dependencies", "Warmest: cairo; no data for atlantis", "after 2 attempts"],
        ),
    ],
)
def test_small_examples_run(name: str, lines: list[str], tmp_path: Path) -> None:
    """Each example runs from any directory, prints the expected output and leaves no files behind."""
    process = subprocess.run(
        [sys.executable, "-W", "error", EXAMPLES / name],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )

    # Some examples fail an attempt on purpose.
    errors = [
        line for line in process.stderr.splitlines() if not re.match(r"failed: |worker \S+ started ", line)
    ]
    assert (process.returncode, errors) == (0, [])
    assert all(line in process.stdout for line in lines)
    assert list(tmp_path.iterdir()) == []


def test_hello_is_short() -> None:
    """The first example fits on a screen."""
    assert len((EXAMPLES / "hello.py").read_text().splitlines()) <= 30


def test_coding_swarm(tmp_path: Path) -> None:
    """Three chores produce three approved commits, and operations outside a key's grant are rejected."""
    process = subprocess.run(
        [sys.executable, "-W", "error", "-m", "examples.coding_swarm"],
        cwd=EXAMPLES.parent,
        env={**os.environ, "TMPDIR": str(tmp_path)},
        capture_output=True,
        text=True,
        check=False,
    )

    assert (process.returncode, process.stderr) == (0, "")
    assert "The scout cannot claim write tasks: `effect_classes`" in process.stdout
    assert process.stdout.count("Self-approval rejected (scope_denied); the maintainer approves.") == 3
    assert process.stdout.count("\nChore: ") == 3
    assert list(tmp_path.iterdir()) == []


@pytest.fixture
def run_shell_worker(tmp_path: Path) -> Iterator[Callable[..., subprocess.CompletedProcess[str]]]:
    """A function that runs the shell worker against a service. Its `owner` attribute is the store."""
    path = tmp_path / "store.db"
    with tessera.open(str(path)) as owner, serving(path) as service:
        owner.define_queue("q", max_attempts=1)
        key = owner.issue_key(queues=["q"]).key

        def run(*command: str) -> subprocess.CompletedProcess[str]:
            return subprocess.run(
                ["sh", str(EXAMPLES / "shell_worker.sh"), service.url, "q", *command],
                env={**os.environ, "TESSERA_KEY": key, "TMPDIR": str(tmp_path / "tmp")},
                capture_output=True,
                text=True,
                check=False,
            )

        (tmp_path / "tmp").mkdir()
        run.owner = owner
        yield run
        assert list((tmp_path / "tmp").iterdir()) == []


def test_shell_worker(run_shell_worker: Any, tmp_path: Path) -> None:
    """Using only curl and jq, the worker claims a task, extends its lease and submits the result."""
    brief = {"words": ["a", "b"], "task_id": "not mine", "fencing_token": 9}
    run_shell_worker.owner.define_queue("q", heartbeat_seconds=6, miss_limit=10)
    task_id = run_shell_worker.owner.enqueue(queue="q", kind="k", brief=brief)

    # The worker keeps the response to its last heartbeat in a file.
    extended = f"until grep -qs expires_at {tmp_path}/tmp/*/beat; do sleep 0.1; done"
    process = run_shell_worker("sh", "-c", extended + "; jq -c '{count: (.words | length)}'")

    [result] = run_shell_worker.owner.results(task_id)
    assert (process.returncode, process.stdout, process.stderr) == (0, f"{task_id}: done\n", "")
    assert (result.output, result.idempotency_key) == ({"count": 2}, f"{task_id}:1")


@pytest.mark.parametrize("command", ["echo it rained >&2; exit 1", "echo it rained >&2; echo no JSON"])
def test_shell_worker_that_fails(run_shell_worker: Any, command: str) -> None:
    """A command that fails or prints invalid JSON fails the task, with its stderr as the error."""
    task_id = run_shell_worker.owner.enqueue(queue="q", kind="k", brief={})

    process = run_shell_worker("sh", "-c", command)

    assert (process.returncode, process.stdout) == (0, f"{task_id}: dead\n")
    assert run_shell_worker.owner.task(task_id).last_error.startswith("it rained\n")


@pytest.mark.parametrize(
    ("arguments", "key", "expected"),
    [
        ([], "k", "usage: TESSERA_KEY=... sh shell_worker.sh URL QUEUE COMMAND..."),
        (["URL", "q"], "k", "usage: "),
        (
            ["URL", "q", "cat"],
            "",
            "TESSERA_KEY: not set. Create a key with: tessera keys issue",
        ),
    ],
)
def test_shell_worker_prints_usage(arguments: list[str], key: str, expected: str) -> None:
    """Without its arguments or a key, the worker reports what is missing and makes no request."""
    process = subprocess.run(
        ["sh", str(EXAMPLES / "shell_worker.sh"), *arguments],
        env={**os.environ, "TESSERA_KEY": key},
        capture_output=True,
        text=True,
        check=False,
    )

    assert process.returncode != 0
    assert expected in process.stderr
