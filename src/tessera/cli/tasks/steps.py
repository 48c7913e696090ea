"""`tessera steps`, `stream` and `rerun`: inspect a task's durable steps, and run them again.

A step is a call inside a Python task whose result is recorded, so that a retry does not repeat it. A workflow
is a task with its children and retries. A doubt is a stored warning that a resumed task may have behaved
differently.

The decorators from `options` pass each command the open `store` and `emit`, which prints a result with the
`@view` function for its type, or as JSON.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final

import click
import msgspec

from tessera.api.durable_tasks import rerun_key, step_key, visible_doubts
from tessera.changes.attachments import without_files
from tessera.cli.common import options, text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.errors import Forbidden, NotFound
from tessera.core.limits import MESSAGES_PER_PAGE_MAX, PAGE_MAX
from tessera.core.names import DOUBT_PREFIX, STOP_MAILBOX
from tessera.core.redaction import MARGIN_CHARS, redact
from tessera.core.states import step_interruption
from tessera.core.text.money import total_text
from tessera.core.text.safe_text import reveal_controls, shortened, visible
from tessera.core.timestamps import moment
from tessera.models import Doubt, Doubts, MessageSent, Step, Steps, WorkflowCost
from tessera.queue.models import Enqueued
from tessera.queue.waits.models import TaskMessages

if TYPE_CHECKING:
    from tessera.library import Tessera
    from tessera.queue.transcripts.models import StreamEvent

POLL_SECONDS: Final = 0.1
VALUE_CHARS: Final = 60  # of an input or output in a table


@click.command()
@options.task
@click.option(
    "--all", "with_internal", is_flag=True, help="Also show the steps that Tessera records for itself."
)
@click.option("--step", metavar="NAME_OR_KEY", help="Show the whole input and output of this step.")
@options.prints
@options.takes_store
def steps(store: Tessera, emit: Any, task_id: str, with_internal: bool, step: str | None) -> None:
    """Show a task's steps, with their inputs, outputs, durations and costs.

    A step is a call inside a Python task function whose result is recorded, so that a retry does not repeat
    the call. A step is marked as inherited if it was copied from an earlier task by `tessera retry`. The
    workflow's total includes the task's retries and children.

    \b
    Example:
      tessera steps t_0198c2
      tessera steps t_0198c2 --step summarize
      tessera steps t_0198c2 --json
    """
    report = _step_report(store, task_id, with_internal=with_internal)
    if step is None:
        emit(report)
        show_messages(store, emit, task_id)
    else:
        key = step_key(store, task_id, step)
        emit(next(recorded for recorded in reversed(report.steps) if recorded.key == key))
    latest = store.task(task_id, follow=True).task_id
    if latest != task_id:
        options.hint(f"The task was retried: tessera steps {latest}")


@click.command()
@options.task
@click.option(
    "--after", metavar="ID", help="Start after this event (--json shows the ids), or at the `latest` reply."
)
@click.option("--children", is_flag=True, help="Include the task's children and their descendants.")
@click.option("--compact", is_flag=True, help="Join each step's text, and include the ends of steps.")
@options.prints
@options.takes_store
def stream(store: Tessera, emit: Any, task_id: str, after: str | None, **choices: bool) -> None:
    """Print the chunks that a task's steps emit, until the task ends.

    Text is printed as it arrives, and other values as lines of JSON. If a step runs again, a line marks the
    reset, which withdraws the step's earlier chunks. With --json, each event is printed on one line.

    Exits 1 if the task fails or is cancelled.

    \b
    Example:
      tessera stream t_0198c2
      tessera stream t_0198c2 --children --json
    """
    from tessera.core.runtime import real_runtime

    printer = _StreamPrinter(task_id)
    try:
        while not (page := store.stream(task_id, after, **choices)).ended:
            for event in page.events:
                (emit if options.wants_json() else printer.print)(event)
            if page.cursor == after:
                real_runtime().sleep(POLL_SECONDS)
            after = page.cursor
    except KeyboardInterrupt:
        return
    finally:
        printer.end_line()
    if page.ended != "done":
        options.hint(f"The task is {page.ended}. See why: tessera logs {task_id}")
        raise click.exceptions.Exit(1)


@click.command()
@options.task
@options.from_step
@options.prints
@options.takes_store
def rerun(store: Tessera, emit: Any, task_id: str, from_step: str | None) -> None:
    """Run a task again as a new task, and print the new task's id.

    This is a lower-level form of `tessera retry --copy`.

    The task may be in any state, and does not change. The new task has the same input, and repeats every
    step with its side effects, unless you use --from-step. To replace a failed task in its workflow, use
    `tessera retry` instead.

    \b
    Example:
      tessera rerun t_0198c2
      tessera rerun t_0198c2 --from-step summarize
    """
    run_copy(store, emit, task_id, from_step)


def run_copy(store: Tessera, emit: Any, task_id: str, from_step: str | None) -> None:
    """Enqueue a copy of a task that reuses its results before `from_step`, and print the copy's id."""
    key = None if from_step is None else rerun_key(store, task_id, from_step)
    emit(Enqueued(store.rerun(task_id, key)))


class StepReport(Steps, frozen=True):
    """A task's steps, the doubts about them, and the total cost of its workflow."""

    workflow: WorkflowCost | None
    doubts: list[Doubt]


class _StreamPrinter:
    """Prints a stream's events as text. Each step's text starts on a new line."""

    def __init__(self, task_id: str) -> None:
        self._task_id = task_id  # of the last event
        self._open_step: str | None = None  # the step whose line is unfinished

    def print(self, event: StreamEvent) -> None:
        """Print the next event."""
        data: Any = event.data
        is_text = event.type == "chunk" and isinstance(data, str)
        if not is_text or event.step != self._open_step:
            self.end_line()
        if event.task_id and event.task_id != self._task_id:
            self._task_id = event.task_id
            self.end_line()
            click.secho(f"[task {event.task_id}]", dim=True)
        if is_text:
            click.echo(reveal_controls(data), nl=False)
            if data:
                self._open_step = None if data.endswith("\n") else event.step
        elif event.type == "chunk":
            click.echo(reveal_controls(msgspec.json.encode(data).decode()))
        elif event.type == "reset":
            subject = f"step {visible(event.name or '')}" if event.step else "the task"
            click.secho(f"[reset: {subject} starts again; disregard its earlier output]", fg="yellow")
        elif event.type == "step_end":
            click.secho(f"[step {visible(event.name or '')}: {data}]", dim=True)
        else:
            click.secho("[gap: some chunks exceeded the size limit or have expired]", fg="yellow")

    def end_line(self) -> None:
        """End the current line, if it has text."""
        if self._open_step is not None:
            click.echo()
        self._open_step = None


def read_steps(store: Tessera, task_id: str, after: int = 0, *, inputs: bool = False) -> Steps:
    """Return a task's recorded steps that come after the cursor `after`, with all pages combined."""
    steps: list[Step] = []
    more = True
    while more:
        page = store.steps(task_id, after, PAGE_MAX, inputs=inputs)
        steps += page.steps
        after = page.cursor
        more = page.more
    return Steps(steps, after, more=False)


def _step_report(store: Tessera, task_id: str, *, with_internal: bool) -> StepReport:
    """Return all of a task's steps with their inputs, and its workflow's total."""
    cost = store.workflow_cost(task_id)
    recorded = read_steps(store, task_id, inputs=True)
    shown = [step for step in recorded.steps if with_internal or step.kind != "internal"]
    return StepReport(shown, recorded.cursor, more=False, workflow=cost, doubts=doubts_among(recorded.steps))


def doubts_among(steps: list[Step]) -> list[Doubt]:
    """Return the doubts that some of a task's internal steps record."""
    doubt_steps = (step for step in steps if step.kind == "internal" and step.key.startswith(DOUBT_PREFIX))
    return [Doubt(step.name, str(step.output), step.recorded_at) for step in doubt_steps]


def show_doubts(store: Tessera, emit: Any, task_id: str) -> None:
    """Print a task's doubts, unless it has none or the command was given `--json`."""
    if not options.wants_json() and (page := visible_doubts(store, task_id)).doubts:
        emit(page)


def step_summary(step: Step) -> str:
    """Describe a step in one line, such as `extract (1.2 s, a-model, 1,500 tokens, 0.0040 USD)`."""
    tokens = None if step.input_tokens is None and step.output_tokens is None else f"{_tokens(step):,} tokens"
    cost = None if step.cost_usd is None else f"{_usd(step.cost_usd)} USD"
    facts = ", ".join(
        filter(None, (_duration(step.duration_seconds), step.model, tokens, cost, _interruption(step)))
    )
    return step.name + (f" ({facts})" if facts else "") + (f": {_error(step)}" if _error(step) else "")


@view
def _report(report: StepReport) -> Renderable:
    rows = [
        (
            step.name,
            step.key,
            shortened(redact(step.input or ""), VALUE_CHARS),
            shortened(_output(step), VALUE_CHARS),
        )
        for step in report.steps
        if step.kind == "step"
    ]
    values = [text_layout.table("step, key, input?, output?", rows, none=""), Text()] if rows else []
    if any(cell.endswith("…") for row in rows for cell in row):
        values.insert(1, Text("To see a step's whole input and output, add --step and its name.", "dim"))
    totals = _totals(report.workflow, report.steps) if report.workflow else ()
    doubts = [_doubts(Doubts(report.doubts, more=False))] if report.doubts else []
    return Group(*values, _steps(report), *(Text(visible(line)) for line in totals), *doubts)


@view
def _doubts(page: Doubts) -> Renderable:
    lines = [Text(f"Doubt: {visible(doubt.text)}.", "yellow") for doubt in page.doubts]
    more = [Text("`tessera steps` lists further doubts.")] if page.more else []
    return Group(Text(), *lines, *more)


@view
def _step(step: Step) -> Renderable:
    input_text = step.input or "not recorded"
    with suppress(msgspec.DecodeError):  # an input may be any text
        input_text = msgspec.json.format(input_text)
    output = _output(step) if step.error or step.blobs else text_layout.pretty(step.output)
    facts: dict[str, str | None] = {
        "key": step.key,
        "input": redact(input_text),
        "output": redact(output),
        "error": _error(step) and redact(step.error or ""),
    }
    return text_layout.Facts(
        visible(step_summary(step)),
        facts,
        "cancelled" if _interruption(step) else "dead" if step.error else "done",
    )


def _output(step: Step) -> str:
    if step.blobs:
        return f"(stored in {text_layout.counted(blob=len(step.blobs))})"
    beginning = msgspec.json.encode(step.output).decode()[: text_layout.LONG_TEXT + MARGIN_CHARS]
    return "" if step.error else shortened(redact(beginning), text_layout.LONG_TEXT)


def _totals(cost: WorkflowCost, steps: list[Step]) -> Iterator[str]:
    """Describe a workflow's total, if it adds to what the steps show, and its budget."""
    total = f"{cost.tokens:,} tokens, {_usd(cost.usd)} USD"
    if total != f"{sum(map(_tokens, steps)):,} tokens, {_usd(sum(step.cost_usd or 0 for step in steps))} USD":
        yield f"Workflow total, with retries and children: {total}."
    if cost.unpriced_models:
        yield f"The dollars leave out models without a price: {', '.join(cost.unpriced_models)}."
    budget = cost.budget
    if budget is None:
        return
    if budget.usd is not None:
        yield f"Budget: {_usd(budget.spent_usd)} of {_usd(budget.usd)} USD spent."
    if budget.tokens is not None:
        yield f"Budget: {budget.spent_tokens:,} of {budget.tokens:,} tokens used."
    if budget.question_id:
        yield f"To allow more: tessera answer {budget.question_id} allow"


@view
def _steps(page: Steps) -> Renderable:
    steps = page.steps
    if not steps:
        return Text("The task has not recorded any steps.")
    rows = (
        (
            step.name,
            f"{step.attempt} (inherited)" if step.inherited else step.attempt,
            _duration(step.duration_seconds),
            step.model,
            None if step.input_tokens is None else f"{step.input_tokens:,}",
            None if step.output_tokens is None else f"{step.output_tokens:,}",
            None if step.cost_usd is None else _usd(step.cost_usd),
            _interruption(step) or None,
            _error(step) or None,
        )
        for step in steps
    )
    columns = "step, attempt, duration?, model?, tokens in?, tokens out?, USD?, ended?, error?"
    totals = [text_layout.counted(step=len(steps))]
    if tokens := sum(map(_tokens, steps)):
        totals.append(f"{tokens:,} tokens")
    if cost := sum(step.cost_usd or 0 for step in steps):
        unpriced = sum(
            step.cost_usd is None and (step.input_tokens, step.output_tokens) != (None, None)
            for step in steps
        )
        totals.append(total_text(f"{_usd(cost)} USD", unpriced))
    return Group(text_layout.table(columns, rows, none=""), Text(), Text(f"{', '.join(totals)}."))


def _tokens(step: Step) -> int:
    return (step.input_tokens or 0) + (step.output_tokens or 0)


def _usd(cost: float) -> str:
    return f"{cost:.4f}"  # a single model call often costs less than a cent


def _duration(seconds: float | None) -> str | None:
    if seconds is None:
        return None
    if seconds < 1:
        return f"{seconds * 1_000:.0f} ms"
    return f"{seconds:.1f} s" if seconds < 60 else text_layout.duration(seconds)


def _interruption(step: Step) -> str:
    return step_interruption(msgspec.json.encode(step.detail).decode())


def _error(step: Step) -> str:
    """Summarize a step's error in one line. A cancellation is not an error.

    Use the last line of a Python traceback, and the first line of any other error.
    """
    if not step.error or _interruption(step):
        return ""
    lines = redact(step.error).strip().split("\n")
    return shortened(lines[-1 if lines[0].startswith("Traceback") else 0], text_layout.LONG_TEXT)


@view
def _message_sent(sent: MessageSent) -> Renderable:
    return Text(f"Sent message {sent.number}.")


def show_messages(store: Tessera, emit: Any, task_id: str) -> None:
    """Print a task's newest messages, unless it has none or the command was given `--json`."""
    with suppress(NotFound, Forbidden):  # the task may be a retry that this key cannot read
        if not options.wants_json() and (last := store.task_messages(task_id, limit=0).last):
            newest = store.task_messages(task_id, after=max(0, last - MESSAGES_PER_PAGE_MAX))
            if page := without_files(newest):
                emit(page)


@view
def _messages(page: TaskMessages) -> Renderable:
    rows = (
        (message.number, moment(message.sent_at), None, "stop requested", None)
        if message.mailbox == STOP_MAILBOX
        else (
            message.number,
            moment(message.sent_at),
            message.mailbox,
            "received" if message.is_received else "unread",
            text_layout.compact(message.value),
        )
        for message in page.messages
    )
    table = text_layout.table("message, sent, mailbox, status, value*", rows, none="")
    unread = (
        [Text(f"The task has not read {text_layout.counted(message=page.unread)}.")] if page.unread else []
    )
    return Group(Text(), table, *unread)
