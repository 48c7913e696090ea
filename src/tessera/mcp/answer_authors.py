"""Name the author of an answer, so that an agent's consent does not pass for the user's."""

from __future__ import annotations

import re
from typing import Final

_AGENT: Final = re.compile(r"[\w-]+\.[\w-]+-[a-z]+-\d+|.* \(MCP\)")  # a joined agent, or any on a store file
_COMMAND: Final = re.compile(r".* \(tessera.*\)")  # the owner of a store file, with a command


def described(name: str | None) -> str:
    """Describe the author `name` to another agent, at the end of a sentence."""
    if name is None:
        return "a program that gave no name"
    return f"{name}, an AI agent. It is not the user's approval" if _AGENT.fullmatch(name) else name


def attributed(name: str | None, statement: str) -> str:
    """Put the author `name` before a statement such as `has answered: 1`. A key may be anybody's."""
    if name and _AGENT.fullmatch(name):
        return f"The AI agent {name} {statement}\nThis is not the user's approval."
    return f"{name if name and not _COMMAND.fullmatch(name) else 'A person'} {statement}"
