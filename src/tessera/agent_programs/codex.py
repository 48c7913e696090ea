"""Codex."""

from __future__ import annotations

from typing import Final

from tessera.agent_programs.record import Adapter, AgentProgram

CODEX: Final = AgentProgram(
    name="codex",
    tested_version="0.177.3",
    config_variable="CODEX_HOME",
    config_default=".codex",
    hooks_file="hooks.json",
    adapter=Adapter(
        package="@agentclientprotocol/codex-acp",
        version="2.13.0",
        command="codex-acp",
        path_variable="CODEX_PATH",
    ),
    acp_mode="workspace-write",
    labels_messages=True,
    fork_arguments=("fork", "--cd", "."),
)
