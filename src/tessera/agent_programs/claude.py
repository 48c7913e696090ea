"""How to find, configure and run the agent program Claude Code.

`record.py` explains the fields of `AgentProgram`. ACP is the Agent Client Protocol, through which Tessera
controls an agent that it starts.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from tessera.agent_programs.record import (
    AWS_CREDENTIALS,
    GOOGLE_CREDENTIALS,
    Adapter,
    AgentProgram,
    AllowedSettings,
    Directory,
    Provider,
    Refresh,
    Settings,
    is_on,
    strings,
    table,
)

KEYCHAIN_ADVICE: Final = (
    "Claude Code keeps its login in the macOS Keychain, which is not shared with the sandbox. Run"
    " `claude setup-token`, and export the token as CLAUDE_CODE_OAUTH_TOKEN before you start Tessera"
)
STATE_FILE: Final = ".claude.json"  # the account, MCP servers and answers to dialogs
TOKENS: Final = ("ANTHROPIC_API_KEY", "ANTHROPIC_AUTH_TOKEN", "CLAUDE_CODE_OAUTH_TOKEN")
_ANTHROPIC: Final = Provider(
    (*TOKENS, "ANTHROPIC_BASE_URL"),
    ("${ANTHROPIC_BASE_URL:-https://api.anthropic.com}", "https://platform.claude.com"),
)
CLOUDS: Final = {  # by the variable that selects them
    "CLAUDE_CODE_USE_BEDROCK": Provider(
        ("AWS_BEARER_TOKEN_BEDROCK", "AWS_REGION", "AWS_DEFAULT_REGION", "ANTHROPIC_BEDROCK_*"),
        (
            "$ANTHROPIC_BEDROCK_BASE_URL",
            "https://bedrock.${AWS_REGION:-us-east-1}.amazonaws.com",
            "https://bedrock-runtime.${AWS_REGION:-us-east-1}.amazonaws.com",
        ),
        AWS_CREDENTIALS,
    ),
    "CLAUDE_CODE_USE_VERTEX": Provider(
        ("ANTHROPIC_VERTEX_*", "CLOUD_ML_REGION", "VERTEX_REGION_*"),
        (
            "${ANTHROPIC_VERTEX_BASE_URL:-https://aiplatform.googleapis.com}",
            "https://${CLOUD_ML_REGION:-us-east5}-aiplatform.googleapis.com",
            "https://oauth2.googleapis.com",
        ),
        GOOGLE_CREDENTIALS,
    ),
    "CLAUDE_CODE_USE_FOUNDRY": Provider(
        ("ANTHROPIC_FOUNDRY_*",),
        ("$ANTHROPIC_FOUNDRY_BASE_URL", "https://$ANTHROPIC_FOUNDRY_RESOURCE.services.ai.azure.com"),
        ("AZURE_*",),
    ),
}
_OTHER_AWS_ROUTES: Final = ("CLAUDE_CODE_USE_MANTLE", "CLAUDE_CODE_USE_ANTHROPIC_AWS")
_LOGIN_COMMANDS: Final = (
    *("apiKeyHelper", "proxyAuthHelper", "customHeadersHelper"),
    *("awsAuthRefresh", "awsCredentialExport", "gcpAuthRefresh"),
)
_ALLOWED: Final = AllowedSettings(
    keys=(
        # Login and routing
        *_LOGIN_COMMANDS,
        *("force*", "gateway*", "otelHeadersHelper", "processWrapper", "policyHelper*"),
        # Models
        *("model*", "*Model", "*Models", "*ModelsMatch", "*ffortLevel", "*CacheTtl", "agent"),
        # Privacy and restrictions
        *(
            "permissions",
            "sandbox",
            "hooks",
            "autoMode",
            "allow*",
            "blocked*",
            "denied*",
            "deny*",
            "disable*",
        ),
        *("enabled*", "enforce*", "required*", "strict*", "*Behavior", "*Excludes", "*Overrides", "*Version"),
        *("httpHookAllowedEnvVars", "crossSessionInbound", "feedbackDrafts", "ignorePatterns"),
        # Instructions, extensions and appearance
        *("$schema", "attribution*", "claudeMd", "language", "outputStyle", "*Marketplaces", "*Plugins"),
        *("*Directory", "*Mode", "*Timeout", "*tatusLine", "*Channel", "default*", "spinner*", "time*"),
        *("theme", "tui", "voice", "worktree", "fileSuggestion", "keybindingFlavor", "vim*", "spellcheck"),
        *("companyAnnouncements", "dialogExpiry", "footerLinksRegexes", "prUrlTemplate", "workflowSize*"),
    ),
    variable_places=("env.*",),
    server_places=("mcpServers.*",),
)
ALLOWED_SERVERS: Final = AllowedSettings(server_places=("mcpServers.*",))  # in `.mcp.json`
ALLOWED_STATE: Final = AllowedSettings(  # in `.claude.json`
    keys=(
        *("oauthAccount", "primaryApiKey", "customApiKeyResponses", "userID", "anonymousId", "machineID"),
        *("cached*", "*Cache", "has*", "*At", "*Date", "*Time", "*Version", "*Seen", "installMethod"),
        *_ALLOWED.keys,
    ),
    variable_places=_ALLOWED.variable_places,
    server_places=_ALLOWED.server_places,
)


def _providers(settings: Settings, environ: Mapping[str, str], model: str | None) -> list[Provider]:
    providers = [cloud for variable, cloud in CLOUDS.items() if is_on(environ.get(variable))] or [_ANTHROPIC]
    commands = " ".join(strings(*map(settings.get, _LOGIN_COMMANDS)))
    credentials = re.findall(r"\$\{?(\w+)", commands)
    if any(is_on(environ.get(name)) for name in _OTHER_AWS_ROUTES):
        credentials += AWS_CREDENTIALS
    return [*providers, Provider(credentials=tuple(credentials))]


def needs_keychain(settings: Settings, environ: Mapping[str, str]) -> bool:
    """Return True if no variable, setting or file gives Claude Code a login."""
    return not (
        any(map(environ.get, TOKENS))
        or settings.get("apiKeyHelper")
        or _ANTHROPIC not in _providers(settings, environ, None)
        or any((CLAUDE.config_directory(environ) / name).exists() for name in CLAUDE.config.logins)
    )


def _refresh(login: Settings) -> Iterator[Refresh]:
    """Yield the commands that refresh Claude Code's own login and those of its MCP servers.

    It refreshes in a token's last five minutes, under a lock that the user's sessions share.
    """
    yield Refresh(table(login, "claudeAiOauth"), ahead_seconds=280, arguments=("auth", "status"))
    yield from (
        Refresh(table(tokens), ahead_seconds=280, arguments=("mcp", "list"))
        for tokens in table(login, "mcpOAuth").values()
    )


CLAUDE: Final = AgentProgram(
    name="claude",
    config=Directory(
        ".claude",
        "CLAUDE_CONFIG_DIR",
        linked=(
            *("*.md", "*.sh", "*.py", "*.js", "keybindings.json", "agents", "commands", "hooks"),
            *("output-styles", "plugins", "rules", "scripts", "skills"),
        ),
        logins=(".credentials.json",),
    ),
    providers=_providers,
    refresh=_refresh,
    tested_version="2.1.357",
    settings_files=("settings.json",),
    hooks_file="settings.json",
    session_variables=("CLAUDECODE", "CLAUDE_CODE_ENTRYPOINT"),
    marker_variables=("CLAUDECODE",),
    adapter=Adapter(
        package="@agentclientprotocol/claude-agent-acp",
        version="0.101.0",
        command="claude-agent-acp",
        path_variable="CLAUDE_CODE_EXECUTABLE",
    ),
    acp_mode="default",
    # Without IS_SANDBOX, it refuses the mode bypassPermissions when it runs as root.
    sandbox_env={"IS_SANDBOX": "1", "DISABLE_AUTOUPDATER": "1"},
    option_variables=(
        *("ANTHROPIC_*MODEL*", "ANTHROPIC_BETAS", "ANTHROPIC_CUSTOM_HEADERS", "API_TIMEOUT_MS", "BASH_*_MS"),
        *("CLAUDE_CODE_DISABLE_*", "CLAUDE_CODE_EFFORT_LEVEL", "CLAUDE_CODE_ENABLE_*", "CLAUDE_CODE_MAX_*"),
        *("CLAUDE_CODE_SKIP_*", "CLAUDE_CODE_SUBAGENT_MODEL", "CLAUDE_CODE_USE_*", "DISABLE_ERROR_REPORTING"),
        *("DISABLE_PROMPT_CACHING*", "DISABLE_TELEMETRY", "MAX_*_TOKENS", "MCP_*TIMEOUT"),
    ),
    settings_variables=(
        *TOKENS,
        *("ANTHROPIC_*BASE_URL", "ANTHROPIC_*_ID", "ANTHROPIC_AWS_*", "ANTHROPIC_GOOGLE_*", "ANTHROPIC_LOG"),
        *(
            "ANTHROPIC_IDENTITY_*",
            "ANTHROPIC_PROFILE",
            "CLAUDE_CODE_*",
            "CLAUDE_AUTOCOMPACT_*",
            "CLAUDE_BASH_*",
        ),
        *("CLAUDE_*_MS", "DISABLE_*", "ENABLE_*", "BASH_MAX_*", "USE_BUILTIN_RIPGREP", "NODE_TLS_*"),
        *("OTEL_*_EXPORTER", "OTEL_*_ENDPOINT", "OTEL_*_PROTOCOL", "OTEL_*_INTERVAL", "OTEL_LOG_*"),
        *("OTEL_METRICS_*", "OTEL_RESOURCE_ATTRIBUTES"),
    ),
    allowed=_ALLOWED,
    allowed_login=AllowedSettings(
        keys=("claudeAi*", "anthropic*", "organization*", "trustedDevice*", "*ateway*"),
        server_places=("mcpOAuth.*", "mcpOAuthClientConfig.*"),
    ),
    sandbox_settings={"sandbox": {"enabled": False}},  # as root, its sandbox cannot start inside Tessera's
    # api.anthropic.com is optional if a gateway serves the model.
    optional_hosts=("api.anthropic.com", "downloads.claude.ai"),
    inherited_files=("CLAUDE.md", ".mcp.json"),
    effort_variable="CLAUDE_CODE_EFFORT_LEVEL",
    fork_arguments=("--fork-session", "--resume"),
)
