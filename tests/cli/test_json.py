"""For every operation, `--json` prints the same document as the HTTP API."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, TypedDict

import msgspec
import pytest
from click.testing import CliRunner

from tessera.api.operations import OPERATIONS
from tessera.claims.models import ClaimAnswer, Claimed
from tessera.cli.main import main
from tessera.data.files.models import Content
from tessera.queue.models import Extended, Lease, Receipt, Submitted, SubmittedAndClaimed
from tests.support.operation_records import RECORDS

SHA256 = "9834876dcfb05cb167a5c24953eba58c4ac89b1adf57f28f2f9d09af107ee8f0"  # of b"aaa"

EVERY_NIGHT = ("--cron", "0 3 * * *", "--queue", "q", "--kind", "k", "--brief", "{}")
TO_FILE = ("--output", "got")
# One run of each operation's command, in an order in which all succeed.
SCRIPT: tuple[tuple[str, tuple[str, ...]], ...] = (
    ("define_queue", ("queues", "define", "q", "--backoff-base-seconds", "0", "--max-attempts", "1")),
    ("pause_queue", ("queues", "pause", "q")),
    ("resume_queue", ("queues", "resume", "q")),
    ("queues", ("queues", "list")),
    ("define_limit", ("limits", "define", "q", "--resource", "account:*", "--at-once", "9")),
    ("pause_starts", ("limits", "pause", "q", "0", "--resource", "account:a")),
    ("limits", ("limits", "show", "q")),
    ("define_shared_limit", ("limits", "define", "--all-queues", "--resource", "provider:x")),
    ("shared_limits", ("limits", "show", "--all-queues")),
    ("define_budget", ("limits", "budget", "tenant=acme", "--usd", "5")),
    ("budgets", ("limits", "budgets")),
    ("remove_shared_limit", ("limits", "unshare", "provider:x")),
    ("enqueue", ("enqueue", "q", "k", '{"n": 1.5}', "--task-id", "a")),
    ("enqueue_batch", ("enqueue-batch", "tasks.jsonl")),
    ("claim", ("claim", "q", "--worker", "w")),
    ("claim_batch", ("claim", "q", "--worker", "w", "--limit", "3")),
    ("heartbeat", ("heartbeat", "a", "1")),
    ("send_message", ("tasks", "send", "a", "hello")),
    ("heartbeat_batch", ("heartbeat-batch", "heartbeats.json")),
    ("set_instructions", ("instructions", "set", "q", "Read first.")),
    ("instructions", ("instructions", "show", "q")),
    ("note", ("notes", "add", "It is b.py.", "--task", "a")),
    ("notes", ("notes", "list", "--task", "a")),
    ("ask", ("questions", "ask", "a", "1", "which?")),
    ("questions", ("questions", "list")),
    ("handover", ("tasks", "handover", "a")),
    ("overview", ("tasks", "overview")),
    ("register_job", ("jobs", "register", "a", "1", "j", "--model", "m")),
    ("update_job", ("jobs", "update", "j", "--status", "completed", "--usage", '{"n": 1}')),
    ("jobs", ("jobs", "list")),
    ("read_lease", ("read-lease", "a", "1", "brief")),
    ("backlog", ("queues", "backlog", "q")),
    ("submit", ("submit", "a", "1", '{"ok": [null]}')),
    ("submit_batch", ("submit-batch", "submits.json")),
    ("submit_and_claim", ("submit-batch", "submits.json", "--claim", "q", "--worker", "w")),
    ("release", ("release", "c", "1")),
    ("claim", ("claim", "q", "--worker", "w")),
    ("split", ("split", "c", "2", '[{"brief": {}, "task_id": "child"}]')),
    ("claim", ("claim", "q", "--worker", "w")),
    ("park", ("park", "child", "1", "why")),
    ("resume", ("resume", "child", "1")),
    ("claim", ("claim", "q", "--worker", "w")),
    ("fan_out", ("fan-out", "child", "2", '[{"brief": {}}]')),
    ("child_results", ("tasks", "children", "c")),
    ("workflow_waits", ("tasks", "waits", "c")),
    ("cancel", ("cancel", "c", "enough")),
    ("failures", ("tasks", "failures")),
    ("find_tasks", ("tasks", "find", "--state", "dead")),
    ("count_tasks", ("tasks", "find", "--count")),
    ("dismiss_tasks", ("tasks", "dismiss", "b")),
    ("edit_tasks", ("tasks", "edit", "--state", "ready", "--priority", "5", "--yes")),
    ("cancel_tasks", ("tasks", "cancel", "--state", "waiting", "--reason", "r")),
    ("requeue_tasks", ("tasks", "requeue", "b")),
    ("cancel_tasks", ("tasks", "cancel", "--state", "ready", "--reason", "r", "--yes")),
    ("workers", ("workers",)),
    ("costs", ("costs",)),
    ("statistics", ("stats",)),
    ("requeue", ("requeue", "b")),
    ("define_schedule", ("schedules", "define", "s", *EVERY_NIGHT)),
    ("schedules", ("schedules", "list")),
    ("define_schedule", ("schedules", "pause", "s")),
    ("define_schedule", ("schedules", "resume", "s")),
    ("run_schedule", ("schedules", "run", "s")),
    ("remove_schedule", ("schedules", "remove", "s")),
    ("rerun", ("rerun", "a")),
    ("reap", ("reap",)),
    ("task", ("tasks", "show", "a")),
    ("tasks", ("tasks", "list")),
    ("results", ("tasks", "results", "a")),
    ("counts", ("counts", "--recount")),
    ("health", ("health",)),
    ("events", ("events",)),
    ("alerts", ("alerts", "list")),
    ("expired", ("retention", "set", "tasks", "q", "30", "--dry-run")),
    ("set_retention", ("retention", "set", "tasks", "q", "0", "--yes")),
    ("remove_expired", ("retention", "run")),
    ("retention", ("retention", "show")),
    ("removed_task", ("retention", "proof", "a")),
    ("put_record", ("records", "put", "s", "key", '{"title": "Keys"}')),
    ("put_records", ("records", "put-batch", "writes.json")),
    ("erase_records", ("records", "erase", "s", "other", "--yes")),
    ("erase_objects", ("objects", "erase", "nouns", "other", "--yes")),
    ("erase_tasks", ("tasks", "erase", "--label", "tenant=nobody", "--yes")),
    ("erase_blob", ("blobs", "erase", "0" * 64, "--yes")),
    ("remove_queue", ("queues", "remove", "other", "--yes")),
    ("purge", ("purge",)),
    ("get_record", ("records", "get", "s", "key")),
    ("record_history", ("records", "history", "s", "key")),
    ("stores", ("records", "stores")),
    ("list_records", ("records", "list", "s")),
    ("publish_feed", ("feeds", "publish", "f", "1")),
    ("feeds", ("feeds", "list")),
    ("poll_feed", ("feeds", "poll", "f")),
    ("put_blob", ("blobs", "put", "bytes")),
    ("get_blob", ("blobs", "get", SHA256, *TO_FILE)),
    ("blob_meta", ("blobs", "show", SHA256)),
    ("define_bucket", ("buckets", "define", "b", "--description", "d")),
    ("buckets", ("buckets", "list")),
    ("put_object", ("objects", "put", "b", "key", "bytes")),
    ("get_object", ("objects", "get", "b", "key", "--range", "1-", *TO_FILE)),
    ("object_meta", ("objects", "show", "b", "key")),
    ("list_objects", ("objects", "list", "b")),
    ("object_history", ("objects", "history", "b", "key")),
    ("search", ("search", "--ranked", "keys")),
    ("search_nouns", ("nouns", "search", "keys")),
    ("noun", ("nouns", "show", "s/key")),
    ("read_noun", ("nouns", "read", "s/key")),
    ("put_record", ("reflex", "learn", "turn", "turn keys", '{"run": 1}')),
    ("match_reflex", ("reflex", "match", "turn keys")),
    ("issue_key", ("keys", "issue", "--name", "n")),
    ("keys", ("keys", "list")),
    ("expiring_keys", ("keys", "expiring")),
    ("issue_approval", ("approvals", "issue", "--effect", "public")),
    ("define_queue", ("queues", "define", "drafts")),
    ("define_workspace", ("lite", "workspace", "define", "ws_a", "--name", "A")),
    ("define_role", ("lite", "role", "define", "role_r", "--workspace", "ws_a", "--name", "R")),
    ("assign_queue", ("lite", "queue", "assign", "drafts", "--workspace", "ws_a")),
    ("define_agent", ("lite", "agent", "define", "agt_a", "--workspace", "ws_a", "--role", "role_r")),
    (
        "define_lite_task",
        (
            *("lite", "task", "define", "drafts", "--workspace", "ws_a", "--role", "role_r", "--title", "T"),
            *("--brief", "B", "--input", "1", "--task-id", "task_1"),
        ),
    ),
    ("claim_next", ("lite", "claim-next", "drafts", "--agent", "agt_a", "--idempotency-key", "1")),
    ("claim_next", ("lite", "claim-next", "drafts", "--agent", "agt_a", "--idempotency-key", "2")),
    ("claim_task", ("lite", "claim", "task_1", "--agent", "agt_a", "--idempotency-key", "3")),
    ("workspaces", ("lite", "workspace", "list")),
    ("workspace", ("lite", "workspace", "show", "ws_a")),
    ("claims", ("lite", "claims")),
    ("workspace_secret", ("lite", "secret", "ws_a")),
    ("recover_claims", ("lite", "recover")),
)
FILES = {
    "bytes": "aaa",
    "tasks.jsonl": '{"queue": "q", "kind": "k", "brief": {}, "task_id": "b"}\n'
    '{"queue": "q", "kind": "k", "brief": {}, "task_id": "c"}\n',
    "submits.json": '[{"task_id": "b", "fencing_token": 1, "ok": false, "error": "e"}]',
    "heartbeats.json": '[{"task_id": "a", "fencing_token": 1}]',
    "writes.json": '[{"store": "s", "key": "other", "value": 1}]',
}
# Responses that can be one of several models, distinguished by their fields.
RESPONSE_MODELS: dict[Any, list[Any]] = {
    Claimed: [ClaimAnswer],
    Submitted: [dict[str, list[Receipt]]],
    SubmittedAndClaimed: [
        TypedDict("Both", {"results": list[Receipt], "leases": list[Lease], "retry_after_seconds": int})
    ],
    Extended: [dict[str, list[Lease]]],
}
Outputs = list[tuple[str, str]]


@pytest.fixture(scope="module")
def outputs(tmp_path_factory: pytest.TempPathFactory) -> Outputs:
    """The output of each command in the script, with its operation."""
    home: Path = tmp_path_factory.mktemp("story")
    for name, text in FILES.items():
        (home / name).write_text(text)
    env = {"TESSERA_STORE": str(home / "store.db"), "TESSERA_KEY": ""}
    found = []
    for operation, words in SCRIPT:
        args = [str(home / word) if word in FILES or word == "got" else word for word in words]
        result = CliRunner().invoke(main, [*args, "--json"], env=env, prog_name="tessera")
        assert result.exit_code == 0, (words, result.output)
        found.append((operation, result.stdout))
    return found


@pytest.mark.parametrize("index", range(len(SCRIPT)), ids=lambda index: " ".join(SCRIPT[index][1][:3]))
def test_json_matches_the_http_response(outputs: Outputs, index: int) -> None:
    """A command prints one JSON value with exactly the fields of the HTTP response."""
    operation, text = outputs[index]
    printed = json.loads(text)
    row = OPERATIONS[operation]
    if row.response is Content:  # for bytes, the metadata that HTTP sends in headers
        assert printed.keys() == set(Content.__struct_fields__) - {"pieces"}
        return
    kinds = RESPONSE_MODELS.get(row.response, [row.response, *row.response.__subclasses__()])
    forms = [_round_trip(text, kind) for kind in kinds]
    if operation == "issue_key":  # the grant's fields are repeated at the top level for scripts
        grant = printed["grant"]
        names = ("key_id", "name", "queues", "kinds", "effect_classes", "scopes", "expires_at")
        assert {name: printed.pop(name) for name in names} == {name: grant[name] for name in names}
    assert printed in forms


def _round_trip(text: str, kind: Any) -> object:
    """Decode a document as the model and encode it again. Return None if it does not fit."""
    try:
        return json.loads(msgspec.json.encode(msgspec.json.decode(text, type=kind)))
    except msgspec.ValidationError:
        return None


def test_every_operation_is_covered() -> None:
    """The script covers every operation with a command, apart from those that their records exempt."""
    assert {operation for operation, _ in SCRIPT} == {
        name for name in OPERATIONS if RECORDS[name].in_cli_script
    }
