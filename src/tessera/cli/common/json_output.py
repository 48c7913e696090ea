"""Print JSON for programs, without letting it control a terminal."""

from __future__ import annotations

import sys

import click
import msgspec


def encoded(document: object, *, for_terminal: bool) -> bytes:
    """Return one line of JSON. For a terminal, it has more escapes but the same value."""
    line = msgspec.json.encode(document)
    if not for_terminal:
        return line
    from tessera.core.text.safe_text import escape_in_json

    return escape_in_json(line.decode()).encode()


def echo(document: object) -> None:
    """Print one line of JSON on standard output."""
    click.echo(encoded(document, for_terminal=sys.stdout is not None and sys.stdout.isatty()))
