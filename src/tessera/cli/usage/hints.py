"""Add the next step to an error: the command that the user probably meant, or else examples."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from textwrap import indent
from typing import Final

import click

from tessera.cli.common.command_lines import shown
from tessera.cli.common.queue_names import EXAMPLE_QUEUE
from tessera.cli.usage import command_names, help_pages, suggestions
from tessera.cli.usage.parsing import TOKEN, CommandLine
from tessera.core import python_hints
from tessera.core.credentials.redaction import redact
from tessera.core.errors import InvalidRequest, NotFound, TesseraError, VersionConflict

SUGGESTIONS_MAX: Final = 3
_ALL_COMMANDS: Final = "List all commands:\n  tessera help --all"
_API_KEY: Final = "To use an API key, set TESSERA_KEY or pass --key-file FILE."
_FENCING: Final = "TOKEN is the fencing token: the number that `claim` printed."
_MERGE_QUEUE: Final = (
    "Coding agents' branches go through the merge queue. Set it up in a git repository:\n  tessera team\n"
    "It then runs whenever your agent delegates a change, and `tessera status` shows it."
)
_DELEGATE: Final = (
    'To give a new task to an agent:\n  tessera enqueue jobs "Review the last commit" --to codex\n\n'
    "To let your agent delegate to others:\n  tessera team"
)
_PIPELINE: Final = f"A pipeline is a Python program:\n\n{indent(python_hints.PIPELINE, '  ')}"
_PYTHON: Final = f"To use a queue from Python:\n\n{indent(python_hints.QUEUE, '  ')}\n\n{_PIPELINE}"
# Advice for words that no command or option stands for.
_ADVICE: Final = {
    **dict.fromkeys(("version", "-v"), "Show the version:\n  tessera --version"),
    "uninstall": "In each repository, run `tessera team --remove`. Stop other agents with `tessera down`,\n"
    "and undo any `tessera mcp install` with --remove.\n"
    "Then run `uv tool uninstall tessera-swarm` or `pip uninstall tessera-swarm`.\n"
    "Your data stays in the store, which is ./tessera.db by default.",
    **dict.fromkeys(("--key", "--api-key", "--token"), _API_KEY),
    **dict.fromkeys(("merge", "merges", "merge-queue"), _MERGE_QUEUE),
    **dict.fromkeys(("pipeline", "pipelines", "workflow", "workflows"), _PIPELINE),
    **dict.fromkeys(("delegate", "assign"), _DELEGATE),
    "tasks wait --queue": "This command takes task ids. To watch a whole queue:\n  tessera top\n\n"
    "To add tasks and wait for them:\n  tessera enqueue jobs --file tasks.csv --wait",
    "python": _PYTHON,
}


def explained(error: click.UsageError, root: click.Context, words: Sequence[str]) -> click.UsageError:
    """Return a usage error that ends with a complete command. `words` are those after `tessera`."""
    line = command_names.translated(root, words)
    if isinstance(error, click.exceptions.NoArgsIsHelpError):
        return error  # the group's help, which has examples
    if isinstance(error, click.BadParameter) and error.param_hint == "'FILE'":
        return error  # the mistake is inside the file
    if isinstance(error, click.NoSuchOption | click.NoSuchCommand):
        message = error.message  # without click's suggestions, which include distant spellings
    else:
        message = error.format_message()
    lacks_queue = line.name == "work" and not line.arguments  # so it took the program for the queue
    if "tessera " in message and not lacks_queue:
        return error  # the command gave its own advice
    if lacks_queue and line.tail:
        message = "Missing argument 'QUEUE'."
    if not isinstance(error, click.BadParameter):
        message = redact(message)  # it may quote a surplus URL or key
    is_group = isinstance(line.command, click.Group)
    paragraphs = _for_group(line) if is_group else _for_command(line, error)
    return click.UsageError("\n\n".join([message, *paragraphs]), error.ctx)


def after_failure(error: TesseraError, root: click.Context, words: Sequence[str]) -> list[str]:
    """Return advice for a well-formed command that failed, if the user probably wanted something else."""
    if not isinstance(error, NotFound | InvalidRequest | VersionConflict):
        return []
    line = command_names.translated(root, words)
    version = error.extra.get("current_version")
    if version and "--expected-version" in line.flags and not line.has("--expected-version"):
        line.options += ["--expected-version", str(version)]
        return [_section("To replace it", [shown(*line.words)])]
    if line.name == "init" and "not in a git repository" in error.detail:
        enqueue = shown("enqueue", EXAMPLE_QUEUE, "Summarise the Q3 report")
        return [_section("`init` is for coding agents. A queue needs no setup", [enqueue])]
    if line.name == "schedules define" and "brief" in error.detail:
        return [_examples(line)]
    if line.name == "verify" and suggestions.has_task_id(line):
        receipt = shown("tasks", "results", *line.arguments, *line.store_options)
        return [
            _section("To check every task's receipt", [shown("verify", *line.options)]),
            _section("To see this task's", [receipt]),
        ]
    if line.name == "import" and "not an export" in error.detail and line.arguments:
        enqueue = shown("enqueue", EXAMPLE_QUEUE, "--file", *line.arguments, *line.options)
        return [_section("To add the tasks in this file", [enqueue])]
    return []


def _for_group(line: CommandLine) -> list[str]:
    """Return advice for a line that names no command."""
    guesses = command_names.guesses(line)
    if not line.path and line.rest and line.rest[0] in _ADVICE:
        return [_ADVICE[line.rest[0]], *_offers(guesses if len(line.rest) > 2 else [])]
    if guesses:
        plausible = list(filter(suggestions.is_plausible, guesses))
        # A task's id can be any name, so the words may mean a task although they do not look like one.
        for_tasks = [guess for guess in guesses if suggestions.fits(guess) and suggestions.takes_task(guess)]
        return _offers(plausible + for_tasks if plausible and len(line.rest) > 1 else guesses)
    if reordered := _with_options_last(line):
        return reordered
    if not line.path:
        return [_ALL_COMMANDS]
    usual = filter(suggestions.is_plausible, command_names.usual_subcommands(line))
    complete = list(filter(suggestions.completed, usual))
    return [*_offers(complete[:1]), _examples(line)]


def _with_options_last(line: CommandLine) -> list[str]:
    """Return advice for a command's option that was typed before the command."""
    for start in range(1, len(line.rest)) if line.unknown else ():
        moved = command_names.translated(line.root, [*line.path, *line.rest[start:], *line.rest[:start]])
        if not moved.tail and suggestions.completed(moved):
            return _offers([moved])
    return []


def _for_command(line: CommandLine, error: click.UsageError) -> list[str]:
    """Return advice for a command whose options or arguments are wrong."""
    guess = CommandLine(line.root, [*line.path, *line.rest], guessing=True)
    corrected = suggestions.completed(guess)
    if corrected and corrected != line.words and not (guess.takes_lease and " " in guess.arguments[0]):
        return [_suggestion("Did you mean", guess, corrected)]
    keys = [key for flag in line.unknown[:1] for key in (flag, f"{line.name} {flag}")]
    paragraphs = [_ADVICE[key] for key in keys if key in _ADVICE]
    if corrected != line.words:
        paragraphs += _offers(other for other in command_names.mistaken_for(line) if _is_better(other, line))
    if line.takes_lease and not paragraphs:
        paragraphs.append(_FENCING)
    if guess.unknown and error.ctx and (line.takes_lease or not paragraphs):
        paragraphs.append(help_pages.common_options(error.ctx))
    return [*filter(None, paragraphs), _examples(line)]


def _suggestion(heading: str, line: CommandLine, words: list[str]) -> str:
    """Show the completed `words` of a line, with whatever else the user needs to run them."""
    commands = [shown(*words)]
    if line.queue_settings:
        define = shown("queues", "define", words[1], *line.queue_settings, *line.store_options)
        commands.insert(0, f"{define} &&")
        heading += f" ({line.queue_settings[0]} applies to the whole queue)"
    lines = [_section(heading, commands)]
    if line.takes_lease and TOKEN in words:
        lines.append(_FENCING)
    if line.name == "heartbeat":
        lines.append("The queue sets a lease's length. To work beyond it, add --renew.")
    return "\n".join(lines)


def _is_better(other: CommandLine, line: CommandLine) -> bool:
    """Return True if another command has the options that the user typed, or takes the arguments."""
    if line.unknown:
        return not other.unknown
    words = suggestions.completed(other)
    is_made_up = not line.rest and words != other.words
    return suggestions.is_plausible(other) and words is not None and not is_made_up


def _offers(lines: Iterable[CommandLine]) -> list[str]:
    """Describe each command, and show it with the user's arguments if they suffice, or else its examples."""
    offers: dict[click.Command, str] = {}
    for line in lines:
        words = suggestions.completed(line)
        summary = line.command.get_short_help_str(limit=78).removesuffix(".")
        offer = (
            _suggestion(summary, line, words)
            if words
            else _section(summary, suggestions.examples(line.command))
        )
        offers.setdefault(line.command, offer)
    return list(offers.values())[:SUGGESTIONS_MAX]


def _examples(line: CommandLine) -> str:
    return _section("Example", suggestions.examples(line.command))


def _section(heading: str, commands: Iterable[str]) -> str:
    return "\n  ".join([f"{heading}:", *commands])
