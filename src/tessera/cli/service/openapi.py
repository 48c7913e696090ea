"""The `tessera openapi` command."""

from __future__ import annotations

import click


@click.command()
def openapi() -> None:
    """Print the OpenAPI 3.1 description of the HTTP API as JSON.

    A running service also serves it at /openapi.json, and as a web page at /docs.

    \b
    Example:
      tessera openapi > openapi.json
    """
    from tessera.server.openapi import document

    click.echo(document.text(), nl=False)
