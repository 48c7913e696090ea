"""Qwen Code."""

from __future__ import annotations

from typing import Final

from tessera.agent_programs.record import AgentProgram

QWEN: Final = AgentProgram(name="qwen", acp_arguments=("--acp",), acp_model_option=False)
