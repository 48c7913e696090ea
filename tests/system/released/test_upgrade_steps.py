"""`tessera doctor` lists the upgrade steps that apply to a release's data, until each is done."""

import json
import subprocess
import sys
from contextlib import closing

import psycopg
import pytest
from click.testing import CliRunner

from tessera.cli.main import main
from tessera.storage.postgres.migrate import version_of
from tessera.team.agents.launching.programs import TESSERA
from tests.support.last_release import released_source
from tests.support.raw_sql import open_sqlite
from tests.system.released.fixtures import HERE, VERSIONS, load_dump, relocate, unpack
from tests.system.released.started.repository import STORE, Repository

pytestmark = [pytest.mark.empty_database, pytest.mark.costly]

BACK_UP, UPGRADE = "back it up", "tessera upgrade-store"
OF_TEAMS = ["once its work is delivered", "reviews the changes of checklists"]
OPEN_STORE = "import sys, tessera; store = tessera.open(sys.argv[1]); print(flush=True); input()"


def run(*arguments):
    result = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.stdout


def steps_in(output):
    advice = json.loads(output)["advice"]
    assert not [each for each in advice if "steps were not checked" in each["says"]]
    listed = [each for each in advice if each["subject"] == "upgrade"]
    assert {each["level"] for each in listed} <= {"note"}
    return [f"{each['says']} -> {each['do']}" for each in listed]


def steps(url):
    """Return a store's steps. Its leases have expired long ago, so the exit code is ignored."""
    return steps_in(CliRunner().invoke(main, ["doctor", "--json", "--store", str(url)]).stdout)


def assert_listed(listed, *parts):
    assert len(listed) == len(parts), listed
    assert all(part in step for part, step in zip(parts, listed, strict=True)), listed


def files_of(directory):
    paths = (path for path in directory.rglob("*") if path.is_file())
    return {path: path.read_bytes() for path in paths if not path.name.endswith(("-wal", "-shm"))}


def format_of(path):
    with closing(open_sqlite(path)) as connection:
        return connection.execute("select max(version) from migrations").get


@pytest.fixture(autouse=True)
def elsewhere(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TESSERA_WAKE_HOME", str(tmp_path / "no-service"))


def test_a_store_has_steps_until_it_is_upgraded(released):
    store = released / "tessera.db"
    before = store.read_bytes()
    listed = steps(store)
    assert store.read_bytes() == before

    earlier = ["upgrade-notes.md"] if format_of(store) < 48 else []
    assert_listed(listed, BACK_UP, *earlier, UPGRADE)
    run("upgrade-store", "--store", store)
    assert steps(store) == []


@pytest.mark.parametrize("released", [VERSIONS[0], "0.8.0"], indirect=True)
def test_a_backup_keeps_the_older_format(released):
    store = released / "tessera.db"
    before = format_of(store)

    assert "verified" in run("backup", "new.db", "--store", store)

    assert (format_of(store), format_of("new.db")) == (before, before)
    assert list(released.glob("*partial*")) == []
    run("restore", "new.db", "--store", "restored.db")


@pytest.mark.parametrize("engine", ["sqlite", pytest.param("postgres", marks=pytest.mark.external)])
@pytest.mark.parametrize(
    ("version", "expected"),
    [
        ("3f1cb8f7", [BACK_UP, "upgrade-notes.md", "tessera replay", UPGRADE]),
        ("0.8.0", [BACK_UP, "tessera replay", UPGRADE, "(tasks with doubts: 1)"]),
        ("0.9.0", [BACK_UP, UPGRADE]),
    ],
)
def test_unfinished_pipelines(version, expected, engine, tmp_path, request):
    directory = unpack(HERE / "pipelines" / f"{version}.tar.xz", tmp_path) / engine
    url = directory / "store.db"
    if engine == "postgres":
        url = load_dump(directory / "store.sql", request.getfixturevalue("dsn"))

    listed = steps(url)

    assert_listed(listed, *expected)
    if engine == "postgres":
        assert "pg_dump" in listed[0]
        with psycopg.connect(url) as connection:
            assert version_of(connection) <= 53


def test_budgets_and_a_process_of_the_last_release():
    env = {"PYTHONPATH": str(released_source("993a5b6ec")), "TESSERA_STORE": "store.db"}
    for command in (
        "enqueue jobs Work --budget-usd 1 --budget-tokens 1000",
        "limits budget tenant --usd 5",
    ):
        subprocess.run([sys.executable, "-m", "tessera", *command.split()], env=env, check=True)
    command = [sys.executable, "-c", OPEN_STORE, "store.db"]
    with subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as old:
        old.stdout.readline()
        listed = steps("store.db")
        old.communicate(b"\n")

    process = [f"in process {old.pid}"] if sys.platform == "linux" else []
    assert_listed(listed, BACK_UP, *process, "(budgets in use: 2)", "only dollars: 1)", UPGRADE)
    assert "process" not in " ".join(steps("store.db"))


def test_doubts_are_listed_until_they_are_dismissed(tmp_path):
    store = unpack(HERE / "team" / "0.8.0.tar.xz", tmp_path) / "api" / STORE
    assert_listed(steps(store), BACK_UP, "(unfinished pipelines: 1)", UPGRADE, "(tasks with doubts: 1)")

    run("upgrade-store", "--store", store)
    shown = run("doctor", "--store", store)
    assert "Upgrade steps:\n  1. an unfinished task stops once" in shown
    assert "No action is needed" not in shown

    run("tasks", "doubts", "--dismiss", "--store", store)
    assert "Upgrade steps" not in run("doctor", "--store", store)


@pytest.mark.parametrize(
    ("released", "expected"),
    [("0.8.0", [UPGRADE, "unsafe values, and no agent starts"]), ("0.9.0", [UPGRADE])],
    indirect=["released"],
)
def test_a_repository_of_tessera_up(released, expected, monkeypatch):
    relocate(released)
    monkeypatch.chdir(released / "project")
    before = files_of(released)

    assert_listed(steps("tessera.db"), BACK_UP, *OF_TEAMS, *expected)
    assert files_of(released) == before


@pytest.mark.parametrize("version", ["0.8.0", "0.9.0"])
def test_a_team_has_steps_until_the_user_has_run_tessera_team(version, tmp_path):
    relocate(unpack(HERE / "started" / f"{version}.tar.xz", tmp_path), STORE)
    repository = Repository(tmp_path)

    def listed():
        command = [*TESSERA, "doctor", "--json"]
        process = subprocess.run(
            command, cwd=repository.path, env=repository.env, capture_output=True, check=False
        )
        return steps_in(process.stdout)

    with repository.team():
        if version == "0.9.0":
            assert_listed(listed(), BACK_UP, *OF_TEAMS, UPGRADE)
            repository.run("upgrade-store")
        else:
            defaults = ["sandbox is on", "package hosts", "`gates` and `hooks`", "$20", "by_default"]
            assert_listed(listed(), BACK_UP, *OF_TEAMS, UPGRADE, *defaults, "run `tessera team`")
            repository.run("team", "--yes", "--no-sandbox")
        assert listed() == []
