"""Test data that lets every operation be called successfully."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import count
from typing import Any
from urllib.parse import urlencode

import tessera
from tessera.api.operations import OPERATIONS, Row
from tessera.changes.assignments import Assignment, Merge, with_assignment
from tessera.changes.events import Submitted
from tessera.core.runtime import real_runtime
from tessera.core.task_addresses import DEFAULT_LANDER
from tests.monitoring.alerts.rules import poll_once
from tests.server.running import Reply, RunningService
from tests.support.operation_records import RECORDS

ROWS = {name: row for name, row in OPERATIONS.items() if row.path is not None}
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
        self.worker_key = self.service.key(queues=[self.queue, f"{self.queue}.landing"])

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

    def change(self) -> str:
        """Create a ready task for a coding agent."""
        self.service.queue(self.queue, coding_agents=True)
        return self.ready()

    def attempt(self) -> dict[str, Any]:
        """Create a competing attempt that the worker's key is landing, and return its lease."""
        task = f"attempt-{next(_numbers)}"
        brief = with_assignment({}, Assignment(merge=Merge("", attempts=(task,))))
        with tessera.open(str(self.service.store)) as owner:
            owner.enqueue(queue=self.queue, kind="k", brief=brief, task_id=task, priority=1)
            store = owner.as_key(self.worker_key)
            store.claim(self.queue, "w")
            store.advance_code_change(task, Submitted(None, lands=True), 1)
            store.claim(self.queue, "w", addresses=[DEFAULT_LANDER])
        return {"task_id": task, "fencing_token": 2}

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

    def shared(self) -> str:
        """Define a shared limit and return its name."""
        name = f"provider:{next(_numbers)}"
        assert self.service.post("/v1/limits/shared/define", {"resource": name}).status == 200
        return name

    def scheduled(self) -> str:
        """Create a schedule and return its name."""
        name = f"schedule-{next(_numbers)}"
        body = _bind(self, RECORDS["define_schedule"].example) | {"name": name}
        assert self.service.post("/v1/schedules/define", body).status == 200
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
        return {"task_id": task, "sha256": reply.json["sha256"]}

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


# The fields of the example requests that refer to state other than a queue, a workspace or a new task.
_STATE: dict[str, Callable[[OperationData], dict[str, Any]]] = {
    "remove_shared_limit": lambda data: {"resource": data.shared()},
    "code_change": lambda data: {"task_id": data.change()},
    "pick_attempt": lambda data: data.attempt(),
    "claim": lambda data: {"_": data.ready()},
    "claim_batch": lambda data: {"_": data.ready()},
    "resume": lambda data: {"task_id": data.parked()},
    "requeue": lambda data: {"task_id": data.dead()},
    "results": lambda data: {"task_id": data.dead()},
    "requeue_tasks": lambda data: {"task_ids": [data.dead()]},
    "dismiss_tasks": lambda data: {"task_ids": [data.dead()]},
    "removed_task": lambda data: {"task_id": data.removed()},
    "define_queue": lambda data: {"name": data.queue},
    "define_schedule": lambda data: {"name": data.queue},
    "run_schedule": lambda data: {"name": data.scheduled()},
    "remove_schedule": lambda data: {"name": data.scheduled()},
    "step_blob": lambda data: data.step_blob(),
    "answer": lambda data: {"question_id": data.question()},
    "question": lambda data: {"question_id": data.question()},
    "register_job": lambda data: {"job_id": f"job-{next(_numbers)}"},
    "update_job": lambda data: {"job_id": data.job()},
    "dismiss_alert": lambda data: {"alert_id": data.alert()},
    "revoke_key": lambda data: {"key_id": data.key_id()},
    "get_record": lambda data: {"key": data.record()},
    "record_history": lambda data: {"key": data.record()},
    "get_blob": lambda data: {"sha256": data.blob()},
    "blob_meta": lambda data: {"sha256": data.blob()},
    "get_object": lambda data: {"key": data.object()},
    "object_meta": lambda data: {"key": data.object()},
    "object_history": lambda data: {"key": data.object()},
    "noun": lambda data: {"place": "notes", "key": data.record()},
    "read_noun": lambda data: {"key": data.object()},
    "define_lite_task": lambda data: data.lite_task(),
    "topic_messages": lambda data: {"role_id": data.lite_role()},
    "claim_next": lambda data: {"_": data.lite_ready()},
    "claim_task": lambda data: {"task_id": data.lite_ready()},
}


def _bind(data: OperationData, example: Any, *, is_leased: bool = False) -> Any:
    """Replace the placeholders in an example request, and create the tasks and workspace that it names."""
    match example:
        case dict():
            is_leased = "fencing_token" in example
            return {name: _bind(data, value, is_leased=is_leased) for name, value in example.items()}
        case list():
            return [_bind(data, item) for item in example]
        case "q":
            return data.queue
        case "t":
            return data.leased() if is_leased else data.ready()
        case "ws_a":
            return data.workspace()
        case "i":
            return f"key-{next(_numbers)}"
    return example


def request_fields(data: OperationData, row: Row) -> dict[str, Any]:
    """Create the state that an operation needs, and return its request."""
    state = _STATE[row.name](data) if row.name in _STATE else {}
    fields = _bind(
        data, {name: value for name, value in RECORDS[row.name].example.items() if name not in state}
    )
    fields |= state
    fields.pop("_", None)
    return fields


def path_and_fields(data: OperationData, row: Row) -> tuple[str, dict[str, Any]]:
    """Return an operation's path with parameters filled in, and the remaining fields."""
    fields = request_fields(data, row)
    return re.sub(r"{(\w+)}", lambda name: fields.pop(name[1]), row.path or ""), fields


def call_operation(data: OperationData, row: Row, key: str | None) -> Reply:
    """Call an operation with the given key."""
    return send_operation(data, row, key, *path_and_fields(data, row))


def send_operation(
    data: OperationData, row: Row, key: str | None, path: str, fields: dict[str, Any]
) -> Reply:
    """Send a request that `path_and_fields` has prepared."""
    body = None if row.method == "GET" else data.queue.encode() if row.body == "bytes" else fields
    query = {**({} if body is fields else fields), **({row.flag: "true"} if row.flag is not None else {})}
    path += f"?{urlencode(query)}" if query else ""
    headers = {"idempotency-key": fields.pop("idempotency_key")} if row.needs_header else {}
    return data.service.call(row.method, path, body, key=key, headers=headers)
