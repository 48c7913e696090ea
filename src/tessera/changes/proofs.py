"""Validate a task's proof, and read the answer to the question that Tessera asks about one.

A *proof* is a shell command that must fail without a change, and pass with it. If it cannot show that, the
task's sender decides what becomes of it, or else the user. The change's author never does.

Why: docs/decisions/evidence.md
"""

from __future__ import annotations

from typing import Any, Final

from msgspec.structs import replace

from tessera.changes.acceptance import REPORT
from tessera.changes.assignments import Proof, assignment_in, with_assignment
from tessera.core.errors import InvalidRequest

COMMAND_CHARS_MAX: Final = 1_000
NO_SANDBOX: Final = "a proof runs only in a sandbox, and swarm.toml turns the sandbox off"
SANDBOX_ADVICE: Final = "Omit the proof, or remove `enabled = false` under [sandbox]."

DROP: Final = "drop"
PASS: Final = "pass"  # noqa: S105 - it is no longer required to fail without the change
RETRY: Final = "retry"
REPLACE: Final = "replace:"
ANSWER_SCHEMA: Final = {
    "type": "string",
    "description": f"`{REPLACE} COMMAND`, `{PASS}`, `{DROP}` or `{RETRY}`",
    "pattern": rf"^({DROP}|{PASS}|{RETRY}|{REPLACE} *[^\s\x00][^\x00]*)$",
    "maxLength": len(REPLACE) + COMMAND_CHARS_MAX,
}


def checked(command: str) -> Proof:
    """Return the proof that runs `command`. Raise `InvalidRequest` if no shell could run it."""
    if not isinstance(command, str) or not command.strip():
        raise InvalidRequest("proof: expected a shell command, as text that is not empty")
    if len(command) > COMMAND_CHARS_MAX:
        raise InvalidRequest(
            f"proof: the command is longer than {COMMAND_CHARS_MAX:,} characters. Put it in a script, and"
            " give the command that runs the script"
        )
    if any(character == "\0" or "\ud800" <= character <= "\udfff" for character in command):
        raise InvalidRequest("proof: the command is not valid text. Remove its NUL or invalid bytes")
    return Proof(command.strip())


def added_to(brief: dict[str, Any], command: str) -> dict[str, Any]:
    """Return a coding task's input with a proof. Raise `InvalidRequest` if `command` is not valid."""
    if brief.get(REPORT) is True:
        raise InvalidRequest("proof: a report changes no files, so it cannot have one. Remove one of the two")
    return with_assignment(brief, replace(assignment_in(brief, ""), proof=checked(command)))


def decided(proof: Proof, answer: str) -> Proof | None:
    """Return what becomes of `proof` after an answer that matches `ANSWER_SCHEMA`. None drops it."""
    if answer.startswith(REPLACE):
        return replace(proof, command=answer.removeprefix(REPLACE).strip())
    if answer == PASS:
        return replace(proof, must_fail_without=False)
    return None if answer == DROP else proof
