"""The store that commands and programs use when none is named, and the line that announces a new one."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path

import httpx
import pytest
from click.testing import CliRunner, Result

import tessera
from tessera.cli.main import main
from tessera.core.locations.repository_store import default_location, record, repository_of
from tests.support.git_repositories import git, new_repository, new_submodule, new_worktree

pytestmark = pytest.mark.costly

SHARED = ".git/tessera/tessera.db"


def run(directory: Path, *words: str, code: int = 0, **env: str) -> Result:
    with chdir(directory):
        result = CliRunner().invoke(main, words, env=env, prog_name="tessera", catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result


def queues(directory: Path, *words: str, **env: str) -> str:
    return run(directory, "queues", "list", *words, **env).stdout


def set_up(root: Path, location: str | None = None) -> None:
    repository = repository_of(root)
    assert repository is not None
    record(repository, location or default_location(repository))


def new_store(path: Path, queue: str) -> Path:
    with tessera.open(path) as store:
        store.define_queue(queue)
    return path


def add_team(root: Path) -> None:
    (root / "swarm.toml").write_text('[sandbox]\nenabled = false\n\n[[agents]]\ncommand = "true"\n')
    git(root, "add", "swarm.toml")
    git(root, "commit", "-m", "Add a team")


@contextmanager
def serving(directory: Path, **env: str) -> Iterator[tuple[str, subprocess.Popen[str]]]:
    """Run `tessera serve` without `--store`, and yield its URL and process."""
    command = [sys.executable, "-m", "tessera.cli.main", "serve", "--port", "0"]
    with subprocess.Popen(
        command,
        cwd=directory,
        env=os.environ | env,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as process:
        assert process.stdout is not None
        try:
            yield process.stdout.readline().strip(), process
        finally:
            process.terminate()


@pytest.fixture(autouse=True)
def no_named_store(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("TESSERA_STORE", raising=False)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.chdir(tmp_path)


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """A repository that was set up, whose store has the queue `shared-jobs`."""
    root = new_repository(tmp_path / "api")
    set_up(root)
    run(root, "queues", "define", "shared-jobs")
    return root


@pytest.mark.parametrize("place", ["api-feature", "api/.claude/worktrees/x"])
def test_subdirectories_and_worktrees_share_the_store(root: Path, place: str) -> None:
    worktree = new_worktree(root, root.parent / place)
    for directory in (root / "src", worktree, worktree / "src"):
        assert run(directory, "enqueue", "shared-jobs", "k", "{}").stderr == ""
    assert list(root.parent.rglob("tessera.db")) == [root / SHARED]


def test_the_store_survives_git_clean_and_a_move(root: Path) -> None:
    git(root, "clean", "-fdx")
    moved = root.rename(root.with_name("moved"))
    assert "shared-jobs" in queues(moved / "src")


def test_a_submodule_does_not_use_the_outer_store(root: Path) -> None:
    submodule = new_submodule(root, "lib")
    assert f"no store at {submodule}/tessera.db" in run(submodule, "queues", "list", code=1).stderr


def test_a_named_or_local_store_wins(root: Path) -> None:
    named = str(new_store(root / "named.db", "named-jobs"))
    new_store(root / "src/tessera.db", "local-jobs")
    assert "named-jobs" in queues(root, TESSERA_STORE=named)
    assert "named-jobs" in queues(root, "--store", named)
    assert "local-jobs" in queues(root / "src")
    run(root, "queues", "list", "--store", "./tessera.db", code=1)


def test_a_repository_that_was_not_set_up_uses_the_current_directory(tmp_path: Path) -> None:
    root = new_repository(tmp_path / "api")
    run(root, "queues", "define", "first")
    assert f"{root}/src/tessera.db\n" in run(root / "src", "queues", "define", "second").stderr


def test_a_damaged_record_stops_only_commands_that_need_it(root: Path) -> None:
    (root / ".git/tessera/store").write_text("")
    assert "is damaged" in run(root, "queues", "define", "more", code=1).stderr
    assert "shared-jobs" in queues(root, "--store", SHARED)


def test_the_library_finds_the_store(root: Path) -> None:
    with chdir(root / "src"):
        with tessera.open() as store:
            assert [queue.name for queue in store.queues()] == ["shared-jobs"]
            store.enqueue(queue="shared-jobs", kind="k", brief={}, task_id="t")
        assert tessera.App(queue="more").location == str(root / SHARED)
        worker = tessera.Worker("shared-jobs")
        worker.handles("k")(lambda lease, context: "done")
        worker.run(drain=True)
    assert json.loads(run(root, "tasks", "show", "t", "--json").stdout)["state"] == "done"


def test_completion_finds_the_store(root: Path) -> None:
    words = {"COMP_WORDS": "tessera enqueue sha", "COMP_CWORD": "2", "_TESSERA_COMPLETE": "bash_complete"}
    with chdir(root / "src"):
        assert "shared-jobs" in CliRunner().invoke(main, env=words, prog_name="tessera").stdout


def test_the_service_and_sign_in_find_the_store(root: Path) -> None:
    with serving(root / "src") as (url, _):
        assert run(root, "sign-in").stdout.startswith(url)
        assert "--store" not in httpx.get(f"{url}/admin", trust_env=False).text


def test_a_team_uses_the_same_store(root: Path) -> None:
    add_team(root)
    worktree = new_worktree(root, root.with_name("feature"))
    for directory in (root / "src", worktree):
        output = run(directory, "up", "--drain").output
        assert "store" not in output
    git(root, "clean", "-fdx")
    for directory in (root, worktree / "src"):
        assert json.loads(run(directory, "doctor", "--json").stdout)["store"] == str(root / SHARED)
    assert list(root.parent.rglob("tessera.db")) == [root / SHARED]


def test_a_team_keeps_its_earlier_store_until_the_link_is_deleted(tmp_path: Path) -> None:
    root = new_repository(tmp_path / "api")
    add_team(root)
    run(root, "up", "--drain")
    set_up(root, str(new_store(tmp_path / "other.db", "other-jobs")))
    assert "other-jobs" not in queues(root / "src")
    assert "and not the store that was set up" in run(root / "src", "up", "--drain").output
    git(root, "clean", "-fdx")
    assert "other-jobs" in queues(root / "src")
    assert f"there is also an earlier store: {root / SHARED}" in run(root, "up", "--drain").output


def test_a_team_that_replaces_a_deleted_store_records_the_new_one(tmp_path: Path) -> None:
    root = new_repository(tmp_path / "api")
    add_team(root)
    new_store(root / "tessera.db", "old-jobs")
    set_up(root)
    git(root, "clean", "-fdx")
    assert f"created a new store: {root / SHARED}" in run(root, "up", "--drain").stderr
    git(root, "clean", "-fdx")
    assert "tasks" in queues(root)


def test_a_record_in_the_worktree_of_a_teams_agent_is_ignored(tmp_path: Path) -> None:
    worktree = new_repository(tmp_path / "tessera-worktrees/api/agent-1")
    (worktree.parent / "checkout").write_text(str(tmp_path / "api/.git"))
    set_up(worktree, str(new_store(tmp_path / "other.db", "other-jobs")))
    assert f"no store at {worktree}/tessera.db" in run(worktree, "queues", "list", code=1).stderr


def test_a_new_store_is_announced_once_on_stderr(tmp_path: Path) -> None:
    first = run(tmp_path, "records", "put", "locks", "deploy", '"ann"', "--json")
    assert first.stderr == f"created a new store: {tmp_path}/tessera.db\n"
    assert json.loads(first.stdout)
    assert run(tmp_path, "queues", "define", "jobs").stderr == ""


def test_a_second_store_in_a_subdirectory_names_the_repositorys_own(tmp_path: Path) -> None:
    root = new_repository(tmp_path / "api")
    (root / "sub").mkdir()
    assert "already has one" not in run(root, "enqueue", "jobs", "First").stderr
    assert f"TESSERA_STORE to {root}/tessera.db\n" in run(root / "sub", "enqueue", "jobs", "Second").stderr
    assert (root / "sub/tessera.db").exists()


def test_restore_and_migration_announce_a_new_store(tmp_path: Path) -> None:
    new_store(tmp_path / "tessera.db", "jobs")
    assert run(tmp_path, "backup", "backup.db").stderr == ""
    assert run(tmp_path, "restore", "backup.db", "--force").stderr == ""
    restored = run(tmp_path, "restore", "backup.db", "--store", "restored.db")
    assert restored.stderr == f"created a new store: {tmp_path}/restored.db\n"
    migrated = run(tmp_path, "migrate-store", "tessera.db", "migrated.db")
    assert migrated.stderr == f"created a new store: {tmp_path}/migrated.db\n"


@pytest.mark.parametrize("ending", ["", "app.store\n"], ids=["on start", "on import"])
def test_the_worker_of_an_app_announces_a_new_store(tmp_path: Path, ending: str) -> None:
    source = "import tessera\napp = tessera.App(queue='jobs')\n@app.task\ndef job() -> None: ...\n"
    (tmp_path / "jobs.py").write_text(source + ending)
    command = [sys.executable, "-m", "tessera.cli.main", "work", "jobs:app", "--drain"]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert done.stderr.count(f"created a new store: {tmp_path}/tessera.db\n") == 1


def test_the_service_announces_a_new_store_in_the_format_of_its_log(tmp_path: Path) -> None:
    with serving(tmp_path, TESSERA_LOG="json") as (_, process):
        assert process.stderr is not None
        line = process.stderr.readline()
    assert json.loads(line)["message"] == f"created a new store: {tmp_path}/tessera.db"


def test_the_library_announces_nothing(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> None:
    new_store(tmp_path / "tessera.db", "jobs")
    assert tuple(capfd.readouterr()) == ("", "")
