"""Run store operations on behalf of an agent, restricted to its own task and to reading documents.

The operations use the worker's connection, which often has full access to the store. This module therefore
allows only a fixed list of operations and fields.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from msgspec import structs

from tessera import models
from tessera.changes.calls import CALL, call_in
from tessera.changes.competing_attempts import rivals_of
from tessera.changes.names import RETURNED
from tessera.core.canonical_json import request_json
from tessera.core.errors import Forbidden, NotFound, StaleLease, TesseraError, Unavailable
from tessera.core.names import TOMBSTONES
from tessera.landing.lifecycle.origin import ORIGIN
from tessera.landing.lifecycle.tasks import is_held
from tessera.mcp import held_tools
from tessera.plans.identity import SOURCE
from tessera.repository.transcript import recording
from tessera.worker import Context

_TASK: Final = ("task_id",)
_LEASE: Final = ("task_id", "fencing_token")
_PAGE: Final = ("limit", "after")
_DOCUMENT: Final = ("place", "key", "home")
# For each operation: the fields that the worker fills in, and those that the agent may set.
_OPERATIONS: Final[Mapping[str, tuple[tuple[str, ...], tuple[str, ...]]]] = {
    "ask": (_LEASE, ("question", "answer_schema")),
    "handover": (_TASK, ()),
    "heartbeat": (_LEASE, ("progress", "fraction")),
    "note": ((*_TASK, "worker"), ("text",)),
    "notes": (_TASK, _PAGE),
    "overview": (("queue",), ("state", "kind", *_PAGE)),
    "park": (_LEASE, ("reason", "input_schema", "resume_within")),
    "question": ((), ("question_id",)),
    "questions": (_TASK, ("open", *_PAGE)),
    "read_lease": (_LEASE, ("part", "first", "length")),
    "split": (_LEASE, ("children",)),
    "task": (_TASK, ()),
    # These only read, and the store refuses them if the worker's key lacks the `store` scope.
    "match_reflex": ((), ("query", "limit")),
    "noun": ((), _DOCUMENT),
    "read_noun": ((), (*_DOCUMENT, "version", "first", "length")),
    "search_nouns": ((), ("query", "store", "bucket", "limit")),
}
# The worker manages the lease, and an agent's questions and notes are always ordinary ones.
_IGNORED: Final = frozenset(("fencing_token", "renew", "worker", "kind", "purpose", "subject"))
_CHILD_FIELDS: Final = frozenset(("brief", "title", "after"))
_OWN_TASK_ONLY: Final = (
    "An agent can read its own task, report progress, add notes, ask, park and split."
    " It can also search and read stored documents, with `tessera documents` and `tessera reflex match`."
    " Its final message is submitted as the result."
)


def run_operation(context: Context, operation: str, request: Mapping[str, Any]) -> Any:
    """Run a store operation for an agent, while `context` holds the lease on its task.

    JSON values in the response, such as the task's input, are left encoded. Raise `Forbidden` if agents may
    not make this request, and `StaleLease` if the lease has ended.
    """
    if operation not in _OPERATIONS:
        raise Forbidden("this operation is not available to an agent", next=_OWN_TASK_ONLY)
    if operation == "split" and call_in(context.lease.brief).has_lead:
        raise Forbidden(
            "an agent that was started for a task cannot start others", next="Do the work yourself."
        )
    fields = _checked(context.lease, operation, request)
    if context.lost or not is_held(context):
        raise StaleLease
    if operation in ("ask", "note", "park", "release", "split", "submit"):  # keeps the order of events
        recording.of(context).flush()
    try:
        response = context.store.door.call(operation, request_json(operation, fields))
    except StaleLease:
        if is_held(context):
            raise Unavailable(definite=True) from None  # the worker has just renewed the lease
        raise
    return _without_rivals(context, _visible_part(context.lease, response))


def has_searches(context: Context) -> bool:
    """Return False for a lead's agent if the store has no document, lesson or failed task to find."""
    if not call_in(context.lease.brief).has_lead:
        return True
    try:
        store = context.store
        return bool(store.stores_page(limit=1).stores) or any(bucket.objects for bucket in store.buckets())
    except TesseraError:  # such as for a key without the `store` scope, which cannot search either
        return False


def _checked(lease: models.Lease, operation: str, request: Mapping[str, Any]) -> dict[str, Any]:
    """Return an agent's request, with fields such as `task_id` filled in from `lease`.

    Raise `Forbidden` if the request sets a field that agents may not set.
    """
    held_tools.check(operation, request)
    filled, allowed = _OPERATIONS[operation]
    fields = {name: getattr(lease, name) for name in filled}
    for name, value in request.items():
        if name in allowed:
            fields[name] = value
        elif name in ("task_id", "queue") and value not in (None, fields.get(name)):
            raise Forbidden(f"{name}: an agent cannot act on another task or queue", next=f"Omit {name}.")
        elif name not in (*_IGNORED, *filled) and value:  # clients also send defaults
            raise Forbidden(
                "the request sets an option that is not available to an agent. Allowed options:"
                f" {', '.join(sorted(allowed)) or 'none'}",
                next=_OWN_TASK_ONLY,
            )
    children = fields.get("children")
    if isinstance(children, list):
        for index, child in enumerate(children):
            _check_child(lease, child, f"children[{index}]")
    return fields


def _check_child(lease: models.Lease, child: Any, place: str) -> None:
    """Raise `Forbidden` if an agent's subtask sets anything but its input, title and dependencies.

    A subtask inherits its parent's queue, kind, priority and locks. Its id is generated, so that an agent
    cannot take an id that Tessera will need for one of its own tasks, such as a merge task.
    """
    if not isinstance(child, dict):
        return  # the operation rejects it
    inherited = {name: getattr(lease, name) for name in ("queue", "kind", "effect_class", "priority")}
    if any(child[name] not in (None, inherited.get(name)) for name in child.keys() - _CHILD_FIELDS):
        raise Forbidden(
            f"{place}: an agent cannot set a subtask's id, queue, kind, priority or locks. The id is"
            " generated, and the rest is inherited from the parent task",
            next="Set only `brief`, `title` and `after`.",
        )
    for name in (RETURNED, SOURCE, ORIGIN, CALL):  # the lander acts on these outside the sandbox
        if isinstance(child.get("brief"), dict) and name in child["brief"]:
            raise Forbidden(
                f"{place}.brief: a subtask's input cannot have a field named `{name}`, which is reserved",
                next="Rename the field.",
            )


def _without_rivals(context: Context, response: Any) -> Any:
    """Remove the attempts that compete with the agent's own from a list of tasks or of search results."""
    if not isinstance(response, models.Overview | models.Recalled | models.Nouns):
        return response
    rivals = rivals_of(context.store, context.lease)
    if isinstance(response, models.Overview):
        return structs.replace(response, tasks=[t for t in response.tasks if t.task_id not in rivals])
    if isinstance(response, models.Recalled):
        return structs.replace(response, warnings=[w for w in response.warnings if w.task_id not in rivals])
    failures = {f"{TOMBSTONES}/{task_id}" for task_id in rivals}
    return structs.replace(response, nouns=[each for each in response.nouns if each.ref not in failures])


def _visible_part(lease: models.Lease, response: Any) -> Any:
    """Remove other tasks' details from a store operation's `response` before an agent sees it.

    In a list of tasks, the notes, progress, questions and errors of the other tasks are cleared. If the
    response is a question that another task asked, raise `NotFound` instead.
    """
    if isinstance(response, models.Question) and response.task_id != lease.task_id:
        raise NotFound("the question does not exist")
    if isinstance(response, models.Overview):
        private = dict.fromkeys(("progress", "last_note", "open_question", "question_id", "last_error"))
        tasks = [
            task if task.task_id == lease.task_id else structs.replace(task, **private)
            for task in response.tasks
        ]
        return structs.replace(response, tasks=tasks)
    return response
