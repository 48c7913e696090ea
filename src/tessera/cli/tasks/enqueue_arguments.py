"""Read the arguments of `tessera enqueue`.

Their number decides the form, never their content: one argument is words, and two are a kind and JSON.
Content that suggests another form is refused, with the command that was probably meant.
"""

from __future__ import annotations

import os
import re
import sys
from typing import Any, Final

import click

from tessera.cli.common import command_lines, options
from tessera.cli.common.queue_names import EXAMPLE_QUEUE, valid_name
from tessera.cli.tasks.file_options import TASK_FILES
from tessera.core import text_tasks
from tessera.core.names import NAME_PATTERN

_EXAMPLE_WORDS: Final = "Summarise the Q3 report"
_MEANT_AS_JSON: Final = r'\s*\{\s*["}]|@\S+\.json$'
_EXAMPLE_JSON: Final = '{"text": "hello"}'


def _check_queue(queue: str, *, has_task: bool) -> None:
    """Refuse a first argument that cannot be a queue, before a store is created for it."""
    if not has_task and queue.lower().endswith(TASK_FILES) and os.path.isfile(queue):
        raise _error_with_example("the queue's name comes first", EXAMPLE_QUEUE, "--file", queue)
    if re.search(NAME_PATTERN, queue):
        return
    if not has_task:
        raise _error_with_example("the queue's name comes first", EXAMPLE_QUEUE, queue)
    name = valid_name(queue)
    arguments = click.get_current_context().params["arguments"]
    if " " in queue and not arguments:
        raise _error_with_example("the queue's name comes first", EXAMPLE_QUEUE, "--title", queue)
    raise _error_with_example(
        "a queue's name has up to 64 lowercase letters, digits or . _ -", name, *arguments
    )


def _json_task(queue: str, kind: str, text: str) -> dict[str, Any]:
    """Return the fields of a task that is given as KIND JSON."""
    try:
        return {"kind": kind, "brief": options.DOCUMENT.convert(text, None, None)}
    except click.BadParameter as error:
        if text.startswith("@") or text == "-":
            raise
        if text.lstrip().startswith(("{", "[")):
            raise _error_with_example(error.message, queue, kind, _EXAMPLE_JSON) from error
        is_kind = re.search(NAME_PATTERN, kind) and " " in text
        words = [text, "--kind", kind] if is_kind else [f"{kind} {text}"]
        raise _error_with_example(
            "invalid JSON after the task's kind. Words are one argument", queue, *words
        ) from error


def _text_task(queue: str, arguments: tuple[str, ...], labels: dict[str, str] | None) -> dict[str, Any]:
    """Return the fields of a task whose words are in the arguments or on standard input."""
    if len(arguments) > 1:
        raise _error_with_example("put the task's words in quotes", queue, " ".join(arguments))
    if arguments and arguments != ("-",):
        words = arguments[0]
        _check_words(queue, words)
    elif sys.stdin is not None and (arguments or not sys.stdin.isatty()):
        words = options.TEXT.convert("-", None, None)
        if "\n" in words:
            each_line = command_lines.command("enqueue", queue, "--file", "-", "--format", "lines")
            options.hint(f"The lines become one task. For a task per line: {each_line}")
    else:
        words = ""
    if not words.strip():
        error = _error_with_example(
            "the task is missing: describe what should be done", queue, _EXAMPLE_WORDS
        )
        if not arguments and queue != EXAMPLE_QUEUE:
            as_words = command_lines.with_arguments(EXAMPLE_QUEUE, queue)
            raise click.UsageError(f"{error.message}\nIf {queue!r} is the task: {as_words}")
        raise error
    return text_tasks.fields(words, labels)


def _check_words(queue: str, words: str) -> None:
    names_file = words.startswith("@") and os.path.isfile(words[1:])
    if names_file and not words.endswith(".json"):
        raise _error_with_example(
            "a file of tasks needs --file. If it is one task, pass it on standard input",
            queue,
            "--file",
            words[1:],
        )
    if names_file or re.match(_MEANT_AS_JSON, words):
        problem = "JSON input needs --input. To add it as words, pass it on standard input"
        raise _error_with_example(problem, queue, "--input", words)
    if words.lower().endswith(TASK_FILES) and os.path.isfile(words):
        meant = command_lines.with_arguments(queue, "--file", words)
        click.echo(f"warning: the task is only the file's name. To add the tasks in it: {meant}", err=True)


def _error_with_example(problem: str, *arguments: str) -> click.UsageError:
    return click.UsageError(f"{problem}.\nTry: {command_lines.with_arguments(*arguments)}")
