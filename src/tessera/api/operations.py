"""The table of all operations: their request and response models, permissions, HTTP routes and idempotency.

This table drives the library, the HTTP client and routes, the OpenAPI document, the MCP tools and the
reference pages. CLI commands are written by hand; the table only names each operation's command for the
documentation.

Each `Row` starts with the operation's function, its request and response models, its HTTP path, the
permission that it needs, and its command. `Verb` is the type of an operation's function.
"""

from __future__ import annotations

from functools import cached_property
from importlib import import_module
from typing import TYPE_CHECKING, Any, Literal

from msgspec import Struct

from tessera import models
from tessera.core.errors import Forbidden

if TYPE_CHECKING:
    from tessera.access.grants import Caller
    from tessera.access.guard import Guarded
    from tessera.core.models import Answer, Model
    from tessera.storage.operations import Operation
    from tessera.storage.port import Verb

Tool = Literal["core", "wide"] | None


class Row(Struct, frozen=True, dict=True):
    """One API operation, such as `claim`: its function, models, permissions and HTTP route.

    A function is given as a dotted path within this package. A model is given as a name in `tessera.models`.
    Functions and models are imported on first use, so that running one operation does not load the other
    operations.
    """

    function_path: Verb | str  # the function; a generator of steps if it needs several transactions
    request_name: type[Model] | str
    response_name: type[Answer] | str
    path: str | None  # None if the operation is not available over HTTP
    needs: str  # the required permission, in words for the documentation
    command: str  # the `tessera` command that uses it
    method: str = "POST"
    status: int = 200
    header: str | None = None  # a request field that is sent as an HTTP header
    needs_header: bool = False  # the header is required
    waits: bool = False  # supports long polling
    slow: bool = False  # may work for minutes on a large store, so clients wait longer
    urgent: bool = False  # has a deadline, so it runs ahead of other operations
    provisional: bool = False  # responds immediately, with data that may not be durable yet
    body: str = "json"  # "bytes": the body is the upload; fields go in the path, query and header
    response_body: str = "json"  # "bytes": the response body is the content; metadata goes in headers
    is_multi_transaction: bool = False  # has a JSON body, but may need several transactions or the claim log
    flag: str | None = None  # the query flag that selects this operation among those with the same path
    tool: Tool = None  # the MCP tool set that includes the operation
    many: Verb | str | None = None  # a variant that handles many callers' requests together
    is_query: bool = False  # read-only, but a POST, because the request may be too long for a URL
    shows_steps: bool = False  # returns recorded steps, whose values are not redacted
    idempotent: bool = False  # a write that clients may resend when its response is lost
    idempotent_with: str = ""  # the field that makes a write idempotent; "list.field" if every item needs it

    @cached_property
    def name(self) -> str:
        """The operation's name, which is the same in the library, in MCP and in the docs."""
        return (
            self.function_path.rpartition(".")[2]
            if isinstance(self.function_path, str)
            else str(self.function_path.__name__)
        )

    @cached_property
    def function(self) -> Verb:
        """The function that implements the operation."""
        return _import_function(self.function_path)

    @cached_property
    def request(self) -> type[Model]:
        """The request model."""
        return _model(self.request_name)

    @cached_property
    def response(self) -> type[Answer]:
        """The response model."""
        return _model(self.response_name)

    @property
    def reads(self) -> bool:
        """True if the operation is read-only."""
        return self.is_query or self.method == "GET"

    def authorize(self, caller: Caller) -> None:
        """Raise `Forbidden` if the caller has the `view` scope, and the operation writes or shows steps.

        Why: docs/decisions/keys.md#view-keys
        """
        if not caller.is_viewer:
            return
        if not self.reads:
            raise Forbidden("an API key with the `view` scope cannot make changes: use another key")
        if self.shows_steps:
            raise Forbidden("an API key with the `view` scope cannot read recorded steps: use another key")

    def start(self, caller: Caller, *arguments: object) -> Operation[Any]:
        """Authorize the caller of a multi-transaction operation, and return the operation's generator."""
        self.authorize(caller)
        return self.function(*arguments)

    def run(self) -> Guarded:
        """Return the operation's function, wrapped so that the caller's API key is checked first."""
        from tessera.access.guard import Guarded  # imported lazily: clients do not need it

        many = None if self.many is None else _import_function(self.many)
        return Guarded(
            self.function,
            many,
            authorize=self.authorize,
            provisional=self.provisional,
            low_priority=self.waits,
            urgent=self.urgent,
        )


def _import_function(verb: Verb | str) -> Any:
    if not isinstance(verb, str):
        return verb
    module, _, name = verb.rpartition(".")
    return getattr(import_module(f"tessera.{module}"), name)


def _model(model: type[Model] | str) -> Any:
    assert not isinstance(model, str) or model in models.__all__, f"run `make generate` to export {model}"
    return getattr(models, model) if isinstance(model, str) else model


_IDEMPOTENCY = "idempotency_key"
_HOLDER = "the key that claimed"
_QUEUE = "key for the queue"
_ANY = "any key; results are limited to its queues"
_STORE = "key with store scope"
_RECORD = "/v1/stores/{store}/records/{key}"
_LITE = "/v1/lite"
_AGENT = "key with scope agent:runtime, of the queue's workspace"
_WORKSPACE = "admin, or a key of the workspace"
_OBJECT = "/v1/buckets/{bucket}/objects/{key}"

_ROWS: tuple[Row, ...] = (
    Row(
        "queue.define_queue.define_queue", "DefineQueue", "QueueConfig", "/v1/queues/define", "admin",
        "queues define", idempotent=True,
    ),
    Row(
        "queue.define_queue.pause_queue", "QueueRef", "QueueConfig", "/v1/queues/pause", "admin",
        "queues pause", idempotent=True,
    ),
    Row(
        "queue.define_queue.resume_queue", "QueueRef", "QueueConfig", "/v1/queues/resume", "admin",
        "queues resume", idempotent=True,
    ),
    Row(
        "queue.queries.queues", "ListNames", "Queues", "/v1/queues", "any key", "queues list",
        method="GET", tool="core",
    ),
    Row(
        "queue.queries.backlog", "AskBacklog", "Backlog", "/v1/queues/{name}/backlog", _QUEUE,
        "queues backlog", "GET",
    ),
    Row(
        "queue.limits.queue_limits.limits", "AskLimits", "Limits", "/v1/limits", _QUEUE, "limits show", "GET",
    ),
    Row(
        "queue.limits.queue_limits.define_limit", "DefineLimit", "QueueLimit", "/v1/limits/define", "admin",
        "limits define", idempotent=True,
    ),
    Row(
        "queue.limits.queue_limits.define_shared_limit", "DefineSharedLimit", "SharedLimit",
        "/v1/limits/shared/define", "admin for all queues", "limits define --all-queues",
    ),
    Row(
        "queue.limits.queue_limits.remove_shared_limit", "SharedLimitRef", "RemovedSharedLimit",
        "/v1/limits/shared/remove", "admin for all queues", "limits unshare",
    ),
    Row(
        "queue.limits.queue_limits.shared_limits", "AskSharedLimits", "SharedLimits", "/v1/limits/shared",
        "admin for all queues; any key with `resource`", "limits show --all-queues", "GET",
    ),
    Row(
        "queue.limits.queue_limits.pause_starts", "PauseStarts", "PausedStarts", "/v1/limits/pause",
        "key for the queue and the kind; admin for over an hour, or to end a pause", "limits pause",
    ),
    Row(
        "queue.enqueue.enqueue", "TaskSpec", "Enqueued", "/v1/tasks",
        "key for the queue, the kind and each dependency's queue, holding the effect class (admin for "
        "write-repo and public)", "enqueue", status=201, tool="wide", idempotent_with="task_id",
    ),
    Row(
        "queue.enqueue.enqueue_batch", "TaskBatch", "EnqueuedBatch", "/v1/tasks/batch",
        "the permissions to enqueue each task", "enqueue-batch", status=201, idempotent_with="tasks.task_id",
    ),
    Row(
        "queue.claim.claim", "Claim", "Lease", "/v1/tasks/claim",
        "key for the queue, kind and effect class", "claim", header=_IDEMPOTENCY, waits=True, tool="core",
        many="queue.claim.claims",
    ),
    Row(
        "queue.claim.claimable", "ListClaimable", "ClaimableTasks", "/v1/claimable",
        "key for the queue, kind and effect class", "wake bridge", idempotent=True,
    ),
    Row(
        "queue.claim.claim_batch", "ClaimBatch", "Leases", "/v1/tasks/claim-batch",
        "key for the queue, kind and effect class", "claim --limit", header=_IDEMPOTENCY, waits=True,
        many="queue.claim.claims",
    ),
    Row(
        "queue.heartbeat.heartbeat", "Heartbeat", "Lease", "/v1/tasks/heartbeat", _HOLDER,
        "heartbeat", urgent=True, tool="core", idempotent=True,
    ),
    Row(
        "queue.heartbeat.heartbeat_batch", "HeartbeatBatch", "Extended",
        "/v1/leases/heartbeat-batch", _HOLDER, "heartbeat-batch", urgent=True, idempotent=True,
    ),
    Row(
        "queue.heartbeat.reclaim", "Reclaim", "Lease", "/v1/leases/reclaim",
        "the key that claimed; if that is revoked or expired, the permissions of `claim`", "work",
        urgent=True, idempotent=True,
    ),
    Row(
        "queue.lifecycle.leases.read_lease", "ReadLease", "LeaseText", "/v1/tasks/{task_id}/lease/{part}",
        _HOLDER, "read-lease", "GET",
    ),
    Row(
        "queue.submit.submit", "Submit", "Receipt", "/v1/tasks/submit", _HOLDER, "submit",
        header=_IDEMPOTENCY, needs_header=True, tool="core", many="queue.submit.submits",
        idempotent_with=_IDEMPOTENCY,
    ),
    Row(
        "queue.submit.submit_batch", "SubmitBatch", "Submitted", "/v1/tasks/submit-batch", _HOLDER,
        "submit-batch", idempotent_with="submits.idempotency_key",
    ),
    Row(
        "queue.submit_and_claim.submit_and_claim", "SubmitAndClaim", "SubmittedAndClaimed",
        "/v1/leases/submit-and-claim", "the key that claimed; for new leases, the permissions of `claim`",
        "submit-batch --claim", header=_IDEMPOTENCY,
        many="queue.submit_and_claim.submits_and_claims", idempotent_with="submits.idempotency_key",
    ),
    Row(
        "changes.operations.code_change", "AskCodeChange", "StoredChange", "/v1/tasks/{task_id}/code-change",
        _QUEUE, "tasks show", "GET",
    ),
    Row(
        "changes.operations.code_changes", "AskChanges", "Changes", "/v1/code-changes/list", _ANY, "status",
        is_query=True,
    ),
    Row(
        "changes.operations.advance_code_change", "AdvanceChange", "Advanced", "/v1/code-changes/advance",
        "the key that claimed; without a lease, the permissions to cancel the task, or to enqueue it", "up",
        idempotent_with="fencing_token",
    ),
    Row(
        "changes.contests.pick_attempt", "PickAttempt", "Pick", "/v1/code-changes/pick", _HOLDER, "up",
        idempotent=True,
    ),
    Row(
        "queue.split.split", "Split", "Children", "/v1/tasks/split",
        "the key that claimed, holding each child's effect class", "split", tool="core",
    ),
    Row(
        "queue.split.fan_out", "FanOut", "Children", "/v1/leases/fan-out",
        "the key that claimed, holding each child's effect class", "fan-out",
    ),
    Row(
        "queue.steps.child_results.child_results", "ListChildResults", "ChildResults",
        "/v1/tasks/{task_id}/children", "key for the queue; unless it holds the task's lease, also for each "
        "child's queue", "tasks children", "GET",
    ),
    Row(
        "queue.waits.update_waits.update_waits", "UpdateWaits", "Waits", "/v1/leases/waits",
        "the key that claimed, holding each child's effect class", "work", idempotent=True,
    ),
    Row(
        "queue.steps.child_results.group_results", "ListGroupResults", "GroupResults", "/v1/group-results",
        "key for the queue; unless it holds the task's lease, also for each child's queue", "work",
        is_query=True, shows_steps=True,
    ),
    Row("queue.park.park", "Park", "TaskView", "/v1/tasks/park", _HOLDER, "park", tool="core"),
    Row(
        "queue.resume.resume", "Resume", "TaskView", "/v1/tasks/resume",
        "key for the queue and the effect class (admin for write-repo and public), except the key that "
        "parked the task (unless it is an admin key)", "resume", tool="core",
    ),
    Row(
        "queue.release.release", "Release", "TaskView", "/v1/tasks/release", _HOLDER, "release",
        tool="wide",
    ),
    Row(
        "queue.cancel.cancel", "Cancel", "TaskView", "/v1/tasks/cancel",
        "key for the queue and the effect class", "cancel", tool="wide",
    ),
    Row(
        "queue.lineage.requeue.requeue", "Requeue", "Successor", "/v1/tasks/requeue", "admin", "requeue",
        idempotent=True,
    ),
    Row(
        "monitoring.triage.search.find_tasks", "FindTasks", "FoundTasks", "/v1/task-search", _ANY,
        "tasks find", "GET",
    ),
    Row(
        "monitoring.triage.search.count_tasks", "CountTasks", "TaskCount", "/v1/task-search/count", _ANY,
        "tasks find --count", "GET",
    ),
    Row(
        "monitoring.triage.search.failures", "AskFailures", "FailureGroups", "/v1/failures", _ANY,
        "tasks failures", "GET",
    ),
    Row(
        "monitoring.triage.bulk_changes.requeue_tasks", "RequeueTasks", "Requeued", "/v1/changes/requeue",
        "admin", "tasks requeue",
    ),
    Row(
        "monitoring.triage.bulk_changes.cancel_tasks", "CancelTasks", "CancelledTasks", "/v1/changes/cancel",
        "admin", "tasks cancel",
    ),
    Row(
        "monitoring.triage.bulk_changes.dismiss_tasks", "DismissTasks", "Dismissed", "/v1/changes/dismiss",
        "admin", "tasks dismiss",
    ),
    Row(
        "monitoring.triage.editing.edit_tasks", "EditTasks", "Edited", "/v1/changes/edit", "admin",
        "tasks edit",
    ),
    Row(
        "monitoring.triage.bulk_changes.change", "AskChange", "Change", "/v1/changes/{change_id}", "admin",
        "tasks undo", "GET",
    ),
    Row("monitoring.triage.workers.workers", "AskWorkers", "Workers", "/v1/workers", _ANY, "workers", "GET"),
    Row(
        "monitoring.triage.workers.announce_worker", "AnnounceWorker", "Announced", "/v1/workers/announce",
        _QUEUE, "work", idempotent=True,
    ),
    Row(
        "monitoring.triage.workers.joined_agents", "Nothing", "JoinedAgents", "/v1/agents", _ANY, "status",
        "GET",
    ),
    Row(
        "monitoring.triage.workers.announce_agent", "AnnounceAgent", "Announced", "/v1/agents/announce",
        _QUEUE, "mcp", idempotent=True,
    ),
    Row("monitoring.triage.costs.costs", "AskCosts", "Costs", "/v1/costs", _ANY, "costs", "GET"),
    Row(
        "monitoring.statistics.report.statistics", "AskStatistics", "Statistics", "/v1/statistics", _ANY,
        "stats", "GET",
    ),
    Row(
        "monitoring.statistics.rollup.update_statistics", "Nothing", "StatisticsUpdated", None, "admin",
        "stats",
    ),
    Row(
        "queue.handover.overview.overview", "ListOverview", "Overview", "/v1/overview", _ANY,
        "tasks overview", "GET",
    ),
    Row(
        "queue.handover.overview.handover", "TaskRef", "Handover", "/v1/tasks/{task_id}/handover", _QUEUE,
        "tasks handover", "GET",
    ),
    Row(
        "queue.handover.overview.sent_tasks", "ListSentTasks", "SentTasks", "/v1/sent-tasks", _ANY,
        "status", "GET",
    ),
    Row(
        "queue.handover.overview.mark_sent_tasks", "MarkSentTasks", "MarkedSentTasks",
        "/v1/sent-tasks/mark", "key for the queue and the task's kind", "mcp", idempotent=True,
    ),
    Row(
        "queue.handover.notes.note", "AddNote", "Note", "/v1/notes", "key for the queue and the task's kind",
        "notes add", status=201,
    ),
    Row("queue.handover.notes.notes", "ListNotes", "Notes", "/v1/notes", _ANY, "notes list", "GET"),
    Row(
        "queue.handover.questions.ask", "AskQuestion", "Question", "/v1/questions", _HOLDER, "questions ask",
        status=201,
    ),
    Row(
        "queue.handover.questions.answer", "AnswerQuestion", "Question", "/v1/questions/{question_id}/answer",
        "key for the queue and the effect class (admin for write-repo and public), except the key that "
        "asked (unless it is an admin key)", "questions answer",
    ),
    Row(
        "queue.handover.questions.question", "QuestionRef", "Question", "/v1/questions/{question_id}", _QUEUE,
        "questions show", "GET",
    ),
    Row(
        "queue.handover.questions.questions", "ListQuestions", "Questions", "/v1/questions",
        _ANY, "questions list", "GET",
    ),
    Row(
        "queue.handover.notes.set_instructions", "SetInstructions", "Instructions", "/v1/instructions",
        "admin", "instructions set",
    ),
    Row(
        "queue.handover.notes.instructions", "AskInstructions", "QueueInstructions",
        "/v1/instructions", _QUEUE, "instructions show", "GET",
    ),
    Row(
        "queue.transcripts.operations.append_transcript", "AppendTranscript", "TranscriptAppended",
        "/v1/transcripts", _HOLDER, "work", idempotent=True,
    ),
    Row(
        "queue.transcripts.operations.transcript", "ReadTranscript", "Transcript",
        "/v1/tasks/{task_id}/transcript", _QUEUE, "logs", "GET",
    ),
    Row(
        "queue.transcripts.streams.append_streams", "AppendStreams", "StreamsAppended", "/v1/streams",
        _HOLDER, "work", idempotent=True,
    ),
    Row(
        "queue.transcripts.streams.stream", "ReadStream", "StreamPage", "/v1/tasks/{task_id}/stream", _QUEUE,
        "stream", "GET",
    ),
    Row(
        "queue.transcripts.streams.streams", "ReadStreams", "StreamPages", "/v1/streams/read", _QUEUE,
        "stream", is_query=True,
    ),
    Row(
        "queue.waits.mailboxes.send_message", "SendMessage", "MessageSent", "/v1/tasks/{task_id}/messages",
        "key for the queue and the effect class (admin for write-repo and public)", "tasks send",
        idempotent_with="key",
    ),
    Row(
        "queue.waits.mailboxes.task_messages", "ListTaskMessages", "TaskMessages",
        "/v1/tasks/{task_id}/messages", _QUEUE, "tasks show", "GET",
    ),
    Row(
        "queue.steps.metering.start_step", "StartStep", "StepAdmission", "/v1/steps/start", _HOLDER, "work",
        idempotent=True, many="queue.steps.metering.start_many",
    ),
    Row(
        "queue.steps.metering.record_costs", "RecordCosts", "StepsRecorded", "/v1/steps/costs", _QUEUE,
        "work", idempotent=True,
    ),
    Row(
        "queue.limits.named_budgets.check_budget", "CheckBudget", "Budget", "/v1/budgets/check", _QUEUE,
        "work", idempotent=True,
    ),
    Row(
        "queue.limits.named_budgets.define_budget", "DefineBudget", "BudgetRule", "/v1/budgets/define",
        "admin for all queues", "limits budget", idempotent=True,
    ),
    Row(
        "queue.limits.named_budgets.budgets", "AskBudgets", "Budgets", "/v1/budgets",
        "admin for all queues; any key with `label`", "limits budgets", "GET",
    ),
    Row(
        "queue.steps.rerun.rerun", "Rerun", "Enqueued", "/v1/tasks/{task_id}/rerun", "admin", "rerun",
        idempotent_with="new_task_id",
    ),
    Row(
        "monitoring.triage.costs.workflow_cost", "WorkflowRef", "WorkflowCost", "/v1/tasks/{task_id}/cost",
        _QUEUE, "steps", "GET",
    ),
    Row(
        "monitoring.workflows.latest_jobs.team_jobs", "ListTeamJobs", "TeamJobs", "/v1/team-jobs", _QUEUE,
        "status", "GET",
    ),
    Row(
        "monitoring.triage.workflow_waits.workflow_waits", "ListWorkflowWaits", "WorkflowWaits",
        "/v1/tasks/{task_id}/waits", _QUEUE, "tasks waits", "GET",
    ),
    Row(
        "queue.steps.recorded_steps.record_steps", "RecordSteps", "StepsRecorded", "/v1/steps", _HOLDER,
        "work", idempotent=True, many="queue.steps.recorded_steps.record_many",
    ),
    Row(
        "queue.steps.recorded_steps.steps", "ReadSteps", "Steps", "/v1/tasks/{task_id}/steps", _QUEUE,
        "steps", "GET", shows_steps=True,
    ),
    Row(
        "queue.steps.doubts.doubts", "ListDoubts", "Doubts", "/v1/tasks/{task_id}/doubts", _QUEUE, "steps",
        "GET",
    ),
    Row(
        "queue.steps.doubts.doubt_groups", "Nothing", "DoubtGroups", "/v1/doubts", _ANY, "status", "GET",
    ),
    Row(
        "queue.steps.doubts.doubted_tasks", "ListDoubtedTasks", "DoubtedTasks", "/v1/doubts/tasks", _ANY,
        "tasks doubts", "GET",
    ),
    Row(
        "queue.steps.doubts.dismiss_doubts", "DismissDoubts", "DismissedDoubts", "/v1/doubts/dismiss",
        "admin", "tasks doubts", idempotent=True,
    ),
    Row(
        "queue.steps.recorded_steps.put_step_blob", "PutStepBlob", "Blob", "/v1/tasks/{task_id}/steps/blobs",
        _HOLDER, "work", status=201, body="bytes", idempotent=True,
    ),
    Row(
        "queue.steps.recorded_steps.step_blob", "ReadStepBlob", "Content",
        "/v1/tasks/{task_id}/steps/blobs/{sha256}", _QUEUE, "steps", "GET", header="range",
        response_body="bytes", shows_steps=True,
    ),
    Row(
        "queue.model_jobs.register_job", "RegisterJob", "Job", "/v1/jobs", _HOLDER, "jobs register",
        status=201, idempotent=True,
    ),
    Row(
        "queue.model_jobs.update_job", "UpdateJob", "Job", "/v1/jobs/{job_id}", _HOLDER, "jobs update",
        idempotent=True,
    ),
    Row(
        "queue.model_jobs.jobs", "ListJobs", "Jobs", "/v1/jobs", _ANY, "jobs list",
        "GET",
    ),
    Row(
        "queue.schedules.schedules.define_schedule", "DefineSchedule", "Schedule", "/v1/schedules/define",
        "admin", "schedules define", tool="wide", idempotent=True,
    ),
    Row(
        "queue.schedules.schedules.schedules", "ListNames", "Schedules", "/v1/schedules", _ANY,
        "schedules list", "GET", tool="wide",
    ),
    Row(
        "queue.schedules.schedules.run_schedule", "ScheduleRef", "Enqueued", "/v1/schedules/run", "admin",
        "schedules run", status=201,
    ),
    Row(
        "queue.schedules.schedules.remove_schedule", "ScheduleRef", "Schedule", "/v1/schedules/remove",
        "admin", "schedules remove",
    ),
    Row(
        "retention.periods.retention", "Nothing", "Retention", "/v1/retention", "admin", "retention show",
        "GET",
    ),
    Row("retention.periods.set_retention", "SetRetention", "Term", "/v1/retention", "admin", "retention set"),
    Row(
        "retention.periods.expired", "AskExpired", "Expired", "/v1/retention/expired", "admin",
        "retention set --dry-run", "GET",
    ),
    Row(
        "retention.removal.remove_expired", "Nothing", "Removed", "/v1/retention/remove", "admin",
        "retention run", is_multi_transaction=True,
    ),
    Row(
        "retention.receipt_log.removed_task", "RemovedRef", "RemovedTaskView",
        "/v1/retention/tasks/{task_id}", _QUEUE, "retention proof", "GET",
    ),
    Row(
        "erasure.tasks.erase_tasks", "EraseTasks", "ErasedTasks", "/v1/erase/tasks",
        "admin", "tasks erase", is_multi_transaction=True, idempotent=True, slow=True,
    ),
    Row(
        "erasure.stored_data.erase_records", "EraseRecords", "ErasedKeys", "/v1/erase/records",
        "admin with store scope", "records erase", is_multi_transaction=True, idempotent=True, slow=True,
    ),
    Row(
        "erasure.stored_data.erase_objects", "EraseObjects", "ErasedKeys", "/v1/erase/objects",
        "admin with store scope", "objects erase", is_multi_transaction=True, idempotent=True, slow=True,
    ),
    Row(
        "erasure.stored_data.erase_blob", "EraseBlob", "ErasedBlob", "/v1/erase/blob",
        "admin with store scope", "blobs erase", is_multi_transaction=True, idempotent=True, slow=True,
    ),
    Row(
        "erasure.queues.remove_queue", "RemoveQueue", "RemovedQueue", "/v1/queues/remove",
        "admin", "queues remove", is_multi_transaction=True, idempotent=True, slow=True,
    ),
    Row(
        "erasure.purging.purge", "Nothing", "Erasure", "/v1/purge",
        "admin", "purge", is_multi_transaction=True, slow=True,
    ),
    Row(
        "maintenance.export_entries.export_entries", "ExportEntries", "Exported", "/v1/export", "admin",
        "export", "GET", shows_steps=True,
    ),
    Row(
        "maintenance.import_entries.import_entries", "ImportEntries", "Imported", "/v1/import", "admin",
        "import",
    ),
    Row("maintenance.reap.reap", "Nothing", "Reaped", "/v1/admin/reap", "admin", "reap", idempotent=True),
    Row(
        "queue.queries.task", "AskTask", "TaskView", "/v1/tasks/{task_id}", _QUEUE, "tasks show",
        "GET", tool="wide",
    ),
    Row(
        "queue.queries.tasks", "AskTasks", "Tasks", "/v1/tasks", _ANY,
        "tasks list", "GET",
    ),
    Row(
        "queue.queries.results", "TaskRef", "Results", "/v1/tasks/{task_id}/results", _QUEUE,
        "tasks results", "GET", tool="wide",
    ),
    Row("queue.queries.counts", "AskCounts", "Counts", "/v1/counts", "any key", "counts", "GET"),
    Row(
        "queue.queries.health", "Nothing", "Health", "/v1/health", "nothing", "health", "GET",
        provisional=True,
    ),
    Row("queue.queries.events", "ListEvents", "Events", "/v1/events", "admin", "events", "GET"),
    Row(
        "monitoring.alerts.operations.alerts", "ListAlerts", "Alerts", "/v1/alerts", "admin", "alerts list",
        "GET",
    ),
    Row(
        "monitoring.alerts.operations.dismiss_alert", "AlertRef", "Alert", "/v1/alerts/{alert_id}/dismiss",
        "admin", "alerts dismiss",
    ),
    Row(
        "data.records.records.put_record", "PutRecord", "RecordVersion", _RECORD, _STORE, "records put",
        many="data.records.records.puts", tool="wide",
    ),
    Row(
        "data.records.records.put_records", "PutRecords", "Written", "/v1/stores/batch", _STORE,
        "records put-batch", many="data.records.records.puts",
    ),
    Row(
        "data.records.records.get_record", "RecordRef", "RecordVersion", _RECORD, _STORE, "records get",
        "GET", tool="wide",
    ),
    Row(
        "data.records.records.record_history", "RecordVersions", "History", f"{_RECORD}/history", _STORE,
        "records history", "GET", tool="wide",
    ),
    Row("data.records.records.stores", "ListNames", "Stores", "/v1/stores", _STORE, "records stores", "GET"),
    Row(
        "data.records.records.list_records", "ListRecords", "Records", "/v1/stores/{store}/records", _STORE,
        "records list", "GET", tool="wide",
    ),
    Row(
        "data.records.feeds.feeds", "ListNames", "Feeds", "/v1/feeds", _STORE, "feeds list", "GET",
        tool="wide",
    ),
    Row(
        "data.records.feeds.publish_feed", "PublishFeed", "Published", "/v1/feeds/{feed}", _STORE,
        "feeds publish", status=201, tool="wide",
    ),
    Row(
        "data.records.feeds.poll_feed", "PollFeed", "FeedPage", "/v1/feeds/{feed}", _STORE, "feeds poll",
        "GET", waits=True, tool="wide",
    ),
    Row(
        "data.files.uploads.put_blob", "PutBlob", "Blob", "/v1/blobs", _STORE, "blobs put", status=201,
        body="bytes", idempotent=True,
    ),
    Row(
        "data.files.blobs.get_blob", "GetBlob", "Content", "/v1/blobs/{sha256}", _STORE, "blobs get", "GET",
        header="range", response_body="bytes",
    ),
    Row(
        "data.files.blobs.blob_meta", "BlobRef", "Blob", "/v1/blobs/{sha256}", _STORE, "blobs show", "GET",
        flag="meta",
    ),
    Row(
        "data.files.objects.define_bucket", "BucketConfig", "BucketInfo", "/v1/buckets/define", _STORE,
        "buckets define", idempotent=True,
    ),
    Row("data.files.objects.buckets", "ListNames", "Buckets", "/v1/buckets", _STORE, "buckets list", "GET"),
    Row(
        "data.files.uploads.put_object", "PutObject", "ObjectMeta", _OBJECT, _STORE, "objects put",
        status=201, header="content_type", body="bytes",
    ),
    Row(
        "data.files.objects.get_object", "GetObject", "Content", _OBJECT, _STORE, "objects get", "GET",
        header="range", response_body="bytes",
    ),
    Row(
        "data.files.objects.object_meta", "ObjectRef", "ObjectMeta", _OBJECT, _STORE, "objects show", "GET",
        flag="meta",
    ),
    Row(
        "data.files.objects.list_objects", "ListObjects", "Objects", "/v1/buckets/{bucket}/objects", _STORE,
        "objects list", "GET",
    ),
    Row(
        "data.files.objects.object_history", "ObjectVersions", "Versions", _OBJECT, _STORE, "objects history",
        "GET", flag="history",
    ),
    Row(
        "search.search.search", "Search", "SearchHits", "/v1/search",
        "any key; results are limited to its queues and scopes", "search --ranked", is_query=True,
        is_multi_transaction=True, slow=True,
    ),
    Row(
        "data.recall.search.search_nouns", "SearchNouns", "Nouns", "/v1/nouns", _STORE, "documents search",
        "GET", tool="wide",
    ),
    Row(
        "data.recall.search.noun", "NounRef", "Noun", "/v1/nouns/{place}/{key}", _STORE, "documents show",
        "GET", tool="wide",
    ),
    Row(
        "data.recall.search.read_noun", "ReadNoun", "NounText", "/v1/nouns/{place}/{key}/text", _STORE,
        "documents read", "GET", tool="wide",
    ),
    Row(
        "data.recall.reflexes.match_reflex", "MatchReflex", "Recalled", "/v1/reflexes", _STORE,
        "reflex match", "GET", tool="wide",
    ),
    Row(
        "access.api_keys.issue_key", "IssueKeyBody", "IssuedKey", "/v1/admin/keys", "admin", "keys issue",
        status=201,
    ),
    Row("access.api_keys.keys", "ListNames", "Keys", "/v1/admin/keys", "admin", "keys list", "GET"),
    Row(
        "access.key_expiry.expiring_keys", "AskExpiringKeys", "ExpiringKeys", "/v1/keys/expiring", _ANY,
        "keys expiring", "GET",
    ),
    Row(
        "access.api_keys.revoke_key", "KeyRef", "KeyGrant", "/v1/admin/keys/{key_id}/revoke", "admin",
        "keys revoke", idempotent=True,
    ),
    Row(
        "claims.claim_next.claim_next", "ClaimNext", "Claimed", "/v1/queues/{queue_id}/claim-next", _AGENT,
        "lite claim-next", is_multi_transaction=True, tool="wide", idempotent=True,
    ),
    Row(
        "claims.claim_next.claim_task", "ClaimTask", "Claimed", "/v1/tasks/{task_id}/claim", _AGENT,
        "lite claim", is_multi_transaction=True, idempotent=True,
    ),
    Row(
        "claims.workspaces.define_workspace", "DefineWorkspace", "Workspace", f"{_LITE}/workspaces",
        "admin", "lite workspace define", idempotent=True,
    ),
    Row(
        "claims.workspaces.define_role", "DefineRole", "Role", f"{_LITE}/roles", "admin",
        "lite role define", is_multi_transaction=True, idempotent=True,
    ),
    Row(
        "claims.workspaces.assign_queue", "AssignQueue", "WorkspaceQueue", f"{_LITE}/queues", "admin",
        "lite queue assign", idempotent=True,
    ),
    Row(
        "claims.workspaces.define_agent", "DefineAgent", "Agent", f"{_LITE}/agents", "admin",
        "lite agent define", idempotent=True,
    ),
    Row(
        "claims.workspaces.define_lite_task", "LiteTaskSpec", "Enqueued", f"{_LITE}/tasks", "admin",
        "lite task define", status=201, idempotent_with="task_id",
    ),
    Row("claims.workspaces.workspaces", "ListNames", "Workspaces", f"{_LITE}/workspaces",
        "any key; results are limited to its workspace", "lite workspace list", "GET"),
    Row(
        "claims.workspaces.workspace", "WorkspaceRef", "WorkspaceView",
        f"{_LITE}/workspaces/{{workspace_id}}", _WORKSPACE, "lite workspace show", "GET",
    ),
    Row(
        "claims.workspaces.claims", "ListClaims", "Claims", f"{_LITE}/claims", _WORKSPACE, "lite claims",
        "GET",
    ),
    Row("claims.audit.topic_messages", "TopicRows", "TopicMessages", f"{_LITE}/topics/{{role_id}}/messages",
        _WORKSPACE, "lite export", "GET", is_multi_transaction=True),
    Row("claims.audit.workspace_secret", "WorkspaceRef", "WorkspaceSecret", None,
        "the owner, on the store's machine", "lite secret", "GET"),
    Row(
        "claims.recover_claims.recover_claims", "Nothing", "Recovered", f"{_LITE}/recover", "admin",
        "lite recover", is_multi_transaction=True, idempotent=True,
    ),
    Row(
        "access.api_keys.issue_approval", "ApprovalBody", "Approval", None,
        "the owner, on the store's machine", "key-approvals issue",
    ),
)  # fmt: skip

OPERATIONS: dict[str, Row] = {row.name: row for row in _ROWS}
