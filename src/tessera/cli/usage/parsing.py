"""A command line, split into its command, options and arguments, with synonyms of options replaced."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from itertools import pairwise
from typing import Final

import click

from tessera.core.states import STATES, stored_state
from tessera.core.synonyms import Meaning, meanings, singular

TOKEN: Final = "TOKEN"  # noqa: S105 - stands for a fencing token in a suggestion
# The option that a command's one surplus argument stands for.
SURPLUS_ARGUMENT: Final = {
    "tasks list": "--queue",
    "tasks overview": "--queue",
    "tasks failures": "--queue",
    "failures": "--queue",
    "wake send": "--message",
}
# Options that people give to these commands, although they are settings of the queue.
_QUEUE_COMMANDS: Final = ("enqueue", "claim", "work")
_QUEUE_SETTINGS: Final = ["--lease-seconds", "--max-attempts"]
# Options that a lease's fencing token makes unnecessary.
_KNOWN_FROM_LEASE: Final = ("--worker", "--agent", "--as", "--queue", "--ttl", "--extend", "--lease-seconds")
_FORMAT_OPTIONS: Final = ("--format", "--output", "-o")
_FORMATS: Final = ("json", "csv")


def command_at(root: click.Context, path: Sequence[str]) -> click.Command | None:
    """Return the command with exactly this path, such as `["tasks", "list"]`, or None."""
    command: click.Command | None = root.command
    for name in path:
        command = command.get_command(root, name) if isinstance(command, click.Group) else None
    return command


class CommandLine:
    """The words after `tessera`, parsed without converting or validating any value.

    With `guessing`, ambiguous and misspelt options are replaced too, and misplaced ones are moved or dropped.
    Such a line is only ever suggested.
    """

    def __init__(self, root: click.Context, words: Sequence[str], *, guessing: bool = False) -> None:
        self.root = root
        self.path: list[str] = []
        self.command = root.command
        for word in words:
            if (child := command_at(root, [*self.path, word])) is None:
                break
            self.path.append(word)
            self.command = child
        self.name = " ".join(self.path)
        self.rest = list(words[len(self.path) :])  # as typed
        self.slots = [param for param in self.command.params if isinstance(param, click.Argument)]
        self.flags = {
            flag: param
            for param in self.command.params
            if isinstance(param, click.Option)
            for flag in (*param.opts, *param.secondary_opts)
        }
        self.arguments: list[str] = []
        self.options: list[str] = []  # with their values
        self.unknown: list[str] = []  # the options that the command does not have
        self.queue_settings: list[str] = []  # options of `queues define`, with their values
        self.tail: list[str] = []  # `--` and all that follows it
        self.store_synonym: str | None = None  # the option that was typed in place of `--store`
        self.wants_help = False
        self._guessing = guessing
        self._named: list[tuple[int, str, str]] = []  # position, flag and value of arguments given as options
        self._parse(deque(self.rest))
        self._place_arguments()

    @property
    def words(self) -> list[str]:
        """The command line in Tessera's own words."""
        return [*self.path, *self.arguments, *self.options, *self.tail]

    @property
    def surplus(self) -> int:
        """How many more arguments there are than the command takes."""
        if any(slot.nargs < 0 for slot in self.slots):
            return 0
        return max(0, len(self.arguments) + len(self.tail[1:]) - len(self.slots))

    @property
    def store_options(self) -> list[str]:
        """The options that choose the store and the key, with their values."""
        pairs = (pair for pair in pairwise(self.options) if pair[0] in ("--store", "--key-file"))
        return [word for pair in pairs for word in pair]

    @property
    def takes_lease(self) -> bool:
        """True if the command's first arguments are a task and its fencing token."""
        return [self.label(slot) for slot in self.slots[:2]] == ["TASK", TOKEN]

    def label(self, slot: click.Argument) -> str:
        """Return what an argument holds, such as "QUEUE" or "TASK"."""
        if self.path[0] in ("queues", "pause", "unpause"):
            return "QUEUE"
        return slot.human_readable_name.partition("|")[0].strip("[]. ")

    def _parse(self, words: deque[str]) -> None:
        while words and words[0] != "--":
            word = words.popleft()
            if word in self.root.help_option_names:
                self.wants_help = True
            elif word == "-" or not word.startswith("-"):
                if self.command.context_settings.get("allow_interspersed_args") is False:
                    words.extendleft([word, "--"])  # the rest is another program's command line
                else:
                    self.arguments.append(word)
            elif len(word) > 2 and word[:2] in self.flags:  # such as `-mText` or `-ym Text`
                words.extendleft(["-" + word[2:] if self.flags[word[:2]].is_flag else word[2:], word[:2]])
            else:
                self._parse_option(word, words)
        self.tail = list(words) or self.tail

    def _parse_option(self, word: str, following: deque[str]) -> None:
        typed, equals, attached = word.partition("=")
        values = deque([attached]) if equals else following
        positions = {f"--{self.label(slot).lower()}": index for index, slot in enumerate(self.slots)}
        flag = self._meaning(typed, [*self.flags, *positions])
        if flag == "--store" and typed != flag:
            self.store_synonym = typed
        if flag in self.flags:
            if self.flags[flag].is_flag:
                self.options.append(f"{flag}{equals}{attached}")
            else:
                self.options += [flag, _converted(typed, values.popleft())] if values else [flag]
        elif flag in positions and values and (values[0] == "-" or not values[0].startswith("-")):
            self._named.append((positions[flag], typed, values.popleft()))
        elif typed in _FORMAT_OPTIONS and values and values[0] in _FORMATS and f"--{values[0]}" in self.flags:
            self.options.append(f"--{values.popleft()}")
        elif self._is_state(word):
            self.options += ["--state", word.removeprefix("--")]
        elif self._guessing and self.name == "enqueue" and typed == "--stdin":
            self.options += ["--file", "-", "--format", "lines"]
        elif self._guessing and values:
            self._move(typed, values)
        else:
            self._reject(typed)

    def _move(self, typed: str, values: deque[str]) -> None:
        """Put an option that the command lacks where it belongs. Never drop one that could be a filter."""
        if self.name in _QUEUE_COMMANDS and (setting := self._meaning(typed, _QUEUE_SETTINGS)):
            self.queue_settings += [setting, _converted(typed, values.popleft())]
        elif self.name == "work" and self._meaning(typed, ["--command"]):
            self.tail = ["--", "sh", "-c", values.popleft()]
        elif self.takes_lease and typed in _KNOWN_FROM_LEASE:
            values.popleft()
        else:
            self._reject(typed)

    def _meaning(self, typed: str, known: list[str]) -> str | None:
        """Return the known option that `typed` stands for, unless the line already has that option."""
        if typed in known:
            return typed
        respelled = singular(typed.replace("_", "-"))
        found = (
            meanings(f"{self.name} {typed}")
            or meanings(typed)
            or [Meaning(flag, is_certain=False) for flag in known if singular(flag) == respelled]
        )
        flags = [each.name for each in found if each.name in known and (each.is_certain or self._guessing)]
        if self._guessing and not found:
            flags = close_spellings(typed, known)
        return flags[0] if flags and not self.has(flags[0]) else None

    def has(self, flag: str) -> bool:
        """Return True if the line already sets an option that takes only one value."""
        option = self.flags.get(flag)
        if option is None or option.multiple:
            return False
        return any(word.partition("=")[0] in option.opts for word in (*self.rest, *self.options))

    def _is_state(self, word: str) -> bool:
        """Return True if an option such as `--failed` can stand for `--state failed`."""
        is_free = "--state" in self.flags and not self.has("--state")
        return is_free and stored_state(word.removeprefix("--")) in STATES

    def _reject(self, flag: str) -> None:
        self.unknown.append(flag)
        self.options.append(flag)

    def _place_arguments(self) -> None:
        """Turn options into arguments, and a surplus argument into an option, where the command needs it."""
        if self.name == "work" and self._names_queue_by_option():
            start = self.options.index("--queue")
            self.arguments = self.options[start + 1 : start + 2]
            del self.options[start : start + 2]
        if self._guessing and self.takes_lease:
            self._make_room_for_token()
        filled: list[int] = []
        for position, flag, value in sorted(self._named, key=lambda named: named[0]):
            if position in filled and self.slots[position].nargs == 1:
                self._reject(flag)
            elif position <= len(self.arguments) or (self._guessing and self.label(self.slots[0]) != "TASK"):
                self.arguments.insert(position + filled.count(position), value)
                filled.append(position)
            elif self.tail or not self.slots[len(self.arguments)].required:
                self._reject(flag)  # otherwise, click reports the earlier argument as missing
        option = SURPLUS_ARGUMENT.get(self.name)
        if option and self.surplus == 1 and not self.tail and not self.has(option):
            may_be_recipient = option == "--message" and len(self.arguments[-1].split()) == 1
            if self._guessing or not may_be_recipient:
                self.options = [option, self.arguments.pop(), *self.options]

    def _make_room_for_token(self) -> None:
        """Insert a placeholder if the task is not followed by a number. Only the holder knows its token."""
        self._named = [named for named in self._named if named[0] != 1 or named[2].isdigit()]
        given = [*self.arguments[1:2], *(value for position, _, value in self._named if position == 1)]
        if not any(map(str.isdigit, given)):
            self._named.append((1, "--token", TOKEN))

    def _names_queue_by_option(self) -> bool:
        """Return True for `work --queue NAME -- COMMAND`. With an app, that option is a filter instead."""
        is_app = len(self.tail) == 2 and (":" in self.tail[1] or self.tail[1].endswith(".py"))
        return "--queue" in self.options and not self.arguments and not is_app


def _converted(typed: str, value: str) -> str:
    """Convert a number of retries to attempts, which include the first. Keep any other option's value."""
    return str(int(value) + 1) if typed in ("--retries", "--max-retries") and value.isdecimal() else value


def close_spellings(word: str, names: Sequence[str]) -> list[str]:
    """Return the names that are one typing mistake away from `word`, or two if the word is long."""
    from rapidfuzz.distance import OSA

    letters = word.lstrip("-").lower()
    mistakes_max = min((len(letters) + 1) // 4, 2)
    distances = {name: OSA.distance(letters, name.lstrip("-")) for name in names}
    least = min([mistakes_max, *distances.values()])
    closest = [name for name in names if distances[name] == least]
    if len(letters) <= 4:  # changing a letter of a short word makes another word, as in `fail` and `mail`
        return [name for name in closest if set(letters) <= set(name)]
    return [name for name in closest if sorted(name) == sorted(word)] or closest
