"""Keep a command from doing tasks without their queue's instructions, unless the user has chosen that.

Only an agent program gets the instructions by default, because added text would break a script that parses
its input. For any other command, the user must pass `--context` or `--no-context` once there are some.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import TYPE_CHECKING, Any

import click

from tessera.core.errors import InvalidState, TesseraError
from tessera.worker import Context, Release

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.queue.models import Lease
    from tessera.worker.command_handler import CommandHandler


def check_queues(store: Tessera, queues: Iterable[str], kinds: Collection[str]) -> None:
    """Raise `UsageError` if a queue has instructions for the given kinds. Without any, every kind counts."""
    for queue in queues:
        with suppress(TesseraError):  # the worker reports it, and `InstructionsGuard` checks each task
            for instructions in store.instructions(queue):
                if not kinds or instructions.kind is None or instructions.kind in kinds:
                    raise click.UsageError(_choice(queue))


class InstructionsGuard:
    """A handler that ends the worker at the first task with instructions. Its leases need their handover.

    Attributes:
        problem: Why the worker has stopped claiming, if it has.
    """

    def __init__(self, handler: CommandHandler, finish: Callable[[], object]) -> None:
        """`handler` runs the other tasks, and `finish` ends the worker after its running ones."""
        self._handler = handler
        self._finish = finish
        self.problem: InvalidState | None = None

    async def __call__(self, lease: Lease, context: Context) -> Any:
        """Run the command, or give the task back without counting a failure."""
        if not (lease.handover and lease.handover.instructions):
            return await self._handler(lease, context)
        self.problem = InvalidState(f"stopped, because {_choice(lease.queue)}. No attempt was used")
        self._finish()
        return Release(reason="the command would not get its instructions")


def _choice(queue: str) -> str:
    return (
        f"queue {queue} has instructions, which this command would not get. Start the worker with --context "
        "to add them to the command's input, or with --no-context to run it without them"
    )
