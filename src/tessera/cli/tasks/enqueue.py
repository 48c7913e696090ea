"""The `enqueue` command. Scripts run it often, so it does not load the other commands for tasks.

After the queue, one argument is a task in plain words, and two are a kind and JSON. Only their number counts.
Content that suggests another form is refused, with the command that was probably meant.

The API calls a task's input its `brief`. `_reads_task` turns the arguments into that field, and passes
`creates_queue`. The decorators from `options` pass the open `store` and `emit`, which prints a result.
"""

from __future__ import annotations

import functools
import os
import re
import sys
from collections.abc import Collection
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import click

from tessera import models
from tessera.cli.common import command_lines, options, unknown_names
from tessera.cli.common.model_options import TASK_HELP
from tessera.cli.common.unknown_names import EXAMPLE_QUEUE, valid_name
from tessera.cli.tasks.file_options import TASK_FILES, Reading, file_options
from tessera.cli.tasks.waiting_hints import (
    agents_of,
    hint_at_agents,
    hint_at_failure,
    hint_at_kind,
    hint_at_recipient,
)
from tessera.core import running_labels, text_tasks
from tessera.core.errors import Forbidden, IdempotencyConflict, InvalidRequest, NotFound
from tessera.core.names import NAME_PATTERN, TEAM_QUEUE
from tessera.core.task_addresses import RECIPIENT

if TYPE_CHECKING:
    from tessera.library import Tessera

_ONLY_FOR_ONE_TASK: Final = ("brief", "task_id", "needs", "after", "unique_key", "proof")
_EXAMPLE_WORDS: Final = "Summarise the Q3 report"
_MEANT_AS_JSON: Final = r'\s*\{\s*["}]|@\S+\.json$'
_EXAMPLE_JSON: Final = '{"text": "hello"}'


def _reads_task(body: options.Body) -> options.Body:
    """Read the task from the arguments before the store is opened, so that a mistake creates nothing."""

    @functools.wraps(body)
    def command(arguments: tuple[str, ...], **params: Any) -> None:
        queue = params["queue"]
        has_file = params["file"] is not None
        has_input = params["brief"] is not None
        if arguments and (has_file or has_input):
            raise click.UsageError("a task's input is either words, JSON or a file. For a kind, use --kind")
        if has_file:
            _refuse_options(_ONLY_FOR_ONE_TASK, "cannot be used with --file")
        else:
            _refuse_options(Reading._fields, "can be used only with --file")
        if not params["wait"]:
            _refuse_options(
                ["timeout"], "can be used only with --wait. To limit the task itself, use --cancel-after"
            )

        is_kind_and_json = len(arguments) == 2
        if is_kind_and_json:
            params |= _json_task(queue, *arguments)
            _refuse_options(["kind"], "cannot be used with a KIND argument")
        else:
            _check_queue(queue, has_task=bool(arguments) or has_file or has_input)
            if not (has_file or has_input):
                params |= _text_task(queue, arguments, params["labels"])
        # `options.takes_store` consumes `creates_file`.
        body(creates_file=not is_kind_and_json, creates_queue=not is_kind_and_json, **params)

    return command


def _refuse_options(names: Collection[str], problem: str) -> None:
    if flags := command_lines.flags_of(names):
        raise click.UsageError(f"{flags} {problem}")


@click.command()
@options.queue
@click.argument("arguments", metavar="[WORDS | KIND JSON]", nargs=-1)
@click.option(
    "--file",
    "-f",
    metavar="FILE",
    type=click.Path(exists=True, allow_dash=True),
    help="Add a task for each row, object, line or checklist item; - is stdin.",
)
@click.option(
    "--column",
    "words",
    type=options.TEXT,
    metavar="COLUMN",
    help="The column of --file with each task's words, or a template such as 'Translate {text}'.",
)
@click.option(
    "--to", "recipient", metavar="NAME", help="Only for this agent or program, such as codex-1 or claude."
)
@click.option(
    "--proof",
    metavar="COMMAND",
    help="For a team's coding task: a shell command that must fail without the change, and pass with it.",
)
@click.option("--wait", is_flag=True, help="Wait for the answer, and print it.")
@click.option("--timeout", type=options.SECONDS, metavar="SECONDS", help="The longest time to --wait.")
@click.option("--input", "brief", type=options.DOCUMENT, help="A JSON object or @FILE, instead of words.")
@click.option(
    "--kind", default=text_tasks.DEFAULT_KIND, show_default=True, help="A name that workers can filter by."
)
@click.option("--effect", "effect_class", type=options.EFFECT, help=TASK_HELP["effect_class"])
@click.option("--priority", type=options.Priority(), help=f"{options.Priority.HELP} Default: 0.")
@click.option(
    "--needs",
    "--depends-on",
    "needs",
    multiple=True,
    metavar="ID",
    type=options.TASK_ID,
    help="Start only after this task has succeeded. Repeatable.",
)
@click.option(
    "--after",
    multiple=True,
    metavar="ID",
    type=options.TASK_ID,
    help="Start after this task ends, even if it fails or is cancelled. Repeatable.",
)
@click.option("--task-id", "--id", "task_id", metavar="ID", help=TASK_HELP["task_id"])
@click.option(
    "--delay", "delay_seconds", type=options.SECONDS, metavar="SECONDS", help=TASK_HELP["delay_seconds"]
)
@click.option(
    "--cancel-after",
    "--expires-in",
    "cancel_after_seconds",
    type=options.SECONDS,
    metavar="SECONDS",
    help=TASK_HELP["cancel_after_seconds"],
)
@click.option("--title", help=TASK_HELP["title"])
@click.option("--uses", "--resource", "uses", multiple=True, metavar="NAME", help=TASK_HELP["uses"])
@click.option("--alone", "--lock", "alone", multiple=True, metavar="NAME", help=TASK_HELP["alone"])
@click.option("--traceparent", help=TASK_HELP["traceparent"])
@click.option("--unique-key", "--dedupe-key", "unique_key", metavar="KEY", help=TASK_HELP["unique_key"])
@click.option("--unique-until", type=click.Choice(["claimed", "ended"]), help=TASK_HELP["unique_until"])
@click.option(
    "--unique-for",
    "unique_seconds",
    type=options.SECONDS,
    metavar="SECONDS",
    help=TASK_HELP["unique_seconds"],
)
@options.new_labels
@click.option(
    "--budget-usd", type=options.Dollars(min=0, min_open=True), metavar="USD", help=TASK_HELP["budget_usd"]
)
@click.option("--budget-tokens", type=click.IntRange(min=1), metavar="N", help=TASK_HELP["budget_tokens"])
@file_options
@options.prints
@_reads_task
@options.takes_store
def enqueue(
    store: Tessera,
    emit: Any,
    file: str | None,
    wait: bool,
    timeout: float | None,
    creates_queue: bool,
    proof: str | None,
    **spec: Any,
) -> None:
    """Add a task to a queue and print its id.

    Describe the task in WORDS, or on standard input. In a local store, a missing queue is created. The form
    KIND JSON is short for --kind and --input, and needs an existing queue.

    With --column, a worker gets only that text of each row. `tessera results --sheet` then adds the answers
    to the file's rows, and a repeated import adds only new and changed rows. For both with JSON inputs, use
    --format sheet.

    The exit code is 1 if --id belongs to a different task. With --wait, it is also 1 if a task fails, needs a
    failed task, or the time runs out. Ctrl-C leaves the task in its queue.

    \b
    Example:
      tessera enqueue jobs "Summarise the Q3 report"
      tessera enqueue jobs "What does this repository do?" --wait
      tessera enqueue jobs "Review the last commit" --to codex
      tessera enqueue jobs --file tickets.csv
      tessera enqueue jobs --file prompts.xlsx --column prompt
      tessera enqueue builds --input '{"target": "docs"}' --priority high
    """
    reading = Reading.taken_from(spec)
    fields = options.given(**spec)
    if RECIPIENT in fields.get("labels", ()):
        raise InvalidRequest(f"labels: {RECIPIENT} is read-only: use --to")
    is_addressed = "recipient" in fields
    if is_addressed:
        fields["recipient"] = _recipient(store, fields["recipient"])
    elif fields["queue"] == TEAM_QUEUE:
        fields |= options.given(recipient=_own_agents())
    if file is None:
        task_ids = [_add_with_proof(store, fields, proof, creates_queue=creates_queue)]
        if options.wants_json() and not wait:
            emit(models.Enqueued(task_ids[0]))
        elif not wait:
            click.echo(task_ids[0])  # without loading the views
    else:
        from tessera.cli.tasks.file_import import QueueImport

        adding = QueueImport(store, emit, file, fields, reading, waits=wait)
        adding.run()
        task_ids = adding.task_ids
    if reading.dry_run:
        return
    if "needs" in fields:
        hint_at_failure(store, fields["needs"])
    if fields["kind"] != text_tasks.DEFAULT_KIND and not (wait or is_addressed):
        hint_at_kind(store, fields["queue"], fields["kind"])
    if is_addressed:
        hint_at_recipient(store, fields["queue"], fields["recipient"])
    elif not wait:
        hint_at_agents(store, fields["queue"])
    if wait:
        from tessera.cli.tasks.awaited_answers import print_answers
        from tessera.core.runtime import real_runtime

        print_answers(store, emit, fields["queue"], task_ids, timeout, real_runtime())


def _recipient(store: Tessera, to: str) -> str:
    from tessera.team.joined import mail_recipients

    if not to.strip():
        raise click.BadParameter("the name is empty", param_hint="'--to'")
    mail_recipients.refuse_tasks_for_user(to)
    return agents_of(store).listed.resolve(to)


def _own_agents() -> str | None:
    """Return the recipient for this repository's team, because others may share the store."""
    from tessera.core.locations import repository_store
    from tessera.team.started.records import own_agents

    return own_agents(repository_store.using(click.get_current_context().params["url"]))


def _add_with_proof(store: Tessera, fields: dict[str, Any], proof: str | None, *, creates_queue: bool) -> str:
    if proof is None:
        return _add(store, fields, creates_queue=creates_queue)
    from tessera.cli.tasks import proof_option

    brief, files = proof_option.prepared(store, fields["queue"], fields["brief"], proof)
    task_id = _add(store, fields | {"brief": brief}, creates_queue=creates_queue)
    proof_option.send(store, task_id, files)
    return task_id


def _add(store: Tessera, fields: dict[str, Any], *, creates_queue: bool) -> str:
    """Store one task and return its id."""
    from tessera.core.canonical_json import strict_json

    if isinstance(words := fields.get("brief"), str):
        meant = command_lines.with_arguments(fields["queue"], words, "--kind", fields["kind"])
        raise InvalidRequest(f"brief: JSON input must be an object.\nFor a task in words: {meant}")
    request = strict_json(running_labels.added_to(fields, running_labels.current()))
    try:
        result = store.door.call("enqueue", request)
    except NotFound:
        if not creates_queue:
            raise
        unknown_names.create_if_missing(store, fields["queue"])
        result = store.door.call("enqueue", request)
    if result.task_id == fields.get("task_id"):
        _require_same(store, fields, has_other_input=isinstance(result, models.EnqueuedElsewise))
    elif isinstance(result, models.EnqueuedElsewise):
        click.echo(f"warning: {result.task_id} already exists and keeps its original input", err=True)
    return str(result.task_id)


def _require_same(store: Tessera, fields: dict[str, Any], *, has_other_input: bool) -> None:
    """Raise an error unless the stored task with the given id does what `fields` describes."""
    task_id = fields["task_id"]
    difference = "a different input" if has_other_input else None
    with suppress(Forbidden, NotFound):  # the API key may not read it, or retention has removed it
        task = store.task(task_id)
        dependencies = (*fields.get("needs", ()), *fields.get("after", ()))
        if task.kind != fields["kind"]:
            difference = f"the kind {task.kind}"
        elif dependencies and not _current(store, dependencies) <= _current(store, task.depends_on):
            difference = difference or "other dependencies"
    if difference:
        raise IdempotencyConflict(
            f"nothing was added, because the task {task_id} already exists with {difference}. Use another "
            f"--id, or see that task: {command_lines.command('tasks', 'show', task_id)}"
        )


def _current(store: Tessera, task_ids: Collection[str]) -> set[str]:
    """Return the id of each task's latest retry, or its own if it has none."""
    return {store.task(task_id, follow=True).task_id for task_id in task_ids}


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
