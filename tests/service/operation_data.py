"""Test data that lets every operation be called successfully."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from typing import Any
from urllib.parse import urlencode

import tessera
from tessera.core.runtime import real_runtime
from tessera.surface import SURFACE, Row
from tests.alerts.rules import poll_once
from tests.service.running import Reply, RunningService

ROWS = {name: row for name, row in SURFACE.items() if row.path is not None}
_numbers = count(1)


@dataclass
class OperationData:
    """A queue with helpers that create whatever state an operation needs."""

    service: RunningService
    queue: str = ""
    worker_key: str = ""
    ids: dict[str, str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.queue = self.service.queue(f"stage-{next(_numbers)}", max_attempts=1)
        self.worker_key = self.service.key(queues=[self.queue])

    def ready(self) -> str:
        """Create a ready task."""
        return self.service.enqueue(self.queue)

    def leased(self) -> str:
        """Create a task leased by the worker's key with fencing token 1."""
        self.ready()
        body = {"queue": self.queue, "worker": "w"}
        return str(self.service.post("/v1/tasks/claim", body, key=self.worker_key).json["task_id"])

    def act(self, operation: str, body: dict[str, Any], **headers: str) -> Reply:
        """Run an operation as the worker."""
        return self.service.post(f"/v1/tasks/{operation}", body, key=self.worker_key, headers=headers)

    def parked(self) -> str:
        """Create a task that is waiting for input."""
        task = self.leased()
        assert self.act("park", {"task_id": task, "fencing_token": 1, "reason": "why"}).status == 200
        return task

    def dead(self) -> str:
        """Create a dead task."""
        task = self.leased()
        key = {"idempotency-key": f"dead {task}".replace(" ", "-")}
        body = {"task_id": task, "fencing_token": 1, "ok": False, "error": "broken"}
        assert self.act("submit", body, **key).json["state"] == "dead"
        return task

    def removed(self) -> str:
        """Create a task that retention has deleted, followed by a newer task."""
        task = self.dead()
        with tessera.open(str(self.service.store)) as store:
            other = store.define_queue(f"{self.queue}.last").name
            store.enqueue(queue=other, kind="k", brief={})
            if lease := store.claim(other, "w"):
                store.submit(lease.task_id, lease.fencing_token, None, lease.task_id)
            store.set_retention("tasks", self.queue, 0)
            store.remove_expired()
        return task

    def alert(self) -> str:
        """Create an alert for an open question."""
        self.parked()
        with tessera.open(str(self.service.store)) as store:
            return poll_once(store, real_runtime())[-1].alert_id

    def schedule(self) -> dict[str, Any]:
        """Return the definition of a schedule."""
        return {"task": {"queue": self.queue, "kind": "k", "brief": {}}, "cron": "0 3 * * *"}

    def shared(self) -> str:
        """Define a shared limit and return its name."""
        name = f"provider:{next(_numbers)}"
        assert self.service.post("/v1/limits/shared/define", {"resource": name}).status == 200
        return name

    def scheduled(self) -> str:
        """Create a schedule and return its name."""
        name = f"schedule-{next(_numbers)}"
        assert self.service.post("/v1/schedules/define", {"name": name, **self.schedule()}).status == 200
        return name

    def job(self) -> str:
        """Create a model job under the worker's lease."""
        body = {"task_id": self.leased(), "fencing_token": 1, "job_id": f"job-{next(_numbers)}", "model": "m"}
        assert self.service.post("/v1/jobs", body, key=self.worker_key).status == 201
        return str(body["job_id"])

    def question(self) -> str:
        """Ask a question as the worker."""
        body = {"task_id": self.leased(), "fencing_token": 1, "question": "Which one?"}
        return str(self.service.post("/v1/questions", body, key=self.worker_key).json["question_id"])

    def record(self) -> str:
        """Create a record in the store `notes` and return its key."""
        key = f"record-{next(_numbers)}"
        assert self.service.post(f"/v1/stores/notes/records/{key}", {"value": 1}).status == 200
        return key

    def blob(self) -> str:
        """Store a blob and return its hash."""
        return str(self.service.post("/v1/blobs", self.queue.encode()).json["sha256"])

    def step_blob(self) -> dict[str, str]:
        """Store a blob for a leased task's steps, and return the path parameters that identify it."""
        task = self.leased()
        reply = self.service.post(f"/v1/tasks/{task}/steps/blobs?fencing_token=1", b"1", key=self.worker_key)
        return {"{task_id}": task, "{sha256}": reply.json["sha256"]}

    def object(self) -> str:
        """Store an object in the bucket `nouns` and return its key."""
        key = f"object-{next(_numbers)}"
        assert self.service.post(f"/v1/buckets/nouns/objects/{key}", b"bytes").status == 201
        return key

    def workspace(self) -> str:
        """Create a workspace."""
        body = {"workspace_id": f"ws_{self.queue}", "name": "W"}
        assert self.service.post("/v1/lite/workspaces", body).status == 200
        return body["workspace_id"]

    def lite_task(self) -> dict[str, Any]:
        """Set up a workspace's queue, role and agent, and return the definition of a task for it."""
        ws = {"workspace_id": self.workspace()}
        self.service.post("/v1/lite/queues", {**ws, "queue_id": self.queue})
        self.service.post("/v1/lite/roles", {**ws, "role_id": "role_r", "name": "R"})
        self.service.post("/v1/lite/agents", {**ws, "agent_id": "agt_a", "role_ids": ["role_r"]})
        task = {"queue_id": self.queue, "title": "T", "brief": "B", "required_role_id": "role_r"}
        return {**ws, **task}

    def lite_ready(self) -> str:
        """Create a task that the workspace's agent can claim, and switch to the workspace's key."""
        if "lite" in self.ids:
            return self.ids["lite"]
        task = self.service.post("/v1/lite/tasks", self.lite_task()).json["task_id"]
        grant = {"scopes": ["agent:runtime"], "workspace_id": f"ws_{self.queue}"}
        self.worker_key = self.service.key(**grant)
        self.ids["lite"] = str(task)
        return self.ids["lite"]

    def lite_role(self) -> str:
        """Create a role that is unique to the workspace."""
        role = {"workspace_id": self.workspace(), "role_id": f"role_{next(_numbers)}", "name": "R"}
        assert self.service.post("/v1/lite/roles", role).status == 200
        return role["role_id"]

    def key_id(self) -> str:
        """Issue a key that can be revoked, and return its id."""
        return str(self.service.post("/v1/admin/keys", {}).json["grant"]["key_id"])


CLAIM = {"agent_id": "agt_a", "idempotency_key": "once"}


def _lease(data: OperationData, **extra: Any) -> dict[str, Any]:
    return {"task_id": data.leased(), "fencing_token": 1, **extra}


def _submit(data: OperationData) -> dict[str, Any]:
    return {**_lease(data), "output": {"a": 1}}


# The body fields and path parameters with which each operation succeeds.
REQUEST_FIELDS: dict[str, Callable[[OperationData], dict[str, Any]]] = {
    "define_queue": lambda data: {"name": data.queue},
    "pause_queue": lambda data: {"name": data.queue},
    "resume_queue": lambda data: {"name": data.queue},
    "define_limit": lambda data: {"queue": data.queue, "at_once": 9},
    "define_shared_limit": lambda data: {"resource": "provider:x", "at_once": 9},
    "remove_shared_limit": lambda data: {"resource": data.shared()},
    "shared_limits": lambda data: {},
    "limits": lambda data: {"queue": data.queue},
    "pause_starts": lambda data: {"queue": data.queue, "seconds": 0.1, "resource": "account:a"},
    "enqueue": lambda data: {"queue": data.queue, "kind": "k", "brief": {}},
    "enqueue_batch": lambda data: {"tasks": [{"queue": data.queue, "kind": "k", "brief": {}}]},
    "claim": lambda data: {"queue": data.queue, "worker": "w", "_": data.ready()},
    "claim_batch": lambda data: {
        "queue": data.queue,
        "worker": "w",
        "limit": 2,
        "_": data.ready(),
    },
    "heartbeat": _lease,
    "heartbeat_batch": lambda data: {"heartbeats": [_lease(data)]},
    "backlog": lambda data: {"{name}": data.queue},
    "read_lease": lambda data: {"{task_id}": data.leased(), "{part}": "brief", "fencing_token": 1},
    "submit": _submit,
    "submit_batch": lambda data: {"submits": [{**_submit(data), "idempotency_key": data.queue}]},
    "submit_and_claim": lambda data: {
        "submits": [{**_submit(data), "idempotency_key": data.queue}],
        "queue": data.queue,
        "worker": "w",
    },
    "fan_out": lambda data: _lease(data, children=[{"brief": {}}]),
    "child_results": lambda data: {"{task_id}": data.ready()},
    "update_waits": lambda data: _lease(data, groups=["g"]),
    "group_results": lambda data: {"task_id": data.ready(), "groups": ["g"]},
    "split": lambda data: _lease(data, children=[{"brief": {}}]),
    "park": lambda data: _lease(data, reason="why"),
    "resume": lambda data: {"task_id": data.parked(), "input": {}},
    "release": _lease,
    "cancel": lambda data: {"task_id": data.ready(), "reason": "why"},
    "requeue": lambda data: {"task_id": data.dead()},
    "define_schedule": lambda data: {"name": data.queue, **data.schedule()},
    "run_schedule": lambda data: {"name": data.scheduled()},
    "remove_schedule": lambda data: {"name": data.scheduled()},
    "handover": lambda data: {"{task_id}": data.ready()},
    "note": lambda data: {"task_id": data.ready(), "text": "It is b.py."},
    "notes": lambda data: {"task_id": data.ready()},
    "append_transcript": lambda data: _lease(
        data, first_number=1, entries=[{"kind": "message", "text": "Done."}]
    ),
    "transcript": lambda data: {"{task_id}": data.ready()},
    "record_steps": lambda data: _lease(data, steps=[{"key": "a", "name": "a"}]),
    "steps": lambda data: {"{task_id}": data.ready()},
    "put_step_blob": lambda data: {"{task_id}": data.leased(), "fencing_token": 1, "bytes": b"1"},
    "step_blob": lambda data: data.step_blob(),
    "ask": lambda data: _lease(data, question="Which one?"),
    "answer": lambda data: {"{question_id}": data.question(), "answer": 1},
    "question": lambda data: {"{question_id}": data.question()},
    "set_instructions": lambda data: {"queue": data.queue, "text": "Read first."},
    "instructions": lambda data: {"queue": data.queue},
    "requeue_tasks": lambda data: {"task_ids": [data.dead()]},
    "cancel_tasks": lambda data: {"task_ids": [data.ready()], "reason": "why"},
    "dismiss_tasks": lambda data: {"task_ids": [data.dead()]},
    "edit_tasks": lambda data: {"task_ids": [data.ready()], "priority": 5},
    "import_entries": lambda data: {"entries": []},
    "change": lambda data: {"{change_id}": "c_0063f8c1a2b3c4d0a1b2c3d"},
    "register_job": lambda data: _lease(data, job_id=f"job-{next(_numbers)}", model="m"),
    "update_job": lambda data: {"{job_id}": data.job(), "status": "completed"},
    "dismiss_alert": lambda data: {"{alert_id}": data.alert()},
    "task": lambda data: {"{task_id}": data.ready()},
    "results": lambda data: {"{task_id}": data.dead()},
    "revoke_key": lambda data: {"{key_id}": data.key_id()},
    "issue_key": lambda data: {"name": "another"},
    "set_retention": lambda data: {"what": "tasks", "name": data.queue, "days": 30},
    "expired": lambda data: {"what": "tasks", "name": data.queue, "days": 30},
    "removed_task": lambda data: {"{task_id}": data.removed()},
    "put_record": lambda data: {"{store}": "notes", "{key}": data.queue, "value": 1},
    "put_records": lambda data: {"writes": [{"store": "notes", "key": data.queue, "value": 1}]},
    "get_record": lambda data: {"{store}": "notes", "{key}": data.record()},
    "record_history": lambda data: {"{store}": "notes", "{key}": data.record()},
    "list_records": lambda data: {"{store}": "notes"},
    "publish_feed": lambda data: {"{feed}": "news", "payload": {}},
    "poll_feed": lambda data: {"{feed}": "news"},
    "put_blob": lambda data: {"bytes": data.queue.encode()},
    "get_blob": lambda data: {"{sha256}": data.blob()},
    "blob_meta": lambda data: {"{sha256}": data.blob()},
    "define_bucket": lambda data: {"name": data.queue},
    "put_object": lambda data: {"{bucket}": "nouns", "{key}": data.queue, "bytes": b"x"},
    "get_object": lambda data: {"{bucket}": "nouns", "{key}": data.object()},
    "object_meta": lambda data: {"{bucket}": "nouns", "{key}": data.object()},
    "object_history": lambda data: {"{bucket}": "nouns", "{key}": data.object()},
    "list_objects": lambda data: {"{bucket}": "nouns"},
    "define_workspace": lambda data: {"workspace_id": data.workspace(), "name": "another"},
    "define_role": lambda data: {
        "workspace_id": data.workspace(),
        "role_id": "role_r",
        "name": "R",
    },
    "assign_queue": lambda data: {"workspace_id": data.workspace(), "queue_id": data.queue},
    "define_agent": lambda data: {"workspace_id": data.workspace(), "agent_id": "agt_a"},
    "define_lite_task": lambda data: data.lite_task(),
    "workspace": lambda data: {"{workspace_id}": data.workspace()},
    "topic_messages": lambda data: {"{role_id}": data.lite_role()},
    "claim_next": lambda data: {"{queue_id}": data.queue, "_": data.lite_ready(), **CLAIM},
    "claim_task": lambda data: {"{task_id}": data.lite_ready(), **CLAIM},
    "search_nouns": lambda data: {"query": "notes"},
    "noun": lambda data: {"{place}": "notes", "{key}": data.record()},
    "read_noun": lambda data: {"{place}": "nouns", "{key}": data.object()},
    "match_reflex": lambda data: {"query": "notes"},
}


def path_and_fields(data: OperationData, row: Row) -> tuple[str, dict[str, Any]]:
    """Return an operation's path with parameters filled in, and the remaining fields."""
    fields = REQUEST_FIELDS.get(row.name, lambda data: {})(data)
    fields.pop("_", None)
    path = row.path or ""
    for name in [name for name in fields if name.startswith("{")]:
        path = path.replace(name, fields.pop(name))
    return path, fields


def call_operation(data: OperationData, row: Row, key: str | None) -> Reply:
    """Call an operation with the given key."""
    path, fields = path_and_fields(data, row)
    body = None if row.method == "GET" else fields.pop("bytes", fields)
    query = {**({} if body is fields else fields), **({row.flag: "true"} if row.flag is not None else {})}
    path += f"?{urlencode(query)}" if query else ""
    headers = {"idempotency-key": f"key-{next(_numbers)}"} if row.name == "submit" else {}
    return data.service.call(row.method, path, body, key=key, headers=headers)
