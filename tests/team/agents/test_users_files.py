"""The user's settings enter a sandbox by an allow-list. `hidden…` must stay out, and `passed…` must enter."""

import json
import os
import re
from pathlib import Path

import pytest

from tessera.agent_programs import PROGRAMS
from tessera.core.runtime import real_runtime
from tessera.repository import config
from tessera.repository.git.checkout import Checkout
from tessera.repository.git.repository import Repository
from tessera.repository.sandbox.sandbox import Sandbox
from tessera.repository.sandbox.settings_filter import SettingsFilter
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.launching import left_out
from tessera.team.agents.launching.program_access import program_access
from tessera.team.agents.launching.users_files import UsersFiles

SERVER = {"command": "server", "env": {"GITHUB_TOKEN": "hidden_server"}}
CODEX_SETTINGS = """
# experimental_bearer_token = "commented"
model = "passed_model"
approval_policy = "passed_policy"
unknown = "hidden_unknown"
permissions.own.filesystem = { "/data" = "passed_rule" }
model_providers.own = { base_url = "https://passed_route.invalid", experimental_bearer_token = "passed_key" }
shell_environment_policy = { exclude = ["passed_exclusion"], set = { STRIPE_KEY = "hidden_variable" } }
otel.exporter.otlp-http = { endpoint = "https://passed_otel.invalid", headers = { Api-Key = "hidden_otel" } }
profiles.work = { model = "passed_profile", mcp_servers.own.env.TOKEN = "hidden_profile" }
mcp_servers.remote = { url = "https://mcp.invalid", http_headers = { Authorization = "hidden_header" } }
mcp_servers.docs = { command = "passed_server", disabled_tools = ["passed_tool"] }
"""
GEMINI_SETTINGS = {
    "mcpServers": {"forge": SERVER},
    "mcp": {"excluded": ["passed_exclusion"]},
    "tools": {"exclude": ["passed_rule"]},
    "advanced": {"tavilyApiKey": "hidden_search"},
}
# For each program, its files relative to the home directory, or to the project if they start with `./`.
FILES = {
    "claude": {
        ".claude/settings.json": {
            "env": {
                "AWS_SECRET_ACCESS_KEY": "hidden_cloud",
                "ANTHROPIC_ADMIN_KEY": "hidden_admin",
                "ANTHROPIC_AUTH_TOKEN": "passed_token",
                "ANTHROPIC_BASE_URL": "https://passed_route.invalid",
                "HTTPS_PROXY": "http://user:password@passed_proxy.invalid",
                "NODE_EXTRA_CA_CERTS": "/passed_certificates",
                "DISABLE_TELEMETRY": "passed_privacy",
                "VAULT_LOGIN": "passed_for_helper",
            },
            "apiKeyHelper": "vault --login $VAULT_LOGIN",
            "permissions": {"deny": ["Read(passed_rule)"]},
            "hooks": {"PreToolUse": [{"command": "passed_hook"}]},
            "passed_future_switch": True,
            "pluginConfigs": {"own": {"key": "hidden_plugin"}},
        },
        ".claude.json": {
            "primaryApiKey": "passed_key",
            "env": {"OLD_TOKEN": "hidden_old"},
            "mcpServers": {"forge": SERVER, "docs": {"command": "passed_server"}},
        },
        ".claude/.credentials.json": {
            "claudeAiOauth": {"accessToken": "passed_login"},
            "mcpOAuth": {"tracker|0a1b": {"accessToken": "hidden_login"}},
        },
        "./.mcp.json": {"mcpServers": {"database": {"args": ["postgres://me:password@hidden_database"]}}},
        "./.claude/settings.local.json": {
            "env": {"STRIPE_KEY": "hidden_local"},
            "permissions": {"deny": ["passed_local_rule"]},
        },
    },
    "codex": {
        ".codex/config.toml": CODEX_SETTINGS,
        ".codex/work.config.toml": 'model = "passed_file"\nmcp_servers.other.env.TOKEN = "hidden_file"',
    },
    "opencode": {
        ".config/opencode/opencode.jsonc": {
            "provider": {"own": {"options": {"apiKey": "{file:./keys/model}"}}},
            "permission": {"bash": {"passed_rule *": "deny"}},
            "mcp": {
                "forge": {"environment": {"TOKEN": "hidden_server"}},
                "servers": {"second": {"oauth": {"clientSecret": "hidden_client"}}},
            },
        },
        ".config/opencode/keys/model": "passed_key\n",
        ".config/opencode/agents/own.md": "passed_agent\n",
        ".config/opencode/.env": "TOKEN=hidden_file\n",
        "extra.json": {"model": "passed_extra", "mcp": {"extra": SERVER | {"env": {"A": "hidden_extra"}}}},
        "extra/opencode.json": {"model": "passed_directory", "mcp": {"more": {"env": {"A": "hidden_more"}}}},
    },
    "gemini": {
        ".gemini/settings.json": GEMINI_SETTINGS,
        ".gemini/.env": 'export GEMINI_API_KEY="passed_key"\nKEY="a\nGEMINI_MODEL=hidden_line"',
    },
    "qwen": {
        ".qwen/settings.json": GEMINI_SETTINGS | {"env": {"OPENAI_API_KEY": "passed_key", "A": "hidden_a"}},
        ".qwen/.env": "OPENAI_BASE_URL=https://passed_route.invalid\nTOKEN=hidden_file",
    },
}
INLINE = json.dumps({"share": "passed_inline", "mcp": {"inline": {"env": {"A": "hidden_inline"}}}})
READ_EVERYTHING = (
    'env; cat "$OPENCODE_CONFIG" ../../.mcp.json .claude/*; cd;'
    " find -L .claude .codex .config/opencode* .gemini .qwen {home} -type f -exec cat {{}} +"
)


@pytest.fixture
def home(tmp_path, monkeypatch):
    path = tmp_path / "someone"
    path.mkdir()
    monkeypatch.setenv("HOME", str(path))
    for name in os.environ:
        if name.startswith(("ANTHROPIC_", "CLAUDE_", "CODEX_", "OPENAI_", "XDG_CONFIG", "XDG_DATA")):
            monkeypatch.delenv(name)
    return path


def write(path, content):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


def markers(text):
    return set(re.findall(r"(?:hidden|passed)_[a-z_]+", text))


@pytest.mark.external
@pytest.mark.parametrize("program", FILES)
def test_credentials_stay_out_until_the_printed_lines_name_them(project, home, monkeypatch, program):
    def seen_and_notes(lines):
        settings = config.parse(
            f'[[agents]]\nprogram = "{program}"\n[sandbox]\n{lines}'.encode(), project.path
        )
        workspaces = Workspaces(repository, settings.workspace, print, Sandbox.open(settings.sandbox, print))
        workspaces.prepare(worktree)
        with program_access(workspaces, worktree, program) as granted:
            launcher = workspaces.launcher(worktree, granted.access)
            output = launcher.run(READ_EVERYTHING.format(home=home), env=granted.env, timeout=500).output
        assert "commented" not in output or "config.toml" in lines
        return markers(output), left_out.settings_notes(settings, repository.checkout, os.environ)

    for name, content in FILES[program].items():
        write((project.path if name.startswith("./") else home) / name, content)
    everything = markers(json.dumps(FILES[program]))
    if program == "opencode":
        monkeypatch.setenv("OPENCODE_CONFIG", str(home / "extra.json"))
        monkeypatch.setenv("OPENCODE_CONFIG_DIR", str(home / "extra"))
        monkeypatch.setenv("OPENCODE_CONFIG_CONTENT", INLINE)
        everything |= markers(INLINE)
    repository = Repository(project.path, real_runtime())
    worktree, _ = repository.worktrees.begin("a", 1, repository.local_target())

    seen, notes = seen_and_notes("")
    assert seen == {marker for marker in everything if marker.startswith("passed")}
    assert markers(" ".join(notes)) == set()

    unknown = {"hidden_unknown", "hidden_plugin", "hidden_search"} & everything
    lines = notes[0].partition("\n")[2]
    seen, notes = seen_and_notes(lines)
    assert (seen, len(notes)) == (everything - unknown, len(unknown))
    if unknown:
        file = re.findall(r" in (~\S+)\. ", notes[0])
        assert seen_and_notes(f"{lines}\nread = {json.dumps(file)}") == (everything, [])


@pytest.mark.parametrize(
    ("switch", "passed"),
    [
        ("CLAUDE_CODE_USE_BEDROCK", "AWS_SECRET_ACCESS_KEY"),
        ("CLAUDE_CODE_USE_MANTLE", "AWS_SECRET_ACCESS_KEY"),
        ("CLAUDE_CODE_USE_VERTEX", "GOOGLE_APPLICATION_CREDENTIALS"),
        ("CLAUDE_CODE_USE_FOUNDRY", "AZURE_CLIENT_SECRET"),
    ],
)
def test_only_the_cloud_that_serves_the_model_gets_its_credentials(home, switch, passed):
    names = (switch, "AWS_SECRET_ACCESS_KEY", "GOOGLE_APPLICATION_CREDENTIALS", "AZURE_CLIENT_SECRET")
    write(home / ".claude/settings.json", "\ufeff" + json.dumps({"env": dict.fromkeys(names, "1")}))

    files = UsersFiles(PROGRAMS["claude"], {"HOME": str(home)}, config.Sandbox(), home)

    assert list(files.claude_settings()["env"]) == [switch, passed]


@pytest.mark.parametrize(
    ("server", "passes"),
    [
        ({"command": "npx", "args": ["-y", "@modelcontextprotocol/server-memory@1.2", "--port=80"]}, True),
        ({"command": "python", "args": [__file__], "env": {"NODE_ENV": "test", "NAMED": "value"}}, True),
        ({"url": "https://mcp.invalid/v1", "headers": {"Authorization": "Bearer ${TOKEN}"}}, True),
        ({"command": ["docker", "run", "-e", "HOST"], "environment": {"HOST": "{env:HOST}"}}, True),
        ({"env": {"TOKEN": "${TOKEN:-default}"}}, False),
        ({"env": {"READ_ONLY": "1"}}, False),
        ({"args": ["--api-key", "word"]}, False),
        ({"args": ["-e", "PAT=word"]}, False),
        ({"args": ["--config", '{"login": "word"}']}, False),
        ({"args": ["0f8fad5b-d9cb-469f-a165-70867728950e"]}, False),
        ({"url": "https://mcp.invalid/?k=word"}, False),
        ({"url": "https://mcp.invalid/s/Zm9vYmFyMTIzNDU2/mcp"}, False),
        ({"bearer_token": "word"}, False),
    ],
)
def test_a_server_passes_whole_or_not_at_all(server, passes):
    settings_filter = SettingsFilter(config.Sandbox(env=("NAMED",)), ())

    kept = settings_filter.document({"mcpServers": {"own": server}}, PROGRAMS["claude"].allowed)

    assert kept["mcpServers"] == ({"own": server} if passes else {})


def test_a_program_does_not_start_without_the_restrictions_of_an_invalid_file(project, home):
    write(home / ".config/opencode/opencode.json", '{"permission": {"bash": "deny"}')
    settings = config.parse(b'[[agents]]\nprogram = "opencode"', project.path)

    with pytest.raises(OSError, match=r"cannot parse .*opencode\.json"):
        UsersFiles(PROGRAMS["opencode"], os.environ, settings.sandbox, Path())
    (note,) = left_out.settings_notes(settings, Checkout(project.path, real_runtime()), os.environ)
    assert note.startswith("opencode will not start: cannot parse")
