"""Convert between steps and their rows, and detect rows that were damaged on disk."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import Raw, structs

from tessera.core import limits
from tessera.core.canonical_json import LEVELS_MAX, call_on_fresh_stack, json_text, step_hash
from tessera.core.errors import InvalidRequest, Unavailable
from tessera.core.text import text_sizes
from tessera.core.times.timestamps import rfc3339
from tessera.queue.steps.models import NewStep, Step
from tessera.queue.steps.rows import StepRow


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
    return structs.asdict(step) | {
        "size": len(blobs)
        + len(detail)
        + len(output)
        + len((step.error or "").encode())
        + limits.STEP_OVERHEAD_BYTES,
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
    levels = 0
    items = [value]
    while containers := [item for item in items if isinstance(item, list | dict)]:
        levels += 1
        items = [item for each in containers for item in (each.values() if isinstance(each, dict) else each)]
    return levels
