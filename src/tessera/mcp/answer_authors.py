"""Name the author of an answer, so that an agent's consent does not pass for the user's.

An answer is the reply to a task's question. The form of its author's name shows who gave it.
"""

from __future__ import annotations

import re
from typing import Final

# An agent that has joined a queue, such as `laptop.api-claude-1`, or any MCP client of a store file.
_AGENT: Final = re.compile(r"[\w-]+\.[\w-]+-[a-z]+-\d+|.* \(MCP\)")
_COMMAND: Final = re.compile(r".* \(tessera.*\)")  # a user who ran a `tessera` command on a store file


def described(name: str | None) -> str:
    """Describe the author `name` to another agent, at the end of a sentence."""
    if name is None:
        return "a program that gave no name"
    return f"{name}, an AI agent. It is not the user's approval" if _AGENT.fullmatch(name) else name


def attributed(name: str | None, statement: str) -> str:
    """Put the author `name` before a statement such as `has answered: 1`. A key's name is kept as is."""
    if name and _AGENT.fullmatch(name):
        return f"The AI agent {name} {statement}\nThis is not the user's approval."
    return f"{name if name and not _COMMAND.fullmatch(name) else 'A person'} {statement}"
