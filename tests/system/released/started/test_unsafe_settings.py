"""Work that version 0.8 left half finished, with the settings that it wrote, completes after one question."""

import json
from contextlib import contextmanager
from pathlib import Path

import pytest

import tessera
from tests.support.last_release import released_source
from tests.support.team import project
from tests.support.team.terminal_job import shell_in
from tests.support.waiting import until
from tests.system.released.started.make import delegate
from tests.system.released.started.repository import STORE, Repository

pytestmark = [pytest.mark.external, pytest.mark.usefixtures("new_interpreters")]

VERSION_0_8 = "993a5b6ec"


@contextmanager
def with_0_8(repository):
    repository.env["PYTHONPATH"] = str(released_source(VERSION_0_8))
    yield
    del repository.env["PYTHONPATH"]


@pytest.fixture
def repository(tmp_path):
    """A repository with a `.env`, and the settings that `tessera init` of 0.8 wrote for it."""
    repository = Repository(tmp_path)
    repository.path.mkdir()
    (tmp_path / "sessions").mkdir()
    for name, text in {"README": "A project.", ".env": "PASSWORD=private", ".gitignore": ".env"}.items():
        (repository.path / name).write_text(f"{text}\n")
    repository.git("init", "--quiet", "--initial-branch=main", "--template=")
    repository.git("add", ".")
    repository.git("commit", "--quiet", "--message", "Begin")
    with with_0_8(repository):
        repository.run("init", "--agent", project.AGENT, "--check", "test -e README")
    file = repository.path / "swarm.toml"
    script = Path(project.__file__).with_name("scripted_agent.py")
    needs = {"read": [str(script)], "write": [str(tmp_path / "sessions")], "env": ["SCRIPTED_*"]}
    lines = "".join(f"{name} = {json.dumps(value)}\n" for name, value in needs.items())
    file.write_text(file.read_text().replace("enabled = true\n", f"enabled = true\n{lines}"))
    return repository


def answer_once(repository, command):
    with shell_in(repository) as shell:
        shell.start(f"{command}; echo exit=$?")
        asked = shell.read_until("(y, n, keep): ")
        assert ('network = "open"' in asked, 'copy = ["/.env"]' in asked) == (True, True)
        shell.type("y\n")
        assert "exit=0" in shell.read_until()


def test_a_team_waits_for_the_answer_and_finishes(repository, tmp_path):
    with repository.team() as team:
        with with_0_8(repository):
            repository.run("team", "claude", "--yes")
            old_lead = team.lead()
            ids = delegate(old_lead)
            repository.run("down")
            old_lead.kill()
        team.records.stopped.unlink()  # as after a reboot
        (tmp_path / "sessions" / "go").touch()

        commit = repository.git("rev-parse", f"tessera/{ids['asking']}/1").strip()
        repository.run("answer", ids["asking"], "approve", "--commit", commit)
        assert "not safe" in " ".join(repository.run("status").split())
        lead = team.lead()
        assert "run `tessera team`" in lead.error("delegate", text="Look", worktree="read")
        assert not team.supervisor()

        answer_once(repository, "team")

        with tessera.open(repository.path / STORE) as store:
            until(lambda: {found.task.state for found in store.code_changes().changes} == {"done"})
            assert [store.task(ids[name]).attempts for name in ("landed", "asking")] == [1, 1]
        assert {"asking", "changing", "landed", "needing"} <= set(repository.git("ls-files").split())
        lead.ask("sh ls -A > $SCRIPTED_SESSIONS/files", "say Looked")
        assert {"README", ".env"} & set((tmp_path / "sessions" / "files").read_text().split()) == {"README"}


def test_a_team_finishes(repository, tmp_path):
    def enqueue(name, *steps):
        repository.run("enqueue", "tasks", "\n".join([name, *(f"> {step}" for step in steps)]), "--id", name)

    with with_0_8(repository), shell_in(repository) as shell:
        enqueue("first", "write first first")
        shell.start("up")
        until((repository.path / "first").exists)
        enqueue(
            "second",
            "sh echo once >> second; touch $SCRIPTED_SESSIONS/started",
            "await go",
            "sh ls -A > resumed",
        )
        until((tmp_path / "sessions" / "started").exists)
        repository.run("down")
        enqueue("third", "sh ls -A > third")
    (tmp_path / "sessions" / "go").touch()
    with (repository.path / "swarm.toml").open("a") as settings:
        settings.write("\n[review]\nby_default = false\n")  # the scripted agent gives no verdict

    answer_once(repository, "up --drain")

    assert repository.git("show", "main:first", "main:second") == "first\nonce\n"
    assert ".env" not in repository.git("show", "main:third", "main:resumed").split()
    assert repository.git("log", "--format=%h", "--", "first").count("\n") == 1
