"""How to find, configure and run the agent program Gemini CLI.

`record.py` explains the fields of `AgentProgram`. ACP is the Agent Client Protocol, through which Tessera
controls an agent that it starts.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from tessera.agent_programs.record import (
    GOOGLE_CREDENTIALS,
    AgentProgram,
    AllowedSettings,
    Directory,
    Provider,
    Settings,
    is_on,
    table,
)

_API_KEY: Final = Provider(
    ("GEMINI_API_KEY", "GOOGLE_GEMINI_BASE_URL"),
    ("${GOOGLE_GEMINI_BASE_URL:-https://generativelanguage.googleapis.com}",),
)
_GOOGLE_ACCOUNT: Final = Provider(
    ("CODE_ASSIST_ENDPOINT",),
    (
        "${CODE_ASSIST_ENDPOINT:-https://cloudcode-pa.googleapis.com}",
        "https://oauth2.googleapis.com",
    ),
)
_VERTEX: Final = Provider(
    ("GOOGLE_API_KEY", "GOOGLE_CLOUD_LOCATION", "GOOGLE_VERTEX_BASE_URL"),
    (
        "${GOOGLE_VERTEX_BASE_URL:-https://aiplatform.googleapis.com}",
        "https://${GOOGLE_CLOUD_LOCATION:-us-central1}-aiplatform.googleapis.com",
        "https://oauth2.googleapis.com",
    ),
    GOOGLE_CREDENTIALS,
)
ALLOWED: Final = AllowedSettings(
    keys=(
        # Login, routing and models
        *("security", "selectedAuthType", "proxy", "billing", "model*", "*Model"),
        # Privacy and restrictions
        *("privacy", "telemetry", "admin*", "policyPaths", "permissions", "sandbox", "tools", "hooks*"),
        *("mcp.allowed", "mcp.excluded", "*Tools", "*MCPServers", "advanced.excludedEnvVars"),
        # Instructions, extensions and appearance
        *(
            "$schema",
            "context*",
            "agents",
            "skills",
            "extensions",
            "experimental",
            "general",
            "ide",
            "output",
        ),
        *("ui", "theme", "advanced.dnsResolutionOrder"),
    ),
    variable_places=("env.*",),
    server_places=("mcpServers.*",),
)


def _providers(settings: Settings, environ: Mapping[str, str], model: str | None) -> list[Provider]:
    selected = table(settings, "security", "auth").get("selectedType")
    if selected == "vertex-ai" or is_on(environ.get("GOOGLE_GENAI_USE_VERTEXAI")):
        return [_VERTEX]
    return [_API_KEY] if selected == "gemini-api-key" else [_API_KEY, _GOOGLE_ACCOUNT]


GEMINI: Final = AgentProgram(
    name="gemini",
    marker_variables=("GEMINI_CLI",),
    config=Directory(
        ".gemini",
        "GEMINI_CLI_HOME",
        ".gemini",
        copied=("google_accounts.json", "gemini-credentials.json"),
        filtered=("settings.json", ".env"),
        linked=("*.md", "agents", "commands", "extensions", "hooks", "policies", "skills"),
        logins=("oauth_creds.json",),
    ),
    providers=_providers,
    settings_files=("settings.json",),
    acp_arguments=("--acp",),
    acp_mode="default",
    # It starts MCP servers, such as Tessera's tools, only in a trusted directory.
    sandbox_env={"GEMINI_SANDBOX": "false", "GEMINI_CLI_TRUST_WORKSPACE": "true"},
    option_variables=("GEMINI_MODEL", "GOOGLE_CLOUD_PROJECT*", "GOOGLE_GENAI_*"),
    settings_variables=("GEMINI_*",),
    allowed=ALLOWED,
    acp_model_option=False,
)
