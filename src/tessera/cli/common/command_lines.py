"""Write the commands that hints suggest, so that they can be pasted into a shell."""

from __future__ import annotations

import re
import shlex
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final

import click

from tessera.cli.command_table import TYPED_WORDS

if TYPE_CHECKING:
    from tessera.cli.command_table import CommandLine

_STORE_FLAGS: Final = {"url": "--store", "key_file": "--key-file", "catalog": "--catalog"}
_DATABASE_URL: Final = r"\bpostgres(ql)?(\+\w+)?://.*"


def shown(*words: str) -> str:
    """Return a `tessera` command for the shell, with the user's top-level `--store`, but without secrets."""
    from tessera.core.redaction import redact
    from tessera.core.text.safe_text import visible
    from tessera.storage.postgres import redacted

    store = click.get_current_context().find_root().params.get("store")
    prefix = ["tessera", "--store", store] if store else ["tessera"]
    public = [re.sub(_DATABASE_URL, lambda url: redacted.shown(url[0]), word) for word in (*prefix, *words)]
    return visible(redact(shlex.join(map(redact, public))))


def command(*words: str) -> str:
    """Return another command for the store and key file that the running command was given."""
    ctx = click.get_current_context()
    flags = []
    for name, flag in _STORE_FLAGS.items():
        if _is_typed(ctx, name):
            flags += [flag, ctx.params[name]]
    return shown(*_with_flags(words, flags))


def repeated(*flags: str) -> str:
    """Return the running command with further flags."""
    line = running()
    return shown(*line.path, *_with_flags(line.rest, flags))


def with_arguments(*arguments: str) -> str:
    """Return the running command with its flags, but other arguments."""
    line = running()
    return shown(
        *line.path, *_with_flags(arguments, [word for _, option in line.options() for word in option])
    )


def with_option(flags: tuple[str, ...], value: str) -> str:
    """Return the running command with another value for an option. `flags` are all its spellings."""
    line = running()
    words = list(line.rest)
    for index, option in reversed(list(line.options())):
        if option[0].startswith(flags):
            del words[index : index + len(option)]
    return shown(*line.path, *_with_flags(words, [flags[0], value]))


def corrected(mistake: str, correction: str) -> str | None:
    """Return the running command with one word replaced, or None unless it has that word exactly once."""
    line = running()
    words = list(line.rest)
    if words.count(mistake) != 1:
        return None
    words[words.index(mistake)] = correction
    return shown(*line.path, *words)


def flags_of(names: Collection[str]) -> str:
    """Return the flags of the named parameters that the user typed, as in "--delay and --title"."""
    ctx = click.get_current_context()
    typed = [param for param in ctx.command.params if param.name in names and _is_typed(ctx, param.name)]
    return " and ".join(param.opts[0] for param in typed)


def running() -> CommandLine:
    """Return the running command as it was typed, with its synonyms replaced."""
    line: CommandLine = click.get_current_context().meta[TYPED_WORDS]
    return line


def _with_flags(words: Sequence[str], flags: Sequence[str]) -> list[str]:
    end = words.index("--") if "--" in words else len(words)
    return [*words[:end], *flags, *words[end:]]


def _is_typed(ctx: click.Context, name: str) -> bool:
    return ctx.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE
