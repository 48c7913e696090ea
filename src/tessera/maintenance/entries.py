"""The entry types of the export format. Each line of an export file is one entry.

Readers reject unknown fields and entry types. A new field that is exported only when it is set needs no new
format, because a release that lacks it rejects it by name. Any other change must increment `FORMAT`. Give
every new field a default, so that older files can still be read.

Format 1 covers only tasks, notes and records. Fields added in format 2 default to `UNSET`, which omits them
from the file.

A task's `brief` is its input, and `uses` and `alone` are the resources that it shares and locks. To park a
task is to make it wait for human input. A requeue replaces a failed or cancelled task with a new one, its
successor. `update_waits` is the operation with which durable tasks wait for children, answers and messages.

See docs/reference/export-format.md.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal, get_args

import msgspec
from msgspec import UNSET, Meta, Struct, UnsetType

from tessera.changes.change import Change
from tessera.core.errors import InvalidRequest
from tessera.core.limits import BLOB_BYTES_MAX, INTEGER_MAX
from tessera.core.models import (
    NULL,
    Document,
    EffectClass,
    IdempotencyKey,
    Key,
    KnownId,
    Labels,
    LabelValue,
    Model,
    Name,
    Prefix,
    Priority,
    Resource,
    Resources,
    State,
    TaskId,
    Version,
    decode,
)
from tessera.core.names import SHA256_PATTERN
from tessera.core.purposes import Subject
from tessera.data.files.models import MediaType
from tessera.queue.limits.models import BudgetScope, DefineBudget
from tessera.queue.models import Layout
from tessera.queue.schedules.models import Cron, Every, Missed, Overlap, Zone
from tessera.queue.steps.models import (
    Amount,
    StepBlobs,
    StepError,
    StepInputText,
    StepKey,
    StepKind,
    StepModel,
    StepName,
)
from tessera.queue.transcripts.models import EntryText, ExitCode, Label, StoredKind

FORMAT: Final = 9
# Every store starts with these buckets. An export includes them only if their description was changed.
BUILT_IN_BUCKETS: Final = {
    "nouns": "What there is: facts, documents, summaries",
    "verbs": "What can be done: scripts, prompts, procedures",
    "kits": "What belongs together: tools and templates",
    "cases": "What happened: examples and their outcomes",
    "provisions": "What work starts from: inputs and settings",
    "traces": "What work leaves behind: logs and transcripts",
}

Count = Annotated[int, Meta(ge=0, le=INTEGER_MAX)]
Seconds = Annotated[float, Meta(ge=0, le=INTEGER_MAX // 1_000_000)]
Sha256 = Annotated[str, Meta(pattern=SHA256_PATTERN)]
KeyHash = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}$(?!\n)")]


class TaskProgress(Model, frozen=True):
    """The progress that a task's last attempt reported.

    `saved_at` is when the task's checkpoint was saved.
    """

    fencing_token: Count
    line: str | None
    fraction: float | None
    reported_at: str | None
    saved_at: str | None


class TaskWaits(Model, frozen=True):
    """The state of a task that uses `update_waits`. `suspended` says how its last lease ended."""

    suspended: bool
    needs_cleanup: bool
    has_unfinished_children: bool
    awaits_message_or_budget: bool = False


class TaskEntry(Model, frozen=True, tag="task"):
    """An exported task, with everything that a worker needs to continue it."""

    task_id: TaskId
    queue: Name
    kind: Name
    effect_class: EffectClass
    priority: Priority
    state: State
    brief: Document
    created_at: str
    updated_at: str
    title: str | None = None
    traceparent: str | None = None
    parent_id: KnownId | None = None
    depends_on: list[KnownId] = []
    requeued_from: KnownId | None = None
    waits_for: Literal["children", "dependencies", "input"] | None = None
    not_before: str | None = None
    cancel_at: str | None = None
    fencing_token: Count = 0
    attempts: Count = 0
    failures: Count = 0
    parks: Count = 0
    park_reason: str | None = None
    parked_by: str | None = None
    resume_at: str | None = None
    input_schema: Document = NULL
    last_error: str | None = None
    cancel_reason: str | None = None
    checkpoint: Document = NULL
    uses: Resources = []
    alone: Resources = []
    unique_key: str | None = None
    unique_seconds: Seconds | None = None  # null: until the task is claimed
    unique_key_released: bool | UnsetType = UNSET  # another task has taken the key over
    inherited_children: list[KnownId] | UnsetType = UNSET  # of a requeued parent
    later: dict[KnownId, str] | UnsetType = UNSET  # `created_at` of related tasks that are later in the file
    not_exported: list[KnownId] | UnsetType = UNSET  # children and successors in queues outside the export
    missing_inputs: bool | UnsetType = UNSET  # retention removed a child or a dependency
    progress: TaskProgress | UnsetType = UNSET
    waits: TaskWaits | UnsetType = UNSET
    labels: Labels | UnsetType = UNSET
    unread_by: LabelValue | UnsetType = UNSET  # the task's sender, until it has read how the task ended
    layout: Layout | UnsetType = UNSET
    route: LabelValue | UnsetType = UNSET  # the address to which it was handed on
    code_change: Change | UnsetType = UNSET  # the state of a coding task that has had an event
    picked_parks: Count | UnsetType = UNSET  # its `parks` when it was picked among competing attempts


class RoundEntry(Model, frozen=True, tag="round"):
    """One round of a coding task: the agent's output, and the last checkpoints of both phases."""

    task_id: KnownId
    number: Count
    ran_in: KnownId  # this task, or one that it retries
    worker: str | None = None
    key_id: str | None = None
    output: Document = NULL
    agent: Document = NULL
    landing: Document = NULL
    why: str | None = None
    cause: str | None = None
    submitted_at: str | None = None
    ended_at: str | None = None
    agent_token: Count | None = None  # this field and the next are of the leases that have reported
    landing_token: Count | None = None


class ResultEntry(Model, frozen=True, tag="result"):
    """One submitted result of a task. `sha256` is its receipt, the hash that proves what was submitted."""

    task_id: KnownId
    idempotency_key: str
    fencing_token: Count
    worker: str
    ok: bool
    output: Document
    error: str | None
    sha256: Sha256
    submitted_at: str
    state: State
    removed_on: str | UnsetType = UNSET  # the day on which retention removed its output and error


class InputEntry(Model, frozen=True, tag="input"):
    """The human input that resumed a parked (waiting) task."""

    task_id: KnownId
    park: Count
    input: Document
    key_id: str | None
    resumed_at: str


class QuestionEntry(Model, frozen=True, tag="question"):
    """A question about a task, with its answer."""

    task_id: KnownId
    question_id: str
    park: Count | None
    fencing_token: Count
    worker: str | None
    key_id: str | None
    text: str
    answer_schema: Document
    asked_at: str
    answer: Document
    answered_by: str | None
    answer_key: str | None
    answered_at: str | None
    wait_key: StepKey | UnsetType = UNSET  # this field and the next two are for questions of `update_waits`
    expires_at: str | UnsetType = UNSET
    withdrawn: bool | UnsetType = UNSET
    purpose: Name | UnsetType = UNSET
    subject: Subject | UnsetType = UNSET
    closed_as: Literal["answered", "withdrawn"] | UnsetType = UNSET


class NoteEntry(Model, frozen=True, tag="note"):
    """A note on a task or on a whole queue."""

    note_id: str
    queue: Name
    task_id: KnownId | None
    worker: str | None
    key_id: str | None
    text: str
    created_at: str
    kind: Name | UnsetType = UNSET
    subject: KnownId | UnsetType = UNSET


class JobEntry(Model, frozen=True, tag="job"):
    """The record of an LLM call that a task made, with its token usage and cost."""

    task_id: KnownId
    job_id: str
    fencing_token: Count
    key_id: str | None
    model: str
    status: str
    usage: Document
    cost_usd: float | None
    created_at: str
    updated_at: str
    worker: str | UnsetType = UNSET


class TranscriptLine(Model, frozen=True, tag="transcript"):
    """One entry of a task's transcript.

    `cursor` is the byte offset in the transcript at which the entry ends, and `size` is the entry's length.
    """

    task_id: KnownId
    cursor: Version
    size: Version
    attempt: Count
    number: Version
    used: Count
    at: str
    exit_code: ExitCode | None
    kind: StoredKind
    label: Label
    text: EntryText


class StepEntry(Model, frozen=True, tag="step"):
    """A durable step: the recorded result of a call inside a task, which retries reuse.

    `output_json` and `detail_json` hold JSON as strings, so that their exact bytes survive a pass through
    tools such as `jq`.
    """

    task_id: KnownId
    key: StepKey
    name: StepName
    kind: StepKind
    output_json: str
    blobs: StepBlobs
    detail_json: str
    error: StepError | None
    duration_seconds: Amount | None
    model: StepModel | None
    input_tokens: Count | None
    output_tokens: Count | None
    cost_usd: Amount | None
    attempt: Count
    recorded_at: str
    inherited: bool


class StepChunkEntry(Model, frozen=True, tag="step_chunk"):
    """A base64 chunk of up to 1 MiB from a blob that a durable step uses.

    `size` is the size of the whole blob, and `chunk` is the zero-based index. Chunks precede the step that
    uses them, and are exported even with `--no-blobs`.
    """

    task_id: KnownId
    sha256: Sha256
    size: Annotated[int, Meta(ge=0, le=BLOB_BYTES_MAX)]
    chunk: Count
    data: bytes


class GroupMember(Model, frozen=True):
    """A child in a group. `task_id` differs from `original_id` if the child was requeued."""

    group: StepKey
    original_id: KnownId
    task_id: KnownId


class GroupsEntry(Model, frozen=True, tag="groups"):
    """Some of the grouped children of a task. Each task that uses `update_waits` has at least one entry."""

    task_id: KnownId
    members: list[GroupMember]


class MessageEntry(Model, frozen=True, tag="message"):
    """A message that was sent to a task. `value_json` has its exact text, unless that is canonical JSON."""

    task_id: KnownId
    number: Version
    mailbox: Name
    key: IdempotencyKey
    sent_at: str
    is_received: bool
    value: Document
    value_json: str | UnsetType = UNSET


class BudgetEntry(Model, frozen=True, tag="budget"):
    """The budget that a task counts against. The tasks of one workflow have the same `budget`."""

    task_id: KnownId
    budget: Annotated[str, Meta(min_length=1, max_length=2_000)]
    usd: Amount | None
    tokens: Count | None
    allowed_usd: Amount | None
    allowed_tokens: Count | None
    spent_usd: float
    spent_tokens: Count
    question_id: KnownId | None
    unpriced_tokens: Count | UnsetType = UNSET


class NamedBudgetEntry(Model, frozen=True, tag="named_budget"):
    """What a queue, task, family or label has spent in `period`, and what was granted beyond its settings."""

    budget: Prefix
    scope: BudgetScope | Literal["label"]
    name: Prefix
    queue: Name | None  # None for a label
    period: Annotated[str, Meta(max_length=10)]  # a date, a month, or empty for all time
    allowed_usd: Amount
    allowed_tokens: Count
    spent_usd: float
    spent_tokens: Count
    question_id: KnownId | None = None
    unpriced_tokens: Count | UnsetType = UNSET


class BudgetRuleEntry(DefineBudget, frozen=True, tag="budget_rule"):
    """The amounts that are declared for a label."""


class StepInputEntry(Model, frozen=True, tag="step_input"):
    """The recorded input of a durable step."""

    task_id: KnownId
    key: StepKey
    input: StepInputText


class RecordEntry(Model, frozen=True, tag="record"):
    """One version of a record."""

    store: Name
    key: Key
    version: Version
    value: Document
    created_at: str
    oldest: bool | UnsetType = UNSET  # retention removed the versions before this one


class ErasedEntry(Model, frozen=True, tag="erased"):
    """The last version of an erased record or object, which a hash of its name identifies."""

    name_hash: Sha256
    version: Version


class EditEntry(Model, frozen=True, tag="edit"):
    """The values that a task had before an edit. `number` counts the task's edits from 1."""

    task_id: KnownId
    number: Version
    change_id: str
    key_id: str | None
    edited_at: str
    queue: Name
    priority: Priority
    not_before: str | None
    cancel_at: str | None
    sha256: Sha256
    brief: Document  # null unless the edit changed the brief or the title
    title: str | None
    attempts: Count | None = None


class RemovedReceipt(Model, frozen=True):
    """A record of how one attempt at a task ended, which is kept after the task is deleted.

    `sha256` is the hash of the submitted result, or null if this attempt ended without one.
    """

    fencing_token: Count
    state: State
    at: str
    sha256: Sha256 | None
    key_hash: KeyHash | None  # of the idempotency key; null if that was TASK_ID:FENCING_TOKEN


class Tombstone(Model, frozen=True):
    """A searchable summary of a task that failed permanently, kept as a warning to other agents.

    `words` is empty. Earlier releases exported search terms from the task's input, which an import ignores.
    """

    value: Document
    created_at: str
    words: str


class RemovedEntry(Model, frozen=True, tag="removed"):
    """The id and receipts of a task that retention removed."""

    task_id: TaskId
    queue: Name
    kind: Name
    effect_class: EffectClass
    removed_on: str
    receipts: Annotated[list[RemovedReceipt], Meta(min_length=1)]
    tombstone: Tombstone | None = None
    owners: list[Annotated[str, Meta(max_length=256)]] | UnsetType = UNSET  # see retention/task_deletion.py


class CostEntry(Model, frozen=True, tag="cost"):
    """One worker's LLM costs for one model and one day.

    Covers only old tasks that have been deleted from the store.
    """

    queue: Name
    day: str
    worker: str
    model: str
    jobs: Count
    unpriced: Count
    cost_usd: float
    labels: Labels | UnsetType = UNSET


class InstructionsEntry(Model, frozen=True, tag="instructions"):
    """The instructions for a queue or for one kind of task.

    In an export file, the instructions are part of the line that describes the queue.
    """

    queue: Name
    text: str
    kind: Name | None = None
    version: Version = 1
    key_id: str | None = None
    created_at: str | None = None


class PauseEntry(Model, frozen=True, tag="pause"):
    """A pause that keeps a queue's tasks from starting before the time `until`.

    If `kind` or `resource` is set, only matching tasks are paused.
    """

    queue: Name
    kind: Name | None
    resource: Resource | None
    until: str
    reason: str | None


class ScheduleEntry(Model, frozen=True, tag="schedule"):
    """An exported schedule.

    `settled_at` is the time up to which the schedule's due runs have been handled.
    """

    name: Name
    task: Document
    cron: Cron | None
    timezone: Zone
    every_seconds: Every | None
    missed: Missed
    overlap: Overlap
    paused: bool
    settled_at: str
    next_at: str | None
    last_task_id: KnownId | None


class ItemEntry(Model, frozen=True, tag="item"):
    """An exported item of a feed (an append-only stream). `cursor` is its position in the feed."""

    feed: Name
    cursor: Version
    payload: Document
    published_at: str
    follows: Count | UnsetType = UNSET  # after a gap: the cursor of the previous item, 0 if there is none


class FeedHeadEntry(Model, frozen=True, tag="feed_head"):
    """An export entry for a gap in the item numbers at the end of a feed (an append-only stream).

    Restoring a backup creates such a gap, so that no number is reused.

    Attributes:
        follows: The number of the feed's last item.
        cursor: The last skipped number. The next item gets `cursor + 1`.
    """

    feed: Name
    cursor: Version
    follows: Version


class BucketEntry(Model, frozen=True, tag="bucket"):
    """A bucket. `created_at` is null for a built-in bucket."""

    name: Name
    description: str | None
    created_at: str | None


class ObjectEntry(Model, frozen=True, tag="object"):
    """One version of an object. `sha256` identifies the blob that holds the version's content."""

    bucket: Name
    key: Key
    version: Version
    sha256: Sha256
    content_type: MediaType
    created_at: str
    oldest: bool | UnsetType = UNSET  # retention removed the versions before this one


Extra = MessageEntry | BudgetEntry | StepInputEntry
Recorded = TranscriptLine | StepEntry | StepChunkEntry | GroupsEntry | Extra
TaskPart = ResultEntry | InputEntry | QuestionEntry | NoteEntry | JobEntry | EditEntry | RoundEntry | Recorded
Setting = BudgetRuleEntry | NamedBudgetEntry | CostEntry | InstructionsEntry | PauseEntry | ScheduleEntry
Sequenced = ItemEntry | FeedHeadEntry | ObjectEntry
Entry = TaskEntry | TaskPart | RemovedEntry | RecordEntry | ErasedEntry | Setting | BucketEntry | Sequenced

_KINDS: Final[dict[str, type[Entry]]] = {kind.__struct_config__.tag: kind for kind in get_args(Entry)}


class _Typed(Struct):
    type: str = ""


def read_entry(document: bytes) -> Entry:
    """Decode an entry, or raise `InvalidRequest` with the name of the invalid field."""
    try:
        kind = _KINDS.get(msgspec.json.decode(document, type=_Typed).type)
    except RecursionError as error:
        raise InvalidRequest("the entry's JSON is nested too deeply") from error
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise InvalidRequest('the entry is not a JSON object with a string in its "type" field') from error
    if kind is None:
        raise InvalidRequest(f"type: must be one of {', '.join(_KINDS)}")
    return decode(document, kind)


def conflict_name(entry: Sequenced) -> str:
    """Return the name that import reports use for the entry's feed or object.

    For example: `feed findings` or `object reports/a.pdf`.
    """
    return f"object {entry.bucket}/{entry.key}" if isinstance(entry, ObjectEntry) else f"feed {entry.feed}"


def references(entry: Entry) -> set[str]:
    """Return the names of the things that an export entry refers to, so an import can detect clashes.

    Most entries refer to tasks, which are named by their ids. Other data gets a label: for example, every
    item of the feed "findings" gives `{"feed findings"}`.
    """
    if isinstance(entry, Sequenced):
        return {conflict_name(entry)}
    if isinstance(entry, RecordEntry):
        return {f"{entry.store}/{entry.key}"}
    named = [getattr(entry, "task_id", None)]
    if isinstance(entry, TaskEntry):
        named += [entry.parent_id, entry.requeued_from, *entry.depends_on]
        named += [*(entry.inherited_children or ()), *(entry.not_exported or ())]
    elif isinstance(entry, GroupsEntry):
        named += [name for member in entry.members for name in (member.original_id, member.task_id)]
    return {task_id for task_id in named if task_id}
