"""Find the agent program that started this MCP server."""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Final

import psutil

from tessera.core.system.process_errors import PROCESS_ERRORS
from tessera.team.joined.sessions.programs.agent import Agent
from tessera.team.joined.sessions.programs.claude import Claude
from tessera.team.joined.sessions.programs.codex import Codex
from tessera.team.joined.sessions.programs.opencode import Opencode
from tessera.wake.sessions import claude, running_programs
from tessera.wake.system.program_names import program_name

# Programs that may stand between an agent and its MCP server. Any other parent is itself the client.
_LAUNCHERS: Final = frozenset({"sh", "bash", "dash", "zsh", "uv", "uvx"})


def find_agent(server: str, instance: str, *, joins: bool = False) -> Agent | None:
    """Return the known agent program that started this process, or None.

    Args:
        server: This MCP server's name in the agent's configuration.
        instance: The description that this MCP server gives of itself, which no other gives.
        joins: The server joins a queue. Only then is opencode observed, which takes polling.
    """
    with suppress(*PROCESS_ERRORS):
        parents = psutil.Process().parents()
        clients = (each for each in parents if program_name(running_programs.name_of(each)) not in _LAUNCHERS)
        parent = next(clients, None)
        if parent is None:
            return None
        if running_programs.runs(parent, Codex.program):
            return Codex(parent, server, instance)
        if running_programs.runs(parent, Opencode.program) and joins:
            return Opencode(parent)
        has_record = claude.record(claude.home_of(os.environ), parent.pid) is not None
        if has_record or running_programs.runs(parent, Claude.program):
            return Claude(parent)
    return None
