"""Find the recipient of a message, and report it if the message will not be read soon."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from tessera.core.errors import NotFound
from tessera.features.triage.agent_list import GONE, AgentList, only_name
from tessera.messages import Mail
from tessera.team import user_address


def find(mail: Mail, to: str, sender: str | None, read_agents: Callable[[], AgentList]) -> str | None:
    """Return the address that `to` stands for, or None. An address in the catalog stands for itself.

    Raises:
        InvalidRequest: It stands for several agents.
        NotFound: The agent is on another machine.
    """
    if _exists(mail, to):
        return to
    if user_address.is_user(to):
        return user_address.register(mail)
    agents = read_agents()
    name = agents.resolve(to)
    for group in (agents.running, agents.known):
        if of_program := {agent.name for agent in group if agent.program == name and agent.name != sender}:
            name = only_name(to, of_program)
            break
    if _exists(mail, name):
        return name
    if any(agent.name == name and not agents.is_local(agent) for agent in agents.known):
        raise NotFound(f"not sent: {name} is on another machine, which tasks reach but mail does not")
    return None


def delay(address: str, local: AgentList) -> str | None:
    """Return why mail does not wake one of the `local` agents, or None."""
    agent = next((each for each in local.known if each.name == address), None)
    if agent is None:
        return None
    if agent.state == GONE:
        return f"{address} is not running. It gets the mail if it starts again"
    return f"{address} {local.remark(agent)}" if agent.problem else None


def _exists(mail: Mail, address: str) -> bool:
    with suppress(NotFound):
        mail.shown(address)
        return True
    return False
