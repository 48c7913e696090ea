"""The worker guide is accurate, short, and the same in every interface."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

import tessera
from tessera.api.operations import OPERATIONS
from tessera.core import errors, guide
from tests.cli.conftest import Cli
from tests.server.running import serving
from tests.support.long_runs import cases

WORDS_MAX = 499
TESSERA = f"{sys.executable} -m tessera.cli.main"
BLOCKS = re.findall(r"^```sh\n(.*?)^```$", guide.text(), re.DOTALL | re.MULTILINE)
ROWS = [
    [cell.strip() for cell in line.strip("|").split(" | ")]
    for line in guide.text().splitlines()
    if line[:1] == "|"
]
INLINE_COMMANDS = re.findall(r"`(tessera [^`]+)`", guide.text())
COMMANDS = [*BLOCKS, *INLINE_COMMANDS]


def test_guide_is_short() -> None:
    """The guide is limited in length, because agents spend tokens on it every time they read it."""
    assert len(guide.text().split()) <= WORDS_MAX


def test_the_heartbeat_loop_is_restarted_after_a_renewal() -> None:
    """A renewal changes the token, which ends the loop."""
    assert re.search(r"--renew.*restart the loop", guide.text())


def test_every_command_of_a_worker_is_shown() -> None:
    """The guide shows every command that a worker needs."""
    shown = {command.split()[1] for command in COMMANDS if command.startswith("tessera ")}
    assert shown == {"claim", "heartbeat", "submit", "split", "park", "release", "answer"}


@pytest.mark.external
@cases("over_http", pytest.param(True, id="service"), pytest.param(False, id="file"))
def test_guide_commands_run(tmp_path: Path, over_http: bool) -> None:
    """Each command in the guide has the described effect, on a file and on a service."""
    with serving(tmp_path) as service, tessera.open(str(service.store)) as store:
        service.queue("review")
        asking = service.key(queues=["review"])
        answering = service.key(queues=["review"])
        url = f"http://127.0.0.1:{service.port}"
        env = {**os.environ, "TESSERA_STORE": url if over_http else str(service.store), "TESSERA_KEY": asking}
        for number, command in enumerate(COMMANDS):
            if "$TESSERA_STORE" in command and not over_http:
                continue
            task_id = service.enqueue("review", task_id=f"pr-{number}")
            if "claim" not in command:
                lease = store.as_key(asking).claim("review", "me")
                assert lease.task_id == task_id
            if "answer" in command:
                store.as_key(asking).park(task_id, 1, "Which licence?")
                env["TESSERA_KEY"] = answering
            script = _fill_placeholders(command, task_id)
            completed = subprocess.run(["bash", "-euc", script], env=env, capture_output=True, text=True)
            assert (completed.returncode, completed.stderr) == (0, ""), command
            assert store.task(task_id).state == _state_after(command), command
            if store.task(task_id).state != "done":
                store.cancel(task_id, "The next command needs the queue for itself.")


def _fill_placeholders(command: str, task_id: str) -> str:
    """Fill in a command's upper-case placeholders, and make its heartbeat loop run once."""
    for word, value in {
        "TASK": task_id,
        "TOKEN": "1",
        "QUEUE": "review",
        "NAME": "me",
        "NEW_TEXT": "a1",
    }.items():
        command = re.sub(rf"\b{word}\b", value, command)
    command = command.replace("sleep 20; done &", "break; done")
    return f'tessera() {{ {TESSERA} "$@"; }}\ncurl() {{ command curl --fail-with-body "$@"; }}\n{command}'


def _state_after(command: str) -> str:
    words = {
        "claim": "leased",
        "heartbeat": "leased",
        "--failed": "ready",
        "submit": "done",
        "split": "waiting",
        "park": "waiting",
        "release": "ready",
        "answer": "ready",
    }
    return next(state for word, state in words.items() if re.search(rf"(?<![\w-]){word}\b", command))


def test_guide_mentions_only_existing_fields_and_codes() -> None:
    """The fields and error codes that the guide mentions exist."""
    for _, command, fields in (row for row in ROWS if len(row) == 3 and "tessera" in row[1]):
        request_fields = {
            field.name for field in msgspec.structs.fields(OPERATIONS[command.split()[1]].request)
        }
        assert set(re.findall(r"`(\w+)`", fields)) <= request_fields
    codes = {code for row in ROWS if len(row) == 2 for code in re.findall(r"`(\w+)`", row[0])}
    known = {
        error.code
        for error in vars(errors).values()
        if isinstance(error, type) and issubclass(error, errors.TesseraError)
    }
    assert codes
    assert codes <= known


@pytest.mark.costly
def test_guide_is_the_same_in_every_interface(tmp_path: Path) -> None:
    """The CLI, the service (without a key) and the skill all provide the same text."""
    cli = Cli(str(tmp_path / "absent.db"))
    assert cli("guide").stdout == guide.text()
    with serving(tmp_path) as service:
        reply = service.get("/guide", key=None)
        assert (reply.status, reply.body.decode()) == (200, guide.text())
        assert reply.headers["content-type"] == "text/markdown; charset=utf-8"
        assert "/guide" in service.get("/openapi.json", key=None).json["paths"]
        assert b"/guide" in service.get("/docs", key=None).body


@pytest.mark.parametrize(("client", "directory"), [("claude", ".claude"), ("codex", ".agents")])
def test_skill_is_installed_and_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, client: str, directory: str
) -> None:
    """The skill is previewed, confirmed, installed where the agent looks, and removed without a trace."""
    monkeypatch.chdir(tmp_path)
    cli = Cli(str(tmp_path / "absent.db"))
    words = ("mcp", "install", client, "--skill")
    path = tmp_path / directory / "skills" / "tessera" / "SKILL.md"

    declined = cli(*words, input="n\n", code=1)
    assert "+name: tessera" in declined.stderr
    assert list(tmp_path.iterdir()) == []
    cli(*words, input="y\n")
    assert path.read_text() == guide.skill("tessera")
    assert path.read_text().endswith(guide.text())
    assert "nothing to change" in cli(*words).stdout

    declined = cli(*words, "--remove", input="n\n", code=1)
    assert "-name: tessera" in declined.stderr
    assert path.exists()
    cli(*words, "--remove", "--yes")
    assert list(tmp_path.iterdir()) == []
    assert cli.json(*words, "--remove") == {"path": str(path), "changed": False}


def test_skill_can_be_installed_at_a_custom_path(tmp_path: Path) -> None:
    """`--settings` chooses the file, and removal deletes only the skill's own directory."""
    cli = Cli(str(tmp_path / "absent.db"))
    path = tmp_path / "home" / "skills" / "tessera" / "SKILL.md"
    words = ("mcp", "install", "claude", "--skill", "--yes", "--settings", str(path))

    cli(*words)
    assert path.read_text() == guide.skill("tessera")
    cli(*words, "--remove")

    assert list(path.parent.parent.parent.rglob("*")) == [path.parent.parent]


def test_removing_a_skill_keeps_other_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Other skills and other files in the skill's directory are kept."""
    monkeypatch.chdir(tmp_path)
    cli = Cli(str(tmp_path / "absent.db"))
    other = tmp_path / ".claude" / "skills" / "queue" / "notes.md"
    words = ("mcp", "install", "claude", "--skill", "--name", "queue", "--yes")

    cli(*words)
    assert "name: queue\n" in other.with_name("SKILL.md").read_text()
    other.write_text("mine")
    cli(*words, "--remove")

    assert [path for path in tmp_path.rglob("*") if path.is_file()] == [other]
