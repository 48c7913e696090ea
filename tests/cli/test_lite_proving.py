"""`tessera lite verify`, `export`, `secret`, `verifier`, `topic` on the command line."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tessera.library import Tessera
from tests.claims.workspace_helpers import ROLE, put, set_up_workspace, won
from tests.support.raw_sql import open_sqlite


@pytest.fixture
def topic(store: Tessera) -> str:
    """The topic of a role in which three claims were won."""
    set_up_workspace(store)
    for number in range(3):
        put(store, task_id=f"t_{number}")
        won(store)
    return store.workspace("ws_a").roles[0].topic_id


def test_verify(cli: Any, topic: str, unreachable_url: str) -> None:
    """A valid topic exits 0 and prints one line. A topic that no role uses is an error."""
    shown = cli("lite", "verify").stdout

    assert shown.splitlines()[-1] == "All claims match the log."
    assert topic in shown
    report = cli.json("lite", "verify", "--topic", topic)
    assert (report["ok"], report["topics"][0]["claims"]) == (True, 3)
    assert "not_found" in cli("lite", "verify", "--topic", "0.0.1", code=1).stderr
    cli.env["TESSERA_LITE_LOG"] = "hedera"
    cli("lite", "role", "define", "role_far", "--workspace", "ws_a", "--name", "F", "--topic", "0.0.77")
    cli.env["TESSERA_LITE_LOG"] = "local"
    assert "0.0.77: not read: the topic is on a network" in cli("lite", "verify", code=1).stdout
    assert "unavailable" in cli("lite", "verify", "--mirror", unreachable_url, code=1).stderr


def test_verify_detects_a_tampered_row(cli: Any, topic: str, url: str) -> None:
    """Verification exits 1 and names the tampered row, in text and in JSON."""
    with closing(open_sqlite(url)) as file:
        file.execute("update topic_messages set payer = '0.0.7' where sequence_number = 2")
    shown = cli("lite", "verify", code=1).stdout

    assert "NOT agree" in shown
    assert f"{topic}: row 2 has a running hash that does not match" in shown
    assert "row 2" in cli.json("lite", "verify", code=1)["topics"][0]["finding"]


@pytest.mark.external
@pytest.mark.parametrize(("language", "runs"), [("python", [sys.executable, "-I"]), ("javascript", ["node"])])
def test_standalone_verifier_checks_an_export(
    cli: Any, topic: str, store: Tessera, tmp_path: Path, language: str, runs: list[str]
) -> None:
    """The exported script, rows, claims and secret are enough to find the winners and detect tampering."""
    program = tmp_path / {"python": "verify_topic.py", "javascript": "verify_topic.mjs"}[language]
    program.write_text(cli("lite", "verifier", language).stdout)
    (tmp_path / "rows").write_text(cli("lite", "export", ROLE).stdout)
    (tmp_path / "claims").write_text(cli("lite", "export", ROLE, "--claims").stdout)
    (tmp_path / "secret").write_text(cli("lite", "secret", "ws_a").stdout)
    payer = store.topic_messages(ROLE).messages[0].payer_account_id
    command = [*runs, str(program), "rows", "--payer", payer, "--claims", "claims", "--secret", "secret"]

    def run_verifier() -> tuple[int, list[str]]:
        ran = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path, timeout=60, check=False)
        return ran.returncode, ran.stdout.splitlines()

    code, lines = run_verifier()
    assert (code, lines[0]) == (0, "3 rows, hash chain intact")
    assert [line.partition(" won ")[2] for line in lines[2:5]] == [
        f"task t_{number} under token 1 for agt_ann" for number in range(3)
    ]
    assert lines[-1] == "3 contests, 3 claims compared, ids checked"

    rows = (tmp_path / "rows").read_text().splitlines()
    row = json.loads(rows[1])
    row["message"] = json.loads(rows[0])["message"]
    (tmp_path / "rows").write_text("\n".join([rows[0], json.dumps(row), rows[2]]))
    assert run_verifier() == (
        1,
        ["FAILED row 2: its running hash is wrong, so the log was altered or corrupted"],
    )


def test_export_continues_after_a_sequence_number(cli: Any, topic: str) -> None:
    """An export can start after a sequence number, and can select a role by workspace."""
    lines = cli("lite", "export", ROLE, "--after", "1").stdout.splitlines()

    assert [json.loads(line)["sequence_number"] for line in lines] == [2, 3]
    assert cli("lite", "export", ROLE, "--workspace", "ws_a").stdout.count("\n") == 3
    assert "not_found" in cli("lite", "export", "role_none", code=1).stderr


def test_export_includes_every_page(
    cli: Any, topic: str, store: Tessera, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Exports follow pagination to the end and include only the given topic's claims."""
    set_up_workspace(store, "ws_b", "letters")
    put(store, "ws_b", "letters")
    won(store, "letters")
    monkeypatch.setattr("tessera.cli.lite.claims.PAGE_MAX", 2)
    export = ("lite", "export", ROLE, "--workspace", "ws_a")
    printed = [cli(*export, *more).stdout for more in ((), ("--claims",))]
    rows, claims = ([json.loads(line) for line in text.splitlines()] for text in printed)

    assert [row["sequence_number"] for row in rows] == [1, 2, 3]
    assert [claim["task_id"] for claim in claims] == ["t_0", "t_1", "t_2"]
    assert [claim["proof"]["running_hash"] for claim in claims] == [row["running_hash"] for row in rows]


def test_topic_needs_a_network(cli: Any) -> None:
    """`lite topic` fails with the local log, which creates topics automatically."""
    assert "local log" in cli("lite", "topic", code=1).stderr
