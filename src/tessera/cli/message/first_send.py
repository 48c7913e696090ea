"""List every step that a failed `send` still needs, so that the user meets one error instead of several."""

from __future__ import annotations

import re
import sys
from typing import TYPE_CHECKING, Final

import click

from tessera.cli.common.command_lines import shown
from tessera.core.errors import NotFound
from tessera.messages import AgentId
from tessera.messages.errors import AmbiguousAgent

if TYPE_CHECKING:
    from tessera.messages import Mail

_HOST: Final = "local"


def advice(mail: Mail, sender: str | None, recipient: str | None) -> str:
    """Return the commands that add the missing agents and send the message, after a blank line."""
    if isinstance(sender, AgentId) or isinstance(recipient, AgentId):
        return ""  # an id says nothing about the address to add
    names = (sender or "me", recipient or "reviewer")
    author, reader = (name if _exists(mail, name) else _address(name) for name in names)
    missing = [address for address in dict.fromkeys((author, reader)) if not _exists(mail, address)]
    catalog = _typed_options("catalog")
    draft = _typed_options("message", "subject", "in_reply_to", "tags", "wake", "idempotency_key")
    if "--message" not in draft and sys.stdin.isatty():
        draft += ["--message", "Hello"]
    commands = [shown("mail", "agents", "add", address, *catalog) + " &&" for address in missing]
    commands.append(shown("mail", "send", reader, "--as", author, *draft, *catalog))
    return "\n  ".join(["\n\nThe sender and the recipient each need an address:", *commands])


def _exists(mail: Mail, address: str) -> bool:
    try:
        mail.shown(address)
    except NotFound:
        return False
    except AmbiguousAgent:
        pass  # sending reports the candidates
    return True


def _address(name: str) -> str:
    """Return a valid address that resembles `name`."""
    words = re.findall("[a-z0-9]+(?:-[a-z0-9]+)*", name.lower()) or ["agent"]
    return ".".join(words) if "." in name and len(words) > 1 else f"{_HOST}.{'-'.join(words)}"


def _typed_options(*names: str) -> list[str]:
    """Return those of the named options that are on the command line, with their values."""
    ctx = click.get_current_context()
    words: list[str] = []
    for name in names:
        if ctx.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE:
            flag = "--" + name.replace("_", "-")
            words += [flag] if ctx.params[name] is True else [flag, ctx.params[name]]
    return words
