"""Options and output helpers shared by the `tessera wake` commands.

Those commands talk to the wake service, a local process that delivers prompts to idle agents.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from tessera.core.runtime import Runtime

Body = Callable[..., None]


def takes_socket(body: Body) -> Body:
    """Add `--socket` and pass a wake service `Client` as the command's first argument."""

    @click.option(
        "--socket",
        "socket_path",
        type=click.Path(path_type=Path),
        metavar="PATH",
        envvar="TESSERA_WAKE_SOCKET",
        show_envvar=True,
        help="Path of the wake service's socket. Default: the current user's socket.",
    )
    @functools.wraps(body)
    def command(*args: Any, socket_path: Path | None, **options: Any) -> None:
        from tessera.wake.client import Client

        body(Client(socket_path), *args, **options)

    return command


def prints(body: Body) -> Body:
    """Add `--json` to a command, and pass the command a function `emit(result, text)`.

    The function prints `result` if the user gave `--json`, and `text` otherwise.
    """

    @click.option("--json", "as_json", is_flag=True, help="Output JSON.")
    @functools.wraps(body)
    def command(*args: Any, as_json: bool, **options: Any) -> None:
        body(*args, emit=_print_json if as_json else _print_text, **options)

    return command


def _print_json(result: Any, text: Callable[[], str] | str) -> None:
    from tessera.cli.common import json_output

    json_output.echo(result)


def _print_text(result: Any, text: Callable[[], str] | str) -> None:
    click.echo(text if isinstance(text, str) else text())


def table(columns: str, rows: Iterable[Iterable[object]], empty: str) -> str:
    """Format rows as aligned columns, with control characters escaped.

    If there are no rows, return the message `empty`.
    """
    from tessera.cli.common import text_layout
    from tessera.core.text.safe_text import one_line

    cells = ([None if value is None else one_line(str(value)) for value in row] for row in rows)
    return text_layout.table(columns, cells, empty).plain().removesuffix("\n")


def moment(at_ms: int | None) -> str | None:
    """Format a Unix time in milliseconds as UTC, to the second."""
    from tessera.core.timestamps import rfc3339

    return None if at_ms is None else f"{rfc3339(at_ms * 1_000)[:19]}Z".replace("T", " ")


def current_repo(runtime: Runtime, alternative: str = "--repo") -> str:
    """Return the name under which the current git repository is registered with `gita`.

    `gita` is a third-party command-line tool that keeps a list of the user's repositories.
    """
    from tessera.wake.gita import user_registry

    name = user_registry(runtime).name_of(Path.cwd())
    if name is None:
        raise click.UsageError(
            "cannot find the current repository's name, which Tessera looks up in the `gita` tool's list of "
            f"repositories: add it with `gita add PATH`, or pass {alternative}"
        )
    return name
