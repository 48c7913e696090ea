"""Turn a plan into validated task requests.

A task can have only a limited number of dependencies. One that needs more waits for a *join*: a task that
does no work, and only waits for others.

A task's *brief* is its input: the agent's instructions under "do", and a reference to the plan item.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from tessera.changes import proofs
from tessera.changes.acceptance import REPORT
from tessera.changes.names import JOIN_KIND
from tessera.core import text_tasks
from tessera.core.documents import decoding_errors
from tessera.core.errors import InvalidRequest
from tessera.core.limits import BRIEF_BYTES_MAX, DEPENDENCIES_PER_TASK_MAX, PRIORITY_MAX
from tessera.plans import graph, identity
from tessera.plans.model import Item, Plan, Remark
from tessera.queue.models import TaskSpec
from tessera.queue.state.titles import TITLE_CHARS

JOIN_PREFIX: Final = "join-"
CONTEXT_CHARS_MAX: Final = 4_000  # of the parents' bodies, which are copied into the brief of each part
BACKGROUND: Final = "Background from the plan. It may also describe other tasks, which are not yours:"
UNORDERED: Final = (
    "These tasks are numbered, but may run at the same time. "
    "Add the line <!-- sequential --> to run them in order, or <!-- parallel --> to confirm this."
)
_BACKGROUND_CHARS_MAX: Final = 24_000  # for one task
_BACKGROUND_TOTAL_MAX: Final = 32 << 20  # for all tasks of a plan
_NAME_CHARS_MAX: Final = 200  # of a heading or a parent's title
_PARENTS_MAX: Final = 6
_BYTES_MAX: Final = BRIEF_BYTES_MAX - (64 << 10)  # leaves room for the reason why work is sent back


@dataclass(eq=False)
class PlannedTask:
    """An enqueue request built from a plan item."""

    item: Item  # for a join, the first item that needs it
    task_id: str  # `storing` replaces it if the store has the task under another id
    request: dict[str, Any]  # the fields of `enqueue`
    is_join: bool = False


def of(plan: Plan, queue: str, kind: str = "task") -> list[PlannedTask]:
    """Return the enqueue requests for a plan, in the order in which the tasks should start.

    May add warnings to `plan.remarks`. Raises `InvalidRequest`, naming the file and line, for a dependency
    cycle, an unknown reference or an invalid task.
    """
    sources = identity.sources_of(plan)
    chars_max = min(_BACKGROUND_CHARS_MAX, _BACKGROUND_TOTAL_MAX // (len(plan.items) + 1))
    planned: dict[graph.PlanStep, PlannedTask] = {}
    for step in graph.steps_of(plan):
        item = step.item
        after = [planned[earlier] for earlier in step.after]
        depends_on = [task.task_id for task in after]
        if step.is_join:
            task_id = JOIN_PREFIX + identity.digest(*depends_on)
            request = _join_request(after)
        else:
            task_id = sources[item].id
            request = {"kind": kind, **_request(item, sources[item])}
            request["brief"]["do"] += _background(item, chars_max)
        request |= {"queue": queue, "task_id": task_id}
        _validate(item, request)
        if depends_on:
            request["needs"] = depends_on
        planned[step] = PlannedTask(item, task_id, request, step.is_join)
    if plan.unordered_steps and not plan.is_sequential:
        plan.remarks.append(Remark(plan.unordered_steps, UNORDERED, is_warning=True))
    return list(planned.values())


def for_plain_workers(
    plan: Plan, name: str, defaults: Mapping[str, str], say: Callable[[str], object], *, in_words: bool
) -> list[PlannedTask]:
    """Return a plan's enqueue requests for workers other than those of `tessera up`, which run no joins.

    `name` is the plan's file. `defaults` has the queue, and optionally the kind, effect class and recipient.
    With `in_words`, items become tasks in words, unless they have the fields of a tracker's export.
    """
    queue = defaults["queue"]
    kind = defaults.get("kind", "task")
    for item in plan.items:
        item.effect_class = item.effect_class or defaults.get("effect_class")
    planned = of(plan, queue, kind)
    if any(task.is_join for task in planned) and any(item.follows for item in plan.items):
        say(
            f"warning: {name}: the tasks run one at a time, because enqueue-batch cannot wait for a phase of "
            f"more than {DEPENDENCIES_PER_TASK_MAX} tasks. `tessera up` has no such limit"
        )
        plan.is_sequential = True
        planned = of(plan, queue, kind)
    if join := next((task for task in planned if task.is_join), None):
        raise InvalidRequest(
            f"{join.item.place}: {join.item.label} depends on more than {DEPENDENCIES_PER_TASK_MAX} tasks, "
            "the limit for enqueue-batch. Split the plan, or use `tessera up`, which has no such limit"
        )
    for task in planned:  # workers may rely on an export's fields being in the brief
        task.request["brief"] = {**task.item.record, **task.request["brief"]}
        if in_words and not task.item.record:
            task.request["labels"] = {text_tasks.LABEL: text_tasks.TEXT}
        if "recipient" in defaults:
            task.request["recipient"] = defaults["recipient"]
    return planned


def _request(item: Item, source: identity.Source) -> dict[str, Any]:
    request: dict[str, Any] = {
        "title": _shortened(item.title + item.title_end, TITLE_CHARS) or None,
        "brief": {"do": instructions(item, source.file), identity.SOURCE: msgspec.to_builtins(source)},
        "priority": max(-PRIORITY_MAX, min(item.priority, PRIORITY_MAX - 1)),
    }
    if item.is_report:
        request["brief"][REPORT] = True
    if item.proof is not None:
        request["brief"] = _with_proof(request["brief"], item, item.proof)
    optional = {"alone": item.alone, "effect_class": item.effect_class}
    return request | {name: value for name, value in optional.items() if value}


def _with_proof(brief: dict[str, Any], item: Item, command: str) -> dict[str, Any]:
    try:
        return proofs.added_to(brief, command)
    except InvalidRequest as error:
        raise InvalidRequest(f"{item.place}: {error.detail}") from None


def _join_request(after: list[PlannedTask]) -> dict[str, Any]:
    return {
        "kind": JOIN_KIND,
        "title": f"Wait for {len(after)} tasks",
        "brief": {"dependencies": len(after)},
        "priority": PRIORITY_MAX,  # it takes no time, and must not delay the tasks that wait for it
        "effect_class": after[0].request.get("effect_class", "read"),  # one that some agent takes
    }


def instructions(item: Item, file: str) -> str:
    """Return the agent's instructions for one item of a plan file.

    They consist of the item's title and body, its file and headings, and the text of its parent items.
    """
    origin = [f"Plan: {file} (do only this item, and do not mark it as done there)"] if file else []
    if item.headings:
        origin.append("Section: " + " > ".join(_shortened(text, _NAME_CHARS_MAX) for text in item.headings))
    if item.key is not None and item.key not in item.title:
        origin.append(f"Item: {item.key}")
    paragraphs = [item.title, item.body.strip("\n"), "\n".join(origin)]
    remaining = CONTEXT_CHARS_MAX
    for parent in graph.ancestors(item, _PARENTS_MAX):
        body = _shortened(parent.body, remaining).strip("\n") if remaining > 0 else ""
        remaining -= len(body)
        if body or parent.title not in item.headings:
            paragraphs += [f"It is a part of: {_shortened(parent.title, _NAME_CHARS_MAX)}", body]
    return "\n\n".join(filter(None, paragraphs))


def _background(item: Item, chars_max: int) -> str:
    """Return the end of an item's instructions. If it is too long, its longest parts are shortened."""
    kept = {}
    for count, text in enumerate(sorted(item.background, key=len)):
        kept[text] = _shortened(text, chars_max // (len(item.background) - count))
        chars_max -= len(kept[text])
    return "\n\n".join(["", BACKGROUND, *(kept[text] for text in item.background)]) if kept else ""


def _shortened(text: str, chars_max: int) -> str:
    return text if len(text) <= chars_max else text[: chars_max - 1] + "…"


def _validate(item: Item, request: dict[str, Any]) -> None:
    try:
        encoded = msgspec.json.encode(request)
        msgspec.json.decode(encoded, type=TaskSpec)
    except UnicodeEncodeError:
        raise InvalidRequest(
            f"{item.place}: the item has an invalid Unicode escape, such as \\ud800. Remove it"
        ) from None
    except msgspec.ValidationError as error:
        problem, name = decoding_errors.expected(error, TaskSpec)
        raise InvalidRequest(f"{item.place}: {name.replace('effect_class', 'effect')}: {problem}") from None
    if len(encoded) > _BYTES_MAX:
        raise InvalidRequest(
            f"{item.place}: the item is larger than {_BYTES_MAX >> 10} KiB. Move its details into a file"
        )
