"""Names of queues and tasks, for a shell that completes what somebody types."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

import click
from click.core import ParameterSource
from click.shell_completion import CompletionItem

from tessera.core.errors import TesseraError
from tessera.core.limits import PAGE_MAX, TASKS_LOOKED_MAX

if TYPE_CHECKING:
    from tessera.library import Tessera


def queues(ctx: click.Context, begun: str) -> list[CompletionItem]:
    """The queues whose names begin so."""
    return _found(ctx, begun, _queues)


def tasks(ctx: click.Context, begun: str) -> list[CompletionItem]:
    """The newest tasks whose ids begin so, with what they are about."""
    return _found(ctx, begun, _tasks)


def _queues(store: Tessera, _begun: str) -> Iterable[tuple[str, str | None]]:
    return [(one.name, None) for one in store.queues_page(limit=PAGE_MAX).queues]


def _tasks(store: Tessera, begun: str) -> Iterable[tuple[str, str | None]]:
    """The newest page of tasks that has one whose id begins so."""
    page = store.find_tasks(limit=PAGE_MAX)
    for _ in range(TASKS_LOOKED_MAX // PAGE_MAX - 1):
        if page.next is None or any(one.task_id.startswith(begun) for one in page.tasks):
            break
        page = store.find_tasks(limit=PAGE_MAX, after=page.next)
    return [(one.task_id, f"{one.state}: {one.title}") for one in page.tasks]


def _found(
    ctx: click.Context, begun: str, names: Callable[[Tessera, str], Iterable[tuple[str, str | None]]]
) -> list[CompletionItem]:
    """None at all if the store does not answer: nobody wants to read a refusal while typing."""
    from tessera.cli.common.options import key_in, opened

    key_file = ctx.params.get("key_file")
    with suppress(TesseraError, OSError, click.ClickException):
        key = key_file and key_in(key_file)
        with opened(_url(ctx), key, makes=False) as store:
            found = names(store, begun)
        return [CompletionItem(name, help=about) for name, about in found if name.startswith(begun)]
    return []


def _url(ctx: click.Context) -> str:
    """The store that the command would use."""
    from tessera.cli.common.options import of_swarm

    source, url = ctx.get_parameter_source("url"), ctx.params["url"]
    if source is not ParameterSource.COMMANDLINE and (before := ctx.find_root().params.get("store")):
        return str(before)
    return of_swarm(url) if source is ParameterSource.DEFAULT else str(url)
