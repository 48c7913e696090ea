"""What happens to each table in erasure, retention, an export, an import and a retry.

*Erasure* deletes data on request, and *retention* deletes it after a period. A *retry* is the new task that
replaces a failed one, and a task with all its retries is a *lineage*. A *serial* is a task's row number.

`make generate` writes `statements.sql` from these declarations. An import writes the tables in this order, so
each must come after those that its statements refer to.

Why: docs/decisions/retention.md#each-table-declares-its-part
"""

from __future__ import annotations

from enum import Enum
from typing import Final, Literal

from msgspec import Struct

from tessera.core.names import TOMBSTONES

_OF_QUEUE: Final = "queue = :queue"
_OF_LINEAGE: Final = "They stay with the task that they describe, and are found through its lineage."


class Erasure(Enum):
    """Whether a table holds text that an erasure must remove, or why it does not."""

    ERASED = "holds text of tasks, records or objects, and loses it with them"
    NO_TEXT = "holds only numbers, ids, hashes and the names of queues, kinds, workers and models"
    SETTINGS = "holds settings, or what agents report about themselves"
    SPENDING = "holds the spending of labels, which remains"
    UNFINISHED = "has rows only for unfinished tasks, which cannot be erased"
    LEFTOVERS = "has no text in the usual course of work, and `erase_tasks` clears it separately"
    EXEMPT = "belongs to feeds or workspaces, which cannot be erased"


class Counted(Struct, frozen=True):
    """The rows that match an SQL `condition`, or else all rows. Users see their number under `name`."""

    name: str
    condition: str | None = None


class Exported(Struct, frozen=True):
    """An export has the table's rows in `part`, which is a value of `ExportEntries.what`.

    Attributes:
        query: The statement that reads the rows of a page of tasks, given their `serials`.
    """

    part: str
    query: str | None = None


class Omitted(Struct, frozen=True):
    """An export lacks the table's rows, and reports that under `name`, which a table must count."""

    name: str


class Rebuilt(Struct, frozen=True):
    """An export lacks the table's rows, because the importing store derives them or has its own."""


class Inherited(Struct, frozen=True):
    """A retry gets the table's rows through `statement`.

    The statement's parameter `rows` is a JSON array of [retry's id, source's serial].

    Attributes:
        source: "previous" is the retried task, and "continued" is the same unless the retry starts from
            scratch. "history" is like "continued", but skips a retry that was cancelled before it started.
    """

    statement: str
    source: Literal["previous", "continued", "history"] = "continued"


class Table(Struct, frozen=True):
    """One table's part in the features that handle all of a store's data.

    Attributes:
        with_task: The columns that hold a task's serial. Retention and erasure delete a row with that task.
        with_queue: The rows that are deleted with the queue whose number is `:queue` and name is `:name`.
        periods: The retention periods that remove data, apart from the rows that go with a task.
        counted: The rows that an export counts, to show its progress or to report what it lacks.
        imported_by: The statements for which an import collects rows with `Plan.add`.
        retry: For a table with rows of tasks: how a retry inherits them, or a sentence on why it does not.
    """

    name: str
    erasure: Erasure
    export: Exported | Omitted | Rebuilt
    with_task: tuple[str, ...] = ()
    with_queue: Counted | None = None
    periods: tuple[str, ...] = ()
    counted: Counted | None = None
    imported_by: tuple[str, ...] = ()
    retry: Inherited | str | None = None


# What a task is given, and its links to other tasks.
_TASKS: Final = (
    Table(
        "tasks",
        Erasure.ERASED,
        Exported("tasks"),
        periods=("tasks",),
        imported_by=("import_task", "import_relatives"),
        retry="A retry is a new task, which `queue/state/new_tasks.py` builds.",
    ),
    Table(
        "briefs",
        Erasure.ERASED,
        Exported("tasks"),
        with_task=("serial",),
        imported_by=("insert_brief",),
        retry="It is inserted with the retry, after its hash has been checked.",
    ),
    Table(
        "task_labels",
        Erasure.ERASED,
        Exported("tasks"),
        with_task=("serial",),
        retry="It is an index of the retry's own labels.",
    ),
    Table(
        "sent_tasks",
        Erasure.ERASED,
        Exported("tasks", "sent_among"),
        with_task=("serial",),
        retry="Inserting the retry puts it in the task's place on the list.",
    ),
    Table(
        "task_deps",
        Erasure.NO_TEXT,
        Exported("tasks"),
        with_task=("dependency", "dependent"),
        imported_by=("import_link",),
        retry="`Succession` links the retry to the current task of each lineage.",
    ),
    Table(
        "import_links",
        Erasure.NO_TEXT,
        Rebuilt(),
        imported_by=("defer_link", "drop_deferred_link"),
        retry="They exist only during an import.",
    ),
    Table(
        "missing_inputs",
        Erasure.NO_TEXT,
        Exported("tasks"),
        with_task=("serial",),
        retry="Such a task cannot be retried.",
    ),
    Table(
        "task_keys",
        Erasure.ERASED,
        Exported("tasks"),
        with_task=("serial",),
        imported_by=("import_task_key",),
        retry="The retry is inserted with the unique key of its lineage.",
    ),
    Table(
        "unique_keys",
        Erasure.ERASED,
        Exported("tasks"),
        with_task=("serial",),
        with_queue=Counted("unique_keys", _OF_QUEUE),
        imported_by=("hold_unique_key",),
        retry="The retry is inserted with the unique key of its lineage.",
    ),
)

# What a task's attempts leave behind.
_ATTEMPTS: Final = (
    Table(
        "progress",
        Erasure.ERASED,
        Exported("tasks", "progress_of_tasks"),
        with_task=("serial",),
        imported_by=("import_progress",),
        retry=Inherited("inherit_checkpoints"),
    ),
    Table(
        "code_changes",
        Erasure.ERASED,
        Exported("tasks"),
        with_task=("serial",),
        imported_by=("save_code_change",),
        retry=Inherited("inherit_code_changes"),
    ),
    Table(
        "code_rounds",
        Erasure.ERASED,
        Exported("tasks"),
        with_task=("serial",),
        periods=("outputs",),
        imported_by=("save_code_round",),
        retry=Inherited("inherit_code_rounds"),
    ),
    Table(
        "park_schemas",
        Erasure.ERASED,
        Exported("tasks"),
        with_task=("serial",),
        imported_by=("import_park_schema",),
        retry="A retry is not parked.",
    ),
    Table(
        "results",
        Erasure.ERASED,
        Exported("tasks", "exported_results"),
        with_task=("serial",),
        periods=("outputs",),
        imported_by=("import_result",),
        retry=_OF_LINEAGE,
    ),
    Table(
        "task_inputs",
        Erasure.ERASED,
        Exported("tasks", "exported_inputs"),
        with_task=("serial",),
        imported_by=("import_input",),
        retry=Inherited("inherit_inputs"),
    ),
    Table(
        "questions",
        Erasure.ERASED,
        Exported("tasks", "exported_questions"),
        with_task=("serial",),
        imported_by=("import_question",),
        retry=Inherited("inherit_questions"),
    ),
    Table(
        "notes",
        Erasure.ERASED,
        Exported("tasks", "exported_notes"),
        with_task=("serial",),
        with_queue=Counted("notes", f"{_OF_QUEUE} and serial is null"),
        imported_by=("import_note",),
        retry=_OF_LINEAGE,
    ),
    Table(
        "jobs",
        Erasure.ERASED,
        Exported("tasks", "exported_jobs"),
        with_task=("serial",),
        imported_by=("import_job",),
        retry=_OF_LINEAGE,
    ),
    Table(
        "task_edits",
        Erasure.ERASED,
        Exported("tasks", "exported_edits"),
        with_task=("serial",),
        imported_by=("import_edit",),
        retry="The retry has the edited values, and no edit to undo.",
    ),
    Table(
        "transcripts",
        Erasure.ERASED,
        Exported("transcripts"),
        with_task=("serial",),
        periods=("transcripts",),
        counted=Counted("transcripts", "number = 1"),
        imported_by=("import_transcript_entry",),
        retry=_OF_LINEAGE,
    ),
    Table(
        "steps",
        Erasure.ERASED,
        Exported("steps"),
        with_task=("serial",),
        imported_by=("import_step",),
        retry=Inherited("inherit_steps", source="history"),
    ),
    Table(
        "step_blobs",
        Erasure.NO_TEXT,
        Exported("steps"),
        with_task=("serial",),
        retry=Inherited("inherit_step_blobs"),
    ),
    Table(
        "task_waits",
        Erasure.ERASED,
        Exported("tasks"),
        with_task=("serial",),
        imported_by=("import_waits",),
        retry=Inherited("inherit_waits"),
    ),
    Table(
        "group_members",
        Erasure.ERASED,
        Exported("groups"),
        with_task=("serial", "child"),
        retry="`Succession` puts the current task of each child's lineage in its group.",
    ),
    Table(
        "task_messages",
        Erasure.ERASED,
        Exported("messages"),
        with_task=("serial",),
        retry=Inherited("inherit_messages", source="previous"),
    ),
    Table("events", Erasure.ERASED, Omitted("events"), periods=("events",), counted=Counted("events")),
)

_ACCESS: Final = (
    Table(
        "keys",
        Erasure.SETTINGS,
        Omitted("keys"),
        counted=Counted("keys", "revoked_at is null and expires_at > :now"),
    ),
    Table("approvals", Erasure.SETTINGS, Omitted("keys")),
    Table("key_uses", Erasure.NO_TEXT, Rebuilt()),
    Table("ui_sessions", Erasure.NO_TEXT, Rebuilt()),
)

# Work in progress.
_RUNNING: Final = (
    Table(
        "leases",
        Erasure.UNFINISHED,
        Omitted("leases"),
        counted=Counted("leases"),
        retry="A task that has ended has no lease.",
    ),
    Table("inbox", Erasure.UNFINISHED, Rebuilt()),
    Table(
        "held_locks",
        Erasure.UNFINISHED,
        Rebuilt(),
        with_queue=Counted("held_locks", _OF_QUEUE),
        retry="The retry waits for these locks like any other task.",
    ),
    Table("lock_requests", Erasure.UNFINISHED, Rebuilt()),
    Table("shared_turns", Erasure.UNFINISHED, Rebuilt()),
    Table("places", Erasure.UNFINISHED, Rebuilt(), retry="The retry's steps join the lines again."),
    Table("permits", Erasure.ERASED, Rebuilt(), retry="The retry's steps ask for their own."),
    Table("task_groups", Erasure.ERASED, Rebuilt(), with_queue=Counted("task_groups", _OF_QUEUE)),
    Table("limit_states", Erasure.ERASED, Exported("pauses"), with_queue=Counted("limit_states", _OF_QUEUE)),
    Table("workers", Erasure.NO_TEXT, Rebuilt(), with_queue=Counted("workers", _OF_QUEUE)),
    Table("joined_agents", Erasure.SETTINGS, Rebuilt(), with_queue=Counted("agents", _OF_QUEUE)),
    Table("ui_changes", Erasure.LEFTOVERS, Rebuilt()),
    Table("node_roles", Erasure.NO_TEXT, Rebuilt()),
)

_RECORDS: Final = (
    Table(
        "records",
        Erasure.ERASED,
        Exported("records"),
        periods=("records", "tasks"),
        imported_by=("insert_record",),
    ),
    Table(
        "record_heads",
        Erasure.ERASED,
        Exported("records"),
        periods=("tasks",),  # a dead end is a record
        counted=Counted("records", f"store <> '{TOMBSTONES}'"),  # those are exported with their tasks
        imported_by=("insert_record_head", "move_record_head"),
    ),
    Table("nouns", Erasure.ERASED, Exported("records"), periods=("tasks",)),
    Table("reflexes", Erasure.ERASED, Exported("records"), periods=("tasks",)),
    Table("search_entries", Erasure.NO_TEXT, Rebuilt()),
    Table("erased_versions", Erasure.NO_TEXT, Exported("erased"), imported_by=("save_erased_version",)),
)

# Retention's settings, and what remains of removed tasks.
_RETENTION: Final = (
    Table(
        "retention_terms",
        Erasure.SETTINGS,
        Omitted("retention_periods"),
        with_queue=Counted(
            "retention_periods", "name = :name and what in ('tasks', 'outputs', 'transcripts', 'events')"
        ),
        counted=Counted("retention_periods"),
    ),
    Table("retention_progress", Erasure.NO_TEXT, Rebuilt(), imported_by=("put_retention_progress",)),
    Table("removed_tasks", Erasure.NO_TEXT, Exported("removed")),
    Table("removed_keys", Erasure.NO_TEXT, Exported("removed")),
    Table("removed_owners", Erasure.LEFTOVERS, Exported("removed"), imported_by=("add_owner",)),
    Table("removed_costs", Erasure.NO_TEXT, Exported("costs"), imported_by=("keep_removed_cost",)),
    Table(
        "removed_label_costs", Erasure.SPENDING, Exported("costs"), imported_by=("keep_removed_label_cost",)
    ),
    Table("receipt_log", Erasure.NO_TEXT, Omitted("signing_keys"), counted=Counted("signing_keys")),
    Table("receipt_nodes", Erasure.NO_TEXT, Rebuilt()),
)

# Queues, with their settings and limits.
_QUEUES: Final = (
    Table("queues", Erasure.SETTINGS, Exported("queues")),
    Table("queue_settings", Erasure.SETTINGS, Exported("queues"), with_queue=Counted("settings", _OF_QUEUE)),
    Table("counts", Erasure.NO_TEXT, Exported("tasks")),
    Table("lanes", Erasure.NO_TEXT, Rebuilt()),
    Table(
        "instructions",
        Erasure.SETTINGS,
        Exported("queues"),
        with_queue=Counted("instructions", _OF_QUEUE),
        imported_by=("insert_instructions",),
    ),
    Table(
        "instructions_shown", Erasure.NO_TEXT, Rebuilt(), with_queue=Counted("instructions_shown", _OF_QUEUE)
    ),
    Table("schedules", Erasure.SETTINGS, Exported("schedules"), imported_by=("save_schedule",)),
    Table("limits", Erasure.SETTINGS, Exported("queues"), with_queue=Counted("limits", _OF_QUEUE)),
    Table("shared_limits", Erasure.SETTINGS, Exported("shared_limits")),
    Table(
        "budgets",
        Erasure.SPENDING,
        Exported("budgets"),
        with_queue=Counted("budgets", f"{_OF_QUEUE} and scope = 'queue'"),
        periods=("tasks",),  # tasks can share a budget, so `remove_budgets` looks for its last one
        imported_by=("insert_named_budget",),
    ),
    Table(
        "budget_rules",
        Erasure.SETTINGS,
        Exported("budget_rules"),
        counted=Counted("label_budgets"),
        imported_by=("save_budget_rule",),
    ),
)

_FILES_AND_FEEDS: Final = (
    Table("feeds", Erasure.EXEMPT, Exported("feeds"), counted=Counted("feeds"), imported_by=("import_feed",)),
    Table(
        "feed_items", Erasure.EXEMPT, Exported("feeds"), periods=("items",), imported_by=("add_feed_item",)
    ),
    Table(
        "buckets",
        Erasure.SETTINGS,
        Exported("buckets"),
        counted=Counted("buckets", "created_at is not null"),  # the others are built into every store
        imported_by=("add_bucket", "describe_bucket", "import_bucket_totals"),
    ),
    Table(
        "objects", Erasure.ERASED, Exported("objects"), periods=("objects",), imported_by=("import_object",)
    ),
    Table(
        "object_heads",
        Erasure.ERASED,
        Exported("objects"),
        counted=Counted("objects"),
        imported_by=("import_object_head",),
    ),
    Table(
        "blobs",
        Erasure.NO_TEXT,
        Exported("blobs"),
        periods=("objects",),
        counted=Counted("blobs", "stands_alone = 1"),
    ),
    Table("chunks", Erasure.ERASED, Exported("blobs"), periods=("objects", "tasks")),
    Table("uploads", Erasure.NO_TEXT, Rebuilt()),
)

_ALERTS: Final = (
    Table(
        "alerts", Erasure.ERASED, Omitted("open_alerts"), counted=Counted("open_alerts", "closed_at is null")
    ),
    Table("alert_tasks", Erasure.NO_TEXT, Omitted("open_alerts"), with_task=("serial",), retry=_OF_LINEAGE),
    Table("alert_messages", Erasure.NO_TEXT, Omitted("open_alerts")),
)

_WORKSPACES: Final = (
    Table("workspaces", Erasure.EXEMPT, Omitted("workspaces"), counted=Counted("workspaces")),
    Table("roles", Erasure.EXEMPT, Omitted("workspaces")),
    Table("agents", Erasure.EXEMPT, Omitted("workspaces")),
    Table("requirements", Erasure.EXEMPT, Omitted("workspaces")),
    Table("claims", Erasure.EXEMPT, Omitted("workspaces"), retry="The retry has its own contest."),
    Table("claim_requests", Erasure.EXEMPT, Omitted("workspaces")),
    Table("usage_events", Erasure.EXEMPT, Omitted("workspaces")),
    Table("topics", Erasure.EXEMPT, Omitted("workspaces")),
    Table("topic_messages", Erasure.EXEMPT, Omitted("workspaces")),
)

_BOOKKEEPING: Final = (
    Table("migrations", Erasure.NO_TEXT, Rebuilt()),
    Table("meta", Erasure.NO_TEXT, Rebuilt(), imported_by=("set_meta",)),
    Table("statistics", Erasure.NO_TEXT, Rebuilt()),
    Table("statistics_cursor", Erasure.NO_TEXT, Rebuilt()),
    Table("statistics_marks", Erasure.NO_TEXT, Rebuilt()),
    Table("statistics_changes", Erasure.NO_TEXT, Rebuilt(), imported_by=("add_statistics_change",)),
)

TABLES: Final = (
    *_TASKS,
    *_ATTEMPTS,
    *_ACCESS,
    *_RUNNING,
    *_RECORDS,
    *_RETENTION,
    *_QUEUES,
    *_FILES_AND_FEEDS,
    *_ALERTS,
    *_WORKSPACES,
    *_BOOKKEEPING,
)
