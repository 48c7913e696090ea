"""Setting up several clients, so that they may use the tools, and undoing that."""

import json
import tomllib
from pathlib import Path

import pytest
from click.testing import CliRunner

from tessera.cli.mcp import registration
from tessera.errors import InvalidRequest
from tessera.team.setup.mcp_config import CLAUDE_ASK_RULES
from tests.cli.set_up_home import files, git, home, install, run  # noqa: F401
from tests.support import allowed_set_up, opencode_version

pytestmark = [pytest.mark.costly, pytest.mark.usefixtures("home")]
CLIENTS = ["claude", "codex", "opencode"]
CLAUDE = Path(".claude/settings.local.json")
CODEX = Path(".codex/config.toml")
OPENCODE = Path(".opencode/opencode.json")


def allow(*args):
    return CliRunner().invoke(allowed_set_up.command, args, catch_exceptions=False).stdout.splitlines()


def remove(*clients):
    for client in clients:
        registration.remove(registration.Request(client, "tessera", None, True, lambda *_: None))


def write(path, text):
    path.parent.mkdir(exist_ok=True)
    path.write_bytes(text.encode())


def everything():
    return files(Path.home())


def test_a_plan_names_each_file_once_and_writes_nothing():
    before = everything()
    paths = [line for line in allow(*CLIENTS, "--dry-run") if line]

    assert len(paths) == len(set(paths))
    assert {str(Path(name).absolute()) for name in (CLAUDE, CODEX, ".git/info/exclude")} < set(paths)
    remove(*CLIENTS)
    assert everything() == before
    assert not Path(".git/tessera").exists()


def test_several_clients_are_set_up_from_a_worktree_and_removed(monkeypatch):
    before = everything()
    monkeypatch.chdir("../wt")
    allow(*CLIENTS)

    assert allow(*CLIENTS) == []
    permissions = {"allow": ["mcp__tessera"], "ask": list(CLAUDE_ASK_RULES)}
    assert json.loads(("../api" / CLAUDE).read_text()) == {"permissions": permissions}
    assert git("status", "--short") == git("status", "--short", cwd="../api") == ""
    remove("claude", "codex")
    assert [registration.is_installed(client, "tessera") for client in CLIENTS] == [False, False, True]
    remove(*CLIENTS)
    assert everything() == before
    assert not Path("../api/.claude").exists()


@pytest.mark.parametrize(
    ("path", "text"),
    [
        (CLAUDE, ""),
        (CLAUDE, "{}\n"),
        (CLAUDE, "{\n}"),
        (CLAUDE, '{"permissions": {}}'),
        (CLAUDE, '{\n  "permissions": {\n    "allow": [],\n    "deny": []\n  }\n}\n'),
        (CLAUDE, '{\r\n\t"permissions": {"allow": ["Read"]}\r\n}'),
        (CLAUDE, '{"permissions": {"allow": ["mcp__tessera"]}}'),
        (CLAUDE, '{"permissions": {"ask": ["Read"]}}'),
        (OPENCODE, '{\n  "permission": {\n    "bash": "ask"\n  }\n}\n'),
        (CODEX, '# Mine\r\nmodel = "a"\r\n\r\n[tui]\r\n'),
        (CODEX, "mcp_optional_startup_grace_ms = 10000\n"),
    ],
)
def test_removal_restores_the_users_settings(path, text):
    write(path, text)
    before = everything()
    allow(*CLIENTS)
    allow(*CLIENTS)
    assert json.loads(CLAUDE.read_text())["permissions"]["allow"].count("mcp__tessera") == 1
    assert tomllib.loads(CODEX.read_text())["mcp_optional_startup_grace_ms"] == 10_000
    remove(*CLIENTS)

    assert everything() == before


@pytest.mark.parametrize(("own", "kept"), [({"bash": "deny"}, {"bash": "deny"}), ("ask", {"*": "ask"})])
def test_opencode_asks_before_it_decides_and_keeps_the_users_rules(own, kept):
    write(OPENCODE, json.dumps({"permission": own}))
    allow("opencode")
    *others, version_1, version_2 = json.loads(OPENCODE.read_text())["permission"].items()

    assert (dict(others), version_1[0], version_2[0]) == (kept, "bash*", "shell*")
    assert version_1[1]["*tessera *answer *"] == version_2[1]["*tessera *answer *"] == "ask"


@pytest.mark.parametrize(("printed", "is_2"), [("1.19.5", False), ("opencode v2.2.5", True)])
def test_only_opencode_2_gets_the_settings_that_keep_its_tools_loaded(tmp_path, monkeypatch, printed, is_2):
    opencode_version.install(tmp_path, monkeypatch, printed)
    before = everything()
    allow("opencode")
    settings = json.loads(OPENCODE.read_text())
    remove("opencode")

    assert (settings["mcp"]["tessera"].get("codemode") is False) == is_2
    assert (settings.get("experimental") == {"location_idle_timeout": False}) == is_2
    assert everything() == before


def test_an_earlier_set_up_gains_the_rules_that_ask():
    before = everything()
    allow("claude")
    write(CLAUDE, '{"permissions": {"allow": ["mcp__tessera"]}}')
    allow("claude")

    assert json.loads(CLAUDE.read_text())["permissions"]["ask"] == list(CLAUDE_ASK_RULES)
    remove("claude")
    assert everything() == before


def test_removal_keeps_what_the_user_added():
    allow(*CLIENTS)
    write(CLAUDE, '{"permissions": {"allow": ["mcp__tessera", "Read"]}}')
    write(CODEX, f'model = "a"\n{CODEX.read_text()}')
    remove(*CLIENTS)

    assert CLAUDE.read_text() == '{"permissions": {"allow": ["Read"]}}'
    assert tomllib.loads(CODEX.read_text()) == {"model": "a"}


def test_mcp_install_keeps_the_settings_and_removes_them(run):  # noqa: F811
    before = everything()
    allow(*CLIENTS)
    for client in CLIENTS:
        install(run, client, "--queue", "other", "--tools", "all")
    server = tomllib.loads(CODEX.read_text())["mcp_servers"]["tessera"]

    assert (server["omit_tools_from"], server["default_tools_approval_mode"]) == (["deferred"], "approve")
    assert "mcp__tessera" in CLAUDE.read_text()
    for client in CLIENTS:
        run("mcp", "install", client, "--remove", "--yes")
    assert everything() == before


def test_tracked_settings_get_no_permission():
    write(CLAUDE, "{}")
    git("add", "--force", CLAUDE)

    warning = allow("claude")[-1]
    assert "claude --allowedTools mcp__tessera" in warning
    assert CLAUDE_ASK_RULES[0] in warning
    assert CLAUDE.read_text() == "{}"


@pytest.mark.parametrize("text", ['{"permissions": []}', '{"permissions": {"allow": "Read"}}'])
def test_unexpected_settings_change_nothing(text):
    write(CLAUDE, text)
    before = everything()
    with pytest.raises(InvalidRequest, match="must be a list"):
        allow(*CLIENTS)

    assert everything() == before
