"""Every command accepts a service URL as its store."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from tessera.cli.main import COMMANDS, main


@pytest.fixture
def run(service, key):
    def run(*args: str, code: int = 0, **env: str) -> Any:
        env = {"TESSERA_STORE": service.url, "TESSERA_KEY": key, **env}
        result = CliRunner().invoke(main, args, env=env, prog_name="tessera")
        assert result.exit_code == code, result.output
        return result

    return run


def test_task_lifecycle_over_http(run) -> None:
    """Define, enqueue, claim, submit and query give the same output as on a local store."""
    run("queues", "define", "far")
    task_id = json.loads(run("enqueue", "far", "k", '{"n": 1}', "--json").stdout)["task_id"]
    lease = json.loads(run("claim", "far", "--worker", "w", "--wait", "5", "--json").stdout)
    assert (lease["task_id"], lease["brief"]) == (task_id, {"n": 1})
    run("submit", task_id, "1", '{"done": true}')
    assert json.loads(run("tasks", "wait", task_id, "--json").stdout)["tasks"][0]["state"] == "done"
    assert run("counts", "--recount").exit_code == 0
    assert "submitted" in run("events", "--limit", "10000").stdout


def test_service_error_is_one_line_and_an_exit_code(run) -> None:
    """A service error produces the same message and exit code as on a local store."""
    error = run("tasks", "show", "nobody", code=1).stderr
    assert error == "error: not_found: the task does not exist: find its id with `tessera search WORD`\n"
    wrong = run("counts", code=1, TESSERA_KEY="wrong")
    assert wrong.stderr.startswith("error: unauthorized: ")


def test_missing_key_error_says_how_to_provide_one(run) -> None:
    """A missing key gets advice on how to provide one; a wrong key does not."""
    none = run("counts", code=1, TESSERA_KEY="").stderr

    assert none == "error: unauthorized: no key: set TESSERA_KEY or --key-file (in Python: key=)\n"
    assert "no key" not in run("counts", code=1, TESSERA_KEY="wrong").stderr


def test_a_key_comes_from_a_file(run, key, tmp_path) -> None:
    """`--key-file` takes precedence over the environment, and a missing file is a usage error."""
    file = tmp_path / "key"
    file.write_text(f"{key}\n")

    run("counts", "--key-file", str(file), TESSERA_KEY="wrong")
    run("counts", TESSERA_KEY_FILE=str(file), TESSERA_KEY="wrong")
    run("counts", "--key-file", str(tmp_path / "absent"), code=2)


def test_a_key_is_never_an_argument(run) -> None:
    """No command has an option that takes a key itself."""
    names = [name for rows in COMMANDS.values() for name in rows]
    assert names
    assert [name for name in names if "--key " in run(name, "--help").stdout] == []


@pytest.mark.costly
def test_work_command_runs_against_a_service(run, service, key, tmp_path: Path) -> None:
    """`tessera work` processes a service's tasks and passes the URL and key on to its command."""
    run("queues", "define", "work")
    task_id = json.loads(run("enqueue", "work", "k", "{}", "--json").stdout)["task_id"]
    file = tmp_path / "key"
    file.write_text(key)
    park = f'{sys.executable} -m tessera.cli.main park "$TESSERA_TASK_ID" "$TESSERA_FENCING_TOKEN" why'
    worked = subprocess.run(
        [
            sys.executable,
            "-m",
            "tessera.cli.main",
            "work",
            "work",
            "--worker",
            "w",
            "--once",
            "--store",
            service.url,
            "--key-file",
            "key",
            "--",
            "sh",
            "-c",
            f"cd / && {park}",
        ],
        cwd=tmp_path,
        env={**os.environ, "PYTHONWARNINGS": "error"},
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )

    assert worked.returncode == 0, worked.stderr
    assert f"handed back by the command: {task_id} " in worked.stderr
    assert json.loads(run("tasks", "show", task_id, "--json").stdout)["park_reason"] == "why"


def test_service_reports_an_existing_id_with_a_different_brief(run) -> None:
    """The error matches a local store's, because a response header carries it."""
    run("queues", "define", "far")
    run("enqueue", "far", "k", '{"n": 1}', "--task-id", "kept")

    assert "a different input" in run("enqueue", "far", "k", '{"n": 2}', "--task-id", "kept", code=1).stderr
