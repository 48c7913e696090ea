"""Read a task's steps and format them for `tessera steps` and `tessera logs`."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core.limits import PAGE_MAX
from tessera.core.safe_text import shortened
from tessera.steps.models import Step, Steps

if TYPE_CHECKING:
    from tessera.library import Tessera


def read(store: Tessera, task_id: str, after: int = 0, *, with_internal: bool = False) -> Steps:
    """Return a task's recorded steps that come after the cursor `after`, with all pages combined."""
    steps: list[Step] = []
    more = True
    while more:
        page = store.steps(task_id, after, PAGE_MAX)
        steps += [step for step in page.steps if with_internal or step.kind != "internal"]
        after, more = page.cursor, page.more
    return Steps(steps, after, more=False)


def summary(step: Step) -> str:
    """Describe a step in one line, such as `extract (1.2 s, a-model, 1,500 tokens, 0.0040 USD)`."""
    tokens = None if step.input_tokens is None and step.output_tokens is None else f"{_tokens(step):,} tokens"
    cost = None if step.cost_usd is None else f"{_usd(step.cost_usd)} USD"
    facts = ", ".join(filter(None, (_duration(step.duration_seconds), step.model, tokens, cost)))
    return step.name + (f" ({facts})" if facts else "") + (f": {_error(step)}" if step.error else "")


@view
def _steps(answer: Steps) -> Renderable:
    steps = answer.steps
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
            _error(step) if step.error else None,
        )
        for step in steps
    )
    columns = "step, attempt, duration?, model?, tokens in?, tokens out?, USD?, error?"
    totals = [text_layout.counted(step=len(steps))]
    if tokens := sum(map(_tokens, steps)):
        totals.append(f"{tokens:,} tokens")
    if cost := sum(step.cost_usd or 0 for step in steps):
        totals.append(f"{_usd(cost)} USD")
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


def _error(step: Step) -> str:
    """Summarize a step's error in one line.

    Use the last line of a Python traceback, and the first line of any other error.
    """
    lines = (step.error or "").strip().split("\n")
    return shortened(lines[-1 if lines[0].startswith("Traceback") else 0], text_layout.LONG_TEXT)
