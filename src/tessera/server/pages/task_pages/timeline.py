"""The rows of a timeline: one task's attempts, steps and waits, or the tasks of a workflow.

A *phase* is a period in which a task ran or waited, and a *step* is a recorded call in a durable task. A
retry *inherits* the steps of the try before it. Each attempt has its own fencing token, which identifies its
costs and error.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from typing import Final, NamedTuple

from msgspec import Struct

from tessera.core.error_causes import error_summary
from tessera.core.limits import SECOND_US
from tessera.core.states import step_interruption
from tessera.monitoring.workflows.details import Details, History, Phase
from tessera.monitoring.workflows.folding import Node
from tessera.monitoring.workflows.members import FINISHED, Member
from tessera.monitoring.workflows.rows import LeaseCostRow, StepOutline
from tessera.server.pages.rendering import path_of, plural
from tessera.server.pages.time_axis import TimeAxis, span

PHASES_MAX: Final = 30  # if a task has more, each kind of phase gets one row
STEP_ROWS_MAX: Final = 12  # for each attempt
FAILED_STEPS_MAX: Final = 5  # that get their own row in a folded attempt
_WIDTH_MIN: Final = 0.4
_NUMBER: Final = re.compile(r"\d+")
# The label and the color of each wait.
_WAITS: Final = {
    "queued": ("Queued", "ready"),
    "backoff": ("Backoff", "ready"),
    "delay": ("Waiting", "waiting"),
    "timer": ("Sleeping", "waiting"),
    "messages": ("Waiting for a message", "waiting"),
    "budget": ("Waiting for budget", "waiting"),
    "limit": ("Waiting for a limit", "waiting"),
    "input": ("Needs you", "parked"),
    "children": ("Waiting for subtasks", "waiting"),
    "dependencies": ("Waiting for dependencies", "waiting"),
    "unknown": ("Events not available", "cancelled"),
}
# The outcome and the color of an attempt, by the event that ended it.
_ENDS: Final = {
    "": ("running", "leased"),
    "submitted": ("succeeded", "done"),
    "retry_scheduled": ("failed", "dead"),
    "dead_lettered": ("failed", "dead"),
    "lease_lapsed": ("lease expired", "dead"),
    "released": ("released", "leased"),
    "parked": ("asked a question", "leased"),
    "split": ("started subtasks", "leased"),
    "cancelled": ("cancelled", "cancelled"),
}
_PAUSES: Final = ("released", "parked", "split")  # end an attempt without a failure
# The meaning of each color, for thick bars and then for thin ones.
_LEGEND: Final = {
    ("leased", False): "Running",
    ("done", False): "Succeeded",
    ("dead", False): "Failed",
    ("cancelled", False): "Stopped, cancelled or inherited",
    ("ready", True): "Queued",
    ("waiting", True): "Waiting",
    ("parked", True): "Needs you",
    ("dead", True): "Before the retry",
    ("cancelled", True): "Not recorded",
    ("fold", True): "A group, with a tick where each task ended",
}


class Bar(NamedTuple):
    """One bar on a timeline, from `start` to `end`.

    A bar with `is_wait` shows time spent waiting. It is drawn thin, and may be compressed if it is long.
    """

    start: int
    end: int
    state: str
    is_wait: bool = False


class Row(Struct):
    """A row of a timeline. `state` is shown as a mark before the label."""

    label: str
    bars: list[Bar]
    seconds: float | None
    cost_usd: float = 0.0
    unpriced: int = 0
    note: str = ""
    error: str = ""
    href: str = ""
    state: str = ""
    depth: int = 0
    is_wait: bool = False
    is_step: bool = False  # `href` and `error` show what a step recorded


class Timeline:
    """A Gantt chart of a task's attempts and steps, or of a workflow's tasks."""

    def __init__(self, rows: list[Row]) -> None:
        self.rows = rows
        self.has_costs = any(row.cost_usd for row in rows)
        busy: set[tuple[int, int]] = set()
        for start, end, _, is_wait in (bar for row in rows for bar in row.bars):
            busy.update(((start, start), (end, end)) if is_wait else ((start, end),))
        self.axis = TimeAxis(busy or [(0, 0)])

    @property
    def legend(self) -> list[tuple[str, bool, str]]:
        """The legend's entries: `(state, is_wait, description)` for each kind of `Bar` that is drawn."""
        drawn = {(bar.state, bar.is_wait) for row in self.rows for bar in row.bars}
        return [(*kind, meaning) for kind, meaning in _LEGEND.items() if kind in drawn]

    def paths(self, row: Row) -> list[tuple[str, bool, str]]:
        """Return `(state, is_wait, SVG path)` for each kind of `Bar` in `row`, in drawing order.

        Failures are drawn last, so that they appear on top.
        """
        shapes: dict[tuple[str, bool], list[list[float]]] = defaultdict(list)
        for bar in sorted(row.bars):
            left = min(self.axis.place(bar.start), 100 - _WIDTH_MIN)
            right = max(left + _WIDTH_MIN, self.axis.place(bar.end))
            periods = shapes[bar.state, bar.is_wait]
            if periods and left <= periods[-1][1]:
                periods[-1][1] = max(periods[-1][1], right)
            else:
                periods.append([left, right])
        return [
            (state, is_wait, "".join(f"M{left:g} 10H{right:g}" for left, right in shapes[state, is_wait]))
            for state, is_wait in sorted(shapes, key=lambda key: (not key[1], key[0] == "dead"))
        ]


def of_task(
    task_id: str,
    history: History,
    errors: Mapping[int, str],
    name_of: Callable[[str], str] = str,
    heading: Callable[[int], str] = lambda _: "",
) -> Timeline:
    """Return a task's timeline. `errors` maps an attempt's fencing token to its error.

    `heading` names the phase that a change was in at a time.
    """
    steps = [step for step in history.steps if step.kind == "step"]
    rows = []
    if inherited := [step for step in steps if step.is_inherited]:
        rows += [
            Row("Before the retry", bars=[], seconds=None, is_wait=True),
            *_step_rows(task_id, inherited),
        ]
    own_steps = [step for step in steps if not step.is_inherited]
    if len(history.phases) > PHASES_MAX:
        by_kind = defaultdict(list)
        for phase in history.phases:
            by_kind[phase.kind].append(phase)
        for kind, same_kind in by_kind.items():
            rows.append(_phase_row(same_kind, history, "Running", name_of))
            rows += _step_rows(task_id, own_steps) if kind == "attempt" else []
        return Timeline(rows)
    step_phases = [phase for phase in history.phases if phase.kind in ("attempt", "unknown")]
    starts = [phase.start for phase in step_phases]
    steps_by_phase = defaultdict(list)
    # A step belongs to the last attempt that started before it was recorded.
    for step in own_steps:
        steps_by_phase[max(0, bisect_right(starts, step.recorded_at) - 1)].append(step)
    number = 0
    has_waited = False
    for phase in history.phases:
        label = ""
        if phase.kind == "attempt":
            number += 1
            label = heading(phase.start) or ("Continued" if has_waited else f"Attempt {number}")
            has_waited = phase.ended_by in _PAUSES
        if phase.kind == "queued" and phase.ended_by and phase.end - phase.start < SECOND_US:
            continue
        row = _phase_row([phase], history, label, name_of)
        row.error = next((error_summary(errors[token]) for token in phase.tokens if token in errors), "")
        rows.append(row)
        if phase in step_phases:
            rows += _step_rows(task_id, steps_by_phase.pop(step_phases.index(phase), []))
    return Timeline(rows)


def of_nodes(nodes: Sequence[Node], details: Details, path: str, now: int) -> Timeline:
    """Return a workflow's timeline, with one row per node.

    A node can be a collapsed group of similar tasks. Its row then has a small vertical line at each task's
    end time.
    """
    rows = []
    for node in nodes:
        if not node.is_fold:
            rows.append(member_row(node.first, details, now, node.depth))
            continue
        start, end = period(node.members, now)
        marks = {(member.updated_at, member.state) for member in node.members if member.state in FINISHED}
        bars = [Bar(start, end, "fold", is_wait=True), *(Bar(at, at, state) for at, state in marks)]
        cost = _cost(node.members)
        row = Row(node.kinds, bars, (end - start) / SECOND_US, *cost, plural(len(node.members), "task"))
        row.href = fold_path(path, node)
        row.state = node.state
        row.depth = node.depth
        rows.append(row)
    return Timeline(rows)


def member_row(member: Member, details: Details, now: int, depth: int = 0) -> Row:
    """Return one timeline row with all of a task's attempts and waits.

    The duration shown is measured from the start of the task's first attempt.
    """
    phases = details.phases[member.serial]
    _, end = period([member], now)
    start = next((phase.start for phase in phases if phase.kind in ("attempt", "unknown")), None)
    bars = [_bar(phase) for phase in phases]
    if member.first_created_at < member.created_at:
        bars.append(Bar(member.first_created_at, member.created_at, "dead", is_wait=True))
    return Row(
        details.title(member),
        bars,
        None if start is None else (end - start) / SECOND_US,
        *_cost([member]),
        note="retried" if member.replaced else "",
        href=path_of("admin", "tasks", member.task_id),
        state=member.state,
        depth=depth,
    )


def step_row(task_id: str, step: StepOutline, depth: int = 0) -> Row:
    """Return the row of one step, which links to the step's output."""
    return Row(
        step.name,
        [_step_bar(step)],
        step.duration_seconds or 0,
        *_cost([step]),
        note="inherited" if step.is_inherited else step_interruption(step.detail_start),
        error=(step.error or "") if step.state == "dead" else "",
        href=path_of("admin", "tasks", task_id, "steps", str(step.number)),
        state=step.state,
        is_step=True,
        depth=depth,
    )


def step_pattern(step: StepOutline) -> str:
    """Return a step's name with its numbers replaced by `#`, for grouping similar steps in one row."""
    return _NUMBER.sub("#", step.name)


def fold_path(path: str, node: Node) -> str:
    """Return the URL that lists the tasks in `node`, a collapsed group of similar tasks.

    `path` is the URL path of the workflow page.
    """
    return path + path_of(fold=node.first.task_id).removeprefix("/")


def period(members: Sequence[Member], now: int) -> tuple[int, int]:
    """Return the time span of `members`, from the first task's creation to the last task's end.

    If any task is unfinished, the span ends at `now`.
    """
    end = max(member.updated_at if member.state in FINISHED else now for member in members)
    return min(member.first_created_at for member in members), end


def _bar(phase: Phase) -> Bar:
    if phase.kind == "attempt":
        return Bar(phase.start, phase.end, _ENDS.get(phase.ended_by, _ENDS[""])[1])
    return Bar(phase.start, phase.end, _WAITS[phase.kind][1], is_wait=True)


def _phase_row(
    phases: Sequence[Phase], history: History, attempt_label: str, name_of: Callable[[str], str]
) -> Row:
    first = phases[0]
    is_wait = first.kind != "attempt"
    seconds = sum(phase.end - phase.start for phase in phases) / SECOND_US
    cost = _cost(
        [history.costs[token] for phase in phases for token in phase.tokens if token in history.costs]
    )
    label = _WAITS[first.kind][0] if is_wait else attempt_label
    if first.kind == "delay" and not history.steps:
        label = "Delayed"
    note = "" if is_wait else f"{_ENDS.get(first.ended_by, _ENDS[''])[0]} · {name_of(first.worker or '')}"
    note = plural(len(phases), "time") if len(phases) > 1 else note
    return Row(label, [_bar(phase) for phase in phases], seconds, *cost, note, is_wait=is_wait)


def _cost(parts: Sequence[Member | StepOutline | LeaseCostRow]) -> tuple[float, int]:
    """Return the known cost, and the number of calls that it leaves out."""
    return sum(part.cost_usd or 0 for part in parts), sum(part.unpriced for part in parts)


def _step_bar(step: StepOutline) -> Bar:
    start = step.recorded_at - round((step.duration_seconds or 0) * SECOND_US)
    state = "cancelled" if step.is_inherited and step.state == "done" else step.state
    return Bar(start, step.recorded_at, state)


def _step_rows(task_id: str, steps: Sequence[StepOutline]) -> list[Row]:
    """Return a timeline row for each step.

    If there are many steps, similarly named steps share a row. Below each shared row, its last few failed
    steps are also shown separately.
    """
    if len(steps) <= STEP_ROWS_MAX:
        return [step_row(task_id, step, depth=1) for step in steps]
    groups: dict[str, list[StepOutline]] = defaultdict(list)
    for step in steps:
        groups[step_pattern(step)].append(step)
    if len(groups) > STEP_ROWS_MAX:
        groups = {"": list(steps)}
    rows = []
    for name, alike in groups.items():
        if len(alike) == 1:
            rows.append(step_row(task_id, alike[0], depth=1))
            continue
        failed = [step for step in alike if step.state == "dead"]
        seconds = sum(step.duration_seconds or 0 for step in alike)
        notes = [plural(len(alike), "step"), f"{span(seconds / len(alike))} on average"]
        if failed:
            notes.append(f"{len(failed):,} failed")
        if alike[0].is_inherited:
            notes.append("inherited")
        cost = _cost(alike)
        row = Row(name or "Steps", [_step_bar(step) for step in alike], seconds, *cost, " · ".join(notes))
        row.href = path_of("admin", "tasks", task_id, "steps", name=name, after=str(alike[0].number - 1))
        row.depth = 1
        rows += [row, *(step_row(task_id, step, depth=2) for step in failed[-FAILED_STEPS_MAX:])]
    return rows
