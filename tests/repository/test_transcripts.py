"""What a team records about a task, and how `tessera logs` shows it."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.team.in_process import invoke
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers
from tests.support.waiting import until

pytestmark = pytest.mark.costly


VARIABLE = "Qq7-from-a-variable"
IN_FILE = "Qq7-from-a-file"


def lines(project: Project, task_id: str) -> list[str]:
    """Return the transcript of one task as `kind/label: text`, with the first line of each text."""
    entries = project.store.transcript(task_id).entries
    return [f"{entry.kind}/{entry.label}: {entry.text.splitlines()[0]}" for entry in entries]


def test_logs_cover_the_whole_task_without_secrets(project: Project, workers: Workers) -> None:
    """The agent fails once, the check sends its work back, and every step prints secrets."""
    project.env["DEPLOY_TOKEN"] = VARIABLE
    project.commit(".gitignore", ".env\n")
    project.write("api/.env", f"SMTP={IN_FILE}\n")
    project.write(".git/hooks/pre-commit", "#!/bin/sh\necho hooked $DEPLOY_TOKEN\n", executable=True)
    workers.workspace = {"copy": ["api/.env"], "setup": "cat api/.env"}
    workers.task(
        "a",
        r"printf 'no \033[2J\007%s' $DEPLOY_TOKEN >&2; exit 3",
        "touch broken; cat api/.env",
        "rm broken; touch fixed; echo Fixed.",
    )
    workers.drain(check="cat api/.env; echo $DEPLOY_TOKEN; test ! -e broken")

    assert "Qq7" not in json.dumps(list(project.store.export()))
    assert workers.errors("a") == ["no \x1b[2J\a[redacted]"]
    assert workers.prompts("a")[2].count("[redacted]") == 3  # one is in the earlier summary
    logs = invoke(project, "logs", "a")
    shown = [line[22:] if line[:4].isdigit() else line for line in logs.splitlines()]
    expected = iter(
        (
            "command        setup: cat api/.env",
            "    | SMTP=[redacted]",
            "prompt         # Your task: Do a",
            r"    | no \x07[redacted]",
            "    exit code 3",
            "    | hooked [redacted]",
            "landing started  worker",
            "command        check: cat api/.env; echo $DEPLOY_TOKEN; test ! -e broken",
            "    exit code 1",
            "started        worker",
            "    | Fixed.",
            "landing started  worker",
            "    exit code 0",
        )
    )
    remaining = iter(shown)
    assert [line for line in expected if line not in remaining] == [], logs
    assert "Fixed." not in invoke(project, "logs", "a", "--no-transcript").split("sent back")[0]
    whole = json.loads(invoke(project, "logs", "a", "--json"))
    assert ({entry["task_id"] for entry in whole["entries"]}, whole["state"]) == ({"a"}, "done")
    assert {entry["task_id"] for entry in whole["transcript"]} == {"a"}


def test_output_is_live_and_a_batch_shares_its_check(project: Project, workers: Workers) -> None:
    gate = project.path.with_name("gate")
    workers.task("a", f"touch a; echo started; while [ ! -e {gate} ]; do sleep 0.05; done")
    workers.task("b", "touch b")
    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(workers.work)
        try:
            until(lambda: "output/: started" in lines(project, "a"))
        finally:
            gate.touch()
        working.result()

    invoke(project, "land", "fixes", "--worker", "w", "--drain", "--check", "ls a b")
    assert lines(project, "a")[-4:] == lines(project, "b")[-4:]
    assert lines(project, "a")[-3:] == [
        "command/check: ls a b",
        "output/check: a",
        "exit/check: exit code 0",
    ]
