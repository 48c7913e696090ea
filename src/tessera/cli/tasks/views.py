"""Terminal output for tasks, leases and results.

`@view` registers a function as the way to print its parameter's type. The API calls a task's input `brief`,
and the states queued, running and failed `ready`, `leased` and `dead`. A park is a pause for a person's
input, and a receipt is the proof of a submitted result.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from tessera import models
from tessera.cli.common import answer_text, text_layout
from tessera.cli.common.text_layout import Group, Renderable, Text, view
from tessera.core import task_addresses, text_tasks
from tessera.core.canonical_json import json_text
from tessera.core.names import LITE
from tessera.core.redaction import redact
from tessera.core.runtime import real_runtime
from tessera.core.states import state_word
from tessera.core.task_addresses import agent_name
from tessera.core.text import label_text
from tessera.core.text.safe_text import one_line, visible
from tessera.core.timestamps import instant_us, moment

IDS_SHOWN: Final = 10  # of a task's children or dependencies
BRIEF_LINES: Final = 40


class TitledTasks(models.Tasks, frozen=True, kw_only=True):
    """A page of tasks, plus their titles keyed by task id, and a table of the page's coding tasks."""

    titles: dict[str, str]
    team_table: Renderable | None = None


def shown_state(state: str, wait_reason: str | None) -> str:
    """Return a task's state, or what it waits for if it is stored as ready but cannot start."""
    return f"waiting for {wait_reason}" if state == "ready" and wait_reason else state_word(state)


@view
def _enqueued(response: models.Enqueued) -> Renderable:
    return Text(response.task_id)


@view
def _children(response: models.Children) -> Renderable:
    return Text("\n".join(response.children))


@view
def _child_results(page: models.ChildResults) -> Renderable:
    rows = (
        (
            child.task_id,
            child.kind,
            shown_state(child.state, (page.suspended or {}).get(child.task_id)),
            one_line(redact(child.error or "") or _output_text(child.output)),
        )
        for child in page.children
    )
    return text_layout.table("task, kind, state, result*", rows, "No children.")


@view
def _tasks(page: models.Tasks) -> Renderable:
    from tessera.core.error_causes import (
        error_summary,  # deferred: `claim` and `submit` also load this module
    )

    titles = page.titles if isinstance(page, TitledTasks) else {}
    rows = (
        (
            task.task_id,
            one_line(titles.get(task.task_id, "")),
            task.queue,
            task.kind,
            "waiting" if task.wait_reason else state_word(task.state),
            task.wait_reason,
            _delayed_until(task),
            task.priority,
            task.attempts,
            task.failures,
            agent_name(task.worker, task.task_id, task.queue),
            moment(task.updated_at),
            one_line(error_summary(task.last_error)) if task.last_error and task.state != "done" else None,
        )
        for task in page.tasks
    )
    columns = (
        "task, title*?, queue, kind-, state, waits for?, delayed until?, priority-, attempts-, "
        "failures-, worker-?, updated-, error*?"
    )
    table = text_layout.table(columns, rows, none="No matching tasks.")
    if isinstance(page, TitledTasks) and page.team_table:
        return text_layout.Group(page.team_table, Text(), table) if page.tasks else page.team_table
    return table


def _delayed_until(task: models.TaskView) -> str | None:
    """Return when a queued task may start, if that is in the future."""
    start = task.not_before if task.state == "ready" and not task.wait_reason else None
    return moment(start) if start and instant_us(start) > real_runtime().now_us() else None


def _output_text(output: object) -> str:
    return "" if output is None else answer_text.whole(output)


def section(heading: str, document: object) -> Renderable:
    """Show a whole output under a heading. It has no frame, so that it can be copied."""
    return Group(Text(), Text(heading, "bold"), Text(text_layout.flowed(answer_text.whole(document))))


def _first_lines(lines: list[str], limit: int) -> str:
    more = [f"... and {len(lines) - limit} more (--json shows all)"] if len(lines) > limit else []
    return "\n".join(lines[:limit] + more)


@view
def _task(task: models.TaskView) -> Renderable:
    return task_facts(task)


def task_facts(task: models.TaskView, stage: str = "", details: Mapping[str, str | None] = {}) -> Renderable:
    """Show a task. A change has a `stage` next to its state, and `details` that add or replace fields."""
    words = text_tasks.words_of(task.brief, task.labels)
    sender = task_addresses.sender_of(task.labels)
    input_text = redact(
        text_layout.pretty(task.brief) if words is None else task_addresses.without_warning(words, sender)
    )
    facts = {
        "queue": _queue_summary(task),
        "tried": text_layout.counted(attempt=task.attempts, failure=task.failures, park=task.parks),
        **_state_details(task),
        **task_addresses.addresses_of(task.labels),
        "labels": label_text.encode(task_addresses.shown_labels(task.labels or {})),
        "parent": task.parent_id,
        "children": _first_lines(task.children, IDS_SHOWN),
        "depends on": _first_lines(task.depends_on, IDS_SHOWN),
        "retry of": task.requeued_from,
        "last error": _with_plain_spaces(redact(task.last_error or "", json_text(task.brief))),
        "details": task.last_error and f"tessera logs {task.task_id} shows any traceback",
        "created": moment(task.created_at),
        "updated": moment(task.updated_at),
        "input": _first_lines(_with_plain_spaces(input_text).split("\n"), BRIEF_LINES),
    }
    facts = {**facts, **details, "next": "\n".join(_next_steps(task))}
    state = shown_state(task.state, task.wait_reason)
    return text_layout.Facts(
        f"{task.task_id}: {state}" + (f" ({stage})" if stage not in ("", state) else ""),
        facts,
        "waiting" if task.wait_reason else task.state,
    )


def _with_plain_spaces(text: str) -> str:
    """Replace tabs, CRLF and typographic spaces, which a labelled field would show as escapes."""
    return re.sub("[\u00a0\u2000-\u200a\u202f\u3000]", " ", text.replace("\r\n", "\n")).expandtabs()


def _state_details(task: models.TaskView) -> dict[str, str | None]:
    """Return the fields that explain a task's state.

    Depending on the state, they show what the task waits for, the task's lease, or why the task was
    cancelled.
    """
    waits = {
        "children": f"{task.pending_children} of its children to end",
        "dependencies": f"{task.pending_deps} of its dependencies to end",
        "input": f"input since park {task.parks}: {task.park_reason}",
    }
    until = task.expires_at and moment(task.expires_at)
    held = f"{agent_name(task.worker, task.task_id, task.queue)}, token {task.fencing_token}, until {until}"
    start_label = "wakes by" if task.state == "ready" and task.wait_reason else "not before"
    return {
        "waits for": waits.get(task.wait_reason or ""),
        "times out": task.resume_at and moment(task.resume_at),
        start_label: task.not_before and moment(task.not_before),
        "lease": held if task.worker else None,
        "cancelled": task.cancel_reason,
    }


def _next_steps(task: models.TaskView) -> list[str]:
    """Return the commands that the user is likely to run next."""
    name = task.task_id
    wait = f"tessera tasks wait {name}"
    cancel = f"tessera tasks cancel {name}"
    if task.wait_reason == "input":
        return [f"tessera answer {name} ANSWER", cancel]
    if task.wait_reason == "messages":
        return [f"tessera tell {name} TEXT", cancel]
    if task.wait_reason == "budget":
        return [f"tessera answer {name} allow", cancel]
    if (task.wait_reason or "").startswith("limit:"):
        return ["tessera limits show --all-queues", cancel]
    if task.state == "ready" and task_addresses.recipient_of(task.labels):
        return [f"tessera logs {name}", cancel]  # a worker would not get it
    claim = f"tessera lite claim-next {task.queue} --agent AGENT --idempotency-key KEY"
    steps = {
        "ready": [claim, cancel] if task.kind == LITE else [wait, cancel],
        "leased": [wait, cancel],
        "waiting": [wait, cancel],
        "done": [f"tessera logs {name}"],
        "dead": [f"tessera logs {name}", f"tessera retry {name}"],
    }
    return steps.get("waiting" if task.wait_reason else task.state, [])


@view
def _lease(lease: models.Lease) -> Renderable:
    handle = f"{lease.task_id} {lease.fencing_token}"
    facts = {
        "queue": _queue_summary(lease),
        "worker": f"{lease.worker}, token {lease.fencing_token}, attempt {lease.attempts}",
        "expires": f"{moment(lease.expires_at)} without a heartbeat "
        f"every {lease.heartbeat_seconds} s; {moment(lease.hard_expires_at)} at the latest",
        "parent": lease.parent_id,
        "children": _outcomes(lease.children),
        "dependencies": _outcomes(lease.dependencies),
        "answers": "\n".join(
            f"park {entry.park}: {text_layout.short(entry.input)}" for entry in lease.inputs
        ),
        **_handover_fields(lease),
        "input": text_layout.pretty(lease.brief),
        "next": f"tessera heartbeat {handle}\ntessera submit {handle} OUTPUT\n"
        f"tessera submit {handle} --failed --error TEXT",
    }
    return text_layout.Facts(f"{lease.task_id}: running", facts, "leased")


def _handover_fields(lease: models.Lease) -> dict[str, str | None]:
    """Return display fields for the notes, instructions and checkpoint that came with a lease.

    The result is empty unless the task was claimed with `--handover`.
    """
    if not isinstance(lease.handover, models.Handover):
        return {}
    from tessera.cli.handover import facts

    return facts(lease.handover)


@view
def _lease_text(response: models.LeaseText) -> Renderable:
    return Text(visible(response.text))


@view
def _empty(response: models.Empty) -> Renderable:
    return Text(f"No task to claim. Try again in {response.retry_after_seconds} s.")


@view
def _receipt(receipt: models.Receipt) -> Renderable:
    facts = {
        "outcome": "ok" if receipt.ok else "failed",
        "task is now": state_word(receipt.state),
        "token": str(receipt.fencing_token),
        "key": receipt.idempotency_key,
        "submitted": moment(receipt.submitted_at),
        "replayed": "yes: this is the original receipt, and nothing new was stored"
        if receipt.replayed
        else None,
        "sha256": receipt.sha256,
    }
    return text_layout.Facts(f"Receipt for {receipt.task_id}", facts, receipt.state)


@view
def _results(response: models.Results) -> Renderable:
    if not response.results:
        return Text("No results yet.")
    return Group(*map(_result, response.results))


def _result(result: models.Result) -> Renderable:
    author = agent_name(result.worker, result.task_id)
    facts: dict[str, str | None] = {
        "by": f"{author}, token {result.fencing_token}, {moment(result.submitted_at)}",
        "error": redact(result.error or ""),
    }
    outcome = "ok" if result.ok else "failed"
    summary = text_layout.Facts(f"{result.result_id}: {outcome}", facts, "done" if result.ok else "dead")
    return summary if result.output is None else Group(summary, section("Result", result.output))


def _queue_summary(task: models.TaskView | models.Lease) -> str:
    effect = "" if task.effect_class == "read" else f", effect {task.effect_class}"
    return f"{task.queue}, kind {task.kind}{effect}, priority {task.priority}"


def _outcomes(outcomes: Iterable[models.Outcome]) -> str:
    return "\n".join(
        f"{task.task_id} {state_word(task.state)}: {text_layout.short(task.output)}" for task in outcomes
    )
