"""Add a task's context, such as instructions, notes and answers, to a command's standard input."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import PurePath
from typing import Final

from tessera.agent_programs import program_of
from tessera.api.prompt_sections import indented, section
from tessera.core.errors import NotFound
from tessera.core.limits import PAGE_MAX, QUESTIONS_WITH_LEASE_MAX
from tessera.core.paging import all_items
from tessera.library import Tessera
from tessera.queue.lifecycle.handover import NOTES_WITH_LEASE_MAX
from tessera.queue.models import Instructions, Lease, Note, Outcome, Question
from tessera.worker.context import Context

# The command may have a prompt of its own, such as "Translate this:", which must not apply to the notes.
_NOTES: Final = "Notes on this task (not part of the text above)"
_LAUNCHERS: Final = {
    *("env", "exec", "nice", "nohup", "time", "timeout", "caffeinate"),
    *("npx", "bunx", "sh", "bash", "zsh"),
}
_LAUNCHER_ARGUMENT: Final = re.compile(r"-|\d|\w+=")
_PACKAGE_SUFFIX: Final = re.compile(r"(-code|-cli|-ai)?(@[^/]+)?$")  # as in @anthropic-ai/claude-code@latest


def starts_agent(command: Sequence[str]) -> bool:
    """Return True if a command starts an agent program, directly or through a launcher such as `timeout`."""
    for word in filter(str.strip, command):
        if not _LAUNCHER_ARGUMENT.match(word) and PurePath(word).name not in _LAUNCHERS:
            names = word, word.split()[0]  # the latter for a shell's command line
            has_other_reader = "$(" in word or "`" in word
            return not has_other_reader and any(program_of([_PACKAGE_SUFFIX.sub("", name)]) for name in names)
    return False


class Briefing:
    """The text that follows a task's input. What its lease's handover lacks is read from the store."""

    def __init__(self, command: Sequence[str]) -> None:
        self._reads_messages = "--input-format stream-json" in " ".join(command).replace("=", " ")
        self._instructions: dict[tuple[str, str | None, int], str] = {}  # by queue, kind and version
        self._queue_notes: dict[str, list[Note]] = {}

    def added_to(self, stdin: bytes, lease: Lease, context: Context) -> bytes:
        """Return a command's input with its task's context. This may block."""
        store = context.store
        handover = lease.handover or context.handover
        on_queue = self._notes_on_queue(store, [each for each in handover.notes if not each.task_id])
        on_task = _notes_on_task(store, lease, [each for each in handover.notes if each.task_id])
        sections = {
            "Instructions": [self._text_of(each, context) for each in handover.instructions],
            "Notes on all tasks of this queue": [each.text for each in on_queue],
            "Results of this task's subtasks": [_result(store, each) for each in lease.children],
            "Results of the tasks that this one depends on": [
                _result(store, each) for each in lease.dependencies
            ],
            "Questions that this task has asked": [
                *map(_exchange, _questions(store, lease, handover.questions))
            ],
            _NOTES: [each.text for each in on_task],
        }
        text = "".join(
            f"\n{section(name, map(indented, items))}\n" for name, items in sections.items() if items
        )
        if text and self._reads_messages:
            with suppress(ValueError, LookupError, TypeError):  # the program reports an invalid message
                return _in_last_message(stdin, text)
        return stdin + text.encode()

    def _text_of(self, given: Instructions, context: Context) -> str:
        """Return the text of instructions. A claim has it only the first time for each worker's name."""
        key = given.queue, given.kind, given.version
        if given.text is not None:
            self._instructions[key] = given.text
        elif key not in self._instructions:  # an earlier process had this name
            current = context.handover.instructions
            self._instructions[key] = "".join(each.text or "" for each in current if each.kind == given.kind)
        return self._instructions[key]

    def _notes_on_queue(self, store: Tessera, newest: list[Note]) -> list[Note]:
        if len(newest) < NOTES_WITH_LEASE_MAX:
            return newest
        queue = newest[0].queue
        if self._queue_notes.get(queue, [])[-len(newest) :] != newest:
            notes = all_items(store.notes, queue=queue, limit=PAGE_MAX)
            self._queue_notes[queue] = [each for each in notes if not each.task_id]
        return self._queue_notes[queue]


def _notes_on_task(store: Tessera, lease: Lease, newest: list[Note]) -> list[Note]:
    if len(newest) < NOTES_WITH_LEASE_MAX:
        return newest
    return [note for each in _tries(store, lease) for note in all_items(store.notes, each, limit=PAGE_MAX)]


def _questions(store: Tessera, lease: Lease, newest: list[Question]) -> Iterator[Question]:
    """Yield the task's own closed questions. Tessera's, such as about a budget, do not concern a model."""
    questions = newest
    is_cut = any(each.answered_at and each.answer is None for each in newest)
    if is_cut or len(newest) >= QUESTIONS_WITH_LEASE_MAX:
        questions = [asked for each in _tries(store, lease) for asked in all_items(store.questions, each)]
    return (each for each in questions if each.purpose == "general" and (each.answered_at or each.timed_out))


def _tries(store: Tessera, lease: Lease) -> list[str]:
    """Return the ids of a task and of those that it retries, oldest first."""
    found: list[str] = []
    task_id: str | None = lease.task_id
    with suppress(NotFound):  # retention has removed the older ones
        while task_id:
            task = store.task(task_id)
            found.insert(0, task_id)
            task_id = task.requeued_from
    return found


def _exchange(asked: Question) -> str:
    answer = _as_text(asked.answer) if asked.answered_at else "(none came in time)"
    return f"{asked.question}\nAnswer: {answer}"


def _result(store: Tessera, task: Outcome) -> str:
    output = task.output
    if output is None and task.output_sha256:  # it may have been too large for the lease
        output = next((each.output for each in store.results(task.task_id) if each.ok), None)
    return f"{task.task_id} ({task.state}): {'(no result)' if output is None else _as_text(output)}"


def _as_text(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value, ensure_ascii=False)


def _in_last_message(stdin: bytes, text: str) -> bytes:
    """Append text to the last of Claude Code's JSON messages. A separate message would start another turn."""
    *earlier, last = stdin.strip().splitlines()
    event = json.loads(last)
    message = event["message"]
    message["content"] += (
        f"\n{text}" if isinstance(message["content"], str) else [{"type": "text", "text": text}]
    )
    return b"\n".join([*earlier, json.dumps(event).encode(), b""])
