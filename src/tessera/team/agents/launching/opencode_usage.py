"""Make the agent program opencode report its token usage and cost after every LLM request.

By default, opencode reports too little: only the last LLM request for each prompt, and nothing when the
provider's usage limit is reached. Tessera therefore loads a plugin that reports every request and every usage
limit error.

The plugin reports over the existing Agent Client Protocol connection. This works in any sandbox, and the
worker does not have to read opencode's files. In version 2 a plugin runs in another process, so it reports
on stderr instead.
"""

from __future__ import annotations

import json
import shutil
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from tessera.agent_programs.opencode import INLINE_SETTINGS, OPENCODE, is_version_2, stored_logins
from tessera.agent_programs.record import Settings
from tessera.repository.processes import program_settings
from tessera.repository.workspace.workspaces import Workspaces
from tessera.team.agents.launching.program_access import user_environment
from tessera.team.agents.launching.programs import Program

_PLUGIN: Final = Path(__file__).with_suffix(".js")
_PLUGIN_2: Final = _PLUGIN.with_name("opencode2_usage.js")
_PASSES_ON_STDERR: Final = {"OPENCODE_PRINT_LOGS": "1", "OPENCODE_LOG_LEVEL": "ERROR"}
# Before it loads any plugin, opencode tries to install an npm package that this one does not need. Without a
# network, the retries take minutes.
_NO_RETRIES: Final = {"npm_config_fetch_retries": "0"}


def with_usage_plugin(program: Program, scratch: Path, workspaces: Workspaces) -> Program:
    """If `program` is opencode, return a copy that loads Tessera's usage-reporting plugin.

    The plugin's file is copied to `scratch`. Other agent programs are returned unchanged.
    """
    if program.name != OPENCODE.name:
        return program
    environ = user_environment(workspaces)
    settings = program_settings.parse({**environ, **program.env}.get(INLINE_SETTINGS, ""))
    if is_version_2(program.command[0]):
        keys = _api_keys(stored_logins(environ), scratch) if workspaces.sandbox else {}
        # Without `execute`, the tools of MCP servers are offered directly instead of through JavaScript.
        settings = program_settings.merged({"tools": {"execute": False}}, keys, settings)
        directory = scratch / "plugin"
        directory.mkdir(exist_ok=True)
        shutil.copy(_PLUGIN_2, directory / "index.js")
        settings["plugins"] = [*settings.get("plugins", ()), str(directory)]
        return replace(
            program, env={**program.env, **_PASSES_ON_STDERR, INLINE_SETTINGS: json.dumps(settings)}
        )
    plugin = Path(shutil.copy(_PLUGIN, scratch))
    settings["plugin"] = [*settings.get("plugin", ()), plugin.as_uri()]
    return replace(program, env={**program.env, **_NO_RETRIES, INLINE_SETTINGS: json.dumps(settings)})


def _api_keys(logins: dict[str, Settings], scratch: Path) -> Settings:
    """Return settings that give a sandbox the stored API keys. Files keep them out of its environment."""
    providers = {}
    for number, (name, login) in enumerate(logins.items()):
        if login["type"] == "key":
            file = scratch / f"key-{number}"
            file.write_text(login["key"])
            providers[name] = {"options": {"apiKey": f"{{file:{file}}}"}}
    return {"provider": providers}
