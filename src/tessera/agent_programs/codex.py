"""How to find, configure and run the agent program Codex.

`record.py` explains the fields of `AgentProgram`. ACP is the Agent Client Protocol, through which Tessera
controls an agent that it starts.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from tessera.agent_programs.record import (
    AWS_CREDENTIALS,
    Adapter,
    AgentProgram,
    AllowedSettings,
    Directory,
    Provider,
    Refresh,
    Settings,
    strings,
    table,
)

# In an MCP server's settings, this puts its tools in the prompt. It cannot be set for single tools.
LOADED_TOOLS: Final = {"omit_tools_from": ["deferred"]}
_OPENAI: Final = Provider(
    (
        *("CODEX_ACCESS_TOKEN", "CODEX_API_KEY", "CODEX_REFRESH_TOKEN_URL_OVERRIDE", "OPENAI_API_KEY"),
        *("OPENAI_BASE_URL", "OPENAI_ORGANIZATION", "OPENAI_PROJECT"),
    ),
    (
        "${OPENAI_BASE_URL:-https://api.openai.com}",
        "${CODEX_REFRESH_TOKEN_URL_OVERRIDE:-https://auth.openai.com}",
        "https://chatgpt.com",
    ),
)
_BUILT_IN: Final = {
    "ollama": Provider(
        ("CODEX_OSS_*",), ("$CODEX_OSS_BASE_URL", "http://localhost:${CODEX_OSS_PORT:-11434}")
    ),
    "lmstudio": Provider(
        ("CODEX_OSS_*",), ("$CODEX_OSS_BASE_URL", "http://localhost:${CODEX_OSS_PORT:-1234}")
    ),
    "amazon-bedrock": Provider(
        ("AWS_BEARER_TOKEN_BEDROCK", "AWS_REGION", "AWS_DEFAULT_REGION"),
        ("https://bedrock-mantle.${AWS_REGION:-us-east-1}.api.aws",),
        AWS_CREDENTIALS,
    ),
}
_ALLOWED: Final = AllowedSettings(
    keys=(
        # Login, routing and models
        *(
            "*model*",
            "*_provider",
            "*_base_url",
            "*_store",
            "forced_*",
            "profile",
            "*reasoning*",
            "service_tier",
        ),
        # Privacy and restrictions
        *("analytics", "feedback", "history", "otel", "memories", "approval*", "auto_review", "sandbox*"),
        *("*permissions", "allow*", "deny*", "disable*", "network*", "shell_environment_policy", "projects"),
        *("hooks", "features", "tool*", "apps", "web_search", "windows", "browser_use", "computer_use"),
        # Instructions, extensions and appearance
        *("*instructions*", "*prompt*", "personality", "project_*", "agents", "skills", "plugins"),
        *("marketplaces", "notice", "notify", "tui", "desktop", "file_opener", "audio", "realtime"),
        *("log_dir", "sqlite*", "mcp_oauth_callback_url"),
    ),
    variable_places=("shell_environment_policy.set.*", "otel.*.*.headers.*"),
    server_places=("mcp_servers.*",),
    profiles=("profiles.*",),
)


def _providers(settings: Settings, environ: Mapping[str, str], model: str | None) -> Iterator[Provider]:
    settings = settings | table(settings, "profiles", str(settings.get("profile")))
    name = str(settings.get("model_provider", "openai"))
    provider_settings = table(settings, "model_providers", name)
    variables = strings(
        provider_settings.get("env_key"), *table(provider_settings, "env_http_headers").values()
    )
    yield Provider(variables, strings(provider_settings.get("base_url")))
    yield _BUILT_IN.get(name, Provider())
    if name == "openai" or provider_settings.get("requires_openai_auth"):
        yield _OPENAI
        yield Provider(urls=strings(settings.get("openai_base_url"), settings.get("chatgpt_base_url")))


def _refresh(login: Settings) -> Iterator[Refresh]:
    """Force a refresh well before a token's last five minutes, in which the user's sessions would try too.

    Later than that, Codex refreshes at startup without being forced.
    """
    requests = (
        '{"id": 1, "method": "initialize", "params": {"clientInfo": {"name": "tessera", "version": "1"}}}\n'
        '{"id": "last", "method": "account/read", "params": {"refreshToken": true}}\n'
    )
    unforced = requests.replace("true", "false")
    yield Refresh(table(login, "tokens"), ahead_seconds=295, arguments=("app-server",), requests=unforced)
    yield Refresh(table(login, "tokens"), ahead_seconds=900, arguments=("app-server",), requests=requests)


CODEX: Final = AgentProgram(
    name="codex",
    config=Directory(
        ".codex",
        "CODEX_HOME",
        filtered=("config.toml", "*.config.toml"),
        linked=(
            *("*.md", "hooks.json", "agents", "hooks", "prompts", "rules/*", "skills/*"),
            *("plugins", ".tmp/plugins", ".tmp/plugins.sha", ".tmp/*marketplaces", "packages/standalone"),
        ),
        logins=("auth.json",),
        # A directory in place of this lock file keeps Codex from downloading its plugin list for every task.
        placeholders={".tmp/plugins.sync.lock/.keep": ""},
    ),
    providers=_providers,
    refresh=_refresh,
    tested_version="0.177.3",
    other_directories=(Directory(".agents", linked=("skills",)),),
    settings_files=("config.toml",),
    hooks_file="hooks.json",
    marker_variables=("CODEX_THREAD_ID", "CODEX_SANDBOX", "CODEX_SANDBOX_NETWORK_DISABLED"),
    adapter=Adapter(
        package="@agentclientprotocol/codex-acp",
        version="2.13.0",
        command="codex-acp",
        path_variable="CODEX_PATH",
    ),
    acp_mode="workspace-write",
    labels_messages=True,
    # Codex's own sandbox forbids commits and, as root, cannot start inside Tessera's.
    sandbox_mode="agent-full-access",
    optional_hosts=("ab.chatgpt.com",),
    path_variables=("CODEX_CA_CERTIFICATE",),
    allowed=_ALLOWED,
    fork_arguments=("fork", "--cd", "."),
)
