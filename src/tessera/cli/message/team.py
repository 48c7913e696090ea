"""Mail between the user and joined agents."""

from __future__ import annotations

import os
from contextlib import ExitStack
from typing import Any

import click

from tessera.cli.common.command_lines import command
from tessera.cli.common.options import hint, opened
from tessera.cli.message import options, views
from tessera.core.errors import NotFound
from tessera.core.locations.store_urls import resolve_store_url
from tessera.core.text.safe_text import visible
from tessera.features.triage.agent_list import NAMES_SHOWN_MAX, AgentList
from tessera.messages import AgentId, Mail
from tessera.team import known_agents, mail_recipients, user_address
from tessera.team.calling_agent import calling_agent
from tessera.wake.paths import state_directory
from tessera.wake.reporting.presence import Presence, store_id


@click.command()
@options.takes_catalog
def unread(mail: Mail, emit: Any) -> None:
    """Print your own unread mail, and archive it.

    Your address is `operator`. To list what you have read, run `tessera message ls operator --archive`.

    \b
    Example:
      tessera message unread
    """
    _refuse_agents()
    rows = user_address.unread(mail)
    emit(rows, "\n\n".join(f"# {row.filename}\n{views.message(row)}" for row in rows) or "No unread mail.")
    for row in rows:
        mail.archive(user_address.ID, row.filename)
    if rows:
        hint(f"\nTo reply: {command('mail', 'reply', rows[-1].filename, 'Thank you')}")


def user(mail: Mail, as_: str | None) -> AgentId:
    """Return the sender of a message without an agent. An empty name or a task's command is not the user."""
    if as_ is not None or os.environ.keys() & {"TESSERA_AGENT", "ST_AGENT", "TESSERA_TASK_ID"}:
        raise click.UsageError(options.NO_ACTOR)
    _refuse_agents()
    return user_address.register(mail)


def recipient(mail: Mail, to: str, sender: str | None) -> str:
    """Return the address for a name, which may be short. Raise `NotFound` if there is none."""
    found = mail_recipients.find(mail, to, sender, _agents)
    if found is not None:
        return found
    problem = f"no agent {to!r} found in catalog {mail.catalog.path}"
    if names := [agent.name for agent in _agents().running]:
        raise NotFound(f"{problem}\nThese agents are running: {', '.join(names[:NAMES_SHOWN_MAX])}")
    raise NotFound(f"{problem}\nNo joined agent is running. For other addresses: tessera mail agents --help")


def warn_of_delay(mail: Mail, to: str) -> None:
    """Report it if a message has gone to a joined agent that it does not wake."""
    local = known_agents.on_this_machine(Presence(state_directory()))
    if reason := mail_recipients.delay(mail.shown(to), local):
        click.echo(visible(f"message sent, but {reason}"), err=True)


def _agents() -> AgentList:
    """List the agents of the default store. If it has none, list all agents on this machine."""
    url = click.get_current_context().find_root().params.get("store") or resolve_store_url(None)
    presence = Presence(state_directory())
    with ExitStack() as stack:
        agents = known_agents.read(
            presence, store_id(url), lambda: stack.enter_context(opened(url, None, makes=False, retries=1))
        )
    return agents if agents.known else known_agents.on_this_machine(presence)


def _refuse_agents() -> None:
    if "CODEX_THREAD_ID" in os.environ or calling_agent():
        raise click.UsageError("an agent cannot act as the user: use the tools send_mail and read_mail")
