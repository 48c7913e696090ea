"""Import the data that belongs to tasks, such as results, questions, notes and durable steps.

This also covers the ids and receipts (result hashes) of tasks that retention removed, which are stored as
leaves of a Merkle tree.

An entry is one line of an export file. Each method for an entry type adds its writes to the `Plan` and
returns True, returns False if the store already has it, or raises `LeftOut` to skip it with a reason. A park
is a wait for human input, and a job is the record of an LLM call.
"""

from __future__ import annotations

import hashlib
from collections import Counter
from collections.abc import Sequence
from functools import partial
from types import SimpleNamespace
from typing import Any, Final

import msgspec
from msgspec import UNSET, Raw
from msgspec.structs import asdict, replace

from tessera.access import grants
from tessera.core.canonical_json import canonical, json_text, receipt_hash
from tessera.core.limits import (
    BRIEF_BYTES_MAX,
    CHECKPOINT_BYTES_MAX,
    CHUNK_BYTES_MAX,
    INPUT_BYTES_MAX,
    OUTPUT_BYTES_MAX,
    RECORD_BYTES_MAX,
    SECOND_US,
    TRANSCRIPT_ENTRY_BYTES_MAX,
    UPLOAD_SECONDS,
    USAGE_BYTES_MAX,
)
from tessera.core.models import optional_document, raw
from tessera.core.names import EFFECT_RANK
from tessera.core.purposes import Subject
from tessera.core.states import DEAD, DONE, ENDED, INPUT, STATE_NUMBER
from tessera.core.text.text_sizes import check_text_size
from tessera.data.files.blobs import chunks_in
from tessera.maintenance.entries import (
    BudgetEntry,
    EditEntry,
    Entry,
    GroupsEntry,
    InputEntry,
    JobEntry,
    MessageEntry,
    NoteEntry,
    QuestionEntry,
    RemovedEntry,
    ResultEntry,
    RoundEntry,
    StepChunkEntry,
    StepEntry,
    StepInputEntry,
    TaskPart,
    TranscriptLine,
)
from tessera.maintenance.import_data import add_tombstone
from tessera.maintenance.import_plan import Conflict, LeftOut, Plan, day, instant, instant_or_none
from tessera.maintenance.import_tasks import OTHER_TASK, OUTDATED, ImportedTask, Tasks
from tessera.maintenance.rows import StoredPart
from tessera.monitoring.statistics.rows import UncountedChange
from tessera.queue.parking import input_schema
from tessera.queue.rows import TaskRow
from tessera.queue.state import briefs, removed_tasks, stored_results
from tessera.queue.steps import recorded_steps
from tessera.queue.steps.models import NewStep
from tessera.queue.steps.rows import StepBlobRow
from tessera.queue.waits import mailboxes
from tessera.retention.receipt_log import ReceiptWriter
from tessera.storage import old_markers

_DIVERGED: Final = "its task has a different history in this store"
_KEY_IN_USE: Final = "its idempotency key is in use"
_DAMAGED_BLOB: Final = "a blob of its steps is incomplete or does not match its hash"


class TaskParts:
    """Imports the data that belongs to tasks, such as results and notes, from one batch of entries."""

    def __init__(self, plan: Plan, tasks: Tasks, entries: Sequence[Entry]) -> None:
        self._plan = plan
        self._tasks = tasks
        tx = plan.tx
        self.receipts = ReceiptWriter(tx)
        keys = [item.idempotency_key for item in entries if isinstance(item, ResultEntry)]
        named: list[StoredPart] = tx.all(
            "stored_parts_named",
            results=json_text(keys),
            questions=json_text([item.question_id for item in entries if isinstance(item, QuestionEntry)]),
            notes=json_text([item.note_id for item in entries if isinstance(item, NoteEntry)]),
            jobs=json_text([item.job_id for item in entries if isinstance(item, JobEntry)]),
        )
        owners = {item.task_id for item in entries if isinstance(item, TaskPart | RemovedEntry)}
        stored: list[StoredPart] = tx.all(
            "stored_parts_of", task_ids=json_text(sorted(tasks.stored.keys() & owners))
        )
        # By type and id: the task, and the hash of a result or else the time of the last change.
        self._named = {(item.type, item.name): (item.task_id, item.detail) for item in named}
        self._parks = {(item.task_id, int(item.name)) for item in stored if item.type == "input"}
        self._tokens = {
            (item.task_id, int(item.name)): item.detail for item in stored if item.type == "token"
        }
        self._wait_keys = {
            (item.task_id, item.name): item.detail for item in stored if item.type == "wait_key"
        }
        self._edits = Counter(item.task_id for item in stored if item.type == "edit")
        self._changes = {(item.task_id, item.name) for item in stored if item.type == "edit"}
        with_rounds = tasks.stored.keys() & {item.task_id for item in entries if isinstance(item, RoundEntry)}
        serials = json_text(sorted(tasks.stored[task_id].serial for task_id in with_rounds))
        rounds = tx.all("code_rounds_of", serials=serials) if with_rounds else []
        self._rounds = {(row.task_id, row.number) for row in rounds}
        recorded = sorted({item.task_id for item in entries if isinstance(item, TranscriptLine)})
        ends = tx.all("stored_transcript_ends", task_ids=json_text(recorded)) if recorded else []
        self._transcript_ends = {end.task_id: (end.position, end.attempt) for end in ends}
        self._steps = _Steps(plan, entries)
        self._removed_keys = set(removed_tasks.under_keys(tx, keys))
        self._removed_now: set[str] = set()
        removed = [item for item in entries if isinstance(item, RemovedEntry)]
        hashes = [receipt.key_hash for item in removed for receipt in item.receipts if receipt.key_hash]
        self._key_hashes = removed_tasks.taken_hashes(tx, hashes)

    def take(self, entry: TaskPart) -> bool:
        """Prepare to import a result, note or other entry that belongs to a task.

        Returns False if the store already has the entry, or has since deleted the task.
        """
        if isinstance(entry, NoteEntry) and entry.task_id is None:
            return self._note(entry, self._plan.queue(entry.queue).queue)
        leaves = self._tasks.removed.get(str(entry.task_id))
        if leaves and entry.task_id not in self._plan.conflicts:
            if isinstance(entry, ResultEntry) and all(
                (item.sha256 or b"").hex() != entry.sha256 for item in leaves
            ):
                raise LeftOut(_DIVERGED)
            return False
        task = self._tasks.get(entry.task_id)
        if task is None:
            raise LeftOut(f"task {entry.task_id} is not in the store: import that task first")
        queue = self._plan.queue(self._plan.tx.one("queue_numbered", queue=task.queue).name)
        grants.require_task_access(self._plan.caller, queue.name, task.kind)
        match entry:
            case ResultEntry():
                return self._result(entry, task)
            case InputEntry():
                return self._input(entry, task)
            case QuestionEntry():
                return self._question(entry, task.queue)
            case NoteEntry():
                return self._note(entry, task.queue)
            case JobEntry():
                return self._job(entry)
            case EditEntry():
                return self._edit(entry)
            case RoundEntry():
                return self._round(entry)
            case TranscriptLine():
                return self._transcript(entry, task)
            case StepEntry():
                return self._steps.take(entry, task)
            case StepChunkEntry():
                return self._steps.take_chunk(entry, task)
            case GroupsEntry():
                return self._groups(entry)
            case MessageEntry():
                return self._message(entry)
            case BudgetEntry():
                return self._budget(entry)
            case StepInputEntry():
                return self._step_input(entry)

    def take_removed(self, entry: RemovedEntry) -> bool:
        """Prepare to import what remains of a deleted task: its id and receipts (hashes of its results).

        Returns False if the store already has them.
        """
        plan = self._plan
        task_id = entry.task_id
        queue = plan.queue(entry.queue)
        grants.require_task_access(plan.caller, queue.name, entry.kind)
        if self._has_receipts(entry):
            return False
        removed_on = day(entry.removed_on, "removed_on")
        times = [instant(item.at, "receipts.at") for item in entry.receipts]
        if STATE_NUMBER[entry.receipts[-1].state] not in ENDED:
            raise LeftOut(
                "the export file is damaged: it lists this task as both deleted and unfinished; export again"
            )
        if entry.tombstone is not None and STATE_NUMBER[entry.receipts[-1].state] == DEAD:
            value = canonical(entry.tombstone.value, "tombstone.value", RECORD_BYTES_MAX)
            created_at = instant(entry.tombstone.created_at, "tombstone.created_at")
            add_tombstone(plan, task_id, value, created_at, words="")
        lane = plan.tx.one(
            "lane_of", queue=queue.queue, kind=entry.kind, effect=EFFECT_RANK[entry.effect_class]
        )
        for item, at in zip(entry.receipts, times, strict=True):
            key_hash = item.key_hash if item.sha256 else None
            if key_hash in self._key_hashes:  # still import the task's id
                plan.passed_over[f"{task_id} receipt {item.fencing_token}"] = _KEY_IN_USE
                key_hash = None
            elif key_hash is not None:
                self._key_hashes.add(key_hash)
            state = STATE_NUMBER[item.state]
            self.receipts.add_kept(
                task_id, lane.value, item.fencing_token, state, at, item.sha256, key_hash, removed_on
            )
        for owner in sorted(set(entry.owners or ())):
            plan.add("add_owner", task_id=task_id, owner=owner)
        self._removed_now.add(task_id)
        return True

    def _has_receipts(self, entry: RemovedEntry) -> bool:
        """Return True if the store already has the receipts (result hashes) of a deleted task.

        Raises `LeftOut` if the store has a task with the same id but a different history. The import then
        skips `entry`.
        """
        task_id = entry.task_id
        if task_id in self._removed_now:
            return True
        exported_hashes = {item.sha256 for item in entry.receipts if item.sha256}
        last = entry.receipts[-1]
        if leaves := self._tasks.removed.get(task_id):
            stored_hashes = {item.sha256.hex() for item in leaves if item.sha256}
            state = leaves[-1].state
            at = leaves[-1].at
        elif (task := self._tasks.stored.get(task_id) or self._tasks.new.get(task_id)) is not None:
            if task.state not in ENDED:
                raise LeftOut(
                    "the exported task has finished, but the store has an unfinished task with this id: "
                    "import into a new store"
                )
            stored_hashes = {
                self._tokens.get((task_id, item.fencing_token), "") for item in entry.receipts
            } - {""}
            state = task.state
            at = task.updated_at
        else:
            return False
        exported = (exported_hashes, STATE_NUMBER[last.state], instant(last.at, "receipts.at"))
        if (stored_hashes, state, at) != exported:
            raise Conflict(OTHER_TASK)
        return True

    def _result(self, entry: ResultEntry, task: TaskRow | ImportedTask) -> bool:
        key = entry.idempotency_key
        token = entry.fencing_token
        task_id = entry.task_id
        if self._named.get(("result", key)) == (task_id, entry.sha256):
            return False
        key_hash = removed_tasks.packed_key(key).hex()
        if ("result", key) in self._named or key in self._removed_keys or key_hash in self._key_hashes:
            raise LeftOut(_KEY_IN_USE)
        at = instant(entry.submitted_at, "submitted_at")
        state = STATE_NUMBER[entry.state]
        if isinstance(entry.removed_on, str):
            output = stored_results.REMOVED_OUTPUT.decode()
            error = None
            removed_on = day(entry.removed_on, "removed_on")
        else:
            output = canonical(entry.output, "output", OUTPUT_BYTES_MAX)
            error = entry.error
            removed_on = None
            if receipt_hash(task_id, token, entry.ok, output, error) != entry.sha256:
                raise LeftOut("this result does not match its hash: the export is damaged or was edited")
        if (
            (task_id, token) in self._tokens
            or token > task.fencing_token
            or (entry.ok and task.state != DONE)
        ):
            raise LeftOut(_DIVERGED)
        if removed_on is not None:
            stored_key = removed_tasks.key_hash(task_id, token, key)
            self.receipts.add_kept(task_id, task.lane, token, state, at, entry.sha256, stored_key, removed_on)
        self._named["result", key] = task_id, entry.sha256
        self._key_hashes.add(key_hash)
        self._tokens[task_id, token] = entry.sha256
        self._plan.add(
            "import_result", entry, ok=int(entry.ok), output=output, error=error, submitted_at=at, state=state
        )
        done = int(entry.ok)
        self._plan.count(UncountedChange(at, task.queue, entry.worker, done=done, failed=1 - done))
        return True

    def _round(self, entry: RoundEntry) -> bool:
        if (entry.task_id, entry.number) in self._rounds:
            return False
        self._plan.add(
            "save_code_round",
            entry,
            output=optional_document(entry.output, "output", OUTPUT_BYTES_MAX),
            agent=optional_document(entry.agent, "agent", CHECKPOINT_BYTES_MAX),
            landing=optional_document(entry.landing, "landing", CHECKPOINT_BYTES_MAX),
            submitted_at=instant_or_none(entry.submitted_at, "submitted_at"),
            ended_at=instant_or_none(entry.ended_at, "ended_at"),
        )
        self._rounds.add((entry.task_id, entry.number))
        return True

    def _input(self, entry: InputEntry, task: TaskRow | ImportedTask) -> bool:
        if (entry.task_id, entry.park) in self._parks:
            return False
        finished_parks = task.parks - 1 if task.wait_reason == INPUT else task.parks
        if entry.park > finished_parks:
            raise LeftOut(OUTDATED)
        self._plan.add(
            "import_input",
            entry,
            input=canonical(entry.input, "input", INPUT_BYTES_MAX),
            resumed_at=instant(entry.resumed_at, "resumed_at"),
        )
        self._parks.add((entry.task_id, entry.park))
        return True

    def _groups(self, entry: GroupsEntry) -> bool:
        if entry.task_id not in self._tasks.with_waits:
            raise LeftOut(OUTDATED)
        get = self._tasks.get  # a child that is absent has been reported with its parent
        rows = [
            (member.group, member.original_id, member.task_id)
            for member in entry.members
            if get(member.original_id) and get(member.task_id)
        ]
        if rows:
            self._save_later("import_members", entry, rows=json_text(rows))
        return bool(rows)

    def _message(self, entry: MessageEntry) -> bool:
        value = mailboxes.accepted_value(raw(entry.value_json) if entry.value_json else entry.value)
        sent_at = instant(entry.sent_at, "sent_at")
        known = self._plan.tx.all(
            "stored_messages", task_id=entry.task_id, number=entry.number, key=entry.key
        )
        if known:
            if [row.value for row in known] != [entry.key]:
                raise LeftOut("the task has received other messages in this store")
            return False
        self._save_later(
            "import_message", entry, value=value, sent_at=sent_at, is_received=int(entry.is_received)
        )
        return True

    def _budget(self, entry: BudgetEntry) -> bool:
        if self._plan.tx.one("stored_budget", task_id=entry.task_id):
            return False
        for statement in ("import_budget", "join_budget"):
            self._save_later(statement, entry, unpriced_tokens=entry.unpriced_tokens or 0)
        return True

    def _step_input(self, entry: StepInputEntry) -> bool:
        if self._plan.tx.one("stored_step_input", task_id=entry.task_id, key=entry.key):
            return False
        self._save_later("import_step_input", entry)
        return True

    def _save_later(self, statement: str, entry: TaskPart, **values: object) -> None:
        """Run a statement after the plan's rows are written, with the fields of `entry` and `values`."""
        row = SimpleNamespace(**asdict(entry) | values)
        self._plan.then(partial(self._plan.tx.save_any, statement, [row]))

    def _question(self, entry: QuestionEntry, queue: int) -> bool:
        if entry.wait_key:
            known = self._wait_keys.setdefault((entry.task_id, entry.wait_key), entry.question_id)
            if known != entry.question_id or entry.park is None:
                raise LeftOut(_DIVERGED)
        schema = input_schema.stored_text(entry.answer_schema, "answer_schema")
        purpose, subject, closed_as = _meaning(entry, schema)
        return self._add_named(
            "question",
            "import_question",
            entry.question_id,
            entry,
            queue=queue,
            asked_at=instant(entry.asked_at, "asked_at"),
            answer_schema=schema,
            answer=_answer(entry),
            answered_at=instant_or_none(entry.answered_at, "answered_at"),
            wait_key=entry.wait_key or None,
            expires_at=instant_or_none(entry.expires_at or None, "expires_at"),
            is_withdrawn=int(bool(entry.withdrawn)),
            purpose=purpose,
            subject=None if purpose == "general" and entry.subject is UNSET else json_text(subject),
            closed_as=closed_as,
        )

    def _note(self, entry: NoteEntry, queue: int) -> bool:
        kind, subject = (
            (entry.kind, entry.subject) if entry.kind else old_markers.note_in(entry.text, entry.worker)
        )
        return self._add_named(
            "note",
            "import_note",
            entry.note_id,
            entry,
            kind=kind,
            subject=subject or None,
            queue=queue,
            created_at=instant(entry.created_at, "created_at"),
        )

    def _job(self, entry: JobEntry) -> bool:
        return self._add_named(
            "job",
            "import_job",
            entry.job_id,
            entry,
            worker=entry.worker or None,
            usage=canonical(entry.usage, "usage", USAGE_BYTES_MAX),
            created_at=instant(entry.created_at, "created_at"),
            updated_at=instant(entry.updated_at, "updated_at"),
        )

    def _transcript(self, entry: TranscriptLine, task: TaskRow | ImportedTask) -> bool:
        position, attempt = self._transcript_ends.get(entry.task_id, (0, 0))
        if entry.attempt > task.attempts:
            raise LeftOut(OUTDATED)
        if entry.cursor <= position:
            return False
        if entry.attempt < attempt or entry.cursor - entry.size < position:
            raise LeftOut(_DIVERGED)
        check_text_size(entry.text, "text", TRANSCRIPT_ENTRY_BYTES_MAX)
        self._plan.add("import_transcript_entry", entry, at=instant(entry.at, "at"))
        self._transcript_ends[entry.task_id] = entry.cursor, entry.attempt
        return True

    def _add_named(self, kind: str, statement: str, name: str, entry: TaskPart, /, **row: Any) -> bool:
        """Prepare to import a question, note or LLM call record with the id `name`.

        Returns False if the store already has it. An import never overwrites data, so this raises `LeftOut`
        if the stored copy is older or belongs to another task.
        """
        changed_at = row.get("answered_at") or row.get("updated_at") or 0
        stored = self._named.get((kind, name))
        if stored is not None:
            stored_task_id, stored_changed_at = stored
            if stored_task_id != entry.task_id:
                raise LeftOut(
                    f"the store already uses the id {name} for another {kind}; "
                    "import the file into an empty store instead"
                )
            if int(stored_changed_at) < changed_at:
                raise LeftOut(
                    f"this {kind} is newer in the file than in the store, but imports never overwrite "
                    "existing data; import the file into an empty store instead"
                )
            return False
        self._named[kind, name] = entry.task_id, str(changed_at)
        self._plan.add(statement, entry, **row)
        return True

    def _edit(self, entry: EditEntry) -> bool:
        task_id = entry.task_id
        if entry.number <= self._edits[task_id] and (task_id, entry.change_id) in self._changes:
            return False
        if entry.number != self._edits[task_id] + 1:
            raise LeftOut(_DIVERGED)
        brief = optional_document(entry.brief, "brief", BRIEF_BYTES_MAX)
        if brief is not None and briefs.digest(brief) != entry.sha256:
            raise LeftOut(
                f"edit {entry.number} of task {task_id} is damaged: `brief` (the task's input) does not "
                "match `sha256`; if the export file was edited, export again"
            )
        self._plan.add(
            "import_edit",
            entry,
            edited_at=instant(entry.edited_at, "edited_at"),
            queue=self._plan.queue(entry.queue).queue,
            not_before=instant_or_none(entry.not_before, "not_before"),
            cancel_at=instant_or_none(entry.cancel_at, "cancel_at"),
            brief=brief,
        )
        self._edits[task_id] += 1
        self._changes.add((task_id, entry.change_id))
        return True


def _meaning(entry: QuestionEntry, schema: str | None) -> tuple[str, Subject, str | None]:
    """Return a question's purpose, subject and ending. An older export has them as markers in the text."""
    if entry.purpose or entry.wait_key:
        return entry.purpose or "general", entry.subject or {}, entry.closed_as or None
    purpose, subject = old_markers.question_in(entry.text, msgspec.json.decode(schema or "null"))
    is_withdrawn = old_markers.is_withdrawal(purpose, entry.answered_by, entry.worker)
    return purpose, subject, entry.closed_as or ("withdrawn" if is_withdrawn else None)


def _answer(entry: QuestionEntry) -> str | None:
    """Return the JSON text to store in a question's `answer` column, or None to leave it empty."""
    # JSON `null` is a valid answer, but it is also what an export writes for an empty column. The column is
    # empty if the question is unanswered. It can also be empty if the task was parked on the question,
    # because that answer is stored separately.
    if entry.answered_at is None or (entry.park is not None and not entry.wait_key):
        return optional_document(entry.answer, "answer", INPUT_BYTES_MAX)
    return canonical(entry.answer, "answer", INPUT_BYTES_MAX)


class _Steps:
    """Imports the durable steps (recorded calls) in one import request, and the blobs they use.

    In an export file, a blob is split into chunks that come before its step. The chunks may arrive in
    several import requests, so they are stored as a partial upload. The upload's id is derived from the
    task id and the blob's hash, which lets a later request continue it.
    """

    def __init__(self, plan: Plan, entries: Sequence[Entry]) -> None:
        self._plan = plan
        keys = [(entry.task_id, entry.key) for entry in entries if isinstance(entry, StepEntry)]
        stored = plan.tx.all("stored_steps_keyed", keys=json_text(keys)) if keys else []
        self._hashes = {(row.task_id, row.key): row.sha256 for row in stored}
        self._blobs: dict[tuple[str, str], StepBlobRow] = {}  # those that this batch changes
        self._chunks: dict[str, dict[int, bytes]] = {}  # those that this batch adds, by upload

    def take(self, entry: StepEntry, task: TaskRow | ImportedTask) -> bool:
        """Add a durable step to the import plan. Return False if the store already has it."""
        fields = {name: value for name, value in asdict(entry).items() if name in NewStep.__struct_fields__}
        step = NewStep(
            **fields, output=Raw(entry.output_json.encode()), detail=Raw(entry.detail_json.encode())
        )
        columns = recorded_steps.columns_of(step, "")
        known = self._hashes.get((entry.task_id, entry.key))
        if known is not None:
            if known != columns["sha256"]:
                raise LeftOut(
                    "an exported step was not imported, because the store already has a different step "
                    "with the same key for this task"
                )
            return False
        if entry.attempt > task.attempts and not entry.inherited:
            raise LeftOut(OUTDATED)
        recorded_at = instant(entry.recorded_at, "recorded_at")
        used = [blob for sha256 in dict.fromkeys(entry.blobs) if (blob := self._blob(task, sha256))]
        if len(used) < len(set(entry.blobs)):
            raise LeftOut(_DAMAGED_BLOB)
        for blob in used:
            if not blob.is_used:
                self._save(task, replace(blob, is_used=1))
                if blob.upload is not None:
                    self._write("end_upload", upload=blob.upload)
        self._hashes[entry.task_id, entry.key] = columns["sha256"]
        self._plan.add(
            "import_step", entry, **columns, recorded_at=recorded_at, inherited=int(entry.inherited)
        )
        return True

    def take_chunk(self, entry: StepChunkEntry, task: TaskRow | ImportedTask) -> bool:
        """Add a chunk of a step's blob to the import plan. Return False if it is already stored."""
        if self._blob(task, entry.sha256) is not None:
            return False
        tx = self._plan.tx
        number = entry.chunk
        data = entry.data
        upload = "u_" + hashlib.sha256(f"{entry.task_id} {entry.sha256}".encode()).hexdigest()[:32]
        stored = tx.one("upload_named", upload=upload)
        added = self._chunks.setdefault(upload, {})
        chunks_present = len(added) + (0 if stored is None else stored.chunks)
        if number < chunks_present:
            return False
        bytes_left = entry.size - number * CHUNK_BYTES_MAX
        if number > chunks_present or len(data) != min(bytes_left, CHUNK_BYTES_MAX):
            raise LeftOut(_DAMAGED_BLOB)
        if bytes_left <= CHUNK_BYTES_MAX:
            if not self._matches(upload, entry):
                raise LeftOut(_DAMAGED_BLOB)
            self._save(task, StepBlobRow(0, entry.sha256, entry.size, upload if data else None, is_used=0))
        if data:
            progress = dict(upload=upload, size=len(data), expires_at=tx.now + UPLOAD_SECONDS * SECOND_US)
            if stored is None and not added:
                self._write("begin_upload", chunks=1, **progress)
            else:
                self._write("extend_upload", chunk=number, **progress)
            self._write("add_chunk", upload=upload, chunk=number, bytes=data)
            added[number] = data
        return True

    def _matches(self, upload: str, last: StepChunkEntry) -> bool:
        """Return True if the chunks already in `upload`, plus the chunk `last`, match the blob's hash."""
        digest = hashlib.sha256()
        added = self._chunks[upload]
        for number in range(chunks_in(last.size) - 1):
            digest.update(added.get(number) or self._plan.tx.one("chunk", upload=upload, chunk=number).bytes)
        digest.update(last.data)
        return digest.hexdigest() == last.sha256

    def _blob(self, task: TaskRow | ImportedTask, sha256: str) -> StepBlobRow | None:
        blob = self._blobs.get((task.task_id, sha256))
        if blob is None and isinstance(task, TaskRow):
            return recorded_steps.find_blob(self._plan.tx, task.serial, sha256)
        return blob

    def _save(self, task: TaskRow | ImportedTask, blob: StepBlobRow) -> None:
        self._blobs[task.task_id, blob.sha256] = blob
        values = dict(sha256=blob.sha256, size=blob.size, upload=blob.upload, is_used=blob.is_used)
        self._write("import_step_blob", task_id=task.task_id, **values)

    def _write(self, statement: str, **values: object) -> None:
        self._plan.then(partial(self._plan.tx.write, statement, **values))
