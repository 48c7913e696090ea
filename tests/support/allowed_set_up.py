"""A command that sets up the current repository with `allows_tools`, for the clients in its arguments."""

from __future__ import annotations

import click

from tessera.cli.common import options
from tessera.cli.mcp import registration


@click.command()
@click.argument("clients", nargs=-1)
@click.option("--dry-run", is_flag=True)
@options.takes_url
def command(url: str, clients: tuple[str, ...], dry_run: bool) -> None:
    repository = registration.current_repository()
    pending = registration.pending_for_leads(repository, list(clients), url, None)
    for line in [*pending.files, *pending.warnings]:
        click.echo(line)
    if not dry_run:
        registration.install_leads(repository, list(clients), url, None)


if __name__ == "__main__":
    command()
