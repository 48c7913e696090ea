"""Record a task's steps and their outputs, and read them back.

A large output is stored as a blob. Such a blob is private to its task, and cannot be read through the general
blob API. An uploaded blob expires after an hour unless a recorded step refers to it.

A *step* is a call inside a durable task whose result is stored, so that a later attempt does not repeat it. A
task's *serial* is its row number.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from contextlib import suppress
from types import SimpleNamespace
from typing import Any, Literal

import msgspec
from msgspec import Raw, Struct, structs
from msgspec.structs import replace

from tessera.access.grants import Caller
from tessera.access.guard import Guarded
from tessera.core import limits
from tessera.core.batch_outcomes import only, result_or_error
from tessera.core.canonical_json import LEVELS_MAX, call_on_fresh_stack, json_text, step_hash
from tessera.core.errors import InvalidRequest, NotFound, TesseraError, Unavailable
from tessera.core.models import After, Name
from tessera.core.runtime import Runtime
from tessera.core.text import text_sizes
from tessera.core.timestamps import rfc3339
from tessera.data.files import blobs, uploads
from tessera.data.files.models import Blob, Content
from tessera.data.files.rows import BlobRow, UploadRow
from tessera.queue.lifecycle import leases
from tessera.queue.rows import TaskRow
from tessera.queue.state import lease_terms, tasks, transitions
from tessera.queue.steps.metering import Charges
from tessera.queue.steps.models import (
    NewStep,
    PutStepBlob,
    ReadStepBlob,
    ReadSteps,
    RecordSteps,
    Step,
    Steps,
    StepsRecorded,
)
from tessera.queue.steps.rows import StepBlobRow, StepRow
from tessera.queue.transcripts.operations import Appender
from tessera.queue.transcripts.stream_format import Mark
from tessera.queue.waits import mailboxes
from tessera.storage.operations import Operation, VerbStep
from tessera.storage.port import Transaction


def record_steps(tx: Transaction, runtime: Runtime, caller: Caller, request: RecordSteps) -> StepsRecorded:
    """Record the results of a task's steps. The caller must hold the task's lease.

    A step whose key is already recorded is ignored, so a repeated request adds nothing. A new step's tokens
    and cost are also recorded as an LLM call, so that cost reports include them.
    """
    return only(record_many(tx, runtime, [(caller, request)]))


def record_many(
    tx: Transaction, runtime: Runtime, requests: Sequence[tuple[Caller, RecordSteps]]
) -> list[StepsRecorded | TesseraError]:
    """Process `record_steps` requests from several callers. A rejection does not affect the others."""
    new = _NewSteps()
    outcomes = [result_or_error(new.add, tx, caller, request) for caller, request in requests]
    returns = new.charges.next_in_line(tx)
    marks = _marks(tx, new.marked) if new.marked else None
    runtime.crash_point("record_steps.read")

    if marks:
        marks.write()
    new.write(tx)
    new.charges.write(tx, returns)
    runtime.crash_point("record_steps.written")
    return outcomes


def steps(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadSteps) -> Steps:
    """Return a page of a task's steps, in the order in which they were recorded.

    With `from_last`, the steps before the one with the greatest key that has this prefix are skipped.

    A page ends after about 2 MiB. A caller whose API key is limited to one tenant must hold the task's lease.
    """
    serial = tasks.task_with_readable_steps(tx, caller, request.task_id).serial
    after = request.after
    prefix = request.from_last
    if prefix is not None:
        greatest = prefix.ljust(limits.STEP_NAME_CHARS_MAX, chr(sys.maxunicode))
        if start := tx.one("last_step_with_prefix", serial=serial, first=prefix, last=greatest):
            after = max(after, start.number - 1)
    limit = min(request.limit, limits.PAGE_DEFAULT) if request.inputs else request.limit
    sizes = tx.all("step_sizes", serial=serial, after=after, limit=limit + 1)
    count = text_sizes.fitting((row.size for row in sizes[:limit]), limits.STEP_PAGE_BYTES_MAX)
    last = sizes[count - 1].number if count else after
    rows = tx.all("steps_between", serial=serial, after=after, last=last) if count else []
    input_rows = (
        tx.all("step_inputs_between", serial=serial, after=after, last=last) if request.inputs else []
    )
    inputs = {row.number: row.input for row in input_rows}
    return Steps([to_model(row, inputs.get(row.number)) for row in rows], last, count < len(sizes))


def _marks(tx: Transaction, steps: Sequence[tuple[TaskRow, NewStep]]) -> Appender:
    """Prepare to mark ended steps and received messages in their tasks' streams."""
    appender = Appender(tx, [task for task, _ in steps], is_stream=any(step.stream_end for _, step in steps))
    for task, step in steps:
        if end := step.stream_end:
            appender.end_step(task, Mark.STOPPED if end.stopped else Mark.DONE, end.step, step.key, step.name)
        else:
            appender.start_reply(task, step.key)
    return appender


class _Reception(msgspec.Struct):
    """The `detail` with which a durable task records that it has taken a message from a mailbox."""

    type: Literal["received", "refused"]
    mailbox: Name
    number: After


class _NewSteps(msgspec.Struct):
    """The steps that a transaction has accepted, but not written yet."""

    rows: dict[tuple[int, str], SimpleNamespace] = {}  # by task serial and key
    used: dict[tuple[int, str], StepBlobRow] = {}  # the blobs that they refer to, by task serial and hash
    charges: Charges = msgspec.field(default_factory=Charges)
    recovered: dict[int, TaskRow] = {}  # crashed tasks that have made progress, by serial
    received: list[tuple[int, _Reception]] = []  # with the task's serial
    marked: list[tuple[TaskRow, NewStep]] = []  # the steps that leave a mark in the stream

    def add(self, tx: Transaction, caller: Caller, request: RecordSteps) -> StepsRecorded:
        """Accept all of a request's new steps, or raise an error and accept none."""
        columns = [columns_of(step, f"steps[{index}].") for index, step in enumerate(request.steps)]
        task, queue = leases.require_held(tx, caller, request.task_id, request.fencing_token)
        keys = json_text([step.key for step in request.steps])
        known = {row.value for row in tx.all("steps_keyed", task_id=task.task_id, keys=keys)}
        existing = []
        accepted = []
        used: dict[tuple[int, str], StepBlobRow] = {}
        for index, step in enumerate(request.steps):
            if step.key in known or (task.serial, step.key) in self.rows:
                existing.append(step.key)
                continue
            known.add(step.key)
            for sha256 in (sha256 for sha256 in step.blobs if (task.serial, sha256) not in used):
                blob = find_blob(tx, task.serial, sha256)
                if blob is None:
                    raise InvalidRequest(
                        f"steps[{index}].blobs: the task does not have the blob {sha256}, or it has expired: "
                        "store it with `put_step_blob` first"
                    )
                used[task.serial, sha256] = blob
            accepted.append((step, columns[index]))
        self.used |= used
        for step, values in accepted:
            row = SimpleNamespace(serial=task.serial, attempt=task.attempts, recorded_at=tx.now, **values)
            self.rows[task.serial, step.key] = row
            if step.stream_end:
                self.marked.append((task, step))
            elif step.name == "receive":
                with suppress(msgspec.ValidationError):  # such as the start of the wait
                    self.received.append((task.serial, msgspec.json.decode(step.detail, type=_Reception)))
                    self.marked.append((task, step))
            is_progress = step.kind != "internal" and not step.error
            if task.lapse and is_progress and lease_terms.of(queue, task.app_attempts).max_crashes:
                self.recovered[task.serial] = task
        self.charges.add(tx, task.key_id, task, task.fencing_token, [step for step, _ in accepted])
        return StepsRecorded(existing)

    def write(self, tx: Transaction) -> None:
        """Save the steps."""
        if self.rows:
            tx.save_all("insert_step", list(self.rows.values()))
        for serial, reception in self.received:
            mailboxes.mark_received(tx, serial, reception.mailbox, reception.number)
        for task in self.recovered.values():
            tasks.save(tx, replace(transitions.revised(task), lapse=None))  # progress resets the crash count
            tx.ready(task.queue)  # its worker may now take another crashed task
        for blob in self.used.values():
            _keep_blob(tx, blob)


def columns_of(step: NewStep, where: str) -> dict[str, Any]:
    """Validate a step, and return its column values. The caller adds the task, attempt and time.

    `where` is the prefix for field names in error messages, which says which step of the request is invalid.
    """
    output = _verbatim(step.output, f"{where}output", limits.STEP_OUTPUT_BYTES_MAX)
    detail = _verbatim(step.detail, f"{where}detail", limits.STEP_DETAIL_BYTES_MAX)
    text_sizes.check_text_size(step.error, f"{where}error", limits.ERROR_BYTES_MAX)
    if step.blobs and output != b"null":
        raise InvalidRequest(f"{where}output: a step can have `output` or `blobs`, but not both")
    blobs = json_text(step.blobs).encode()
    error = (step.error or "").encode()
    return structs.asdict(step) | {
        "size": len(blobs) + len(detail) + len(output) + len(error) + limits.STEP_OVERHEAD_BYTES,
        "sha256": step_hash(step.key, blobs, detail, output),
        "blobs": blobs.decode(),
        "detail": detail.decode(),
        "output": output.decode(),
    }


def is_intact(row: StepRow) -> bool:
    """Return True if a step's key, blob list, detail and output still match its stored hash."""
    return step_hash(row.key, row.blobs, row.detail, row.output) == row.sha256


def to_model(row: StepRow, input: str | None = None) -> Step:
    """Convert a row to the API model. Raises `Unavailable` if the row is damaged."""
    if not is_intact(row):
        raise Unavailable(
            f"step {row.number} of the task is damaged on disk: restore a backup, or rerun the whole task "
            "with `tessera retry TASK --from-scratch`",
            definite=True,
        )
    return Step(
        key=row.key,
        name=row.name,
        kind=row.kind,
        output=Raw(row.output),
        blobs=msgspec.json.decode(row.blobs),
        detail=Raw(row.detail),
        error=row.error,
        duration_seconds=row.duration_seconds,
        model=row.model,
        input_tokens=row.input_tokens,
        output_tokens=row.output_tokens,
        cost_usd=row.cost_usd,
        attempt=row.attempt,
        recorded_at=rfc3339(row.recorded_at),
        inherited=bool(row.is_inherited),
        input=input,
    )


def _verbatim(document: Raw, where: str, bytes_max: int) -> bytes:
    """Validate a JSON document's size, syntax and depth, and return its text without reformatting.

    The reserved character U+FDD0 is rewritten as a JSON escape, which has the same meaning.
    """
    # Tessera strips a literal U+FDD0 from requests, so it would be lost when an export is imported.
    text = bytes(document).replace("\ufdd0".encode(), rb"\ufdd0")
    if len(text) > bytes_max:
        raise InvalidRequest(f"{where}: larger than {bytes_max:,} bytes")
    try:
        try:
            value = msgspec.json.decode(text)
        except RecursionError:
            value = call_on_fresh_stack(msgspec.json.decode, text)
        is_too_deep = text.count(b"[") + text.count(b"{") > LEVELS_MAX and _levels(value) > LEVELS_MAX
    except RecursionError:
        is_too_deep = True
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise InvalidRequest(
            f"{where}: not valid JSON in UTF-8, or contains a number that is out of range"
        ) from error
    if is_too_deep:
        raise InvalidRequest(f"{where}: nested too deeply: more than {LEVELS_MAX} levels")
    return text


def _levels(value: object) -> int:
    """Return how deeply a decoded JSON value is nested."""
    levels = 0
    items = [value]
    while containers := [item for item in items if isinstance(item, list | dict)]:
        levels += 1
        items = [
            item
            for container in containers
            for item in (container.values() if isinstance(container, dict) else container)
        ]
    return levels


class _NewChunk(Struct, frozen=True):
    task_id: str
    fencing_token: int
    chunk: blobs.Chunk


class _NewBlob(Struct, frozen=True):
    task_id: str
    fencing_token: int
    staged: blobs.Staged


def put_step_blob(request: PutStepBlob, sha256: str | None = None) -> Operation[Blob]:
    """Store up to 16 MiB of a step's output. The caller must hold the task's lease.

    The blob is deleted after an hour, unless a recorded step of the task refers to it by then.
    """
    lease = request.task_id, request.fencing_token
    upload = uploads.Upload(lambda chunk: VerbStep(_STAGE, _NewChunk(*lease, chunk)))
    try:
        digest = yield from upload.stage(sha256)
        blob: Blob = yield VerbStep(_PUBLISH, _NewBlob(*lease, upload.staged(digest, None)))
    except Exception:
        yield from upload.discard()
        raise
    return blob


def step_blob(tx: Transaction, runtime: Runtime, caller: Caller, request: ReadStepBlob) -> Content:
    """Return a blob that holds part of a large step output, or a byte range of that blob.

    The blob is verified against its hash first.
    """
    blob = find_blob(tx, tasks.task_with_readable_steps(tx, caller, request.task_id).serial, request.sha256)
    if blob is None:
        raise NotFound("the task has no step output blob with the requested `sha256`")
    return blobs.content_of(tx, as_blob(blob), request.range)


def find_blob(tx: Transaction, serial: int, sha256: str) -> StepBlobRow | None:
    """Look up a step output blob by its hash and its task's `serial` (internal id).

    Return None if there is no such blob, or if it has expired and is partly deleted.
    """
    blob: StepBlobRow | None = tx.one("step_blob_named", serial=serial, sha256=sha256)
    if blob is None or blob.is_used or blob.upload is None:
        return blob
    upload: UploadRow | None = tx.one("upload_named", upload=blob.upload)
    return blob if upload is not None and upload.chunks == blobs.chunks_in(blob.size) else None


def _keep_blob(tx: Transaction, blob: StepBlobRow) -> None:
    """Stop a blob from expiring, because a step now refers to it.

    This writes to the store. Call it after all reads, because a Tessera transaction may not read once it has
    written.
    """
    if not blob.is_used:
        tx.save("save_step_blob", replace(blob, is_used=1))
        if blob.upload is not None:
            tx.write("end_upload", upload=blob.upload)


def as_blob(blob: StepBlobRow) -> BlobRow:
    """Convert a step's blob to a `BlobRow`, so that it can be read like any other blob."""
    return BlobRow(blob.sha256, blob.size, created_at=0, upload=blob.upload, stands_alone=0)


def stage_step_chunk(tx: Transaction, runtime: Runtime, caller: Caller, request: _NewChunk) -> str:
    """Store one chunk of a large step output that is being uploaded, and return the upload's id."""
    leases.require_held(tx, caller, request.task_id, request.fencing_token)
    return blobs.add_chunk(tx, runtime, request.chunk)


def publish_step_blob(tx: Transaction, runtime: Runtime, caller: Caller, request: _NewBlob) -> Blob:
    """Finish the upload of a large step output, and attach the resulting blob to the task.

    If a recorded step of the task already uses a blob with the same hash, the new copy is discarded.
    """
    task, _ = leases.require_held(tx, caller, request.task_id, request.fencing_token)
    staged = request.staged
    blobs.require_complete(tx, staged)
    existing: StepBlobRow | None = tx.one("step_blob_named", serial=task.serial, sha256=staged.sha256)
    runtime.crash_point("publish_step_blob.read")

    if existing is None or not existing.is_used:
        tx.save(
            "save_step_blob", StepBlobRow(task.serial, staged.sha256, staged.size, staged.upload, is_used=0)
        )
    elif staged.upload is not None:
        tx.write("expire_upload", upload=staged.upload, now=tx.now)
    runtime.crash_point("publish_step_blob.written")
    return Blob(staged.sha256, staged.size)


_STAGE = Guarded(stage_step_chunk, provisional=True)
_PUBLISH = Guarded(publish_step_blob)
