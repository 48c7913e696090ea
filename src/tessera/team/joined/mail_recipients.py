"""Find the recipients of a message, and report it if the message will not be read soon."""

from __future__ import annotations

from collections.abc import Callable

from tessera.core.errors import NotFound
from tessera.messages import Mail
from tessera.monitoring.triage.agent_list import GONE, NAMES_SHOWN_MAX, AgentList, normalized, only_name
from tessera.team.joined import user_address


def find(mail: Mail, to: str, sender: str | None, read_agents: Callable[[], AgentList]) -> str | None:
    """Return the address that `to` stands for, or None. An address in the catalog stands for itself."""
    if _exists(mail, to):
        return to
    return (
        user_address.register_user(mail)
        if user_address.is_user(to)
        else of_agent(mail, to, sender, read_agents())
    )


def of_agent(mail: Mail, to: str, sender: str | None, agents: AgentList) -> str | None:
    """Return the address of the joined agent with this short name or program, or None.

    Raises:
        InvalidRequest: It stands for several agents.
        NotFound: The agent is on another machine.
    """
    name = agents.resolve(to)
    for group in (agents.running, agents.known):
        if of_program := {agent.name for agent in group if agent.program == name and agent.name != sender}:
            name = only_name(to, of_program)
            break
    if _exists(mail, name):
        return name
    if any(agent.name == name and not agents.is_local(agent) for agent in agents.known):
        raise NotFound(f"{name} is on another machine, which tasks reach but mail does not")
    return None


def is_everyone(mail: Mail, to: str) -> bool:
    """Return True if `to` is `all`, and no agent has that address."""
    return normalized(to) == "all" and not _exists(mail, to)


def everyone(mail: Mail, sender: str, team: AgentList) -> tuple[list[str], list[str]]:
    """Return the team's other running agents that take mail, and remarks on those who will not read it.

    Raise `NotFound` if there is no recipient.
    """
    addresses = {each.agent.bus_address for each in mail.agents().subjects}
    others = [each for each in team.running if each.name != mail.shown(sender)]
    recipients = [each.name for each in others if team.is_local(each) and each.name in addresses]
    remarks = list(filter(None, (delay(name, team) for name in recipients)))
    missed = [each.name for each in others if each.name not in recipients]
    missed += [each.name for each in team.workers]
    if missed:
        names = ", ".join(missed[:NAMES_SHOWN_MAX]) + ", …" * (len(missed) > NAMES_SHOWN_MAX)
        remarks.append(f"mail does not reach {names}: use `tell` or `cancel` on their tasks")
    if not recipients:
        raise NotFound("; ".join(["not sent: no other agent of this team is running here", *remarks]))
    return recipients, remarks


def delay(address: str, local: AgentList) -> str | None:
    """Return why mail does not wake one of the `local` agents, or None."""
    agent = next((each for each in local.known if each.name == address), None)
    if agent is None:
        return None
    if agent.state == GONE:
        return f"{address} is not running. It gets the mail if it starts again"
    return f"{address} {local.remark(agent)}" if agent.problem else None


def _exists(mail: Mail, address: str) -> bool:
    try:
        mail.shown(address)
        return True
    except NotFound:
        return False
