"""Turn a guessed command line into a complete command that is safe to print."""

from __future__ import annotations

import inspect
import json
import os
import re
from collections.abc import Sequence
from typing import Final
from zlib import crc32

import click

from tessera.cli.common import options
from tessera.cli.common.queue_names import EXAMPLE_QUEUE, valid_name
from tessera.cli.usage.parsing import TOKEN, CommandLine
from tessera.core.names import NAME_PATTERN

EXAMPLE_RECORD_STORE: Final = "notes"
EXAMPLES_SHOWN_MAX: Final = 3
# A command that removes things is suggested only if the user has said which.
_SELECTORS: Final = frozenset({"--all", "--queue", "--state", "--kind", "--label"})
_TASK_ID: Final = re.compile(r"(t_|do-|delegated-)[0-9a-f]+")


def examples(command: click.Command) -> list[str]:
    """Return the first examples in a command's help."""
    block = inspect.cleandoc(command.help or "").partition("Example:\n")[2].partition("\n\n")[0]
    return [example.strip() for example in re.split(r"(?<!\\)\n", block)][:EXAMPLES_SHOWN_MAX]


def fits(line: CommandLine) -> bool:
    """Return True if the command has a place for each of the user's options and arguments."""
    return not (line.unknown or line.surplus or isinstance(line.command, click.Group))


def has_task_id(line: CommandLine) -> bool:
    """Return True if one of the user's words looks like a generated task id."""
    return any(_TASK_ID.fullmatch(word) for word in line.rest)


def takes_task(line: CommandLine) -> bool:
    """Return True if the command's first argument is a task."""
    return bool(line.slots) and line.label(line.slots[0]) == "TASK"


def is_plausible(line: CommandLine) -> bool:
    """Return True if the user's words fit, and have a task id exactly if the command takes one."""
    return fits(line) and has_task_id(line) == takes_task(line)


def completed(line: CommandLine) -> list[str] | None:
    """Return the words of a complete command with the user's arguments, or None if too much is missing."""
    arguments = [*_missing_name(line), *line.arguments]
    if not fits(line) or not _suffice(line, arguments):
        return None
    match line.name, arguments:
        case "schedules define", [] | [_] if not line.has("--brief"):
            return _schedule_in_words(line)
        case "verify", _ if has_task_id(line):  # receipts are verified for all tasks together
            arguments = []
        case "tasks cancel", [queue] if line.has("--all") and not has_task_id(line):
            arguments = ["--queue", queue]
        case "enqueue", [queue, words] if line.has("--input"):
            arguments = [queue, "--title", words]
        case "work", [module] if module.endswith(".py") and not line.tail:
            arguments = [f"{module}:app"]
    for index, (slot, value) in enumerate(zip(line.slots, arguments, strict=False)):
        if slot.type is click.INT and not value.isdigit() and value != TOKEN:
            return None
        if type(slot.type) is options.Document and slot.name not in options.JSON_SHAPES:
            arguments[index] = _as_json(value)
    return [*line.path, *arguments, *line.options, *line.tail]


def _suffice(line: CommandLine, arguments: list[str]) -> bool:
    """Return True if the arguments and the line's options give the command all that it needs."""
    needed = [param for param in line.flags.values() if param.required]
    if any(set(option.opts).isdisjoint(line.options) for option in needed):
        return False
    if len(arguments) < sum(slot.required for slot in line.slots):
        return False
    if line.queue_settings and not re.search(NAME_PATTERN, arguments[0]):
        return False
    match line.path:
        case ["up"]:
            return all(map(os.path.exists, arguments))
        case ["message", "read" | "thread"]:
            return arguments[-1].endswith(".md")
        case ["work"]:
            is_app = ":" in arguments[0] or arguments[0].endswith(".py")
            return is_app or bool(line.tail) or line.has("--agent")
        case [*_, "erase" | "cancel"]:
            return bool(arguments) or not _SELECTORS.isdisjoint(line.options)
    return True


def _schedule_in_words(line: CommandLine) -> list[str] | None:
    """Return the command for a schedule whose name is really its task's words, or None."""
    words = "".join(line.arguments)
    if " " not in words or not (line.has("--cron") or line.has("--every")):
        return None
    added = [] if line.has("--queue") else ["--queue", EXAMPLE_QUEUE]
    # Different words need different names, because a definition replaces the schedule of its name.
    name = f"{valid_name(words)[:24]}-{crc32(ascii(words).encode()):x}"
    return [*line.path, name, words, *line.options, *added]


def _missing_name(line: CommandLine) -> Sequence[str]:
    """Return a name for the queue or record store, if that is the one argument that the user left out."""
    count = len(line.arguments)
    if line.name in ("enqueue", "claim") and (not count or (count == 1 and " " in line.arguments[0])):
        return [EXAMPLE_QUEUE]
    if line.name == "work" and count == 0 and (line.tail or line.has("--agent")):
        return [EXAMPLE_QUEUE]
    if line.name in ("records put", "records get", "records history") and count == len(line.slots) - 1:
        return [EXAMPLE_RECORD_STORE]
    return []


def _as_json(value: str) -> str:
    """Quote plain words as a JSON string. Leave JSON, attempts at it and file names as they are."""
    if value.lstrip().startswith(("{", "[", '"', "@", "-")):
        return value
    try:
        json.loads(value)
    except ValueError:
        return json.dumps(value, ensure_ascii=False)
    return value
