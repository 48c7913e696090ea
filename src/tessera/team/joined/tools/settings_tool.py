"""The `propose_settings` tool, with which an agent tries settings and has the user accept them.

The user decides in a dialog (a *form*) of the agent's program. Its text is made from the very values that go
into `swarm.toml`, and the reply comes from the program, not the model. The program repeats the tool call with
that reply.
"""

from __future__ import annotations

import hashlib
import textwrap
from typing import Any, Final

from tessera.core.models import Model
from tessera.mcp.declarations import Caller, Result
from tessera.mcp.short_tools import own_tool
from tessera.team.joined.joined_session import JoinedSession
from tessera.team.joined.terminal import Terminal
from tessera.team.joined.tools.user_answers import LATER, MESSAGE_WIDTH_MIN
from tessera.team.started.records import Proposal, Repair

ACCEPT: Final = "accept"
_IN_TERMINAL: Final = (
    "The proposal is stored. Tell the user why you propose it, and that they can read and accept it with"
    " `tessera team` in a terminal of their own. Do not run that yourself."
)


class ProposeSettings(Model, frozen=True):
    """New values for `swarm.toml`."""

    settings: dict[str, Any] | None = None
    ask_user: bool = False


def _propose(session: JoinedSession, request: ProposeSettings, caller: Caller) -> Result:
    proposal = Proposal(request.settings or {})
    repair = session.starter.repair
    if not (request.ask_user and proposal.settings):
        return Result(repair(Repair(proposal, "try")))
    key = hashlib.sha256("\n".join(proposal.lines).encode()).hexdigest()
    reply = caller.replies.get(key)
    if reply and reply.action == "accept" and (reply.content or {}).get("answer") == ACCEPT:
        return Result(repair(Repair(proposal, "accept")))
    if reply:
        return Result(f"The user has not accepted the settings. {_IN_TERMINAL}")
    repair(Repair(proposal, "store"))
    terminal = session.terminal()
    if form := terminal and caller.takes_forms and _form(proposal, terminal):
        return Result(None, forms={key: form})
    return Result(f"No dialog here can show all of the settings. {_IN_TERMINAL}")


def _form(proposal: Proposal, terminal: Terminal) -> dict[str, Any] | None:
    """Return the parameters of an MCP elicitation, or None if any of the proposal would be cut."""
    width = terminal.message_width
    if width < MESSAGE_WIDTH_MIN:
        return None
    lines = [
        part
        for line in proposal.lines
        for part in textwrap.wrap(line, width, drop_whitespace=False, break_on_hyphens=False)
    ]
    if len(lines) > terminal.message_lines:
        return None
    answer = {"type": "string", "title": "Use these settings for agents?", "enum": [LATER, ACCEPT]}
    schema = {"type": "object", "properties": {"answer": answer}, "required": ["answer"]}
    return {"mode": "form", "message": "\n".join(lines), "requestedSchema": schema}


TOOL: Final = own_tool(
    "propose_settings",
    ProposeSettings,
    _propose,
    "Repair Tessera's swarm.toml if tests fail or are skipped only in agents' worktrees. Tries a new setup"
    " and check in the sandbox. Without settings, shows what fails and why.",
    settings="whole values, by a name such as workspace.install or workspace.setup",
    ask_user="ask the user to accept them",
)
