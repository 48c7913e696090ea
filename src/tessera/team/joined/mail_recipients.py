"""Find the recipients of a message, who are agents or the user.

The *catalog* is the mail system's address book. The user is added to it when that is first needed.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Final

from tessera.core.errors import InvalidRequest, InvalidState, NotFound, TesseraError
from tessera.core.locations.default_catalog import default_catalog
from tessera.messages import AgentId, Mail
from tessera.messages.json_rows import MessageRow
from tessera.monitoring.triage.agent_list import GONE, NAMES_SHOWN_MAX, AgentList, normalized, only_name

USER_NAME: Final = "operator"  # which also signs wakes
USER_ID: Final = AgentId("tessera-operator")
_HOST: Final = "local"


def find(mail: Mail, to: str, sender: str | None, read_agents: Callable[[], AgentList]) -> str | None:
    """Return the address that `to` stands for, or None. An address in the catalog stands for itself."""
    if _exists(mail, to):
        return to
    return register_user(mail) if _is_user(to) else of_agent(mail, to, sender, read_agents())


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
    addresses = {entry.agent.bus_address for entry in mail.agents().subjects}
    others = [entry for entry in team.running if entry.name != mail.shown(sender)]
    recipients = [entry.name for entry in others if team.is_local(entry) and entry.name in addresses]
    remarks = list(filter(None, (delay(name, team) for name in recipients)))
    missed = [entry.name for entry in others if entry.name not in recipients]
    missed += [entry.name for entry in team.workers]
    if missed:
        names = ", ".join(missed[:NAMES_SHOWN_MAX]) + ", …" * (len(missed) > NAMES_SHOWN_MAX)
        remarks.append(f"mail does not reach {names}: use `tell` or `cancel` on their tasks")
    if not recipients:
        raise NotFound("; ".join(["not sent: no other agent of this team is running here", *remarks]))
    return recipients, remarks


def delay(address: str, local: AgentList) -> str | None:
    """Return why mail does not wake one of the `local` agents, or None."""
    agent = next((known for known in local.known if known.name == address), None)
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


def _is_user(name: str) -> bool:
    """Return True if a recipient's name stands for the user."""
    return name.strip().removeprefix("@").lower() in (USER_NAME, "user")


def refuse_tasks_for_user(recipient: str) -> None:
    """Raise `InvalidRequest` if a task's recipient is the user, who would never claim it."""
    if _is_user(recipient):
        raise InvalidRequest("to: the user takes no tasks. Send mail, or name an agent or a program")


def register_user(mail: Mail) -> AgentId:
    """Add the user to the catalog if necessary, and return the user's id."""
    is_taken = False
    with suppress(NotFound):  # there is no catalog yet
        is_taken = any(subject.agent.local_address == USER_NAME for subject in mail.agents().subjects)
    with suppress(InvalidState):  # the user is already there
        # An agent's own address must not become ambiguous.
        mail.add_agent(f"{_HOST}.{USER_ID if is_taken else USER_NAME}", id=str(USER_ID))
    return USER_ID


def unread_by_user(mail: Mail) -> list[MessageRow]:
    """Return the user's unread messages with their bodies, oldest first. Creates nothing."""
    try:
        return mail.ls(USER_ID, include_body=True)
    except NotFound:
        return []


def unread_by_user_or_nothing() -> list[MessageRow]:
    """Return the unread messages in the default catalog, for views that its errors must not interrupt."""
    with suppress(TesseraError, OSError), Mail(default_catalog()) as mail:
        return unread_by_user(mail)
    return []
