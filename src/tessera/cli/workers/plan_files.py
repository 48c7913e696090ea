"""The plan that is given to `tessera up`: read it, preview it, and store its tasks."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

import click

from tessera.cli.common import options
from tessera.core.errors import InvalidRequest, NotFound, TesseraError
from tessera.core.safe_text import visible
from tessera.library import Tessera
from tessera.plans import preview, reading, storing, tasks
from tessera.swarm import config
from tessera.swarm.git.checkout import Checkout
from tessera.swarm.supervisor import default_store
from tessera.swarm.supervisor.advice import LINES_MAX, Advice


class PlanFile:
    """A validated plan, and its tasks for one queue."""

    def __init__(
        self, path: Path, queue: str, format: str | None, encoding: str | None, *, sequential: bool
    ) -> None:
        """Read the plan. Raise `InvalidRequest`, with the line, if any part of it is invalid."""
        self._path = path
        self._queue = queue
        self._flags = [
            *(("--format", format) if format else ()),
            *(("--encoding", encoding) if encoding else ()),
            *(("--sequential",) if sequential else ()),
        ]
        self._plan = reading.read(path, format, encoding)
        self._plan.is_sequential |= sequential
        self.tasks = tasks.of(self._plan, queue)

    def arguments(self) -> list[str]:
        """Return the arguments with which a service's `tessera up` reads the same plan."""
        if not (self._path.is_file() or self._path.is_dir()):
            raise InvalidRequest(f"{self._path}: a service cannot read this pipe. Save the plan to a file")
        return [str(self._path.resolve()), *self._flags]

    def preview(self, url: str, key: str | None, advice: Advice) -> None:
        """Print the tree of tasks. If the store exists, also show which of them it has."""
        counts = None
        try:
            with suppress(NotFound), options.opened(url, key, makes=False, retries=1) as store:
                counts = storing.compare(store, self.tasks, self._queue)
        except TesseraError as error:
            click.echo(f"warning: all tasks are shown as new, because the store is unavailable: {error}")
        lines = [preview.tree(self._plan, self.tasks, counts), *(_unlisted(counts, advice) if counts else ())]
        lines.append(preview.summary(str(self._path), self._plan, self.tasks, counts, advise=True))
        click.echo("\n".join(filter(None, lines)))

    def store(self, store: Tessera, advice: Advice, say: Callable[[str], object]) -> None:
        """Store the tasks, and report how many are new."""
        counts = storing.store(store, self.tasks, self._queue)
        say(preview.summary(str(self._path), self._plan, self.tasks, counts))
        for line in (*preview.warnings(self._plan), *_unlisted(counts, advice)):
            say(line)


def surroundings(url: str) -> tuple[config.Swarm | None, str]:
    """Return the settings, if there are any, and the store that a real run would use. Create nothing."""
    try:
        checkout = Checkout(Path.cwd())
    except InvalidRequest:
        return None, url
    file = checkout.root / config.FILE
    return config.read(file) if file.exists() else None, default_store.find(checkout, url)


def _unlisted(counts: storing.Counts, advice: Advice) -> Iterator[str]:
    for task in counts.unlisted[:LINES_MAX]:
        title = visible(str(task.brief.get("do")).partition("\n")[0][:120])
        cancel = advice.command("cancel", task.task_id, "Not needed")
        yield f"still to do, but not in this list: {title}. To cancel it: {cancel}"
    if len(counts.unlisted) > LINES_MAX:
        yield f"and {len(counts.unlisted) - LINES_MAX:,} more from earlier lists"
