"""`tessera tasks unread` and `tasks doubts`: list or dismiss the results that need a person's attention.

A result is unread until the agent that delegated the task (its sender) has received it. A doubt is a stored
warning that a resumed durable task may have behaved differently.
"""

from __future__ import annotations

import codecs
from collections.abc import Iterator
from typing import TYPE_CHECKING

import click

from tessera.cli.common import byte_streams, options
from tessera.cli.common.command_lines import repeated
from tessera.core.limits import PAGE_MAX
from tessera.core.paging import all_pages
from tessera.core.states import ENDED_STATES
from tessera.core.text.safe_text import visible

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import DoubtedTask, SentTask


@click.command()
@click.option("--from", "sender", metavar="NAME", help="Only tasks that this agent delegated.")
@click.option("--dismiss", is_flag=True, help="Mark them as read. Their senders then no longer get them.")
@click.option("--json", "as_json", is_flag=True, help="Output one line of JSON per task.")
@options.takes_store
def unread(store: Tessera, sender: str | None, dismiss: bool, as_json: bool) -> None:
    """Print the results that their senders have not read.

    An agent that has delegated tasks gets their results when it is resumed. If it will not return, dismiss
    them to remove them from `tessera status`. `tessera results` still has them.

    \b
    Example:
      tessera tasks unread
      tessera tasks unread --from laptop.api-claude-1 --dismiss
    """
    from tessera.cli.tasks import result_formats, waiting_hints
    from tessera.cli.tasks.results import result_of_task

    tasks = list(_unread_tasks(store, sender and waiting_hints.agents_of(store).listed.resolve(sender)))
    results = (result for task in tasks for result in result_of_task(store, store.task(task.task_id)))
    with byte_streams.opened(byte_streams.STANDARD) as file:
        result_formats.WRITERS["json" if as_json else "text"](results, codecs.getwriter("utf-8")(file))
        file.flush()
    if dismiss:
        _mark_read(store, tasks)
    if as_json:
        return
    if not tasks:
        options.hint("No unread results.")
    elif not dismiss:
        options.hint(f"\nIf the sender no longer needs them: {repeated('--dismiss')}")


def _unread_tasks(store: Tessera, sender: str | None) -> Iterator[SentTask]:
    for page in all_pages(store.sent_tasks, sender, PAGE_MAX):
        yield from (task for task in page.tasks if task.state in ENDED_STATES)


def _mark_read(store: Tessera, tasks: list[SentTask]) -> None:
    for sender in {task.sender for task in tasks}:
        task_ids = [task.task_id for task in tasks if task.sender == sender]
        for first in range(0, len(task_ids), PAGE_MAX):
            store.mark_sent_tasks(sender, task_ids[first : first + PAGE_MAX], unread=False)


@click.command()
@click.argument("task_ids", metavar="[TASK]...", nargs=-1, type=options.TASK_ID)
@click.option("--cause", metavar="ID", help="Only doubts with this cause, from `tessera status`.")
@click.option("--dismiss", is_flag=True, help="Mark the doubts as needing no attention.")
@click.option("--json", "as_json", is_flag=True, help="Output one line of JSON per task.")
@options.takes_store
def doubts(
    store: Tessera, task_ids: tuple[str, ...], cause: str | None, dismiss: bool, as_json: bool
) -> None:
    """List or dismiss the doubts about tasks.

    A doubt is a stored warning that a Python task's result or cost may be wrong. Only tasks that ran under
    Tessera 0.7 or 0.8 have them. Dismissing it removes it from `tessera status` and the web UI's overview.
    `tessera logs` still shows it.

    \b
    Example:
      tessera tasks doubts
      tessera tasks doubts --cause 3f9a1c0b72de --dismiss
    """
    import msgspec

    from tessera.cli.common.unknown_names import expand_task_id
    from tessera.monitoring.doubts import all_doubted, dismiss_all

    now = store.counts().as_of
    named = {store.task(expand_task_id(store, task_id), follow=True).task_id for task_id in task_ids}
    tasks = [task for task in all_doubted(store, cause) if not named or task.task_id in named]
    if dismiss:
        dismissed = dismiss_all(store, tasks, cause, now)
        tasks = [task for task in tasks if task.task_id in dismissed]
    if as_json:
        for task in tasks:
            click.echo(msgspec.json.encode(task).decode())
    elif dismiss:
        click.echo(f"Dismissed the doubts of {len(tasks):,} task{'' if len(tasks) == 1 else 's'}.")
    elif tasks:
        _show_doubts(tasks)
        options.hint(f"Once you have checked them: {repeated('--dismiss')}")
    else:
        options.hint("No doubts need attention.")


def _show_doubts(tasks: list[DoubtedTask]) -> None:
    from tessera.core.states import state_word

    by_text: dict[str, list[DoubtedTask]] = {}
    for task in tasks:
        for text in task.doubts:
            by_text.setdefault(text, []).append(task)
    for text, group in by_text.items():
        click.secho(f"Doubt: {visible(text)}.", fg="yellow")
        for task in group:
            click.echo(f"  {task.task_id}  {state_word(task.state)}  {task.queue}  {visible(task.title)}")
