"""Commands that send and read mail: `send`, `reply`, `sent`, `ls`, `read`, `archive` and `thread`.

Mail is kept as files in a directory called the catalog. An agent has a permanent id and an address, such as
`dev3.builder`. Each command acts as the agent in `--as`; a sender without one is the user.

`options.takes_catalog` passes each command the opened catalog as `mail`, and `emit(document, text)`, which
prints the document with `--json` and otherwise the text. The other decorators only add click parameters.
"""

from __future__ import annotations

import sys
from dataclasses import dataclass
from typing import Any

import click

from tessera.cli.common.command_lines import command
from tessera.cli.common.options import SECONDS, hint, wants_json
from tessera.cli.message import options, views
from tessera.core.errors import NotFound
from tessera.messages import AgentId, Mail, naming, threads
from tessera.messages.errors import AmbiguousAgent


@dataclass(frozen=True, slots=True)
class _Limits:
    """How many messages a listing requests and shows. Programs get all, unless they pass `--limit`."""

    requested: int | None
    shown: int | None = None

    @classmethod
    def of(cls, limit: int | None, count: bool) -> _Limits:
        """Interpret `--limit` and `--count`."""
        if count and limit is not None:
            raise click.UsageError("--count counts all matching messages: omit --limit")
        if count or limit is not None or wants_json() or not sys.stdout.isatty():
            return cls(limit)
        # Request one more than is shown, to learn whether there are older messages.
        return cls(requested=options.TERMINAL_MESSAGES_MAX + 1, shown=options.TERMINAL_MESSAGES_MAX)

    def trim(self, rows: list[Any]) -> None:
        """Remove the rows that are not shown, and report that there are some."""
        if self.shown is not None and len(rows) > self.shown:
            del rows[: -self.shown]
            hint(f"These are the newest {self.shown}. For older messages, pass --limit or pipe the output.")


@click.command()
@click.argument("to", metavar="[TO]", required=False)
@click.option("--to-id", metavar="ID", help="Select the recipient by id instead of by address.")
@options.body
@click.option("--subject", metavar="TEXT", help="Subject line.")
@click.option("--in-reply-to", metavar="FILENAME", help="Message that this one replies to.")
@click.option("--tags", metavar="A,B", help="Comma-separated tags.")
@options.wake
@options.idempotency_key
@options.as_option
@options.takes_catalog
def send(
    mail: Mail,
    emit: Any,
    as_: str | None,
    to: str | None,
    to_id: str | None,
    text: str | None,
    message: str | None,
    tags: str | None,
    wake: bool,
    **draft: Any,
) -> None:
    """Send a message.

    Unless you specify an agent to act as, the message is from you, `operator`. Mail wakes a team's agent that
    runs in one of your terminals, and its name can be shortened, as in `codex-1`. TO can also be `all`, for
    each such agent in this repository. Agents that a lead has started take no mail: use `tessera tell` or
    `tessera down`.

    Prints the message's filename once it is delivered and recorded in the sender's sent-message ledger. With
    --wake, any other recipient's running session gets a prompt through `tessera wake`. The message is sent
    even if that prompt fails.

    \b
    Example:
      tessera mail send codex-1 'Leave tax.py alone'
      tessera mail send all 'Stop, and commit what you have'
      tessera mail send dev4.reviewer --as dev3.builder -m 'please look at pull 7'
      git diff | tessera mail send dev4.reviewer --subject 'the diff' --idempotency-key diff-7
    """
    from tessera.cli.message import team
    from tessera.team.joined import mail_recipients

    if (to is None) == (to_id is None):
        raise click.UsageError("pass exactly one of TO and --to-id")
    actor = options.optional_actor(as_)
    body = options.body_text(text, message)
    draft["tags"] = [tag.strip() for tag in (tags or "").split(",") if tag.strip()]
    if to and mail_recipients.is_everyone(mail, to):
        team.send_to_all(mail, emit, actor or team.user(mail, as_), body, draft)
        return
    recipient = team.recipient(mail, to or "", actor) if to_id is None else AgentId(to_id)
    filename = mail.send(actor or team.user(mail, as_), recipient, body, **draft)
    emit({"filename": filename}, filename)
    team.warn_of_delay(mail, recipient)
    if wake:
        from tessera.cli.message.wake import announce

        announce(mail, recipient, filename)


@click.command()
@click.argument("filename")
@options.body
@click.option("--subject", metavar="TEXT", help="Subject line. Default: `re:` and the original subject.")
@options.wake
@options.idempotency_key
@options.as_option
@options.takes_catalog
def reply(
    mail: Mail,
    emit: Any,
    as_: str | None,
    filename: str,
    text: str | None,
    message: str | None,
    wake: bool,
    **draft: Any,
) -> None:
    """Reply to a message in your inbox or archive.

    \b
    Example:
      tessera mail reply 1786550000123-abc123.md --as dev4.reviewer -m 'looks fine' --wake
    """
    from tessera.cli.message import team

    sender = options.optional_actor(as_) or team.user(mail, as_)
    sent = mail.reply(sender, filename, options.body_text(text, message), **draft)
    emit({"filename": sent}, sent)
    recipient = mail.author(sender, filename)
    team.warn_of_delay(mail, recipient)
    if wake:
        from tessera.cli.message.wake import announce

        announce(mail, recipient, sent)


@click.command()
@options.address
@options.id_option
@click.option("--count", is_flag=True, help="Print only the count. Fails if the history is incomplete.")
@click.option("--include-body", is_flag=True, help="Include message bodies in --json output.")
@options.since
@options.limit
@click.option("--to", metavar="ID", help="Only messages to the recipient with this id or short name.")
@options.as_option
@options.takes_catalog
def sent(
    mail: Mail,
    emit: Any,
    address: str | None,
    id_: str | None,
    as_: str | None,
    count: bool,
    include_body: bool,
    limit: int | None,
    **filters: Any,
) -> None:
    """List the messages that you or an agent have sent.

    \b
    The first line of output ends with one of these notes:
      since T      the list is complete from T, a Unix time in milliseconds
      partial      a send is still running or was interrupted
      unavailable  no sent messages have been recorded for this agent

    The command fails if the agent's record of sent messages is damaged. It verifies all of it, even with
    --limit.

    \b
    Example:
      tessera mail sent dev3.builder
      tessera mail sent --id 0199b8f4-8d3a-7c21-9a44-6f85b7320ea1 --json --include-body
    """
    if address is None and id_ is None and options.optional_actor(as_) is None:
        from tessera.cli.message import team

        id_ = team.user(mail, as_)
    agent = options.subject(address, id_, as_)
    limits = _Limits.of(limit, count)
    if filters["to"] is not None:
        filters["to"] = _recipient_id(mail, agent, filters["to"])
    if count:
        click.echo(mail.count_sent(agent, **filters))
        return
    history = mail.sent(agent, include_body=include_body, limit=limits.requested, **filters)
    limits.trim(history.messages)
    emit(history, views.sent(mail.find(agent).agent.shown, history))


def _recipient_id(mail: Mail, sender: str, to: str) -> str:
    """Return the id for `to`, the recipient that filters a list of sent mail: an id or a short name.

    Raise `UsageError` for an address such as `dev4.reviewer`, which would silently match nothing. Print a
    warning if `to` identifies no agent at all.
    """
    ids = {subject.agent.known_id for subject in mail.agents().subjects}
    if to in ids or mail.sent(sender, to=to, limit=1).messages:
        return to
    try:
        if (address := options.expanded(mail, to)) != to:
            return mail.find(address).agent.known_id
        hint = f"it is the address of {mail.find(to).agent.known_id}"
    except (NotFound, AmbiguousAgent):
        click.echo(f"warning: no agent has the id {to!r}: see `tessera mail agents list`", err=True)
        return to
    raise click.UsageError(f"--to takes a recipient's id, not {to!r}: {hint}")


@click.command()
@options.address
@options.id_option
@options.archive
@click.option("--count", is_flag=True, help="Print only the count.")
@click.option("--include-body", is_flag=True, help="Include message bodies in --json output.")
@click.option("--from", "from_", metavar="NAME", help="Only messages from this sender (address or id).")
@click.option(
    "--wait",
    type=SECONDS,
    default=0.0,
    metavar="SECONDS",
    help="If no message matches, wait this long for one.",
)
@options.since
@options.limit
@options.as_option
@options.takes_catalog
def ls(
    mail: Mail,
    emit: Any,
    address: str | None,
    id_: str | None,
    as_: str | None,
    archive: bool,
    count: bool,
    wait: float,
    limit: int | None,
    **filters: Any,
) -> None:
    """List an agent's inbox or archive, oldest first.

    \b
    Example:
      tessera mail ls dev4.reviewer
      tessera mail ls --as dev4.reviewer --archive --json
      tessera mail ls dev3.builder --from dev4.reviewer --wait 600
    """
    if address is None and id_ is None and options.optional_actor(as_) is None:
        raise click.UsageError(
            f"{options.NO_ACTOR}\nFor your own mail: {command('mail', 'unread')}\n"
            f"For the whole team's: {command('mail', 'log')}"
        )
    agent = options.subject(address, id_, as_)
    if (sender := filters["from_"]) and not _is_exact_sender(mail, agent, sender, archive):
        filters["from_"] = options.expanded(mail, sender)
    limits = _Limits.of(limit, count)
    if count and sender is None and not wait:
        click.echo(len(mail.filenames(agent, archive=archive, since=filters["since"])))
        return
    rows = mail.ls(agent, archive=archive, wait_seconds=wait, limit=limits.requested, **filters)
    if count:
        click.echo(len(rows))
        return
    limits.trim(rows)
    emit(rows, views.listing(mail.shown(agent), "archive" if archive else "inbox", rows))
    if rows:
        reader = ["--id", agent] if isinstance(agent, AgentId) else [agent]
        place = ["--archive"] if archive else []
        hint(f"Read one: {command('mail', 'read', *reader, rows[-1].filename, *place)}")


def _is_exact_sender(mail: Mail, agent: str, sender: str, archive: bool) -> bool:
    """Return True if `sender` is an agent's id, or the sender that one of the messages names."""
    is_id = any(entry.agent.known_id == sender for entry in mail.agents().subjects)
    return is_id or bool(mail.ls(agent, archive=archive, from_=sender, limit=1))


@click.command()
@options.names
@options.id_option
@options.archive
@click.option("--raw", is_flag=True, help="Print the message file exactly as delivered.")
@options.as_option
@options.takes_catalog
def read(
    mail: Mail, emit: Any, names: tuple[str, ...], id_: str | None, as_: str | None, archive: bool, raw: bool
) -> None:
    """Show a message from the inbox or archive.

    Reading a message does not archive it.

    \b
    Example:
      tessera mail read dev4.reviewer 1786550000123-abc123.md
    """
    message = mail.read(*options.subject_and_file(names, id_, as_), archive=archive)
    if raw:
        click.echo(message.raw, nl=False)
        return
    emit(message.row, views.message(message.row))


@click.command()
@options.names
@options.id_option
@options.as_option
@options.takes_catalog
def archive(mail: Mail, emit: Any, names: tuple[str, ...], id_: str | None, as_: str | None) -> None:
    """Move a message from the inbox to the archive.

    Does nothing if the message is already archived. An undelivered wake for the message is withdrawn.

    \b
    Example:
      tessera mail archive 1786550000123-abc123.md --as dev4.reviewer
    """
    from tessera.cli.message.wake import withdraw

    agent, filename = options.subject_and_file(names, id_, as_)
    mail.archive(agent, filename)
    withdraw(filename)
    emit({"archived": filename}, "archived")


@click.command()
@options.names
@options.id_option
@click.option("--tree", is_flag=True, help="Indent each reply under the message it replies to.")
@options.as_option
@options.takes_catalog
def thread(
    mail: Mail, emit: Any, names: tuple[str, ...], id_: str | None, as_: str | None, tree: bool
) -> None:
    """Show the conversation that a message belongs to.

    Searches the inbox and archive of every agent, so FILENAME is enough. To read all of an agent's
    conversations, use `tessera mail log`.

    \b
    Example:
      tessera mail thread dev4.reviewer 1786550000123-abc123.md --tree
    """
    if len(names) == 1 and id_ is None and not options.optional_actor(as_) and naming.is_filename(names[0]):
        conversation = threads.gather(mail.catalog, names[0])
    else:
        conversation = mail.thread(*options.subject_and_file(names, id_, as_))
    posts = conversation.tree if tree else conversation.posts
    emit(views.thread_rows(posts), views.thread(posts, indent=tree))
    for problem in conversation.unreadable:
        click.echo(f"could not read {problem}", err=True)
