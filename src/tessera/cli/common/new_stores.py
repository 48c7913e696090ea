"""Report each SQLite store that a command creates, so that a second store never appears unnoticed."""

from __future__ import annotations

import os
from contextlib import AbstractContextManager, suppress
from pathlib import Path

import click

from tessera.core.locations import repository_store, store_creation
from tessera.core.locations.repository_store import Repository, repository_of
from tessera.core.locations.store_paths import DEFAULT_STORE


def reported(*, in_log: bool = False) -> AbstractContextManager[None]:
    """Return a context manager that prints a line on standard error for each store that is created.

    Set `in_log` if standard error is the command's log. The line then follows `TESSERA_LOG=json`.
    Git is made to ignore a store with the default name, which the user has not chosen to put there.
    """

    def on_created(path: str) -> None:
        if repository := _repository_around(path):
            with suppress(OSError):  # the git directory may be read-only
                repository_store.ignore_store(repository.root, repository.state.parent, Path(path))
        (_log if in_log else report)(path)

    return store_creation.listening(on_created)


def _repository_around(path: str) -> Repository | None:
    return repository_of(Path(path).parent) if Path(path).name == DEFAULT_STORE else None


def report(path: str) -> None:
    """Print the line for the new store at `path`."""
    _write(_message(path))


def _message(path: str) -> str:
    from tessera.core.text.safe_text import visible

    message = f"created a new store: {visible(path)}"
    repository = _repository_around(path)
    if (
        repository
        and (usual_store := repository.root / DEFAULT_STORE).exists()
        and not usual_store.samefile(path)
    ):
        message += (
            f"\nThis repository already has one. To use it, set TESSERA_STORE to {visible(str(usual_store))}"
        )
    return message


def _log(path: str) -> None:
    import logging

    from tessera.core import runtime, settings
    from tessera.core.log_format import LogFormatter

    if settings.for_worker(os.environ).log != "json":
        report(path)
        return
    record = logging.makeLogRecord({"name": "tessera", "levelname": "INFO", "msg": _message(path)})
    formatter = LogFormatter(runtime.real_runtime(), as_json=True)
    _write(formatter.format(record))


def _write(line: str) -> None:
    with suppress(OSError):  # an unwritable standard error must not keep the store from being opened
        click.echo(line, err=True)
