"""One record for each operation in `OPERATIONS`, for the tests that cover all operations."""

from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Record:
    """What the tests need to know about an operation.

    Attributes:
        example: A valid request. Use the queue `q`, the task `t`, the workspace `ws_a` and the unique key
            `i`. Tests that share a store replace these with their own.
        refusals: Its error codes, apart from `EVERY_VERB`. A test must trigger each with `refused`.
        not_modelled: Why an operation that changes data has no `@operation` in `tests/system/model/spec`.
        in_cli_script: False if `SCRIPT` in `tests/cli/test_json.py` cannot run it, because it has no command
            of its own, streams rows, or needs a generated id.
    """

    example: dict[str, Any]
    refusals: set[str]
    not_modelled: str = ""
    in_cli_script: bool = True


LEASE = {"task_id": "t", "fencing_token": 1}

# Common sets of refusals.
_LOOKUP = {"invalid_request", "not_found", "forbidden"}
_SCOPED = _LOOKUP | {"scope_denied"}
_LEASED = _SCOPED | {"stale_lease"}

# Common reasons for leaving an operation out of the model.
_FILES = "files do not interact with tasks; test_files.py models them"
_CHANGES = "tests/queue/changes checks them on each engine"
_KEYS = "keys only decide who may call an operation, and the model runs as the owner"
_SHARED_LIMITS = "the random workloads of tests/queue/limits check them, including the turns that queues take"
_ERASURE = "they change no task, and tests/erasure checks them on each engine"
_WORKSPACES = "workspace tasks are claimed through an ordered log and have no limits, retention or export"

RECORDS = {
    "define_queue": Record({"name": "other"}, {"forbidden", "invalid_request", "scope_denied"}),
    "pause_queue": Record({"name": "q"}, _SCOPED),
    "resume_queue": Record({"name": "q"}, _SCOPED),
    "queues": Record({}, {"invalid_request"}),
    "backlog": Record({"name": "q"}, _LOOKUP),
    "limits": Record({"queue": "q"}, _LOOKUP),
    "define_limit": Record({"queue": "q", "at_once": 1}, _SCOPED),
    "define_shared_limit": Record(
        {"resource": "r", "at_once": 1},
        {"forbidden", "invalid_request", "scope_denied"},
        not_modelled=_SHARED_LIMITS,
    ),
    "remove_shared_limit": Record({"resource": "r"}, _SCOPED, not_modelled=_SHARED_LIMITS),
    "shared_limits": Record({}, {"forbidden", "invalid_request", "scope_denied"}),
    "pause_starts": Record({"queue": "q", "seconds": 1}, _SCOPED),
    "enqueue": Record({"queue": "q", "kind": "k", "brief": {}}, _SCOPED | {"idempotency_conflict"}),
    "enqueue_batch": Record(
        {"tasks": [{"queue": "q", "kind": "k", "brief": {}}]}, _SCOPED | {"idempotency_conflict"}
    ),
    "claim": Record({"queue": "q", "worker": "w"}, _SCOPED),
    "claimable": Record(
        {"queue": "q"},
        _SCOPED,
        not_modelled="tests/queue/test_claimable.py compares it with claims, in random histories",
        in_cli_script=False,
    ),
    "sent_tasks": Record({}, {"invalid_request"}, in_cli_script=False),
    "mark_sent_tasks": Record(
        {"sender": "lead", "task_ids": ["t"], "unread": False},
        {"invalid_request", "forbidden"},
        not_modelled="it changes no task; tests/queue/addresses checks it on each engine",
        in_cli_script=False,
    ),
    "code_change": Record({"task_id": "t"}, _LOOKUP | {"invalid_state"}, in_cli_script=False),
    "code_changes": Record({"queue": "q"}, _LOOKUP, in_cli_script=False),
    "advance_code_change": Record(
        {**LEASE, "event": {"type": "submitted", "work": None, "lands": True}},
        _LEASED | {"invalid_state", "idempotency_conflict"},
        not_modelled=_CHANGES,
        in_cli_script=False,
    ),
    "pick_attempt": Record(LEASE, _LEASED | {"invalid_state"}, not_modelled=_CHANGES, in_cli_script=False),
    "claim_batch": Record({"queue": "q", "worker": "w", "limit": 2}, _SCOPED),
    "heartbeat": Record(LEASE, _LEASED),
    "heartbeat_batch": Record({"heartbeats": [LEASE]}, {"invalid_request"}),
    "reclaim": Record(
        LEASE,
        _LEASED,
        not_modelled="tests/queue/test_reclaim.py checks it against limits, locks, edits and cancellations",
        in_cli_script=False,
    ),
    "read_lease": Record({"task_id": "t", "fencing_token": 1, "part": "brief"}, _LEASED),
    "submit": Record({**LEASE, "output": 1, "idempotency_key": "i"}, _LEASED | {"idempotency_conflict"}),
    # Errors of single items are returned, not raised.
    "submit_batch": Record(
        {"submits": [{**LEASE, "output": 1, "idempotency_key": "i"}]}, {"invalid_request"}
    ),
    "submit_and_claim": Record(
        {"submits": [{**LEASE, "idempotency_key": "i"}], "queue": "q", "worker": "w"}, {"invalid_request"}
    ),
    "split": Record({**LEASE, "children": [{"brief": {}}]}, _LEASED),
    "fan_out": Record({**LEASE, "children": [{"brief": {}}]}, _LEASED),
    "child_results": Record({"task_id": "t"}, _LOOKUP),
    "update_waits": Record(LEASE, _LEASED, in_cli_script=False),
    "group_results": Record({"task_id": "t", "groups": ["g"]}, _LOOKUP, in_cli_script=False),
    "park": Record({**LEASE, "reason": "r"}, _LEASED),
    "resume": Record({"task_id": "t", "input": 1}, _SCOPED | {"invalid_state"}),
    "release": Record(LEASE, _LEASED),
    "cancel": Record({"task_id": "t", "reason": "r"}, _SCOPED | {"invalid_state"}),
    "requeue": Record({"task_id": "t"}, _SCOPED | {"invalid_state"}),
    "find_tasks": Record({}, _LOOKUP),
    "count_tasks": Record({}, _LOOKUP),
    "failures": Record({}, _LOOKUP),
    # Reasons for skipping a task are returned, not raised.
    "requeue_tasks": Record({"task_ids": ["t"]}, {"invalid_request", "scope_denied"}),
    "cancel_tasks": Record({"task_ids": ["t"], "reason": "r"}, {"invalid_request", "scope_denied"}),
    "dismiss_tasks": Record({"task_ids": ["t"]}, {"invalid_request", "scope_denied"}),
    "edit_tasks": Record({"task_ids": ["t"], "priority": 5}, _SCOPED),
    "change": Record(
        {"change_id": "c_0063f8c1a2b3c4d0a1b2c3d"}, {"invalid_request", "scope_denied"}, in_cli_script=False
    ),
    "workers": Record({}, {"invalid_request"}),
    "announce_worker": Record(
        {"worker": "w", "queues": ["q"], "slots": 1},
        _LOOKUP,
        not_modelled="it changes no task, and tests/queue/test_crashes.py checks its effect on claims",
        in_cli_script=False,
    ),
    "joined_agents": Record({}, set(), in_cli_script=False),
    "announce_agent": Record(
        {"name": "a", "queues": ["q"], "program": "codex", "state": "idle", "machine": "m"},
        _LOOKUP,
        not_modelled="it changes no task and affects no claim",
        in_cli_script=False,
    ),
    "costs": Record({}, _LOOKUP),
    "statistics": Record({}, _LOOKUP),
    "update_statistics": Record(
        {},
        {"invalid_request", "scope_denied"},
        not_modelled="it changes no task, and tests/monitoring/statistics compares its totals with a recount",
        in_cli_script=False,
    ),
    "overview": Record({}, _LOOKUP),
    "handover": Record({"task_id": "t"}, _LOOKUP),
    "note": Record({"task_id": "t", "text": "x"}, _LOOKUP),
    "notes": Record({"task_id": "t"}, _LOOKUP),
    "ask": Record({**LEASE, "question": "?"}, _LEASED),
    "answer": Record({"question_id": "q_1", "answer": 1}, _SCOPED | {"invalid_state"}, in_cli_script=False),
    "question": Record({"question_id": "q_1"}, _LOOKUP, in_cli_script=False),
    "questions": Record({}, _LOOKUP),
    "set_instructions": Record({"queue": "q", "text": "x"}, _SCOPED),
    "instructions": Record({"queue": "q"}, _LOOKUP),
    "append_transcript": Record(
        {**LEASE, "first_number": 1, "entries": [{"kind": "message", "text": "Done."}]},
        _LEASED,
        not_modelled="a transcript changes no task, and no other operation reads it",
        in_cli_script=False,
    ),
    "transcript": Record({"task_id": "t"}, _LOOKUP, in_cli_script=False),
    "append_streams": Record(
        {"appends": [{**LEASE, "key": "i", "parts": [{"step": "s", "name": "say", "chunks": '["Hello"]'}]}]},
        _LEASED,
        in_cli_script=False,
    ),
    "stream": Record({"task_id": "t"}, _LOOKUP, in_cli_script=False),
    "streams": Record({"streams": [{"task_id": "t"}]}, _LOOKUP, in_cli_script=False),
    "send_message": Record({"task_id": "t", "value": 1}, _SCOPED | {"idempotency_conflict", "invalid_state"}),
    "task_messages": Record({"task_id": "t"}, _LOOKUP, in_cli_script=False),
    "start_step": Record(LEASE, _LEASED, in_cli_script=False),
    "record_costs": Record(
        LEASE,
        _LOOKUP,
        not_modelled="it changes no task, and charges as record_steps does",
        in_cli_script=False,
    ),
    "check_budget": Record(
        {"scope": "task", "name": "t"},
        _LOOKUP,
        not_modelled="it changes no task, and tests/queue/waits/test_budgets.py checks it on each engine",
        in_cli_script=False,
    ),
    "define_budget": Record(
        {"label": "tenant", "usd": 5},
        {"forbidden", "invalid_request", "scope_denied"},
        not_modelled="tests/queue/waits/test_labels.py checks it, and the tasks that it wakes, on"
        " each engine",
    ),
    "budgets": Record({}, {"forbidden", "invalid_request", "scope_denied"}),
    "rerun": Record(
        {"task_id": "t"},
        _SCOPED | {"idempotency_conflict", "invalid_state"},
        not_modelled="it enqueues an independent task, and conformance/test_t34_applications.py checks the"
        " copy",
    ),
    "workflow_cost": Record({"task_id": "t"}, _LOOKUP, in_cli_script=False),
    "team_jobs": Record({"task_id": "t"}, _LOOKUP, in_cli_script=False),
    "workflow_waits": Record({"task_id": "t"}, _LOOKUP),
    "record_steps": Record({**LEASE, "steps": [{"key": "a", "name": "a"}]}, _LEASED, in_cli_script=False),
    "steps": Record({"task_id": "t"}, _LOOKUP, in_cli_script=False),
    "doubt_groups": Record({}, set(), in_cli_script=False),
    "doubted_tasks": Record({}, {"invalid_request"}, in_cli_script=False),
    "dismiss_doubts": Record(
        {"task_ids": ["t"]},
        {"invalid_request", "scope_denied"},
        not_modelled="it changes no task; tests/queue/steps checks it on each engine",
        in_cli_script=False,
    ),
    "doubts": Record({"task_id": "t"}, _LOOKUP, in_cli_script=False),
    "put_step_blob": Record(LEASE, _LEASED, in_cli_script=False),
    "step_blob": Record(
        {"task_id": "t", "sha256": "0" * 64}, _LOOKUP | {"range_not_satisfiable"}, in_cli_script=False
    ),
    "register_job": Record({**LEASE, "job_id": "j", "model": "m"}, _LEASED | {"idempotency_conflict"}),
    "update_job": Record({"job_id": "j", "status": "completed"}, _SCOPED | {"invalid_state"}),
    "jobs": Record({}, _LOOKUP),
    "define_schedule": Record(
        {"name": "s", "task": {"queue": "q", "kind": "k", "brief": {}}, "cron": "0 3 * * *"}, _SCOPED
    ),
    "schedules": Record({}, {"invalid_request"}),
    "run_schedule": Record({"name": "s"}, _SCOPED | {"idempotency_conflict"}),
    "remove_schedule": Record({"name": "s"}, _SCOPED),
    "retention": Record({}, {"scope_denied"}),
    "set_retention": Record(
        {"what": "tasks", "name": "q", "days": 30},
        {"invalid_request", "invalid_state", "not_found", "scope_denied"},
    ),
    "expired": Record(
        {"what": "tasks", "name": "q", "days": 30},
        {"invalid_request", "invalid_state", "not_found", "scope_denied"},
    ),
    "remove_expired": Record({}, {"scope_denied"}),
    "removed_task": Record({"task_id": "t"}, _LOOKUP),
    "erase_tasks": Record(
        {"labels": {"tenant": "nobody"}},
        _SCOPED | {"invalid_state"},
        not_modelled="it deletes as retention does, and tests/erasure checks what it selects",
    ),
    "erase_records": Record(
        {"store": "notes", "key": "erased"},
        {"forbidden", "invalid_request", "invalid_state", "scope_denied"},
        not_modelled=_ERASURE,
    ),
    "erase_objects": Record({"bucket": "nouns", "key": "erased"}, _SCOPED, not_modelled=_ERASURE),
    "erase_blob": Record(
        {"sha256": "0" * 64},
        {"forbidden", "invalid_request", "invalid_state", "scope_denied"},
        not_modelled=_ERASURE,
    ),
    "remove_queue": Record(
        {"name": "removed"},
        {"forbidden", "invalid_request", "invalid_state", "scope_denied"},
        not_modelled=_ERASURE,
    ),
    "purge": Record({}, {"scope_denied"}, not_modelled=_ERASURE),
    "export_entries": Record({}, _SCOPED, in_cli_script=False),
    "import_entries": Record({"entries": []}, {"invalid_request", "scope_denied"}, in_cli_script=False),
    "reap": Record({}, {"scope_denied"}),
    "task": Record({"task_id": "t"}, _LOOKUP),
    "tasks": Record({}, _LOOKUP),
    "results": Record({"task_id": "t"}, _LOOKUP),
    "counts": Record({}, {"invalid_request"}),
    "health": Record({}, set()),
    "events": Record({}, {"invalid_request", "scope_denied"}),
    "alerts": Record({}, {"invalid_request", "scope_denied"}),
    "dismiss_alert": Record(
        {"alert_id": "al_1"},
        {"invalid_request", "not_found", "scope_denied"},
        not_modelled="only a running service with alert rules creates alerts, and dismissing changes no task",
        in_cli_script=False,
    ),
    "put_record": Record(
        {"store": "notes", "key": "i", "value": 1}, {"forbidden", "invalid_request", "version_conflict"}
    ),
    "put_records": Record(
        {"writes": [{"store": "notes", "key": "i", "value": 1}]},
        {"forbidden", "invalid_request", "version_conflict"},
    ),
    "get_record": Record({"store": "notes", "key": "k"}, _LOOKUP),
    "record_history": Record({"store": "notes", "key": "k"}, _LOOKUP),
    "stores": Record({}, {"forbidden", "invalid_request"}),
    "list_records": Record({"store": "notes"}, {"forbidden", "invalid_request"}),
    "feeds": Record({}, {"forbidden", "invalid_request"}),
    "publish_feed": Record(
        {"feed": "f", "payload": 1},
        {"forbidden", "invalid_request"},
        not_modelled="feeds do not interact with tasks; test_records.py models them",
    ),
    "poll_feed": Record({"feed": "f"}, {"forbidden", "invalid_request"}),
    "put_blob": Record({}, {"forbidden", "invalid_request"}, not_modelled=_FILES),
    "get_blob": Record({"sha256": "0" * 64}, _LOOKUP | {"range_not_satisfiable"}),
    "blob_meta": Record({"sha256": "0" * 64}, _LOOKUP),
    "define_bucket": Record({"name": "b"}, {"forbidden", "invalid_request"}, not_modelled=_FILES),
    "buckets": Record({}, {"forbidden", "invalid_request"}),
    "put_object": Record(
        {"bucket": "nouns", "key": "i"}, _LOOKUP | {"version_conflict"}, not_modelled=_FILES
    ),
    "get_object": Record({"bucket": "nouns", "key": "k"}, _LOOKUP | {"range_not_satisfiable"}),
    "object_meta": Record({"bucket": "nouns", "key": "k"}, _LOOKUP),
    "list_objects": Record({"bucket": "nouns"}, _LOOKUP),
    "object_history": Record({"bucket": "nouns", "key": "k"}, _LOOKUP),
    "search": Record({"query": "notes"}, {"invalid_request"}),
    "search_nouns": Record({"query": "notes"}, _LOOKUP),
    "noun": Record({"place": "nouns", "key": "k"}, _LOOKUP),
    "read_noun": Record({"place": "nouns", "key": "k"}, _LOOKUP),
    "match_reflex": Record({"query": "notes"}, {"forbidden", "invalid_request"}),
    "issue_key": Record({}, {"invalid_request", "not_found", "scope_denied"}, not_modelled=_KEYS),
    "keys": Record({}, {"invalid_request", "scope_denied"}),
    "expiring_keys": Record({}, {"invalid_request"}),
    "revoke_key": Record(
        {"key_id": "k_1"},
        {"invalid_request", "not_found", "scope_denied"},
        not_modelled=_KEYS,
        in_cli_script=False,
    ),
    # A denial by policy is returned, not raised.
    "claim_next": Record(
        {"queue_id": "q", "agent_id": "agt_a", "idempotency_key": "i"},
        {"invalid_request"},
        not_modelled=_WORKSPACES,
    ),
    "claim_task": Record(
        {"task_id": "t", "agent_id": "agt_a", "idempotency_key": "i"},
        {"invalid_request", "not_found"},
        not_modelled=_WORKSPACES,
    ),
    "define_workspace": Record(
        {"workspace_id": "ws_a", "name": "A"}, {"invalid_request", "scope_denied"}, not_modelled=_WORKSPACES
    ),
    "define_role": Record(
        {"workspace_id": "ws_a", "role_id": "role_r", "name": "R"},
        {"idempotency_conflict", "invalid_request", "invalid_state", "not_found", "scope_denied"},
        not_modelled=_WORKSPACES,
    ),
    "assign_queue": Record(
        {"workspace_id": "ws_a", "queue_id": "q"}, _SCOPED | {"invalid_state"}, not_modelled=_WORKSPACES
    ),
    "define_agent": Record(
        {"workspace_id": "ws_a", "agent_id": "agt_a"},
        {"invalid_request", "not_found", "scope_denied"},
        not_modelled=_WORKSPACES,
    ),
    "define_lite_task": Record(
        {"workspace_id": "ws_a", "queue_id": "q", "title": "T", "brief": "B", "required_role_id": "role_r"},
        _SCOPED | {"idempotency_conflict"},
        not_modelled=_WORKSPACES,
    ),
    "workspaces": Record({}, {"invalid_request"}),
    "workspace": Record({"workspace_id": "ws_a"}, {"invalid_request", "not_found"}),
    "claims": Record({}, {"invalid_request", "not_found"}),
    "topic_messages": Record({"role_id": "role_r"}, {"invalid_request", "not_found"}, in_cli_script=False),
    "workspace_secret": Record({"workspace_id": "ws_a"}, {"invalid_request", "not_found", "scope_denied"}),
    "recover_claims": Record({}, {"scope_denied"}, not_modelled=_WORKSPACES),
    "issue_approval": Record({}, {"invalid_request", "scope_denied"}, not_modelled=_KEYS),
}
