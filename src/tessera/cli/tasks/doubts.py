"""`tessera tasks doubts`: the tasks whose results or costs may be wrong."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from tessera.cli.common import options
from tessera.cli.common.command_lines import repeated
from tessera.core.text.safe_text import visible

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.models import DoubtedTask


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

    A doubt is a reason to check a durable task's result or cost, which version 0.7 or 0.8 has stored.
    Dismissing it removes it from `tessera status` and the web UI's overview. `tessera logs` still shows it.

    \b
    Example:
      tessera tasks doubts
      tessera tasks doubts --cause 3f9a1c0b72de --dismiss
    """
    import msgspec

    from tessera.cli.common.task_ids import expand
    from tessera.monitoring.doubts import all_doubted, dismiss_all

    now = store.counts().as_of
    named = {store.task(expand(store, each), follow=True).task_id for each in task_ids}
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
