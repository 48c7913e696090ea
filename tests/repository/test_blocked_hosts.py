"""The default network is closed. A failure that it causes is shown, and one answer lets the work continue."""

import os
import re
import sys

import pytest

from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox import allowed_hosts
from tessera.repository.sandbox.network import Namespace
from tessera.repository.workspace.workspaces import Workspaces
from tests.repository import mock_internet
from tests.support.waiting import until

pytestmark = pytest.mark.external

PYTHON = f"{os.path.realpath(sys.executable)} -I -S"
FETCH = "curl -fsS http://cdn.test/file"
TELEMETRY = "curl -fs http://usage.test/event || true"
EDIT = "echo $TESSERA_TASK_ID > $TESSERA_TASK_ID"


@pytest.fixture(autouse=True)
def internet(project, workers, tmp_path, monkeypatch):
    workers.sandbox = {"read": [str(tmp_path / "scripts")], "write": [str(tmp_path / "scripts")]}
    with mock_internet.serving(tmp_path) as server:
        project.env |= server.env
        for name, value in server.env.items():
            monkeypatch.setenv(name, value)
        yield server


def questions(project):
    return project.store.questions(open=True).questions


def answer(project, text):
    asked = questions(project)[0]
    project.store.answer(asked.question_id, text)
    return asked.question


@pytest.mark.parametrize("step", ["setup", "agent", "silent agent", "gives up", "asks", "hook", "check"])
def test_one_answer_allows_what_a_step_needs(project, workers, internet, step):
    scripts = {
        "agent": [f"{FETCH}; {EDIT}"] * 2,
        "silent agent": [f"curl -fs http://cdn.test; {EDIT}"] * 2,
        "gives up": [f"{TELEMETRY}; {FETCH} || echo 'FAILED: cdn.test is blocked'", f"{FETCH}; {EDIT}"],
        "asks": [f"{TELEMETRY}; {FETCH} || echo 'NEED INPUT: may I use cdn.test?'", f"{FETCH}; {EDIT}"],
    }.get(step, [f"{TELEMETRY}; {EDIT}"])
    workers.workspace = {"setup": FETCH} if step == "setup" else {}
    check = FETCH if step == "check" else "true"
    if step == "hook":
        project.write(".git/hooks/pre-commit", f"#!/bin/sh\n{FETCH}", executable=True)
        project.user.record()
    for name in "ab":
        workers.task(name, *scripts)

    assert "connect to cdn.test:80?" in workers.drain(check=check)
    assert (internet.reached, len(questions(project))) == (set(), 2)
    assert "connect to cdn.test:80?\nThe sandbox blocked that, and " in answer(project, "allow")
    workers.drain(check=check)

    assert {"a", "b"} <= set(project.files())
    assert (questions(project), workers.errors("a"), internet.reached) == ([], [], {"cdn.test"})
    assert len(workers.prompts("a")) == len(scripts)


def test_a_check_that_hides_the_cause_asks_if_the_target_fails_too(project, workers):
    check = "curl -fs http://cdn.test || { echo 1 failed; false; }"
    workers.task("a", EDIT)
    workers.drain(check=check)
    assert "cdn.test:80" in answer(project, "allow")
    workers.drain(check=check)
    assert "a" in project.files()


def test_a_refusal_is_remembered_and_shown_with_the_failure(project, workers, internet):
    workers.task("a", FETCH, FETCH, EDIT)
    workers.drain()
    answer(project, "refuse")
    workers.drain()
    (error,) = workers.errors("a")
    assert 'The sandbox blocked connections to "cdn.test:80"' in error
    assert ("a" in project.files(), questions(project), internet.reached) == (True, [], set())


def test_telemetry_raises_no_question_even_if_something_else_fails(project, workers, internet):
    workers.workspace = {"setup": TELEMETRY}
    workers.task(
        "a", f"{TELEMETRY}; echo 'out of ideas' >&2; false", "echo 1 > wrong", "rm wrong; echo 1 > a"
    )
    workers.drain(check=f"{TELEMETRY}; test ! -e wrong || {{ echo 1 failed; false; }}")
    assert ("a" in project.files(), project.store.questions().questions, internet.reached) == (
        True,
        [],
        set(),
    )


def test_a_host_in_a_landed_lock_file_needs_an_answer(project, workers, internet):
    lock = '{"a": {"resolved": "http://%s/a.tgz"}}'
    project.commit("package-lock.json", lock % "known.test")
    workers.task("a", f"curl -fsS http://known.test; echo '{lock % 'cdn.test'}' > package-lock.json")
    workers.drain()
    assert "cdn.test" in (project.path / "package-lock.json").read_text()
    workers.task("b", FETCH)
    workers.drain()
    assert (len(questions(project)), internet.reached) == (1, {"known.test"})


@pytest.mark.parametrize(
    ("settings", "reached"),
    [
        ({"hosts": ["cdn.test"]}, {"cdn.test", "known.test"}),
        ({"network": ["cdn.test"]}, {"cdn.test"}),
        ({"network": "none"}, set()),
    ],
)
def test_hosts_adds_to_the_detected_ones_and_a_list_replaces_them(
    project, workers, internet, settings, reached
):
    project.commit("requirements.txt", "--index-url http://known.test/simple")
    workers.sandbox |= settings
    workers.task("a", f"{FETCH} || true; curl -fsS http://known.test; {EDIT}", EDIT)
    workers.drain()
    assert (internet.reached, project.store.questions().questions) == (reached, [])


@pytest.mark.parametrize("has_raw_sockets", [True, False])
def test_the_users_port_needs_an_answer(project, workers, internet, monkeypatch, has_raw_sockets):
    connect = f"{PYTHON} -c \"import socket; socket.create_connection(('localhost', $(cat port)))\""
    if not has_raw_sockets:
        create = Namespace.create
        monkeypatch.setattr(Namespace, "create", lambda self, _: create(self, []))
        connect = f"{connect} || {{ echo refused: localhost:$(cat port); false; }}"
    project.commit("port", str(internet.port))
    workers.task("a", EDIT)
    workers.drain(check=connect)
    assert f"localhost:{internet.port}?\nThey would use your own server" in answer(project, "allow")
    workers.drain(check=connect)
    assert "a" in project.files()


def test_a_check_does_not_reuse_the_users_server(project, workers, internet):
    """Like Playwright, it starts its own server if none responds. That one serves the broken branch."""
    project.commit(
        "check.py",
        f"import socket\naddress = ('127.0.0.1', {internet.port})\n"
        "if socket.socket().connect_ex(address):\n"
        "    server = socket.create_server(address)\n"
        "    socket.create_connection(address)\n"
        "    assert open('page').read() != 'broken\\n', f'connected to {address}'",
    )
    project.commit("page", "fine")
    workers.task("a", "echo broken > page", "echo repaired > page")
    workers.drain(check=f"{PYTHON} check.py")
    assert ((project.path / "page").read_text(), project.store.questions().questions) == ("repaired\n", [])


def test_the_mirror_in_an_ignored_npmrc_works_without_its_token(project, workers, internet):
    project.commit(".gitignore", ".npmrc")
    project.write(".npmrc", "registry=http://mirror.test/\n//mirror.test/:_authToken=a-dummy-secret")
    workers.task("a", "cp ~/.npmrc seen; curl -fsS http://mirror.test")
    workers.drain()
    seen = (project.path / "seen").read_text()
    assert (seen.endswith("registry=http://mirror.test/\n"), internet.reached) == (True, {"mirror.test"})


def test_an_answer_reaches_a_program_that_is_already_running(project):
    repository = Repository(project.path, real_runtime())
    workspaces = Workspaces.open(repository, config.Workspace(), config.Sandbox(), print)
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    launcher = workspaces.launcher(worktree)
    try:
        proxy = launcher.command(["true"]).env["http_proxy"]
        allowed_hosts.decide(repository.clone.state, ["cdn.test:80"], is_allowed=True)
        workspaces.prepare(worktree)
        assert launcher.run(f"http_proxy={proxy} {FETCH}", timeout=500).output == "hello"
    finally:
        workspaces.release(worktree)


def test_up_starts_and_asks_if_the_preflights_setup_is_blocked(project, cli):
    project.write_config({"command": EDIT}, sandbox={}, workspace={"setup": FETCH}, landing={"check": "true"})
    project.task("a")
    with project.start("up", "--drain") as up:
        until(lambda: questions(project))
        assert "cdn.test:80" in cli.run("status")
        cli.run("answer", "a", "allow")
        assert "connect to cdn.test:80?" in "".join(up.communicate())
    assert up.returncode == 0
    assert "a" in project.files()


def test_a_lead_hears_of_a_host_that_the_consent_does_not_cover(project, team, internet):
    project.commit("requirements.txt", "--index-url https://known.test/simple")
    settings = {"sandbox": {}, "landing": {"check": FETCH}}
    (network,) = re.findall("network: .*", team.set_up({"command": "echo 1 > a"}, **settings))
    assert re.search("only the models, .*known.test, .*pypi.org.*; for others, you are asked", network)
    project.commit("requirements.txt", "--index-url http://cdn.test/simple")
    assert network in team.set_up({"command": "echo 2 > a"}, **settings)
    lead = team.lead()

    task_id = lead.change()

    assert "connect to cdn.test:80?" in lead.until(task_id, "waits for the user's answer")
    project.run("answer", questions(project)[0].question_id, "allow")
    assert "It has landed" in lead.result(task_id)


def test_a_reviewers_failure_names_the_blocked_host(project, workers, cli):
    workers.sections = {"review": {"command": "curl -fs http://cdn.test/file"}}
    workers.task("a", EDIT)

    workers.drain(check="true")

    while not questions(project):  # the review is retried before a person is asked
        workers.land(check="true")

    assert 'blocked connections to "cdn.test:80"' in " ".join(cli.run("answer", "a").split())
