"""Write the commands that hints suggest, so that they can be pasted into a shell."""

from __future__ import annotations

import shlex
from collections.abc import Collection
from typing import Final

import click

_ARGUMENTS: Final = "tessera.typed_arguments"


class Repeatable(click.Command):
    """A command that remembers its arguments as they were typed, for `repeated` and `with_arguments`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.meta[_ARGUMENTS] = tuple(args)
        return super().parse_args(ctx, args)


def command(*words: str) -> str:
    """Return a `tessera` command for the store and key file that the running command was given."""
    from tessera.core.locations.store_urls import is_database
    from tessera.core.text.safe_text import visible
    from tessera.storage.postgres.redacted import shown

    ctx = click.get_current_context()
    flags = []
    if url := _typed(ctx, "url") or _typed(ctx.find_root(), "store"):
        flags += ["--store", shown(url) if is_database(url) else url]
    if key_file := _typed(ctx, "key_file"):
        flags += ["--key-file", key_file]
    return visible(shlex.join(["tessera", *_with_flags(words, flags)]))


def repeated(*flags: str) -> str:
    """Return the running command with further flags."""
    (first, *others), typed = _typed_words()
    return command(_name(), first, *typed, *flags, *(["--", *others] if others else []))


def with_arguments(*arguments: str) -> str:
    """Return the running command with its flags, but other arguments."""
    _, typed = _typed_words()
    return command(_name(), *_with_flags(arguments, typed))


def flags_of(names: Collection[str]) -> str:
    """Return the flags of the named parameters that the user typed, as in "--delay and --title"."""
    ctx = click.get_current_context()
    return " and ".join(
        each.opts[0] for each in ctx.command.params if each.name in names and _is_typed(ctx, each.name)
    )


def _with_flags(words: tuple[str, ...], flags: list[str]) -> list[str]:
    end = words.index("--") if "--" in words else len(words)
    return [*words[:end], *flags, *words[end:]]


def _name() -> str:
    return str(click.get_current_context().command.name)


def _typed_words() -> tuple[list[str], list[str]]:
    """Return the arguments and the flags of a `Repeatable`, except the flags that `command` adds."""
    ctx = click.get_current_context()
    values, _, params = ctx.command.make_parser(ctx).parse_args(list(ctx.meta[_ARGUMENTS]))
    arguments: list[str] = []
    flags: list[str] = []
    for param in dict.fromkeys(params):
        if param.name in ("url", "key_file") or not _is_typed(ctx, param.name):
            continue
        value = values[param.name]
        for each in value if isinstance(value, list | tuple) else [value]:
            if not isinstance(param, click.Option):
                arguments.append(each)
            elif param.is_flag:
                flags.append(param.opts[0] if each else param.secondary_opts[0])
            else:
                flags += [param.opts[0], each]
    return arguments, flags


def _typed(ctx: click.Context, name: str) -> str | None:
    """Return a parameter's value if it is on the command line."""
    return ctx.params.get(name) if _is_typed(ctx, name) else None


def _is_typed(ctx: click.Context, name: str) -> bool:
    return ctx.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE
