"""`tessera init` recognizes the remote's forge. Only servers on loopback are probed."""

from __future__ import annotations

import re
from contextlib import closing
from pathlib import Path

import pytest
from httpx import Request, Response

from tessera.repository import config
from tessera.repository.forges.tokens import USUAL_VARIABLES
from tessera.repository.git.checkout import Checkout
from tessera.team.setup import draft
from tests.repository.forges.serving import Server
from tests.support.team.init_repository import Repository, repository  # noqa: F401

# ruff: noqa: F811 - the imported fixture is an argument of the tests

FILES = {
    "gh/hosts.yml": "server.example:\n    user: bot\n",
    "tea/config.yml": "logins:\n- url: http://tea.example:3000/git\n  ssh_host: ssh.example:2222\n",
    "ssh": '#!/bin/sh\n[ "$3" = work ] && echo hostname github.com\n',
}
REMOTES = {
    "https://bot:password@github.com/team/project.git": ("github", "https://github.com"),
    "git@github.com:team/project": ("github", "https://github.com"),
    "ssh://git@ssh.github.com:443/team/project.git": ("github", "https://github.com"),
    "work:team/project.git": ("github", "https://github.com"),
    "company@company.ghe.com:team/project.git": ("github", "https://company.ghe.com"),
    "git@server.example:team/project.git": ("github", "https://server.example"),
    "short:team/project": ("forgejo", "https://codeberg.org"),
    "https://gitea.com/team/project": ("gitea", "https://gitea.com"),  # rewritten to a local mirror
    "ssh://git@ssh.example:2222/team/project.git": ("gitea", "http://tea.example:3000/git"),
    "http://tea.example:3000/git/team/project.git": ("gitea", "http://tea.example:3000/git"),
    "ssh://git@unknown.example:2222/team/project.git": None,
    "git@gitlab.com:team/project.git": None,
    "../team/project": None,
}


@pytest.fixture(autouse=True)
def env(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "ssh").chmod(0o755)
    for name in (*USUAL_VARIABLES, "GH_HOST", "GH_CONFIG_DIR", "GITHUB_SERVER_URL"):
        monkeypatch.delenv(name, raising=False)
    for name in ("HOME", "XDG_CONFIG_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    return {"XDG_CONFIG_HOME": str(tmp_path), "PATH": str(tmp_path)}


@pytest.fixture
def probed(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """The servers that would have been probed."""
    roots: list[str] = []
    monkeypatch.setattr(draft, "probe_forge", roots.append)
    return roots


@pytest.mark.costly
def test_remotes_are_recognized(repository: Repository, env: dict[str, str], probed: list[str]) -> None:
    repository.commit({})
    repository.git("config", "url.ssh://git@codeberg.org/.insteadOf", "short:")
    repository.git("config", "url./mirror/.insteadOf", "https://gitea.com/")
    checkout = Checkout(repository.path)
    for url, expected in REMOTES.items():
        repository.git("config", "remote.origin.url", url)
        settings = expected and config.Forge(expected[0], f"{expected[1]}/team/project")
        assert draft.detect_forge(checkout, "origin", env) == settings, url
    assert probed == ["https://unknown.example"]


@pytest.mark.parametrize(
    ("responses", "kind"),
    [
        ([Response(200, json={"version": "11.0.1+gitea-1.22.0"})], "forgejo"),
        ([Response(403, json={"message": "Only signed in user is allowed to call APIs."})], "gitea"),
        ([Response(404), Response(401, headers={"X-GitHub-Enterprise-Version": "3.17.0"})], "github"),
        ([Response(200, text="<html>"), Response(200, text="<html>")], None),
        ([None], None),
    ],
)
def test_a_server_is_recognized(responses: list[Response | None], kind: str | None) -> None:
    with closing(Server(lambda _: responses.pop(0))) as server:
        assert draft.probe_forge(server.origin) == kind


def test_flags_enable_the_sections(repository: Repository, monkeypatch: pytest.MonkeyPatch) -> None:
    repository.commit({})
    requests: list[Request] = []
    monkeypatch.setenv("GITEA_TOKEN", "hidden")
    with closing(
        Server(lambda sent: requests.append(sent) or Response(200, json={"version": "1.25.5"}))
    ) as server:
        url = f"{server.origin}/git/team/project"
        repository.git("remote", "add", "origin", url.replace("//", "//bot:hidden@") + ".git")
        printed = repository.init("--no-sandbox", "--print", agent="codex").partition("warning")[0]
        output = repository.init("--no-sandbox", "--pull-requests", "--issues", "agent")
    assert re.search(r"token: +from GITEA_TOKEN", output)
    assert "hidden" not in output + printed + str([request.headers.raw for request in requests])
    assert {request.url.path for request in requests} == {"/git/api/v1/version"}
    features = {"pull_requests": config.PullRequests(), "issues": config.Issues("agent")}
    assert repository.settings.forge == config.Forge("gitea", url, **features)
    assert repository.settings.landing.push == "origin"

    assert config.parse(printed.encode(), Path()).forge == config.Forge("gitea", url)
    enabled = re.sub(r"(?m)^# (?=\[|(push|merge|label|person|program) =)", "", printed)
    settings = config.parse(enabled.encode(), Path())
    assert settings.review.person
    assert settings.forge
    assert settings.forge.pull_requests
    assert settings.forge.issues


def test_only_the_user_may_choose_plain_http(repository: Repository, probed: list[str]) -> None:
    assert "there is no remote" in repository.init("--no-sandbox", "--pull-requests", code=1)
    repository.git("remote", "add", "origin", "http://tea.example:3000/git/team/project")
    assert "does not use HTTPS" in repository.init("--no-sandbox", "--issues", "agent", code=1)
    repository.init("--no-sandbox")
    assert repository.settings.forge is None
    assert '# url = "http://tea.example' in (repository.path / config.FILE).read_text()
