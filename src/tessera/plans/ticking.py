"""Mark an item as done in a Markdown plan by changing its `[ ]` to `[x]`, and nothing else."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import product, takewhile
from pathlib import Path
from typing import Final

from tessera.core.errors import InvalidRequest
from tessera.core.text.text_decoding import decoded, encoded_like
from tessera.plans import graph, identity, importer, matching
from tessera.plans.model import Item, Plan

_LINE_END: Final = re.compile(r"\r\n?|\n")
_BOX: Final = re.compile(r"\[[ -~]\]")

IsTask = Callable[[str], bool]  # returns True if the store has a task with this id


def ticked(
    content: bytes, source: identity.Source, is_task: IsTask, brief_of: matching.BriefOf = lambda _: None
) -> bytes:
    """Check off one item in a plan file, and return the file's new content.

    `source` identifies the item, and `brief_of` tells it apart from items with the same title. A parent's
    checkbox is ticked too, once all of its nested items are finished. For a section, the checkboxes of its
    steps are ticked. An item that has no checkbox, or is already marked, is left unchanged.

    Raises `InvalidRequest` if the plan cannot be parsed or no longer contains the item.
    """
    if len(content) > importer.BYTES_MAX:
        raise InvalidRequest(f"{source.file} is larger than {importer.BYTES_MAX >> 20} MiB")
    text = importer.decode_plan(content, source.file, source.encoding)
    if not _BOX.search(text):
        return content
    plan = importer.parse_plan(text, source.file, source.format)
    text, encode = _exact_text(content, source)
    starts = [0, *(end.end() for end in _LINE_END.finditer(text))]
    for item in _finished_with(plan, _find(plan, source, is_task, brief_of)):
        for line, column in [*item.step_boxes, *([(item.place.line, item.box)] if item.box else [])]:
            at = starts[line - 1] + column
            if _BOX.match(text, at - 1):
                text = f"{text[:at]}x{text[at + 1 :]}"
    return encode(text)


def tick_file(
    path: Path, source: identity.Source, is_task: IsTask, brief_of: matching.BriefOf = lambda _: None
) -> None:
    """Check the checkbox of the item identified by `source`, editing the plan file in place.

    Only single bytes are overwritten. A crash therefore cannot truncate the file, and its owner and hard
    links are preserved.

    Raises `InvalidRequest` if the file is missing, cannot be parsed, no longer contains the item, or is being
    changed by another program.
    """
    if not path.is_file():
        raise InvalidRequest(f"{source.file} no longer exists")
    before = importer.bytes_of(path)
    after = ticked(before, source, is_task, brief_of)
    changes = [at for at, (old, new) in enumerate(zip(before, after, strict=True)) if old != new]
    if changes:
        with path.open("r+b", buffering=0) as file:
            if file.read(len(before) + 1) != before:
                raise InvalidRequest(
                    f"another program changed {source.file} while the item was being marked as done. "
                    "Tick the item by hand"
                )
            for at in changes:
                file.seek(at)
                file.write(after[at : at + 1])


def _exact_text(content: bytes, source: identity.Source) -> tuple[str, Callable[[str], bytes]]:
    """Decode `content` without changing its line endings. Return the text and a matching encoder."""
    encode = partial(encoded_like, before=content, encoding=source.encoding)
    with suppress(ValueError):
        text = decoded(content, source.encoding)
        if encode(text) == content:
            return text, encode
    raise InvalidRequest(
        f"{source.file} cannot be edited safely: re-encoding it would alter other text. Convert it to UTF-8"
    )


def _find(plan: Plan, source: identity.Source, is_task: IsTask, brief_of: matching.BriefOf) -> Item:
    """Return the item of `plan` that `source` refers to, or raise `InvalidRequest`.

    Match by id. If that fails, the item may have moved, which changes its id. Then accept an item with the
    same title, provided that its new id does not belong to another task. Exactly one item must match.
    """
    same_title: list[tuple[Item, identity.Source]] = []
    # Try the current items and ids first. Earlier releases stored each list entry, or hashed titles verbatim.
    readings = product((plan.items, plan.list_items), (False, True))
    for items, verbatim in readings:
        named = identity.named_sources(replace(plan, items=items), source.file, verbatim=verbatim)
        alike = ((item, name, other) for item, name, other in named if other.title == source.title)
        same_title += matching.renumber_namesakes(plan, alike, brief_of).items()
        if matches := [item for item, other in same_title if other.id == source.id]:
            break
    else:
        taken_lines = {item.place.line for item, other in same_title if is_task(other.id)}
        first_by_line = {item.place.line: item for item, _ in reversed(same_title)}
        matches = [item for line, item in first_by_line.items() if line not in taken_lines]
    if len(matches) != 1:
        raise InvalidRequest(
            f"cannot find the task's checkbox in {source.file}: its line was reworded or removed. If the "
            "file still lists the task, tick its checkbox by hand"
        )
    return matches[0]


def _finished_with(plan: Plan, item: Item) -> list[Item]:
    """Return `item`, and each enclosing group that is complete once `item` is done.

    Return [] if `item` is already marked, for example as done or cancelled.
    """
    if item.skipped is not None:
        return []
    open_parts: dict[Item | None, int] = defaultdict(int)
    for other in reversed(plan.items):
        if other is not item and (other.is_open or open_parts[other]):
            open_parts[other.parent] += 1
    return [
        item,
        *takewhile(
            lambda parent: parent.is_group and not (parent.skipped or open_parts[parent]),
            graph.ancestors(item),
        ),
    ]
