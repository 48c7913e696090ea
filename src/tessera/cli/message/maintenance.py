"""The `tessera mail` subcommands `verify`, `abandon`, `agents` and `migrate-ids`.

Each agent has a ledger: a verifiable record of the mail that it has sent. The address book calls an agent's
entry a subject.

`options.takes_catalog` passes each command the opened mail directory as `mail`, and `emit(document, text)`,
which prints the document with `--json` and otherwise the text.
"""

from __future__ import annotations

import sys
from typing import Any

import click

from tessera.cli.message import options, views
from tessera.messages import AgentId, Mail
from tessera.messages.read_ledger import Report

bus_address = click.argument("bus_address", metavar="HOST.ADDRESS")


def _warn_about(foreign: list[str]) -> None:
    """Warn about agents that only st2, another program with the same mailbox format, has declared."""
    for address in foreign:
        click.echo(
            f"warning: skipped {address}, because Tessera does not read st2's agent.kdl: run "
            f"`tessera mail agents add {address} --id ID` with the agent's id in st2",
            err=True,
        )


@click.command()
@options.address
@options.id_option
@options.takes_catalog
def verify(mail: Mail, emit: Any, address: str | None, id_: str | None) -> None:
    """Verify the sent-message ledger of one agent or all agents.

    An agent's ledger records the messages it has sent. Exits 1 if a ledger is damaged.

    \b
    Example:
      tessera mail verify
      tessera mail verify dev3.builder --json
    """
    chosen = None
    total = 1
    faults = list[str]()
    if address is None and id_ is None:
        book = mail.agents()
        _warn_about(book.foreign)
        total = len(book.subjects)
        faults = book.faults
    else:
        chosen = options.subject(address, id_, as_=None)
    quiet = not sys.stderr.isatty()
    with click.progressbar(mail.verify(chosen), total, "verifying", file=sys.stderr, hidden=quiet) as reports:
        results = list(reports)
    report = Report(not faults and all(entry.ok for entry in results), results, faults)
    emit(report, views.report(report))
    if not report.ok:
        raise click.exceptions.Exit(1)


@click.command()
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@options.as_option
@options.takes_catalog
def abandon(mail: Mail, emit: Any, as_: str | None, yes: bool) -> None:
    """Give up on an interrupted send whose recipient is gone.

    An interrupted send blocks the sender's later messages until it is completed. If the recipient no longer
    exists, it can never be completed, and this command unblocks the sender. The message is kept in the
    sender's `resources/sent/abandoned` directory.

    \b
    Example:
      tessera mail abandon --as dev3.builder --yes
    """
    sender = options.actor(as_)
    if not yes:
        click.echo(views.lost(mail.stuck(sender)), err=True)
        click.confirm("Abandon this message?", abort=True, err=True)
    abandoned = mail.abandon(sender)
    emit(abandoned, f"abandoned: {views.lost(abandoned)}")


@click.command()
@options.takes_catalog
def migrate_ids(mail: Mail, emit: Any) -> None:
    """Assign a permanent id to each agent that lacks one.

    An agent's original address, such as dev3.builder, becomes its id. The id stays the same if the address
    changes later. If an active agent has reused a retired agent's address, the retired agent gets a UUIDv7 as
    its id.

    \b
    Example:
      tessera mail migrate-ids
    """
    changed = [entry.agent for entry in mail.migrate_ids()]
    lines = [views.agent_line(agent) for agent in changed]
    emit(changed, "\n".join([*lines, f"# {len(changed)} agent(s) changed"]))


@click.group()
def agents() -> None:
    """Add, list, show, move and retire agents.

    \b
    Example:
      tessera mail agents add dev3.builder --name 'The builder'
    """


@agents.command()
@bus_address
@click.option("--name", metavar="NAME", help="Display name. Not used for routing.")
@click.option("--id", "id", metavar="ID", help="Permanent id. Default: a new UUIDv7.")
@options.takes_catalog
def add(mail: Mail, emit: Any, bus_address: str, name: str | None, id: str | None) -> None:
    """Add an agent at an unused address and create its mailboxes.

    \b
    Example:
      tessera mail agents add dev3.builder --name 'The builder'
    """
    agent = mail.add_agent(bus_address, name=name, id=id).agent
    emit(agent, agent.known_id)


@agents.command("list")
@options.takes_catalog
def list_(mail: Mail, emit: Any) -> None:
    """List all agents.

    Exits 1 if an `agent.json` file cannot be read.

    \b
    Example:
      tessera mail agents list --json
    """
    book = mail.agents()
    _warn_about(book.foreign)
    listed = [entry.agent for entry in book.subjects]
    text = "\n".join(views.agent_line(agent) for agent in listed)
    emit({"agents": listed, "faults": book.faults}, text or "No agents yet.")
    for fault in book.faults:
        click.echo(f"error: {fault}", err=True)
    if book.faults:
        raise click.exceptions.Exit(1)


@agents.command()
@options.address
@options.id_option
@options.as_option
@options.takes_catalog
def show(mail: Mail, emit: Any, address: str | None, id_: str | None, as_: str | None) -> None:
    """Show an agent's id, address and directory.

    \b
    Example:
      tessera mail agents show dev3.builder
    """
    entry = mail.find(options.subject(address, id_, as_))
    emit(entry.agent, views.agent_details(entry))


@agents.command()
@click.argument("address", metavar="ADDRESS")
@bus_address
@options.takes_catalog
def move(mail: Mail, emit: Any, address: str, bus_address: str) -> None:
    """Change an agent's address.

    An address starts with a host name, such as `dev3` in `dev3.builder`. The new address must have the same
    host. The agent keeps its id, mail and history.

    \b
    Example:
      tessera mail agents move dev3.builder dev3.ci.builder
    """
    agent = mail.move_agent(address, bus_address).agent
    emit(agent, views.agent_line(agent))


@agents.command()
@options.address
@options.id_option
@options.takes_catalog
def retire(mail: Mail, emit: Any, address: str | None, id_: str | None) -> None:
    """Retire an agent and free its address.

    The agent keeps its id, mail and history.

    \b
    Example:
      tessera mail agents retire dev3.builder
    """
    if (address is None) == (id_ is None):
        raise click.UsageError("pass exactly one of ADDRESS and --id", click.get_current_context())
    agent = mail.retire_agent(address if address is not None else AgentId(str(id_))).agent
    emit(agent, views.agent_line(agent))
