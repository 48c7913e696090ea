"""opencode."""

from __future__ import annotations

from typing import Final

from tessera.agent_programs.record import AgentProgram

OPENCODE: Final = AgentProgram(
    name="opencode",
    tested_version="1.19.5",
    config_variable="XDG_CONFIG_HOME",
    config_subdirectory="opencode",
    config_default=".config/opencode",
    acp_arguments=("acp",),
    fork_arguments=("--fork", "--session"),
)
