"""The forge's token stays away from everything that agents control."""

from __future__ import annotations

import shlex
from contextlib import closing

import pytest
from httpx import Response

from tessera.core.runtime import real_runtime
from tessera.core.system.temporary_directories import TemporaryDirectory
from tessera.repository import config
from tessera.repository.git.repository import Repository
from tessera.repository.processes.launcher import Launcher
from tessera.team.agents.live.terminal import Terminal
from tests.repository.forges.serving import Server
from tests.support.team.cli_runner import InProcess
from tests.support.team.project import Project
from tests.support.team.shell_workers import Workers
from tests.support.waiting import until

SECRET = "value-that-must-not-leak"
FORGE = {"kind": "gitea", "url": "https://forge.invalid/team/project", "token_env": "OWN_TOKEN"}
# This pattern does not match itself.
FORBIDDEN = "'must-not-lea[k]|^(OWN|GH|GITEA)_TOKEN='"
PROBE = f"env | grep -q ^KEPT=yes && ! (env; git config --list; git remote -v) | grep -E {FORBIDDEN}"


@pytest.mark.parametrize(
    "sandbox",
    [
        {"enabled": False},
        pytest.param({"env": ["*_TOKEN", "COPY", "KEPT"]}, marks=pytest.mark.external),
        {"wrapper": ["env"], "network": "open", "env": ["*"]},
    ],
)
def test_no_setting_passes_the_token_to_a_worktree(
    project: Project, workers: Workers, sandbox: dict[str, object]
) -> None:
    project.write_config(forge=FORGE)
    project.env |= {"OWN_TOKEN": SECRET, "GH_TOKEN": "short", "COPY": f"Bearer {SECRET}", "KEPT": "yes"}
    project.git("remote", "add", "origin", f"https://bot:other-{SECRET}@forge.invalid/team/project.git")
    project.git("config", f"url.https://other-{SECRET}@forge.invalid/.insteadOf", "forge:")
    project.git("config", "http.https://forge.invalid/.extraHeader", f"Authorization: other-{SECRET}")
    project.write(".git/hooks/pre-commit", f"#!/bin/sh\n{PROBE}\n", executable=True)
    workers.sandbox = sandbox
    workers.workspace = {"setup": PROBE, "env": {"RENAMED": "${OWN_TOKEN}", "GITEA_TOKEN": "literal"}}
    workers.task("probe")
    workers.work(command=f"sh -c {shlex.quote(PROBE)} && git remote get-url origin > url")
    workers.land(check=PROBE, hooks=True)
    assert workers.errors("probe") == []
    assert project.git("show", "main:url").strip() == "https://forge.invalid/team/project.git"


def test_up_checks_the_token_first_and_warns_without_a_sandbox(
    project: Project, cli: InProcess, monkeypatch: pytest.MonkeyPatch
) -> None:
    documents = {"user": {"id": 1, "login": "bot"}, "project": {"id": 1, "full_name": "team/project"}}
    with closing(Server(lambda _: Response(401))) as server:
        forge = {**FORGE, "url": f"{server.origin}/team/project", "issues": {"label": "agent"}}
        project.write_config({"command": "true"}, forge=forge)
        project.env["OWN_TOKEN"] = SECRET
        assert "the token from OWN_TOKEN is invalid" in cli.run("up", code=1)

        server.respond = lambda request: Response(
            200, json=documents.get(request.url.path.split("/")[-1], [])
        )
        monkeypatch.setattr("tessera.team.supervisor.preflight.Preflight.run", lambda *_: False)
        output = cli.run("up")
    assert "team/project as bot, with the token from OWN_TOKEN" in output
    assert output.count("an agent can find the forge's token") == 1
    assert SECRET not in output


@pytest.mark.external
def test_a_live_session_cannot_get_the_token_from_tmux(
    project: Project, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("OWN_TOKEN", SECRET)
    monkeypatch.setenv("KEPT", "yes")
    repository = Repository(project.path, real_runtime(), forge=config.Forge(**FORGE))
    worktree = repository.worktrees.begin("a", 1, repository.local_target())[0]
    script = f"{PROBE} && tmux show-environment -g > seen && echo clean; echo checked; exec cat"
    with TemporaryDirectory("t.") as scratch:
        terminal = Terminal(scratch, real_runtime(), is_sandboxed=False)
        try:
            terminal.start(
                "a", ["sh", "-c", script], Launcher(repository, config.Workspace(), worktree), {}, []
            )
            until(lambda: "checked" in terminal.last_lines(5))
            assert "clean" in terminal.last_lines(5)
        finally:
            terminal.remove()
    seen = (worktree.path / "seen").read_text()
    assert "KEPT=yes" in seen
    assert SECRET not in seen
