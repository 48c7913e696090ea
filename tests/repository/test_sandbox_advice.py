"""Tools that the sandbox must keep working, and advice for what it hides or needs."""

import json
import os
import tomllib
from types import SimpleNamespace

import pytest
import trustme

from tessera.agent_programs.claude import CLAUDE
from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.checkout import Checkout
from tessera.repository.sandbox.bubblewrap import remedy
from tessera.repository.sandbox.sandbox import Sandbox, SandboxUnavailable
from tessera.team.agents.launching import missing_access, program_access
from tests.support.team.sandbox_worktrees import prepared, script


@pytest.mark.parametrize(
    ("file", "advice"),
    [
        (".dockerenv", "--security-opt"),
        ("proc/sys/kernel/apparmor_restrict_unprivileged_userns", "bwrap-userns-restrict"),
        ("other", "allow unprivileged"),
    ],
)
def test_the_remedy_fits_the_system(tmp_path, file, advice):
    (tmp_path / file).parent.mkdir(parents=True, exist_ok=True)
    (tmp_path / file).write_text("1\n")
    assert advice in remedy("bwrap", tmp_path)


@pytest.mark.parametrize(
    ("environ", "expected"),
    [
        ({"CLAUDE_CODE_USE_BEDROCK": "1", "AWS_PROFILE": "x"}, {"env": ["AWS_PROFILE"], "read": ["~/.aws"]}),
        ({"CLAUDE_CODE_USE_VERTEX": "1"}, {"read": ["~/.config/gcloud"]}),
        ({"AWS_PROFILE": "x", "HTTPS_PROXY": "http://user:secret@proxy.invalid"}, {"env": ["HTTPS_PROXY"]}),
    ],
)
def test_the_printed_lines_reveal_the_hidden_credentials(tmp_path, monkeypatch, environ, expected):
    def warnings(lines):
        settings = config.parse(
            f'[[agents]]\nprogram = "claude"\n[sandbox]\nnetwork = "open"\n{lines}'.encode(), tmp_path
        )
        return list(missing_access.model_warnings(settings, {"HOME": str(tmp_path), **environ}))

    monkeypatch.setenv("HOME", str(tmp_path))
    for name in (".aws", ".config/gcloud"):
        (tmp_path / name).mkdir(parents=True)
    (warning,) = warnings("")
    lines = warning.partition("\n")[2]
    assert (tomllib.loads(lines), warnings(lines), "secret" in warning) == (expected, [], False)


@pytest.mark.external
def test_global_packages_of_pnpm_and_the_versions_of_mise(project, tmp_path, monkeypatch):
    home = tmp_path / "someone"
    pnpm = home / ".local/share/pnpm"
    script(pnpm / "store/v11/links/tool/cli", "echo works")
    (pnpm / "global/v11").mkdir(parents=True)
    (pnpm / "global/v11/tool").symlink_to(pnpm / "store/v11/links/tool")
    script(pnpm / "bin/tool", 'exec "$(dirname "$0")/../global/v11/tool/cli"')
    script(home / ".config/mise/config.toml", '[tools]\nnode = "22"\n[env]\nTOKEN = "secret"')
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.delenv("PNPM_HOME", raising=False)
    monkeypatch.setenv("PATH", f"{pnpm}/bin:{os.environ['PATH']}")
    workspaces, worktree = prepared(project)

    command = "mkdir -p ~/.local/share/pnpm/store/new && tool && cat ~/.config/mise/config.toml"
    assert workspaces.launcher(worktree).run(command, timeout=500).output == 'works\ntools."node" = "22"'


def test_a_mac_user_is_asked_for_a_token_if_claude_code_has_no_other_login(tmp_path, monkeypatch):
    def asks(program="claude", lines="", **environ):
        settings = config.parse(f'[[agents]]\nprogram = "{program}"\n[sandbox]\n{lines}'.encode(), tmp_path)
        found = missing_access.model_warnings(settings, {"HOME": str(tmp_path), **environ})
        return "CLAUDE_CODE_OAUTH_TOKEN" in "".join(found)

    monkeypatch.setenv("HOME", str(tmp_path))
    assert not asks()
    monkeypatch.setattr(missing_access, "sys", SimpleNamespace(platform="darwin"))
    assert asks()
    assert not asks("codex")
    assert not asks(lines="enabled = false")
    for name in ("CLAUDE_CODE_OAUTH_TOKEN", "ANTHROPIC_API_KEY", "CLAUDE_CODE_USE_BEDROCK"):
        assert not asks(**{name: "1"})
    script(tmp_path / ".claude/.credentials.json", "")
    assert not asks()


def write(file, text):
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    return file


def test_a_client_certificate_is_named_and_an_authority_is_readable(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    authority = trustme.CA()
    authority.cert_pem.write_to_path(str(tmp_path / "ca.pem"))
    authority.issue_cert("me.test").private_key_and_cert_chain_pem.write_to_path(
        str(key := tmp_path / "me.pem")
    )
    named = {"NODE_EXTRA_CA_CERTS": str(tmp_path / "ca.pem"), "SSL_CERT_FILE": str(key)}
    write(tmp_path / ".claude/settings.json", json.dumps({"env": named}))
    environ = {"HOME": str(tmp_path), "CLAUDE_CODE_CLIENT_CERT": str(key)}
    settings = config.parse(b'[[agents]]\nprogram = "claude"', tmp_path)

    (warning,) = missing_access.model_warnings(settings, environ)

    assert tomllib.loads(warning.partition("\n")[2]) == {
        "env": ["CLAUDE_CODE_CLIENT_CERT"],
        "read": [str(key)],
    }
    assert program_access._model_access(CLAUDE, environ, None).read == (tmp_path / "ca.pem",)


@pytest.mark.external
def test_each_authority_in_claude_codes_settings_is_readable_or_named(project, tmp_path, monkeypatch):
    home = tmp_path / "someone"
    monkeypatch.setenv("HOME", str(home))
    monkeypatch.delenv("CLAUDE_CONFIG_DIR", raising=False)
    public = trustme.CA().cert_pem.bytes().decode()
    bundle = write(home / "bundle.pem", public)
    (home / "hashed").mkdir()
    (home / "hashed/1a2b3c4d.0").symlink_to(write(home / "linked.pem", public))
    with_key = write(home / "with-key.pem", f"{public}-----BEGIN PRIVATE KEY-----")
    of_project = write(home / "project.pem", public)
    named = {"CURL_CA_BUNDLE": bundle, "SSL_CERT_DIR": home / "hashed", "NODE_EXTRA_CA_CERTS": with_key}
    write(home / ".claude/settings.json", json.dumps({"env": named}, default=str))
    project.commit(".claude/settings.json", json.dumps({"env": {"AWS_CA_BUNDLE": str(of_project)}}))

    def warnings(lines):
        settings = config.parse(f'[[agents]]\nprogram = "claude"\n[sandbox]\n{lines}'.encode(), tmp_path)
        return missing_access.all_warnings(settings, Checkout(project.path), {"HOME": str(home)})

    workspaces, worktree = prepared(project)
    files = [bundle, home / "hashed/1a2b3c4d.0", with_key, of_project]
    with program_access.program_access(workspaces, worktree, "claude") as granted:
        found = workspaces.launcher(worktree, granted.access).run(
            ["grep", "-ls", "CERTIFICATE", *map(str, files)], timeout=500
        )
    workspaces.release(worktree)

    assert found.output.splitlines() == list(map(str, files[:2]))
    (warning,) = warnings("")
    lines = warning.partition("\n")[2]
    assert tomllib.loads(lines) == {"read": ["~/with-key.pem", "~/project.pem"]}
    assert warnings(lines) == []


def test_the_printed_lines_make_the_users_mcp_servers_work(project, tmp_path, monkeypatch):
    def warnings(lines):
        agents = "".join(f'[[agents]]\nprogram = "{name}"\n' for name in ("claude", "codex", "opencode"))
        settings = config.parse(f"{agents}[sandbox]\nnetwork = []\n{lines}".encode(), tmp_path)
        return list(
            missing_access.mcp_server_warnings(settings, checkout, {"HOME": str(home), "PATH": "/usr/bin"})
        )

    home = tmp_path / "user"
    monkeypatch.setenv("HOME", str(home))
    checkout = Checkout(project.path, real_runtime())
    project.commit("tools/server.py", "")
    own = {"command": "python3", "args": [str(write(home / "own.py", ""))]}
    local = {"command": str(project.path / "tools/server.py")}
    works = {"command": "python3", "args": ["tools/server.py"]}
    files = {
        ".claude.json": {
            "mcpServers": {"own": own, "works": works, "tessera": {"url": "http://localhost:1"}},
            "projects": {str(project.path): {"mcpServers": {"local": local}}},
        },
        ".config/opencode/opencode.json": {
            "mcp": {
                "fetched": {"command": ["npx", "server"]},
                "off": {"url": "https://no.test", "enabled": False},
            }
        },
    }
    for name, document in files.items():
        write(home / name, json.dumps(document))
    write(home / ".codex/config.toml", '[mcp_servers.remote]\nurl = "https://me:secret@mcp.test/?key=secret"')

    (warning,) = warnings("")

    assert ": own, local, remote, fetched. " in warning
    lines = warning.partition("\n")[2]
    assert tomllib.loads(lines) == {
        "read": ["~/own.py", local["command"]],
        "hosts": ["mcp.test:443", "registry.npmjs.org:443"],
    }
    assert (warnings(lines), "secret" in warning) == ([], False)


def test_a_backend_that_cannot_filter_needs_an_open_network():
    with pytest.raises(SandboxUnavailable, match='network = "open"') as raised:
        Sandbox.open(config.Sandbox(wrapper=("env",)), print)
    assert raised.value.works_with_open_network
    assert Sandbox.open(config.Sandbox(wrapper=("env",), network="open"), print)
    with pytest.raises(SandboxUnavailable) as raised:
        Sandbox.open(config.Sandbox(wrapper=("no-such-program",)), print)
    assert not raised.value.works_with_open_network
