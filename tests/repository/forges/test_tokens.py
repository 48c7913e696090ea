"""Where a forge's token is found, and that a token for one host is never used for another."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tessera.core.errors import InvalidRequest
from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.forges import tokens

# Like the real program, this prefers the variables to the saved login, whatever the host.
GH = """#!/bin/sh
saved=$([ "$*" = "auth token --hostname saved.example" ] && echo saved)
echo "${GH_TOKEN:-${GH_ENTERPRISE_TOKEN:-$saved}}"
"""
TEA = """logins:
    - name: 'company: main'
      url: https://tea.example/git/
      token: "0123"
      ssh_host: ssh.tea.example
"""
GIT = """[credential "https://helper.example"]
helper = "!f() { echo username=bot; echo password=helped; }; f"
[core]
askPass = echo
"""


@pytest.fixture
def env(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> dict[str, str]:
    for name, text in {"gh": GH, ".config/tea/config.yml": TEA, ".gitconfig": GIT}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "gh").chmod(0o755)
    monkeypatch.chdir(tmp_path)
    path = f"{tmp_path}{os.pathsep}{os.environ['PATH']}"
    home = {"HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path / ".config")}
    return {**home, "PATH": path, "GIT_CONFIG_NOSYSTEM": "1"}


@pytest.mark.costly
@pytest.mark.parametrize(
    ("kind", "root", "variables", "source"),
    [
        ("github", "github.com", "OWN=a GH_TOKEN=b", "OWN"),
        ("github", "github.com", "GITHUB_TOKEN=a GH_HOST=server.example", "GITHUB_TOKEN"),
        ("github", "github.com", "GH_ENTERPRISE_TOKEN=a GITEA_TOKEN=b", None),
        ("github", "github.com", "GITHUB_TOKEN=a GITHUB_SERVER_URL=https://server.example", None),
        ("github", "company.ghe.com", "GH_TOKEN=a", None),
        ("github", "company.ghe.com", "GH_TOKEN=a GH_HOST=company.ghe.com", "GH_TOKEN"),
        ("github", "server.example", "GH_TOKEN=a GH_ENTERPRISE_TOKEN=b", "GH_ENTERPRISE_TOKEN"),
        ("github", "server.example", "GH_TOKEN=a GH_ENTERPRISE_TOKEN=b GH_HOST=other.example", None),
        ("github", "saved.example", "GH_TOKEN=a", "gh's login"),
        ("gitea", "tea.example/git", "GH_TOKEN=a", "tea's login"),
        ("gitea", "tea.example", "GITEA_TOKEN=0123", None),
        ("gitea", "server.example", "GITEA_TOKEN=a FORGEJO_TOKEN=b", "GITEA_TOKEN"),
        ("forgejo", "server.example", "GITEA_TOKEN=a FORGEJO_TOKEN=b", "FORGEJO_TOKEN"),
        ("gitea", "server.example", "GITEA_TOKEN=a GITEA_SERVER_URL=https://other.example/", None),
        ("gitea", "helper.example", "", "git's credential helper"),
    ],
)
def test_a_token_belongs_to_one_host(
    env: dict[str, str], kind: str, root: str, variables: str, source: str | None
) -> None:
    settings = config.Forge(kind, f"https://{root}/team/project", "OWN")
    env |= dict(word.split("=") for word in variables.split())
    if source is None:
        with pytest.raises(InvalidRequest, match=f"found no token for {root}: set OWN, or run"):
            tokens.find(settings, env, real_runtime())
    else:
        token = tokens.find(settings, env, real_runtime())
        assert token.source == source
        assert token.value == env.get(source) or token.value in ("saved", "0123", "helped")
        assert "value" not in repr(token)


def test_a_saved_login_is_not_used_without_its_encryption(env: dict[str, str]) -> None:
    for root in ("tea.example/git", "helper.example"):
        with pytest.raises(InvalidRequest, match="found no token"):
            tokens.find(config.Forge("gitea", f"http://{root}/team/project"), env, real_runtime())


@pytest.mark.parametrize(
    ("kind", "url", "api"),
    [
        ("github", "http://www.GitHub.com/team/project.git", "https://api.github.com"),
        ("github", "https://company.ghe.com/team/project/", "https://api.company.ghe.com"),
        ("github", "https://server.example:443/team/project", "https://server.example/api/v3"),
        ("gitea", "http://[::1]:3000/git/team/project", "http://[::1]:3000/git/api/v1"),
    ],
)
def test_the_api_is_derived_from_the_url(kind: str, url: str, api: str) -> None:
    address = config.Forge(kind, url).address
    assert (address.api, address.repository) == (api, "team/project")


def test_a_misplaced_token_is_refused_without_repeating_it(env: dict[str, str]) -> None:
    secret = "ab" * 20
    url = "https://server.example/team/project"
    for section in (
        f'url = "https://bot:{secret}@server.example/team/project"',
        f'url = "{url}?token={secret}"',
        f'url = "{url}"\ntoken_env = "{secret}"',
    ):
        with pytest.raises(InvalidRequest, match="must") as refusal:
            config.parse(f'[[agents]]\ncommand = "x"\n[forge]\nkind = "gitea"\n{section}'.encode(), Path("f"))
        assert secret not in str(refusal.value)
    with pytest.raises(
        InvalidRequest, match=r"^the token from OWN has a space or an invalid character: replace it$"
    ):
        tokens.find(config.Forge("gitea", url, "OWN"), {**env, "OWN": f"{secret}\n{secret}"}, real_runtime())
