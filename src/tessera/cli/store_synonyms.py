"""Accept `--url`, `--server`, `--database` and `--db` for `--store` only if the value names a store.

People also use these options for other things, such as the page that a task is about. Taking such a value for
the store would send it the API key and the task, or create a second store.
"""

from __future__ import annotations

from functools import partial
from typing import Final

import click

from tessera.cli.command_table import STORE_SYNONYMS, CommandLine, resolved
from tessera.core.errors import InvalidRequest
from tessera.core.locations.store_urls import is_file, is_service
from tessera.core.runtime import real_runtime

_DATABASE_EXTENSIONS: Final = (".db", ".db3", ".sqlite", ".sqlite3")
# These commands may start before their service does.
_WAITING_COMMANDS: Final = ("work", "top", "mcp stdio", "wake bridge")


def replaced(root: click.Context, words: list[str]) -> list[str]:
    """Return the words with `--store` for its synonyms. Raise `NoSuchOption` if a value is not a store."""
    top_level = [word for _, option in CommandLine(root.command, [], words).options() for word in option]
    line = resolved(root, words[len(top_level) :])
    will_run = not (root.resilient_parsing or line.asks_for_help(root))
    # Each part's list of words is edited in place.
    for part in (CommandLine(root.command, [], top_level), line):
        flags = {flag for param in part.command.params for flag in param.opts}
        accepts_synonym = "--store" in flags and not any(
            typed[0].startswith("--store") for _, typed in part.options()
        )
        for index, option in part.options():
            flag, equals, attached = option[0].partition("=")
            if accepts_synonym and flag in STORE_SYNONYMS and flag not in flags:
                if will_run and not _is_store(attached if equals else "".join(option[1:]), line):
                    problem = f"No such option '{flag}', and its value is not recognisably a Tessera store."
                    raise click.NoSuchOption(flag, f"{problem}\nIf your data should go there, use --store.")
                part.rest[index] = f"--store{equals}{attached}"
    return [*top_level, *line.path, *line.rest]


def _is_store(value: str, line: CommandLine) -> bool:
    from tessera.opening import is_store_file

    if is_service(value):
        return _is_tessera(value, waits=" ".join(line.path) in _WAITING_COMMANDS)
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
