"""Validate a task's proof, and read the answer to the question that Tessera asks about one.

A *proof* is a shell command that must fail without a change, and pass with it. If it cannot show that, the
task's sender decides what becomes of it, or else the user. The change's author never does.

Why: docs/decisions/evidence.md
"""

from __future__ import annotations

from typing import Final

from tessera.changes.assignments import Proof
from tessera.core.errors import InvalidRequest

COMMAND_BYTES_MAX: Final = 1_000
NO_SANDBOX: Final = "a proof runs only in a sandbox, and swarm.toml turns the sandbox off"


def checked(command: str) -> Proof:
    """Return the proof that runs `command`. Raise `InvalidRequest` if no shell could run it."""
    command = command.strip()
    if not command:
        raise InvalidRequest("proof: the command is empty", next="Give a shell command, or omit the proof.")
    if any(character == "\0" or "\ud800" <= character <= "\udfff" for character in command):
        raise InvalidRequest("proof: the command is not valid text", next="Remove its NUL or invalid bytes.")
    if len(command.encode()) > COMMAND_BYTES_MAX:
        raise InvalidRequest(
            f"proof: the command is longer than {COMMAND_BYTES_MAX:,} bytes",
            next="Put it in a script, and give the command that runs the script.",
        )
    return Proof(command)
