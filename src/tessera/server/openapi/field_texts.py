"""Descriptions and example values for model fields, keyed by field name.

A field is described by its docstring in the model. `FIELDS` describes the fields that mean the same in
several models, and has the examples. A field without an example gets one derived from its schema.
"""

from __future__ import annotations

import ast
import inspect
import sys
from functools import cache
from itertools import pairwise
from typing import Any, Final

from msgspec import Struct

from tessera.core.models import Model
from tessera.queue.models import DefineQueue, QueueConfig

_TASK: Final = "t_0199d0a4c1b27c3a9f4e5d6b7a8c9e01"
_SHA256: Final = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
_AT: Final = "2026-11-30T09:41:07.000250Z"


class FieldDoc(Struct, frozen=True):
    """A field's example value and description. `is_object` marks raw JSON that must be an object."""

    example: Any
    text: str = ""
    is_object: bool = False


FIELDS: Final[dict[str, FieldDoc]] = {
    "after": FieldDoc(
        "", "Pagination cursor: the previous page's `next`, or its last item. Empty for the first page."
    ),
    "agent_id": FieldDoc("agt_ann", "The agent's id within its workspace."),
    "agree": FieldDoc(True),
    "answer": FieldDoc("Apache-2.0", "The answer, as any JSON. Null until the question is answered."),
    "answer_schema": FieldDoc({"type": "string"}, "A JSON Schema that the answer must match."),
    "answered_at": FieldDoc(None, "When the question was answered, or null."),
    "answered_by": FieldDoc(None),
    "alert_id": FieldDoc("al_0199d0a4c1b27c3a9f4e5d6b7a8c9e01", "The alert's id."),
    "approval": FieldDoc(
        None, "An approval from `tessera key-approvals issue`. Required for the `public` effect class."
    ),
    "as_shown": FieldDoc(False),
    "as_of": FieldDoc(_AT, "When this data was read."),
    "asked_at": FieldDoc(_AT),
    "asked_by": FieldDoc("reviewer-1"),
    "asked_key": FieldDoc(None),
    "at": FieldDoc(_AT, "When the event happened."),
    "attempts": FieldDoc(1, "The number of times the task has been claimed."),
    "beyond": FieldDoc(
        None, "Pagination cursor: the previous response's `next`. Omit it to start with the newest."
    ),
    "brief": FieldDoc({"pull_request": 11}, "The task's input, as a JSON object.", is_object=True),
    "bucket": FieldDoc("nouns", "The bucket's name."),
    "cancel_after_seconds": FieldDoc(
        86_400, "Cancel the task if it has not finished after this many seconds. 0 means never."
    ),
    "cancel_at": FieldDoc("2026-12-01T09:42:07.000250Z"),
    "cancel_reason": FieldDoc(None),
    "cancelled": FieldDoc([], "The tasks that were cancelled."),
    "capabilities": FieldDoc(["python"], "The agent's capabilities."),
    "cause": FieldDoc("5d41402abc4b", "The id of a group of similar failures, as listed by `failures`."),
    "change_id": FieldDoc(
        "c_0063f8c1a2b3c4d0a1b2c3d", "The id of a bulk change, whose tasks can be undone together."
    ),
    "checkpoint": FieldDoc(
        {"page": 12}, "Saved state for the next attempt to resume from, as any JSON up to 64 KiB."
    ),
    "children": FieldDoc([], "The subtasks that the task was split into."),
    "claimed_at": FieldDoc(_AT, "When the task was claimed."),
    "content_type": FieldDoc("text/plain", "The media type of the content."),
    "cost_usd": FieldDoc(0.25, "The cost in US dollars."),
    "count": FieldDoc(2, "The number of items."),
    "created_at": FieldDoc(_AT, "The creation time."),
    "cron": FieldDoc("0 3 * * *", "A cron expression: minute, hour, day of month, month, day of week."),
    "cursor": FieldDoc(7, "The item's position in its feed."),
    "days": FieldDoc(7, "The number of days until the API key expires."),
    "db_ok": FieldDoc(True),
    "delay_seconds": FieldDoc(30, "Seconds before the task can be claimed."),
    "dependencies": FieldDoc([], "The tasks that this one depended on, with their outcomes."),
    "depends_on": FieldDoc([], "Ids of tasks that must end before this one can start."),
    "depth": FieldDoc(0, "The number of splits between the root task and this one."),
    "descendants": FieldDoc(0),
    "description": FieldDoc("Reviews pull requests.", "A human-readable description."),
    "dismissed": FieldDoc(True),
    "downstream": FieldDoc(False, "Also requeue the tasks that died because this one failed."),
    "edited": FieldDoc([], "The tasks that were edited."),
    "effect_class": FieldDoc("read", "The kind of side effects that the task may have."),
    "effect_classes": FieldDoc(
        ["read"], "The effect classes allowed, which limit the side effects of tasks."
    ),
    "entries": FieldDoc([], "The lines of an export, each with a `type`."),
    "error": FieldDoc(None, "The error message, up to 8 KiB."),
    "every_seconds": FieldDoc(
        None, "A fixed interval in seconds, aligned to the Unix epoch. An alternative to `cron`."
    ),
    "expected_version": FieldDoc(
        None, "The current version, to detect conflicting writes. If omitted, no version may exist yet."
    ),
    "expired_leases": FieldDoc(0, "The number of leases that have expired but have not been processed yet."),
    "stalled": FieldDoc(False),
    "needs_effects": FieldDoc({"write-repo": 1}),
    "expires_at": FieldDoc("2026-11-30T09:44:07.000250Z", "The expiry time."),
    "failures": FieldDoc(0, "The number of attempts that failed or whose lease expired."),
    "feed": FieldDoc("news", "The feed's name."),
    "fencing_token": FieldDoc(1, "The lease's fencing token. Writes with an older token are rejected."),
    "finish": FieldDoc(False),
    "first": FieldDoc(0, "The zero-based offset of the first byte."),
    "first_at": FieldDoc(_AT),
    "follow": FieldDoc(False),
    "fraction": FieldDoc(0.4, "The fraction of the work completed, from 0 to 1."),
    "handover": FieldDoc(False, "Include the handover (such as notes and answered questions) in the lease."),
    "hard_expires_at": FieldDoc(
        "2026-11-30T10:11:07.000250Z", "The lease's final deadline, which heartbeats do not extend."
    ),
    "head": FieldDoc(7),
    "heard_at": FieldDoc(_AT),
    "heartbeat_seconds": FieldDoc(60, "Seconds between the heartbeats that a lease holder should send."),
    "home": FieldDoc("bucket"),
    "idempotency_key": FieldDoc(
        f"{_TASK}:1", "Repeating a request with the same idempotency key returns the original response."
    ),
    "imported": FieldDoc(12),
    "input": FieldDoc({"go": True}, "The answer, as any JSON."),
    "input_schema": FieldDoc({"type": "object", "properties": {"go": {"type": "boolean"}}}),
    "inputs": FieldDoc([], "The answers that the task received while parked, oldest first."),
    "job_id": FieldDoc("job-1", "The id that the provider assigned to the model job."),
    "jobs": FieldDoc(3, "The number of model jobs."),
    "key": FieldDoc("a-key", "The name of the record or object within its store or bucket."),
    "key_id": FieldDoc("k_0199d0a4c1b27c3a9f4e5d6b7a8c9e02", "The API key's public id."),
    "kind": FieldDoc("code", "The type of task, which workers can filter by."),
    "kinds": FieldDoc(["code"], "Only tasks of these kinds."),
    "known": FieldDoc(0),
    "lapsed_at": FieldDoc(None),
    "lapses": FieldDoc(0),
    "last_at": FieldDoc(_AT),
    "last_error": FieldDoc(None, "The most recent error message."),
    "last_note": FieldDoc(None),
    "last_task_id": FieldDoc(_TASK, "The task that failed most recently."),
    "left": FieldDoc(False),
    "length": FieldDoc(4096, "The length in bytes."),
    "limit": FieldDoc(100, "The maximum number of items to return."),
    "line": FieldDoc("Reading page 12 of 30"),
    "looked": FieldDoc(2, "The number of items examined to produce this result."),
    "max_attempts": FieldDoc(3, "The number of failed attempts after which a task is dead."),
    "miss_limit": FieldDoc(3),
    "missed": FieldDoc("last", "Which missed slots still get a task after downtime."),
    "model": FieldDoc("a-model", "The model that runs the job."),
    "name": FieldDoc("review", "The name."),
    "next": FieldDoc(None, "The cursor for the next page, or null on the last page."),
    "next_at": FieldDoc(_AT),
    "not_before": FieldDoc(None),
    "note_id": FieldDoc("n_0199d0a4c1b27c3a9f4e5d6b7a8c9e03"),
    "ok": FieldDoc(True, "True if the task succeeded."),
    "oldest_ready_age_seconds": FieldDoc(12.5),
    "open": FieldDoc(False),
    "open_question": FieldDoc(None),
    "output": FieldDoc({"verdict": "good"}, "The task's result, as any JSON up to 1 MiB."),
    "output_sha256": FieldDoc(_SHA256),
    "overlap": FieldDoc("wait", "What to do when a slot is due and the previous task has not finished."),
    "parent_id": FieldDoc(None, "The task that this one was split from."),
    "park": FieldDoc(1, "Which of the task's parks (waits for input) the answer is for."),
    "park_reason": FieldDoc(None),
    "parked": FieldDoc(0),
    "parked_by": FieldDoc(None),
    "parks": FieldDoc(0, "The number of times the task has been parked to wait for input."),
    "part": FieldDoc("brief", "The name of the lease field to read."),
    "passed_over": FieldDoc({}, "The reason that each skipped task was left unchanged, by task id."),
    "paused": FieldDoc(False, "True if paused, so that no new tasks start."),
    "payload": FieldDoc({"headline": "hello"}, "The item's content, as any JSON."),
    "pending_children": FieldDoc(0),
    "pending_deps": FieldDoc(0),
    "place": FieldDoc("nouns"),
    "prefix": FieldDoc("", "Return only keys that start with this literal text."),
    "priority": FieldDoc(0, "Tasks with a higher priority are claimed first."),
    "progress": FieldDoc("Reading page 12 of 30", "A one-line description of the worker's progress."),
    "published_at": FieldDoc(_AT, "When the item was published."),
    "query": FieldDoc("release notes", "The search text, in any language."),
    "question": FieldDoc("Which licence?", "The text of the question, up to 8 KiB."),
    "question_id": FieldDoc("q_0199d0a4c1b27c3a9f4e5d6b7a8c9e04", "The question's id."),
    "queue": FieldDoc("review", "The queue's name."),
    "queue_id": FieldDoc("review", "The queue's name."),
    "queues": FieldDoc(["review"], "Queue names."),
    "range": FieldDoc("bytes=0-99", "A single byte range, in the syntax of the HTTP `Range` header."),
    "reaped": FieldDoc(2),
    "reaper_last_run": FieldDoc(_AT),
    "reason": FieldDoc("Waiting for a decision.", "A human-readable reason, up to 8 KiB."),
    "recount": FieldDoc(False, "Also count the tasks directly, to verify the stored counters."),
    "ref": FieldDoc("nouns/a-key", "The location, as the store or bucket name, a slash, and the key."),
    "renew": FieldDoc(False),
    "replayed": FieldDoc(False),
    "requeued": FieldDoc({}, "The id of each new task, by the id of the task that it replaces."),
    "requeued_as": FieldDoc(None, "The task that replaced this one when it was requeued."),
    "requeued_from": FieldDoc(None),
    "required_role_id": FieldDoc("role_reviewer"),
    "resource": FieldDoc("provider:openai", "A resource that tasks name in `uses`."),
    "restored": FieldDoc([]),
    "result_id": FieldDoc("r_7", "The result's id."),
    "resume_at": FieldDoc(None),
    "resume_within": FieldDoc(3600),
    "resumed_at": FieldDoc(_AT),
    "revoked_at": FieldDoc(None),
    "role_id": FieldDoc("role_reviewer", "The role's id."),
    "role_ids": FieldDoc(["role_reviewer"], "The agent's roles."),
    "schedules": FieldDoc([]),
    "scopes": FieldDoc(
        [],
        "Extra permissions: `admin` for administration, `store` for documents and files, which all "
        "queues share. `view` makes the key read-only.",
    ),
    "seq": FieldDoc(7),
    "sha256": FieldDoc(_SHA256, "A SHA-256 hash, as 64 hex digits."),
    "since": FieldDoc(None, "Include only items at or after this RFC 3339 time."),
    "size": FieldDoc(4, "The size in bytes."),
    "state": FieldDoc("ready", "The task's state."),
    "status": FieldDoc("completed", "The model job's status."),
    "store": FieldDoc("notes", "The record store's name."),
    "submitted_at": FieldDoc(_AT, "When the result was submitted."),
    "task": FieldDoc(
        {"queue": "review", "kind": "audit", "brief": {}},
        "The task to enqueue, with the same fields as `enqueue`.",
        is_object=True,
    ),
    "task_id": FieldDoc(_TASK, "The task's id."),
    "task_ids": FieldDoc([_TASK], "Task ids."),
    "text": FieldDoc(
        "the second file",
        "Words that must all appear in the brief, output, error, notes or ids. Case-insensitive.",
    ),
    "time": FieldDoc(_AT),
    "timed_out": FieldDoc(False),
    "timezone": FieldDoc("Europe/Berlin", "The time zone in which the schedule is evaluated."),
    "title": FieldDoc("Summarise the thread", "A short title."),
    "told_at": FieldDoc(_AT, "When the worker reported this progress."),
    "tokens": FieldDoc(12_000),
    "topic_id": FieldDoc("0.0.1002", "The topic of the ordered log."),
    "total_usd": FieldDoc(0.25),
    "traceparent": FieldDoc(
        "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01", "A W3C Trace Context `traceparent` value."
    ),
    "type": FieldDoc("enqueued"),
    "undo": FieldDoc(None),
    "unique_key": FieldDoc("pull-request-7"),
    "unique_seconds": FieldDoc(0),
    "unique_until": FieldDoc(None),
    "unpriced": FieldDoc(0),
    "min_priority": FieldDoc(5),
    "labels": FieldDoc({"tenant": "acme"}),
    "label": FieldDoc("tenant"),
    "by_label": FieldDoc("tenant"),
    "runs": FieldDoc(False),
    "id_prefix": FieldDoc(None),
    "max_priority": FieldDoc(5),
    "sort": FieldDoc("newest"),
    "unresolved": FieldDoc(False),
    "exit_code": FieldDoc(None, "A command's exit code, or the negated number of the signal that ended it."),
    "blobs": FieldDoc([], "Instead of `output`: hashes of blobs that, when joined, are the output's JSON."),
    "detail": FieldDoc(None, "Data for the code that replays the step, as any JSON up to 8 KiB."),
    "duration_seconds": FieldDoc(1.5, "How long the step ran."),
    "existing": FieldDoc([]),
    "inherited": FieldDoc(False),
    "input_tokens": FieldDoc(1200, "The number of tokens that the model read."),
    "output_tokens": FieldDoc(300, "The number of tokens that the model wrote."),
    "steps": FieldDoc([{"key": "extract:1", "name": "extract"}], "The steps, in recording order."),
    "first_number": FieldDoc(1),
    "omitted_bytes": FieldDoc(0, "The size of the text that is missing before this entry."),
    "failed_prerequisites": FieldDoc({}),
    "for_object": FieldDoc(False),
    "from_scratch": FieldDoc(False, "Do not inherit children, resume inputs, steps or the checkpoint."),
    "preview": FieldDoc(False),
    "unstarted": FieldDoc(False),
    "until": FieldDoc(None, "Include only items at or before this RFC 3339 time."),
    "updated_at": FieldDoc(_AT, "The time of the last update."),
    "usage": FieldDoc(
        {"input_tokens": 900, "output_tokens": 80},
        "The job's usage, such as token counts, as a JSON object.",
        is_object=True,
    ),
    "value": FieldDoc({"text": "remember this"}, "The record's content, as any JSON up to 1 MiB."),
    "version": FieldDoc(1, "The version number, starting at 1. Reads default to the latest version."),
    "wait": FieldDoc(0, "The maximum number of seconds to wait (long polling)."),
    "wait_reason": FieldDoc(
        None,
        "What the task waits for. A `ready` one may have `timer`, `messages`, `budget` or `limit:RESOURCE`.",
    ),
    "wait_seconds": FieldDoc(20),
    "weight": FieldDoc(1),
    "what": FieldDoc("tasks", "The type of data."),
    "whole": FieldDoc(True, "True if all data was examined, so the result is complete."),
    "worker": FieldDoc("reviewer-1", "The worker's name, which should stay the same across requests."),
    "workspace_id": FieldDoc("ws_house", "The workspace's id."),
}
# Optional fields that are included in example requests because they show the request's purpose.
INFORMATIVE_FIELDS: Final = frozenset(
    {"queue", "output", "status", "usage", "cost_usd", "name", "days", "wait_seconds", "idempotency_key"}
)


def text_of(model: type[Struct], field: str) -> str:
    """Return the description of a model's field, or an empty string if it has none."""
    if model is QueueConfig:
        model = DefineQueue
    for base in model.__mro__:
        if issubclass(base, Model) and (text := _docstrings(base.__module__).get((base.__name__, field))):
            return text
    return FIELDS[field].text if field in FIELDS else ""


@cache
def _docstrings(module: str) -> dict[tuple[str, str], str]:
    """Return a module's field docstrings, by class and field. Python keeps them only in the source."""
    texts = {}
    for model in ast.parse(inspect.getsource(sys.modules[module])).body:
        if isinstance(model, ast.ClassDef):
            for statements in pairwise(model.body):
                match statements:
                    case ast.AnnAssign(ast.Name(field)), ast.Expr(ast.Constant(str(text))):
                        texts[model.name, field] = " ".join(text.split())
    return texts
