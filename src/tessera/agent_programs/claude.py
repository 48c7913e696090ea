"""Claude Code."""

from __future__ import annotations

from typing import Final

from tessera.agent_programs.record import Adapter, AgentProgram

CLAUDE: Final = AgentProgram(
    name="claude",
    tested_version="2.1.357",
    config_variable="CLAUDE_CONFIG_DIR",
    config_default=".claude",
    hooks_file="settings.json",
    session_variables=("CLAUDECODE", "CLAUDE_CODE_ENTRYPOINT"),
    adapter=Adapter(
        package="@agentclientprotocol/claude-agent-acp",
        version="0.101.0",
        command="claude-agent-acp",
        path_variable="CLAUDE_CODE_EXECUTABLE",
    ),
    acp_mode="default",
    fork_arguments=("--fork-session", "--resume"),
)
