"""Gemini CLI."""

from __future__ import annotations

from typing import Final

from tessera.agent_programs.record import AgentProgram

GEMINI: Final = AgentProgram(name="gemini", acp_arguments=("--experimental-acp",), acp_model_option=False)
