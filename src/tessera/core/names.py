"""Regular expressions for identifiers, and the fixed names of permissions and event types.

The database stores each entry of `EFFECT_CLASSES` and `EVENT_TYPES` as a number: its position in the
sequence. Add new entries at the end, and never reorder them.

A *brief* is a task's input, and a *lease* is a worker's temporary hold on a task. A *step* is a recorded call
in a pipeline. A *requeue* retries a failed (*dead*) task as a new one. docs/reference/glossary.md has the
rest.
"""

from typing import Final

VERSION: Final = "0.9.0"
API_VERSION: Final = 2  # raise it when the client starts to need something that earlier services lack
# The response header that lists the positions of tasks that already existed with a different brief.
OTHER_BRIEFS: Final = "x-other-briefs"
LEASE_KEEPERS: Final = frozenset({"heartbeat", "heartbeat_batch", "reclaim"})  # they keep a lease alive
OMIT_BRIEF: Final = "omit-brief"  # in their `Prefer` header: the client already has the task's input

# In Python, `$` also matches before a trailing newline. The lookahead prevents that and works in JavaScript.
NAME_PATTERN: Final = r"^[a-z0-9][a-z0-9_.-]{0,63}$(?!\n)"
NAME_OR_ALL_PATTERN: Final = r"^(?:\*|[a-z0-9][a-z0-9_.-]{0,63})$(?!\n)"
PATH_WORDS: Final = (
    "batch|cancel|claim|claim-batch|heartbeat|park|release|requeue|resume|split|submit|submit-batch"
)
TASK_ID_PATTERN: Final = rf"^(?!(?:{PATH_WORDS})$)[A-Za-z0-9][A-Za-z0-9_.:-]{{0,127}}$(?!\n)"
KEY_PATTERN: Final = r"^[A-Za-z0-9][A-Za-z0-9_.:-]{0,255}$(?!\n)"
RESOURCE_PATTERN: Final = r"^[^\x00-\x20\x7f*][^\x00-\x1f\x7f*]{0,199}$(?!\n)"
RESOURCES_PATTERN: Final = r"^(?!\*$)[^\x00-\x20\x7f*][^\x00-\x1f\x7f*]{0,198}[^\x00-\x1f\x7f]?$(?!\n)"
LABEL_KEY_PATTERN: Final = r"^(?:[a-z0-9][a-z0-9_.-]{0,63}|tessera:(?:from|to|origin|depth))$(?!\n)"
LABEL_VALUE_PATTERN: Final = r"^[^\x00-\x1f\x7f,\uFDD0]{1,128}$(?!\n)"
SHA256_PATTERN: Final = r"^[0-9a-f]{64}$(?!\n)"
STREAM_ID_PATTERN: Final = r"^[A-Za-z0-9._-]{1,40}$(?!\n)"
SUSPECT_PREFIX: Final = "suspect:"  # starts the key of a failure whose output is the step to run again
# Starts the error of a task that has failed with `CodeChanged`.
STOP_MARK: Final = "Tessera stopped the task: "
DECISION_PREFIX: Final = "decided:"  # starts the key of the row that holds a requeue's `on_change`
DOUBT_PREFIX: Final = "doubt:"  # starts the key of an internal step that warns of an inexact replay
# Other strings lose U+0000 and U+FDD0 in a request. In a step's key, that could merge two different steps.
STEP_KEY_PATTERN: Final = r"^[^\x00\uFDD0]{1,200}$(?!\n)"
MEDIA_TYPE_PATTERN: Final = r"^[A-Za-z0-9][\x21\x23-\x2e\x30-\x39\x41-\x7e]{0,99}/[\x20-\x7e]{1,150}$(?!\n)"
ASCII_PATTERN: Final = r"^[\x20-\x7f]*$(?!\n)"
IDEMPOTENCY_KEY_PATTERN: Final = r"^[\x21-\x7e]{1,255}$(?!\n)"
ENTITY_PATTERN: Final = r"^(?:0|[1-9][0-9]{0,17})(?:\.(?:0|[1-9][0-9]{0,17})){2}$(?!\n)"
WORKSPACE_PATTERN: Final = r"^ws_[A-Za-z0-9][A-Za-z0-9_-]{0,63}$(?!\n)"
AGENT_PATTERN: Final = r"^agt_[A-Za-z0-9][A-Za-z0-9_-]{0,63}$(?!\n)"
ROLE_PATTERN: Final = r"^role_[A-Za-z0-9][A-Za-z0-9_-]{0,63}$(?!\n)"
CHANGE_PATTERN: Final = r"^c_[0-9a-f]{15}[0-9a-f]{8}$(?!\n)"
TRACEPARENT_PATTERN: Final = r"^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$(?!\n)"
ORIGIN_PATTERN: Final = (
    # the format of a browser's Origin header
    r"^https?://(?:[a-z0-9.\-]+|\[[0-9a-f:]+\])(?::[0-9]{1,5})?$(?!\n)"
)
HOST_PATTERN: Final = r"^[a-z0-9.\-]+$(?!\n)"
# matches anything that looks like a Tessera secret
API_KEY_PATTERN: Final = r"(tessera|approval|whsec)_[A-Za-z0-9_+/=-]{16,}"

# The description of each pattern that error messages show instead of the regular expression.
FORMS: Final = {
    NAME_PATTERN: "a name (up to 64 lowercase letters, digits or . _ -, starting with a letter or digit)",
    NAME_OR_ALL_PATTERN: "a name (up to 64 lowercase letters, digits or . _ -), or * for all",
    TASK_ID_PATTERN: "a task id (up to 128 letters, digits or . _ : -, starting with a letter or digit, "
    "and not a reserved word such as claim)",
    KEY_PATTERN: "a key (up to 256 letters, digits or . _ : -, starting with a letter or digit)",
    RESOURCE_PATTERN: "a resource such as account:acme (up to 200 characters, no * or control characters)",
    RESOURCES_PATTERN: "a resource such as account:acme, or a prefix followed by * such as account:*",
    LABEL_KEY_PATTERN: "a name (up to 64 lowercase letters, digits or . _ -, starting with a letter or "
    "digit)",
    LABEL_VALUE_PATTERN: "a label's value (1 to 128 characters, no commas or control characters)",
    SHA256_PATTERN: "a SHA-256 hash (64 lowercase hex digits)",
    STEP_KEY_PATTERN: "a key or name (1 to 200 characters, except U+0000 and U+FDD0)",
    MEDIA_TYPE_PATTERN: "a media type such as text/plain",
    ASCII_PATTERN: "ASCII text without control characters",
    IDEMPOTENCY_KEY_PATTERN: "an idempotency key (1 to 255 visible ASCII characters)",
    WORKSPACE_PATTERN: "a workspace id (ws_, a letter or digit, then up to 63 letters, digits, _ or -)",
    AGENT_PATTERN: "an agent id (agt_, a letter or digit, then up to 63 letters, digits, _ or -)",
    ROLE_PATTERN: "a role id (role_, a letter or digit, then up to 63 letters, digits, _ or -)",
    CHANGE_PATTERN: "a change id (c_ followed by 23 hex digits)",
    TRACEPARENT_PATTERN: "a W3C traceparent",
    ORIGIN_PATTERN: "an origin such as https://board.example or http://localhost:3000 (scheme, lowercase "
    "host and optional port, with no path or wildcard)",
    HOST_PATTERN: "a lowercase host name or address without a port, such as tessera.example",
    ENTITY_PATTERN: "a topic or account id such as 0.0.1002",
}

ALL: Final = "*"  # in a grant, matches every queue or task kind

EFFECT_CLASSES: Final = ("read", "write-internal", "write-repo", "public")
EFFECT_RANK: Final = {name: rank for rank, name in enumerate(EFFECT_CLASSES)}
ADMIN_EFFECTS: Final = frozenset({EFFECT_RANK["write-repo"], EFFECT_RANK["public"]})

SCOPES: Final = ("admin", "store", "agent:runtime", "delegate", "view")
DELEGATE: Final = "delegate"  # the scope that keeps a key from claiming tasks and answering questions
VIEW: Final = "view"  # the scope that keeps a key from writing, and from reading recorded steps
LITE: Final = "lite"  # the kind of every task in a workspace
RUNTIME: Final = "agent:runtime"  # the scope that lets a workspace's agents claim tasks

TOMBSTONES: Final = "negative.knowledge"  # the record store in which dead tasks leave a tombstone
REFLEXES: Final = "tessera.reflexes"  # the only reserved record store that users can write to
APP_SIGNATURES: Final = "app-signatures"  # the record store for the signatures of durable tasks
APP_DECLARATIONS: Final = "app-declarations"  # the record store for the limits and schedules of apps
OWN_STORES: Final = (TOMBSTONES, APP_SIGNATURES, APP_DECLARATIONS)  # the record stores that Tessera writes
RESERVED_STORE_PREFIX: Final = "tessera."  # record store names with this prefix are reserved

REMOVED_QUEUE_PREFIX: Final = "tessera.removed-queue."  # starts the name of what remains of a removed queue
CLEANUP_PREFIX: Final = "cleanup_"  # starts the id of a task that cleans up after a durable task

OCTETS: Final = "application/octet-stream"  # the default media type

EVENT_TYPES: Final = (
    "queue_defined", "enqueued", "claimed", "heartbeat", "submitted", "retry_scheduled",
    "dead_lettered", "lease_lapsed", "split", "parent_ready", "dependencies_met", "parked",
    "resumed", "park_expired", "cancelled", "jobs_cancel_requested", "job_registered",
    "job_updated", "records_written", "blob_stored", "bucket_defined", "object_stored",
    "feed_published", "key_issued", "key_revoked", "released", "requeued", "queue_paused",
    "queue_resumed", "approval_issued", "store_restored", "workspace_defined", "role_defined",
    "agent_defined", "queue_assigned", "contest_voided", "noted", "asked", "answered", "instructions_set",
    "dismissed", "renewed", "schedule_defined", "schedule_removed", "slots_skipped", "edited",
    "limit_defined", "starts_paused", "retention_set", "removed", "imported", "failures_reset",
    "message_sent", "held_back",
)  # fmt: skip
EVENT_NUMBER: Final = {name: number for number, name in enumerate(EVENT_TYPES)}
ENDING_EVENTS: Final = frozenset({"submitted", "dead_lettered", "cancelled"})  # events that can end a task

# The output of a failed result whose cause is that children are dead or cancelled. A requeue includes them.
FAILED_CHILDREN: Final = {"cause": "failed_children"}
ERROR_CAUSE: Final = "error_cause"  # the field of a failure's output that has its cause id
CODING_QUEUE: Final = "tasks"  # from which coding agents take tasks by default
CALL_KIND: Final = "tessera.call"  # of a coding agent's task that a workflow has started
LANDING_KIND: Final = "land"  # of a workflow's task that merges the work of a call
# Of the queue for the checks and landings that workflows ask for. Only a key that covers it may land changes.
LANDING_QUEUE_SUFFIX: Final = ".landing"
TEAM_QUEUE: Final = "team-agents"  # has the tasks for which leads start agents
DELEGATED_PREFIX: Final = "delegated-"  # of the ids of the tasks that agents delegate
DEFAULT_MAILBOX: Final = "default"
ATTACHMENTS_MAILBOX: Final = "tessera.attachments"  # has the files that come with a coding task
STOP_MAILBOX: Final = "tessera.stop"  # an unread message in it stops a workflow's stoppable steps
WORKER_RESOURCE_PREFIX: Final = "worker:"  # of the resource whose pause shows that a worker waits
LAPSED: Final = "lease lapsed"  # the error of an attempt whose lease expired

# The module that starts a Landlock sandbox. The wake service recognizes it in a supervisor's arguments.
LANDLOCK_ENTRY: Final = "sandbox.landlock_entry.main"


def is_own_store(name: str) -> bool:
    """Return True if a record store holds Tessera's bookkeeping, rather than what users have stored."""
    return name in OWN_STORES
