"""A repository that a release has set up needs no new set-up, and its unfinished work finishes."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import tessera
from tests.system.released.fixtures import since, unpack
from tests.system.released.team.make import STORE, answer_and_continue, continue_report

pytestmark = pytest.mark.costly

ARCHIVES = {path.name.removesuffix(".tar.xz"): path for path in Path(__file__).parent.glob("*.tar.xz")}
FILES_WITH_PATHS = (".claude.json", ".config/gita/repos.csv", "api/.git/tessera/agents.json")
EVERY_VERSION = pytest.mark.parametrize("version", sorted(ARCHIVES))


@pytest.fixture(autouse=True)
def home(version, tmp_path, monkeypatch):
    unpack(ARCHIVES[version], tmp_path)
    old = (tmp_path / "folder.txt").read_bytes()
    for name in FILES_WITH_PATHS:
        file = tmp_path / name
        file.write_bytes(file.read_bytes().replace(old, bytes(tmp_path)))
    monkeypatch.chdir(tmp_path / "api")
    return tmp_path


def run(home, *arguments):
    env = {"HOME": str(home), "PATH": os.environ["PATH"]}
    return subprocess.check_output(
        [Path(sys.executable).with_name("tessera"), *arguments], env=env, text=True
    )


@EVERY_VERSION
def test_commands_find_the_store_and_undo_the_set_up(home):
    run(home, "work", "jobs", "--once", "--", "cat")
    assert json.loads(run(home, "results", "jobs", "--json"))["output"] == {"text": "Why?"}

    for program in ("claude", "codex"):
        run(home, "mcp", "install", program, "--remove", "--yes")
    for file in (home / ".claude.json", home / "api/.codex/config.toml"):
        assert not file.exists() or "stdio" not in file.read_text()


@pytest.mark.parametrize("version", sorted(ARCHIVES.keys() - since("0.9.0")))
def test_a_doubt_is_listed_and_its_task_finishes(version):
    with tessera.open(STORE) as store:
        assert [group.task_id for group in store.doubt_groups().groups] == ["flow"]
        answer_and_continue(store)
        assert "`request` differs" in store.task("flow").last_error
        store.requeue("flow", on_change="reuse")
        answer_and_continue(store)

        assert store.result("flow", 0) == version
        assert [doubt.step for doubt in store.doubts("flow").doubts] == ["trace"]
        assert store.verify().findings == []


@pytest.mark.parametrize("version", since("0.9.0"))
def test_a_stopped_task_continues_and_an_earlier_decision_holds(version):
    with tessera.open(STORE) as store:
        store.requeue("flow", on_change="reuse")
        answer_and_continue(store)
        answer_and_continue(store)
        continue_report(store, "the-second-value-of-this-key")

        assert (store.result("flow", 0), store.result("report", 0)) == (version, True)
        assert store.verify().findings == []


@pytest.mark.parametrize("version", sorted(ARCHIVES.keys() - {"0.6.0"}))
def test_a_delegated_task_keeps_its_sender_and_recipient():
    with tessera.open(STORE) as store:
        assert [lease.task_id for lease in store.claim_batch("jobs", "other", 2)] == ["open"]
        assert store.claim("jobs", "pc.api-codex-1", addresses=["codex"]).task_id == "sent"
        assert [task.task_id for task in store.sent_tasks("pc.api-claude-1").tasks] == ["sent"]
