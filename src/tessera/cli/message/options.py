"""Options and output helpers shared by the `tessera mail` commands.

The catalog is the directory that holds all mailboxes. A command's actor is the agent that runs it, and its
subject is the agent whose mail it reads, by default the actor.
"""

from __future__ import annotations

import functools
import os
from contextlib import suppress
from typing import Any, BinaryIO, Final, cast

import click
from click.core import ParameterSource

from tessera.cli.common.options import Body, Instant, combined, json_option
from tessera.core.errors import InvalidRequest, NotFound
from tessera.core.limits import MESSAGE_BODY_BYTES_MAX
from tessera.core.locations.default_catalog import default_catalog
from tessera.core.text.safe_text import visible
from tessera.core.text.text_decoding import NotText, TooLong, read
from tessera.messages import AgentId, Mail

NO_ACTOR: Final = "no agent specified: give its address (such as dev3.builder) with --as or in TESSERA_AGENT"
TERMINAL_MESSAGES_MAX: Final = 50

limit = click.option(
    "--limit",
    type=click.IntRange(min=1),
    metavar="N",
    help=f"Only the newest N. Default: all, or {TERMINAL_MESSAGES_MAX} if text is printed to a terminal.",
)
since = click.option(
    "--since",
    type=Instant(any_integer=True),
    metavar="WHEN",
    help="Only messages after this time: 2026-12-24, '2026-12-24 15:30', 2h (ago) or Unix time in ms.",
)

as_option = click.option(
    "--as",
    "as_",
    envvar="TESSERA_AGENT",
    show_envvar=True,
    metavar="ADDRESS",
    help="Agent to act as. Default: the agent whose id is in ST_AGENT.",
)
id_option = click.option("--id", "id_", metavar="ID", help="Select the agent by id instead of by address.")
address = click.argument("address", metavar="[ADDRESS]", required=False)
names = click.argument("names", metavar="[ADDRESS] FILENAME", nargs=-1, required=True)
archive = click.option("--archive", is_flag=True, help="Use the archive instead of the inbox.")
body = combined(
    click.argument("text", metavar="[TEXT]", required=False),
    click.option("-m", "--message", metavar="TEXT", help="Message body. Default: TEXT, or read from stdin."),
)
wake = click.option(
    "--wake", is_flag=True, help="Also send a wake-up prompt to the recipient's running session."
)
idempotency_key = click.option(
    "--idempotency-key", metavar="KEY", help="Send at most one message with this key to the recipient."
)


def takes_catalog(command: Body) -> Body:
    """Add `--json` and `--catalog` to a command, and pass an open `Mail` as its first argument.

    The command also receives a function `emit(result, text)`. It prints `result` if the user gave `--json`,
    and `text` otherwise. Short names in ADDRESS and `--as` arrive as full addresses.
    """

    @json_option(_print_json, _print_text)
    @click.option(
        "--catalog",
        default=default_catalog,
        envvar="TESSERA_CATALOG",
        metavar="PATH",
        show_envvar=True,
        show_default="$XDG_STATE_HOME/tessera/catalog",
        help="Directory that holds the agents and their mail.",
    )
    @functools.wraps(command)
    def wrapped(*args: Any, catalog: str, **options: Any) -> None:
        with Mail(catalog, external=os.environ.get("TESSERA_EVAL_REQUESTER")) as mail:
            if len(names := options.get("names", ())) == 2:
                options["names"] = (expanded(mail, names[0]), names[1])
            options |= {key: expanded(mail, options[key]) for key in ("address", "as_") if options.get(key)}
            command(mail, *args, **options)

    return wrapped


def expanded(mail: Mail, name: str) -> str:
    """Return the address for a short name such as `claude-2`. Other names stay as they are."""
    if not name.rpartition("-")[2].isdecimal():
        return name
    with suppress(NotFound):
        mail.shown(name)
        return name
    from tessera.cli.common import agent_names
    from tessera.team.joined import mail_recipients

    return mail_recipients.of_agent(mail, name, None, agent_names.nearby()) or name


def _print_json(result: object, _text: str) -> None:
    from tessera.cli.common import json_output

    json_output.echo(result)


def _print_text(_result: object, text: str) -> None:
    click.echo(visible(text))


def actor(as_: str | None) -> str:
    """Return the agent on whose behalf the command runs.

    `as_` is the value of `--as` or TESSERA_AGENT, such as `dev3.builder`. If it is empty, fall back to the
    agent id in ST_AGENT. Raise `UsageError` if no agent is specified.
    """
    agent = optional_actor(as_)
    if agent is None:
        raise click.UsageError(NO_ACTOR, click.get_current_context())
    return agent


def optional_actor(as_: str | None) -> str | None:
    """Return the agent that `--as`, TESSERA_AGENT or ST_AGENT names, or None."""
    exact = os.environ.get("ST_AGENT")
    return as_ or (AgentId(exact) if exact else None)


def subject(address: str | None, id_: str | None, as_: str | None) -> str:
    """Return the agent named by the ADDRESS argument or by `--id`.

    If neither is given, default to the calling agent, as set by `--as` (`as_`) or the environment.
    """
    ctx = click.get_current_context()
    has_as = ctx.get_parameter_source("as_") is ParameterSource.COMMANDLINE
    if id_ is not None and (address is not None or has_as):
        raise click.UsageError("--id cannot be combined with an address or --as", ctx)
    if id_ is not None:
        return AgentId(id_)
    return address if address is not None else actor(as_)


def subject_and_file(names: tuple[str, ...], id_: str | None, as_: str | None) -> tuple[str, str]:
    """Return the agent and message filename from the `[ADDRESS] FILENAME` arguments."""
    if len(names) > 2:
        raise click.UsageError(f"unexpected argument {names[2]!r}", click.get_current_context())
    *addresses, filename = names
    return subject(addresses[0] if addresses else None, id_, as_), filename


def body_text(argument: str | None, message: str | None) -> str:
    """Return the TEXT argument or the `--message` text, or else read the body from stdin.

    Binary or empty input is a usage error. Empty input usually means that the previous command in the
    pipeline failed.
    """
    if argument is not None and message is not None:
        raise click.UsageError("pass only one of TEXT and --message")
    if message is not None:
        return message
    if argument is not None and argument != "-":
        return argument
    try:
        with cast(BinaryIO, click.open_file("-", "rb")) as file:
            text = read(file, 2 * MESSAGE_BODY_BYTES_MAX)  # UTF-16 input can be twice as large.
    except TooLong as error:
        raise InvalidRequest(f"body: larger than {MESSAGE_BODY_BYTES_MAX:,} bytes") from error
    except NotText as error:
        raise click.UsageError(f"cannot read the message body from standard input: {error}") from error
    if not text:
        raise click.UsageError("standard input is empty: pass -m '' to send an empty message")
    return text
