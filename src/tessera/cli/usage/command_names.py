"""Find the commands that an unknown word stands for: the certain one to run, or likely ones to suggest."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import click

from tessera.cli.usage.parsing import CommandLine, close_spellings, command_at
from tessera.core.synonyms import meanings, singular

# The subcommands to suggest when a group is given arguments but no subcommand.
_USUAL_SUBCOMMANDS: Final = ("list", "ls", "send", "show", "get", "put", "define", "install")
_TOPICS: Final = ("lease", "receipt", "agent", "swarm")  # nouns that people take for groups


class Reading(NamedTuple):
    """A command line with one unknown word or phrase replaced."""

    words: list[str]
    is_certain: bool


def rewritten(root: click.Context, words: Sequence[str]) -> list[str]:
    """Return the command line to run in place of one that has synonyms or asks for help."""
    line = translated(root, words)
    if isinstance(line.command, click.Group) and line.rest[:1] in (["help"], ["--help"], ["-h"]):
        return ["help", *line.path, *line.rest[1:]]
    if isinstance(line.command, click.Group) or root.resilient_parsing:
        return [*line.path, *line.rest]
    if line.wants_help:
        return ["help", *line.path]
    return line.words


def translated(root: click.Context, words: Sequence[str]) -> CommandLine:
    """Replace every synonym whose meaning is certain. The line ends at a group if another word remains."""
    line = CommandLine(root, words)
    if not isinstance(line.command, click.Group) or not line.rest or _reversed(line):
        return line
    if line.path and line.rest[0] == "--":
        return translated(root, [*line.path, *line.rest[1:]])
    certain = [reading for reading in _readings(line) if reading.is_certain]
    return translated(root, certain[0].words) if certain else line


def guesses(line: CommandLine) -> list[CommandLine]:
    """Return the commands that a line which ends at a group may have meant, the likeliest first."""
    found: list[CommandLine] = []
    for words in next(filter(None, _candidates(line)), []):
        guess = translated(line.root, words)
        deeper = guesses(guess) if isinstance(guess.command, click.Group) and guess.path else []
        found += deeper or [CommandLine(line.root, [*guess.path, *guess.rest], guessing=True)]
    return [guess for guess in found if guess.path]


def usual_subcommands(line: CommandLine) -> list[CommandLine]:
    """Return the line with each of its group's usual subcommands inserted."""
    names = [name for name in _USUAL_SUBCOMMANDS if name in _subcommands(line.root, line.path)]
    return [CommandLine(line.root, [*line.path, name, *line.rest], guessing=True) for name in names]


def mistaken_for(line: CommandLine) -> list[CommandLine]:
    """Return the line with each command that people mean when they misuse its command."""
    names = [meaning.name for meaning in meanings(line.name) if not meaning.is_certain]
    lines = [CommandLine(line.root, [*name.split(), *line.rest], guessing=True) for name in names]
    return [other for other in lines if other.path]


def _readings(line: CommandLine) -> list[Reading]:
    """Look up the first unknown word: as part of a phrase, then alone, then as a singular or plural."""
    words = [*line.path, *line.rest]
    if len(line.path) < 2 <= len(words) and (phrases := meanings(" ".join(words[:2]))):
        readings = [Reading([*name.split(), *words[2:]], is_certain) for name, is_certain in phrases]
        if not _plurals(line) or readings[0].is_certain:
            return readings
    word, *rest = line.rest
    names = _subcommands(line.root, line.path)
    return [
        Reading([*line.path, *name.split(), *rest], is_certain)
        for name, is_certain in [*meanings(word), *((name, True) for name in _plurals(line))]
        if name.split()[0] in names
    ]


def _plurals(line: CommandLine) -> list[str]:
    """Return the commands whose names are the plural of the unknown word, or a group's singular."""
    word = line.rest[0]
    names = [name for name in _subcommands(line.root, line.path) if singular(name) == singular(word)]
    # The plural of a verb asks for a list: `claims` must not claim a task.
    return [name for name in names if name == f"{word}s" or _subcommands(line.root, [*line.path, name])]


def _reversed(line: CommandLine) -> list[list[str]]:
    """Return the right order for a verb before its noun, as in `create queue`."""
    if line.path or len(line.rest) < 2:
        return []
    verb, noun, *rest = line.rest
    if noun == "jobs":  # far more often the name of a queue than the command
        return []
    group = translated(line.root, [noun])
    if not group.path or not isinstance(group.command, click.Group):
        return []
    if _subcommands(line.root, translated(line.root, [verb]).path or [verb]):
        return []  # the first word is itself a group
    swapped = CommandLine(line.root, [*group.path, verb, *rest])
    if swapped.path == group.path and not _readings(swapped):
        return []
    return [[*swapped.path, *swapped.rest]]


def _candidates(line: CommandLine) -> Iterator[list[list[str]]]:
    """Yield lists of command lines, from the best kind of evidence to the weakest."""
    if not line.rest or line.rest[0].startswith("-"):
        return
    word, *rest = line.rest
    names = _subcommands(line.root, line.path)
    readings = [reading.words for reading in _readings(line)]
    if swapped := _reversed(line):
        # In `add mail "words"`, the noun may also be the name of a queue.
        as_typed = [each.words for each in _readings(line) if each.is_certain and len(rest) > 1]
        yield as_typed + swapped if " " in "".join(rest) else swapped + as_typed
    if not line.path and singular(word) in _TOPICS and rest and not meanings(f"{word} {rest[0]}"):
        yield _at_top_level(line.root, rest)  # a topic before the verb, as in `lease renew`
    yield readings
    verbs = [word, *(meaning.name for meaning in meanings(word) if meaning.is_certain)]
    groups = {name: _subcommands(line.root, [*line.path, name]) for name in names}
    yield [[*line.path, name, verb, *rest] for verb in verbs for name in groups if verb in groups[name]]
    if line.path:
        yield _at_top_level(line.root, line.rest)  # as in `tasks answer`
    yield [[*line.path, name, *rest] for name in close_spellings(word, names)]
    if not line.path and word.count("-") == 1:
        parts = [*word.split("-"), *rest]  # as in `list-queues`
        yield _reversed(CommandLine(line.root, parts)) or [parts]
    if not line.path and rest:
        yield _at_top_level(line.root, rest)


def _at_top_level(root: click.Context, words: list[str]) -> list[list[str]]:
    """Return the readings of `words` that are a complete command."""
    line = CommandLine(root, words)
    found = [words] if line.path else [reading.words for reading in _readings(line)]
    return [each for each in found if not isinstance(CommandLine(root, each).command, click.Group)]


def _subcommands(root: click.Context, path: Sequence[str]) -> list[str]:
    group = command_at(root, path)
    return group.list_commands(root) if isinstance(group, click.Group) else []
