"""Show Codex the definitions of Tessera's tools, which its default model would spend a request to look up."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from tessera.agent_programs.codex import CODEX, LOADED_TOOLS
from tessera.repository.permissions.rules import TOOL_SERVER
from tessera.repository.processes import program_settings
from tessera.team.agents.launching.programs import Program

_CODEX_SETTINGS: Final = "CODEX_CONFIG"  # JSON that the adapter applies to each session


def with_codex_tools(program: Program, tools: Sequence[str], environ: Mapping[str, str]) -> Program:
    """Configure Codex with the MCP server that the command `tools` starts. Other programs are unchanged.

    The Agent Client Protocol has no field for this option. The adapter prefers a configured server to the
    one of the same name that a session requests. `environ` is the environment that the program will get.
    """
    if program.name != CODEX.name:
        return program
    server = {"command": tools[0], "args": tools[1:], **LOADED_TOOLS}
    own = program_settings.parse(environ.get(_CODEX_SETTINGS, ""))
    settings = program_settings.merged(own, {"mcp_servers": {TOOL_SERVER: server}})
    return replace(program, env={**program.env, _CODEX_SETTINGS: json.dumps(settings)})
