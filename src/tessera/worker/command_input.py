"""Add what a task was told, such as notes and instructions, to a command's standard input."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from tessera.features.queue.models import Instructions, Lease, Outcome
from tessera.library.briefing.sections import as_text, indented, section
from tessera.worker.context import Context

# The command may have a prompt of its own, such as "Translate this:", which must not apply to the notes.
_NOTES: Final = "Notes on this task (not part of the text above)"


class Briefing:
    """The text that follows a task's input. It comes from the lease, so claims must include the handover."""

    def __init__(self, command: Sequence[str], is_complete: bool, warn: Callable[[str], object]) -> None:
        """Unless `is_complete`, include only the notes on a task in words, and `warn` once about the rest."""
        self._is_complete = is_complete
        self._reads_prose = not any(word.startswith("--input-format") for word in command)
        self._warn = warn
        self._omitted: set[str] = set()
        self._instructions: dict[tuple[str, str | None, int], str] = {}  # by queue, kind and version

    async def text(self, lease: Lease, context: Context, *, has_words: bool) -> str:
        """Return the text for one task, which is empty if the task was told nothing."""
        handover = lease.handover or context.handover
        sections = {
            "Instructions": [await self._text_of(each, context) for each in handover.instructions],
            "Notes on all tasks of this queue": [each.text for each in handover.notes if not each.task_id],
            "Results of this task's subtasks": [_result(each) for each in lease.children],
            "Results of the tasks that this one depends on": [_result(each) for each in lease.dependencies],
            _NOTES: [each.text for each in handover.notes if each.task_id],
        }
        text = ""
        for heading in filter(sections.get, sections):
            if self._is_complete or (heading == _NOTES and has_words and self._reads_prose):
                text += f"\n{section(heading, map(indented, sections[heading]))}\n"
            elif heading not in self._omitted:
                self._omitted.add(heading)
                name = heading.partition(" (")[0].lower()
                self._warn(
                    f"{lease.task_id}: the model does not get the {name}. To include them, add --context"
                )
        return text

    async def _text_of(self, given: Instructions, context: Context) -> str:
        """Return the text of instructions. A claim has it only the first time for each worker's name."""
        key = given.queue, given.kind, given.version
        if given.text is not None:
            self._instructions[key] = given.text
        elif self._is_complete and key not in self._instructions:  # an earlier process had this name
            current = await asyncio.to_thread(lambda: context.handover.instructions)
            self._instructions[key] = "".join(each.text or "" for each in current if each.kind == given.kind)
        return self._instructions.get(key, "")


def _result(task: Outcome) -> str:
    output = "(no result, or one that is too large to include)" if task.output is None else task.output
    return f"{task.task_id} ({task.state}): {as_text(output)}"
