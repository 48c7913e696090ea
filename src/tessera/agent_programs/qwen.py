"""How to find, configure and run the agent program Qwen Code.

`record.py` explains the fields of `AgentProgram`. ACP is the Agent Client Protocol, through which Tessera
controls an agent that it starts.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

from tessera.agent_programs import gemini
from tessera.agent_programs.record import (
    GOOGLE_CREDENTIALS,
    AgentProgram,
    Directory,
    Provider,
    Refresh,
    Settings,
    strings,
    table,
)

_PROTOCOLS: Final = {  # by the setting `security.auth.selectedType`
    "openai": Provider(
        ("OPENAI_API_KEY", "OPENAI_BASE_URL", "OPENAI_MODEL"),
        ("${OPENAI_BASE_URL:-https://dashscope.aliyuncs.com}",),
    ),
    "anthropic": Provider(
        ("ANTHROPIC_API_KEY", "ANTHROPIC_BASE_URL", "ANTHROPIC_MODEL"),
        ("${ANTHROPIC_BASE_URL:-https://api.anthropic.com}",),
    ),
    "gemini": Provider(("GEMINI_API_KEY", "GEMINI_MODEL"), ("https://generativelanguage.googleapis.com",)),
    "vertex-ai": Provider(
        ("GOOGLE_API_KEY", "GOOGLE_CLOUD_LOCATION", "GOOGLE_CLOUD_PROJECT", "GOOGLE_MODEL"),
        ("https://aiplatform.googleapis.com", "https://oauth2.googleapis.com"),
        GOOGLE_CREDENTIALS,
    ),
    "qwen-oauth": Provider(urls=("https://chat.qwen.ai", "https://portal.qwen.ai")),
}


def _providers(settings: Settings, environ: Mapping[str, str], model: str | None) -> Iterator[Provider]:
    login = table(settings, "security", "auth")
    protocol = str(login.get("selectedType", "openai"))
    listed = table(settings, "modelProviders").get(protocol)
    entries = [table(entry) for entry in listed] if isinstance(listed, list) else []
    name = model or table(settings, "model").get("name")
    selected = [entry for entry in entries if entry.get("id") == name]
    for entry in (login, *selected):
        yield Provider(strings(entry.get("envKey")), strings(entry.get("baseUrl")))
    if not (selected and all(entry.get("envKey") and entry.get("baseUrl") for entry in selected)):
        yield _PROTOCOLS.get(protocol, Provider())


QWEN: Final = AgentProgram(
    name="qwen",
    marker_variables=("QWEN_CODE",),
    config=Directory(
        ".qwen",
        "QWEN_HOME",
        filtered=("settings.json", ".env"),
        linked=("*.md", "*.sh", "agents", "commands", "extensions", "hooks", "rules", "skills"),
        logins=("oauth_creds.json",),
    ),
    providers=_providers,
    refresh=lambda login: [
        Refresh(login, ahead_seconds=30, arguments=("--approval-mode=plan", "--prompt=Reply with OK."))
    ],
    settings_files=("settings.json",),
    acp_arguments=("--acp",),
    acp_mode="default",  # in `auto`, its default, a model approves commands
    sandbox_env={"QWEN_SANDBOX": "false"},
    option_variables=("QWEN_MODEL",),
    settings_variables=("QWEN_*",),
    allowed=gemini.ALLOWED,  # it is a fork of Gemini CLI
    acp_model_option=False,
)
