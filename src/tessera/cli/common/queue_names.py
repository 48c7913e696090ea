"""Handle a command that names a queue that does not exist: suggest another name, or create the queue."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

import click

from tessera.cli.common.command_lines import command, corrected
from tessera.core.errors import Forbidden, NotFound, ScopeDenied, TesseraError

if TYPE_CHECKING:
    from tessera.library import Tessera

EXAMPLE_QUEUE: Final = "jobs"
ADD_A_TASK: Final = 'Add a task: tessera enqueue jobs "Say hello"'
_UNKNOWN: Final = re.compile(r"queue (\S+?)(?: does not exist)?(: define it first)")


@contextmanager
def suggesting_queues(store: Tessera) -> Iterator[None]:
    """Add the next step to any error about an unknown queue that the `with` block raises."""
    try:
        yield
    except NotFound as error:
        unknown = _UNKNOWN.search(error.detail)
        if not unknown:
            raise
        name = unknown[1]
        lines = [error.detail]
        if similar := _most_similar(store, name):
            lines = [error.detail.replace(unknown[2], f": did you mean {similar}?")]
            if again := corrected(name, similar):
                lines.append(f"If so: {again}")
        lines.append(f"To create the queue: {command('queues', 'define', name)}")
        raise NotFound("\n".join(lines), **error.extra) from error


def naming_the_queue(missing_store: NotFound) -> NotFound:
    """Complete the advice in the error for a missing store with the queue that the command names."""
    ctx = click.get_current_context(silent=True)
    if ctx is None:
        return missing_store
    define = command("queues", "define", ctx.params.get("queue") or EXAMPLE_QUEUE)
    return NotFound(missing_store.detail.replace("tessera queues define NAME", define))


def create_if_missing(store: Tessera, name: str) -> None:
    """Create a queue in a local store and report it, unless the queue or one with a similar name exists.

    A shared store's queues are created deliberately, because a task in a mistyped queue would never run.
    """
    from tessera.core.locations.store_urls import is_file

    params = click.get_current_context().params
    if is_file(params["url"]) and _most_similar(store, name) is None:
        with suppress(Forbidden, ScopeDenied):  # adding the task then reports the missing queue
            store.define_queue(name)
            click.echo(f"created a new queue: {name}", err=True)


def valid_name(text: str) -> str:
    """Return a name for a queue or a schedule that resembles `text`."""
    return "-".join(re.findall("[a-z0-9]+", text.lower()))[:64] or EXAMPLE_QUEUE


def queue_hint(store: Tessera, name: str) -> str:
    """Return ": did you mean X?", where X is the existing queue whose name is closest to `name`.

    Return an empty string if no queue has a similar name.
    """
    similar = _most_similar(store, name)
    return f": did you mean {similar}?" if similar else ""


def _most_similar(store: Tessera, name: str) -> str | None:
    from tessera.core.documents.decoding_errors import nearest

    with suppress(TesseraError):  # the original error is enough
        return nearest(name, [queue.name for queue in store.queues()])
    return None
