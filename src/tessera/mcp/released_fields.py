"""The fields that each model had when the MCP tools that use it were released.

Clients validate results against a schema that they have cached, and those schemas allow no other fields.
The tools therefore hide every field that is not listed here. Add an entry only for a new tool's model.
"""

from __future__ import annotations

from functools import cache
from typing import Any, Final

from msgspec import UNSET, Struct, structs

_FIELDS: Final = {
    # Requests
    "AskTask": "task_id wait",
    "Cancel": "task_id reason",
    "Child": "brief kind queue effect_class priority task_id after",
    "Claim": "worker queue queues kinds effect_classes wait_seconds idempotency_key",
    "ClaimNext": "agent_id idempotency_key role_ids lease_seconds queue_id",
    "DefineSchedule": "name task cron timezone every_seconds missed overlap paused",
    "Heartbeat": "task_id fencing_token",
    "ListNames": "limit after",
    "ListRecords": "store prefix limit after",
    "MatchReflex": "query limit",
    "NounRef": "place key home",
    "Park": "task_id fencing_token reason resume_within input_schema",
    "PollFeed": "feed after limit wait",
    "PublishFeed": "feed payload",
    "PutRecord": "store key value expected_version",
    "ReadNoun": "place key home version first length",
    "RecordRef": "store key version",
    "RecordVersions": "store key limit after",
    "Release": "task_id fencing_token delay_seconds",
    "Resume": "task_id input park",
    "SearchNouns": "query store bucket limit",
    "Split": "task_id fencing_token children",
    "Submit": "task_id fencing_token output ok error idempotency_key",
    "TaskRef": "task_id",
    "TaskSpec": "queue kind brief effect_class priority task_id depends_on delay_seconds traceparent",
    # Responses
    "Children": "children",
    "ClaimResult": "lease retry_after_seconds",
    "Claimed": (
        "task_id claim_id event_id title brief input fencing_token lease_expires_at proof children "
        "dependencies inputs"
    ),
    "DeadEnd": "task_id kind error score",
    "Enqueued": "task_id",
    "FeedHead": "feed head updated_at",
    "FeedItem": "cursor payload published_at",
    "FeedPage": "feed items next",
    "Feeds": "feeds next",
    "History": "versions next",
    "Input": "park input resumed_at",
    "Lease": (
        "task_id queue kind effect_class priority brief worker fencing_token attempts failures parks "
        "claimed_at expires_at hard_expires_at heartbeat_seconds parent_id depth traceparent children "
        "dependencies inputs"
    ),
    "Missed": "agent_id task_id retry_after_seconds",
    "NoTasks": "agent_id queue_id retry_after_seconds",
    "Noun": "ref store bucket title content_type size sha256 version created_at versions",
    "NounScent": "ref store bucket title summary tokens size sha256 version score",
    "NounText": "ref version size first length text next",
    "NounVersion": "version size created_at",
    "Nouns": "nouns",
    "Outcome": "task_id kind state output output_sha256 result_id",
    "Proof": "status topic_id sequence_number consensus_timestamp running_hash transaction_id",
    "Published": "feed cursor published_at",
    "QueueConfig": (
        "name heartbeat_seconds miss_limit lease_seconds max_attempts backoff_base_seconds "
        "backoff_cap_seconds weight paused"
    ),
    "Queues": "queues next",
    "Recalled": "matches warnings",
    "Receipt": "task_id fencing_token ok sha256 idempotency_key submitted_at replayed state",
    "RecordVersion": "store key version value created_at",
    "Records": "records next",
    "ReflexMatch": "key step score exact",
    "Rejected": "reason retryable retry_after_seconds detail",
    "Result": "result_id task_id fencing_token worker ok output error sha256 idempotency_key submitted_at",
    "Results": "results",
    "Schedule": "name task cron timezone every_seconds missed overlap paused next_at last_task_id",
    "Schedules": "schedules next",
    "TaskView": (
        "task_id queue kind effect_class priority state wait_reason brief parent_id depth attempts failures "
        "parks fencing_token pending_children pending_deps depends_on children worker claimed_at expires_at "
        "created_at updated_at not_before park_reason parked_by resume_at last_error cancel_reason "
        "requeued_from"
    ),
}
# The short tool sets were released with these fields too.
_SHORT_FIELDS: Final = {
    "AskTask": "follow original",
    "TaskSpec": (
        "cancel_after_seconds title unique_key unique_until unique_seconds uses alone budget_usd "
        "budget_tokens labels"
    ),
    "TaskView": "cancel_at",
}


@cache
def hidden_fields(model: type[Struct], *, short: bool = False) -> frozenset[str]:
    """Return the fields of a model that the regular tools hide, or those of the `short` tool sets."""
    for base in model.__mro__:
        if base.__name__ in _FIELDS:
            released = _FIELDS[base.__name__].split()
            if short:
                released += _SHORT_FIELDS.get(base.__name__, "").split()
            return frozenset(model.__struct_fields__).difference(released)
    raise LookupError(f"an MCP tool uses {model.__name__}: list its fields in {__name__}")


def as_released(value: Any, *, short: bool) -> Any:
    """Return a copy of a response whose hidden fields are unset, also in nested models."""
    if isinstance(value, list):
        return [as_released(item, short=short) if isinstance(item, Struct) else item for item in value]
    changes: dict[str, Any] = dict.fromkeys(hidden_fields(value.__class__, short=short), UNSET)
    for name, field in structs.asdict(value).items():
        if isinstance(field, (Struct, list)) and name not in changes:
            changes[name] = as_released(field, short=short)
    return structs.replace(value, **changes)
