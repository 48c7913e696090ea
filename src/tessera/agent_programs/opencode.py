"""How to find, configure and run the agent program opencode.

`record.py` explains the fields of `AgentProgram`. ACP is the Agent Client Protocol, through which Tessera
controls an agent that it starts.
"""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator, Mapping
from functools import cache
from typing import Final

from tessera.agent_programs.record import (
    AgentProgram,
    AllowedSettings,
    Directory,
    Provider,
    Refresh,
    Settings,
    strings,
    table,
)

INLINE_SETTINGS: Final = "OPENCODE_CONFIG_CONTENT"  # a variable that overrides the configuration files
SETTINGS_FILE: Final = "OPENCODE_CONFIG"  # a variable that names one more of them
_SETTINGS_DIRECTORY: Final = "OPENCODE_CONFIG_DIR"
_ENV_REFERENCE: Final = r"\{env:(\w+)\}"
# Without these it installs its plugin SDK from npm for every task, and waits for that.
_INSTALLED: Final = {
    "node_modules/.keep": "",
    "package-lock.json": '{"packages": {"": {"dependencies": {"@opencode-ai/plugin": "*"}}}}',
}
_CONFIG: Final = Directory(
    ".config/opencode",
    "XDG_CONFIG_HOME",
    "opencode",
    filtered=("config.json", "opencode.json", "opencode.jsonc"),
    linked=(
        *(
            "*.md",
            "*.js",
            "*.ts",
            "tui.json*",
            "cli.json*",
            "package*.json",
            "bun.lock*",
            "node_modules",
            "lib",
        ),
        *("agent", "agents", "command", "commands", "mode", "modes", "plugin", "plugins", "skill", "skills"),
        *("tool", "tools", "themes", "prompts", "rules", "instructions"),
    ),
    has_own_files=True,
    # `service.json` has the password of version 2's shared server, which runs any command.
    hidden=("service.json", ".git", ".gitignore", ".DS_Store"),
    placeholders=_INSTALLED,
)
_ALLOWED: Final = AllowedSettings(
    keys=(
        # Login, routing and models
        *("provider", "providers", "*_providers", "enterprise", "*model"),
        # Privacy and restrictions
        *("share", "permission", "permissions", "policies", "tools", "watcher", "websearch", "experimental"),
        # Instructions, extensions and appearance
        *("$schema", "agent", "agents", "default_agent", "mode", "command", "commands", "instructions"),
        *(
            "plugin",
            "plugins",
            "skills",
            "reference",
            "references",
            "formatter",
            "lsp",
            "shell",
            "compaction",
        ),
        *("server", "*update", "username", "logLevel", "layout", "theme", "keybinds", "tui"),
    ),
    variable_places=("lsp.*.env.*", "formatter.*.environment.*"),
    server_places=("mcp.*", "mcp.servers.*"),
)
COMMAND_SECONDS_MAX: Final = 60
DATA: Final = Directory(".local/share/opencode", "XDG_DATA_HOME", "opencode", logins=("auth.json",))
_ZEN: Final = Provider(("OPENCODE_API_KEY",), ("https://opencode.ai",))
_BUILT_IN: Final = {
    "amazon-bedrock": Provider(
        ("AWS_BEARER_TOKEN_BEDROCK", "AWS_REGION"),
        ("https://bedrock-runtime.${AWS_REGION:-us-east-1}.amazonaws.com",),
    ),
    "anthropic": Provider(
        ("ANTHROPIC_API_KEY", "ANTHROPIC_BASE_URL"), ("${ANTHROPIC_BASE_URL:-https://api.anthropic.com}",)
    ),
    "deepseek": Provider(("DEEPSEEK_API_KEY",), ("https://api.deepseek.com",)),
    # Its variable is GITHUB_TOKEN, which can also push to repositories.
    "github-copilot": Provider(urls=("https://api.githubcopilot.com",)),
    "google": Provider(
        ("GEMINI_API_KEY", "GOOGLE_GENERATIVE_AI_API_KEY"), ("https://generativelanguage.googleapis.com",)
    ),
    "groq": Provider(("GROQ_API_KEY",), ("https://api.groq.com",)),
    "mistral": Provider(("MISTRAL_API_KEY",), ("https://api.mistral.ai",)),
    "openai": Provider(
        ("OPENAI_API_KEY", "OPENAI_BASE_URL"),
        ("${OPENAI_BASE_URL:-https://api.openai.com}", "https://auth.openai.com", "https://chatgpt.com"),
    ),
    "opencode": _ZEN,
    "opencode-go": _ZEN,
    "openrouter": Provider(("OPENROUTER_API_KEY",), ("https://openrouter.ai",)),
    "xai": Provider(("XAI_API_KEY",), ("https://api.x.ai",)),
}


def is_version_2(executable: str = "opencode") -> bool:
    """Return True if an opencode, by default that in the PATH, is version 2 or later."""
    import shutil

    path = shutil.which(executable)
    return path is not None and bool(re.match(r"opencode v[2-9]", _version(path, os.path.getmtime(path))))


@cache
def _version(path: str, modified: float) -> str:
    """Return what a program prints for `--version`. `modified` keeps an upgrade from hitting the cache."""
    return _output([path, "--version"], os.environ)


def _output(command: list[str], environ: Mapping[str, str]) -> str:
    """Run opencode outside any project. Return its output, or an empty string if it fails."""
    import subprocess

    null = subprocess.DEVNULL
    try:
        return subprocess.check_output(  # noqa: S603
            command, cwd="/", env=environ, stdin=null, stderr=null, text=True, timeout=COMMAND_SECONDS_MAX
        )
    except (OSError, subprocess.SubprocessError):
        return ""


def stored_logins(environ: Mapping[str, str]) -> dict[str, Settings]:
    """Return the logins of version 2 by provider. It keeps them in its database, beside the conversations."""
    if not (is_version_2() and any(DATA.path(environ).glob("*.db"))):
        return {}
    logins = json.loads(_output(["opencode", "auth", "export", "--standalone"], environ) or "[]")
    return {login["integrationID"]: login["value"] for login in logins if login["active"]}


def _providers(settings: Settings, environ: Mapping[str, str], model: str | None) -> Iterator[Provider]:
    """Yield the LLM providers of the selected models, or all known providers if no model is selected."""
    main_model = strings(model or settings.get("model"))
    others = (table(settings, "agent", name).get("model") for name in table(settings, "agent"))
    names = {name.partition("/")[0] for name in strings(*main_model, settings.get("small_model"), *others)}
    for name in names if main_model else {*_BUILT_IN, *table(settings, "provider")}:
        provider_settings = table(settings, "provider", name)
        listed = provider_settings["env"] if isinstance(provider_settings.get("env"), list) else []
        urls = strings(provider_settings.get("api"), table(provider_settings, "options").get("baseURL"))
        yield _BUILT_IN.get(name, Provider())
        yield Provider(
            strings(*listed, *re.findall(_ENV_REFERENCE, str(provider_settings))),
            tuple(re.sub(_ENV_REFERENCE, r"${\1}", url) for url in urls),
        )


def _refresh(login: Settings) -> Iterator[Refresh]:
    """Force a refresh before a token expires, which is when the user's sessions would try too.

    opencode refreshes only to call a model. So it is shown the token as expired, and calls a model that does
    not exist. Version 2 does not use the file, and would start its shared server with these settings.
    """
    if not login or is_version_2():
        return
    for name in login:
        env = {
            "OPENCODE_AUTH_CONTENT": json.dumps(login | {name: table(login, name) | {"expires": 1}}),
            "OPENCODE_DB": ":memory:",
            "OPENCODE_PERMISSION": '{"*": "deny"}',
            INLINE_SETTINGS: json.dumps({"share": "disabled", "provider": {name: {"models": {"none": {}}}}}),
        }
        yield Refresh(
            table(login, name),
            ahead_seconds=300,
            arguments=("run", "--title=login", f"--model={name}/none", "Hi"),
            env=env,
        )


OPENCODE: Final = AgentProgram(
    name="opencode",
    marker_variables=("OPENCODE",),
    config=_CONFIG,
    providers=_providers,
    refresh=_refresh,
    tested_version="1.19.5 and 2.2.5",
    other_directories=(
        DATA,
        _CONFIG._replace(
            default=".config/opencode-directory",
            variable=_SETTINGS_DIRECTORY,
            subdirectory="",
            needs_variable=True,
        ),
        Directory(".local/state/opencode", "XDG_STATE_HOME", "opencode", copied=("model.json",)),
        Directory(
            ".cache/opencode", "XDG_CACHE_HOME", "opencode", linked=("models.json", "bin/*", "packages/*")
        ),
        Directory(".agents", linked=("skills",)),
        Directory(".claude", linked=("CLAUDE.md", "skills")),
    ),
    settings_files=_CONFIG.filtered,
    acp_arguments=("acp",),
    sandbox_env={"OPENCODE_DISABLE_AUTOUPDATE": "1"},
    option_variables=(
        *(INLINE_SETTINGS, SETTINGS_FILE, _SETTINGS_DIRECTORY, "OPENCODE_DISABLE_*", "OPENCODE_ENABLE_*"),
        *("OPENCODE_EXPERIMENTAL*", "OPENCODE_PERMISSION", "OPENCODE_PURE"),
    ),
    optional_hosts=("models.dev",),
    allowed=_ALLOWED,
    fork_arguments=("--fork", "--session"),
)
