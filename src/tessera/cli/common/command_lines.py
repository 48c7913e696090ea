"""Write the commands that hints suggest, so that they can be pasted into a shell."""

from __future__ import annotations

import shlex

import click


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
    end = words.index("--") if "--" in words else len(words)
    return visible(shlex.join(["tessera", *words[:end], *flags, *words[end:]]))


def _typed(ctx: click.Context, name: str) -> str | None:
    """Return a parameter's value if it is on the command line."""
    is_typed = ctx.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE
    return ctx.params.get(name) if is_typed else None
