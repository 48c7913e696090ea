"""Accept `--url`, `--server`, `--database` and `--db` for `--store` only if the value names a store.

People also use these options for other things, such as the page that a task is about. Taking such a value for
the store would send it the API key and the task, or create a second store.
"""

from __future__ import annotations

from functools import partial
from itertools import pairwise
from typing import Final

import click

from tessera.cli.command_table import STORE_SYNONYM
from tessera.cli.common.command_lines import shown
from tessera.cli.usage.parsing import CommandLine
from tessera.core.errors import InvalidRequest
from tessera.core.locations.store_urls import is_file, is_service
from tessera.core.runtime import real_runtime

_DATABASE_EXTENSIONS: Final = (".db", ".db3", ".sqlite", ".sqlite3")
# These commands may start before their service does.
_WAITING_COMMANDS: Final = ("work", "top", "mcp stdio", "wake bridge")


def confirm(line: CommandLine) -> None:
    """Print a notice for each synonym of `--store`. Raise `UsageError` if its value is not a store."""
    if line.root.resilient_parsing or line.wants_help:
        return
    typed = [
        (line.root.meta.get(STORE_SYNONYM), line.root.params.get("store")),
        (line.store_synonym, dict(pairwise(line.options)).get("--store")),
    ]
    for synonym, value in typed:
        if synonym and value is not None:
            click.echo(f"note: {synonym} stands for --store only if it names a Tessera store", err=True)
            if not _is_store(value, line):
                advice = f"If you want your data to go there:\n  {shown(*line.words)}"
                raise click.UsageError(f"No such option '{synonym}'.\n\n{advice}")


def _is_store(value: str, line: CommandLine) -> bool:
    from tessera.app import is_store_file

    if is_service(value):
        return _is_tessera(value, waits=line.name in _WAITING_COMMANDS)
    if not is_file(value) or value.startswith("sqlite:"):
        return True
    return value.lower().endswith(_DATABASE_EXTENSIONS) or is_store_file(value)


def _is_tessera(url: str, *, waits: bool) -> bool:
    from tessera.client.synchronous import is_tessera
    from tessera.worker.outages import when_available

    runtime = real_runtime()
    ask = partial(is_tessera, url, runtime)
    try:
        return when_available(runtime, ask) if waits else ask()
    except InvalidRequest:  # no service has such a URL
        return False
