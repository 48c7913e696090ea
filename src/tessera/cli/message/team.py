"""Mail between the user and the agents that have joined a team: `log`, `unread`, and choosing recipients.

A joined agent is a session in one of the user's terminals, which is woken for tasks and mail.

`options.takes_catalog` passes each command the opened mail directory as `mail`, and `emit(document, text)`,
which prints the document with `--json` and otherwise the text.
"""

from __future__ import annotations

import os
from typing import Any

import click

from tessera.cli.common import agent_names, command_lines
from tessera.cli.common.options import hint
from tessera.cli.message import options, views, wake
from tessera.core.errors import NotFound
from tessera.core.text.safe_text import visible
from tessera.messages import AgentId, Mail, threads
from tessera.monitoring.triage.agent_list import NAMES_SHOWN_MAX
from tessera.team.joined import mail_recipients
from tessera.team.joined.calling_agent import calling_agent


@click.command()
@options.as_option
@options.takes_catalog
def unread(mail: Mail, emit: Any, as_: str | None) -> None:
    """Print your own unread mail, and archive it.

    Unless you specify an agent to act as, your address is `operator`. To list what you have read, run
    `tessera mail ls operator --archive`.

    \b
    Example:
      tessera mail unread
      tessera mail unread --as dev4.reviewer
    """
    agent = options.optional_actor(as_)
    if agent is None:
        _require_user(as_)
    rows = mail_recipients.unread_by_user(mail) if agent is None else mail.ls(agent, include_body=True)
    emit(rows, "\n\n".join(f"# {row.filename}\n{views.message(row)}" for row in rows) or "No unread mail.")
    for row in rows:
        mail.archive(agent or mail_recipients.USER_ID, row.filename)
        if agent is not None:
            wake.withdraw(row.filename)
    if rows:
        actor = ["--as", as_] if as_ else []
        hint(f"\nTo reply: {command_lines.command('mail', 'reply', rows[-1].filename, *actor, 'Thank you')}")


@click.command()
@options.address
@click.option(
    "--limit", type=click.IntRange(min=1), default=50, metavar="N", help="Only the newest N. Default: 50."
)
@options.takes_catalog
def log(mail: Mail, emit: Any, address: str | None, limit: int) -> None:
    """Print the mail that agents have sent and received, oldest first.

    Without ADDRESS, it covers the agents of this repository's team, or all agents if there is no team.
    Nothing is archived. The tasks that agents gave each other are in `tessera status` and the web UI.

    \b
    Example:
      tessera mail log
      tessera mail log claude-2
    """
    names = {mail.shown(address)} if address else {agent.name for agent in agent_names.of_team().known}
    newest = (
        threads.newest(mail.catalog, names, limit) if os.path.exists(mail.catalog.path) else threads.Log()
    )
    rows = [views.log_row(*message) for message in newest.messages]
    emit(rows, views.log(rows, newest))
    for problem in newest.unreadable:
        click.echo(f"could not read {problem}", err=True)


def user(mail: Mail, as_: str | None) -> AgentId:
    """Return the user's own id as a sender. Raise `UsageError` if an agent or a task runs this command."""
    _require_user(as_)
    return mail_recipients.register_user(mail)


def recipient(mail: Mail, to: str, sender: str | None) -> str:
    """Return the address for a name, which may be short. Raise `NotFound` if there is none."""
    address = mail_recipients.find(mail, to, sender, agent_names.nearby)
    if address is not None:
        return address
    problem = f"no agent {to!r} found in catalog {mail.catalog.path}"
    if names := [agent.name for agent in agent_names.nearby().running]:
        raise NotFound(f"{problem}\nThese agents are running: {', '.join(names[:NAMES_SHOWN_MAX])}")
    raise NotFound(f"{problem}\nNo joined agent is running. For other addresses: tessera mail agents --help")


def send_to_all(mail: Mail, emit: Any, sender: str, body: str, draft: dict[str, Any]) -> None:
    """Send a copy of a message to each running agent of the team."""
    names, remarks = mail_recipients.everyone(mail, sender, agent_names.of_team())
    sent = {name: mail.send(sender, name, body, **draft) for name in names}
    emit({"filenames": sent}, "\n".join(f"{filename}  to {name}" for name, filename in sent.items()))
    for remark in remarks:
        click.echo(visible(f"message sent, but {remark}"), err=True)


def warn_of_delay(mail: Mail, to: str) -> None:
    """Warn if the recipient is a joined agent that the message will not wake now."""
    if reason := mail_recipients.delay(mail.shown(to), agent_names.on_this_machine()):
        click.echo(visible(f"message sent, but {reason}"), err=True)


def _require_user(as_: str | None) -> None:
    """Raise `UsageError` if an agent is named, even by an empty value, or runs this command."""
    if as_ is not None or os.environ.keys() & {"TESSERA_AGENT", "ST_AGENT", "TESSERA_TASK_ID"}:
        raise click.UsageError(options.NO_ACTOR)
    if "CODEX_THREAD_ID" in os.environ or calling_agent():
        raise click.UsageError("an agent cannot act as the user: use the tools send_mail and read_mail")
