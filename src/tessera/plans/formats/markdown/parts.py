"""Merge a list item into the item above it, unless it describes separate work."""

from __future__ import annotations

import re
from typing import Final

from tessera.plans.formats.markdown import headings, marks, prose
from tessera.plans.formats.markdown.document import Document, Entry
from tessera.plans.model import Item

# "Commit the lockfile" is work, so only a message or words such as "the changes" may follow.
_COMMIT: Final = re.compile(
    r"(?:step|run)?[\W\d_]*+(?:git add [^&]++&& )?(?:git |final |stage and )?"
    r"(?:commit|提交代码|コミット|커밋|коммит)"
    r"(?: (?:the|all|your|changes|work|and|&|push|with(?: message)?|message(?=:)|phase [\d.]+))*"
    r"(?:[\W_]*+$|[*_ ]*+(?:[:\uff1a]|-a?m |[-\u2013\u2014( ]*+[\"'`“]\w+(?:\(.*\))?[: ]))",
    re.I,
)


def merge_details(document: Document, found: dict[Entry, Item]) -> None:
    """Merge each instruction to commit, and each list that the last line of a bullet introduces.

    A merged item stays in the plan as skipped, so that a task that it already has is still recognized.
    """
    latest: dict[object, Entry] = {}  # in each list, without the merged entries
    lead_ins: dict[str | None, Entry] = {}  # the bullet to which each such line belongs
    parents = {item.parent for item in found.values()}
    for entry, item in found.items():
        above = latest.get((entry.section, entry.parent), entry.parent)
        if above and above.label in (None, *lead_ins) and _is_introduced(document, entry, above):
            lead_ins = {entry.label: above}
            prose.attach_text(
                document, found[above], list(range(max([above.line, *above.lines]) + 1, entry.line))
            )
        if owner := lead_ins.get(entry.label):
            item.id_headings, item.headings = item.headings, entry.section.path
        is_detail = owner and owner is above and entry.marker[-1:] != owner.marker[-1:]
        is_plain = item.is_open and not (item in parents or item.given_key or item.after or item.alone)
        if above and is_plain and not found[above].is_group and (is_detail or _COMMIT.match(item.title)):
            item.skipped = "part of the item above"
            item.merged_into = found[above]
            item.follows += [] if above is entry.parent else [found[above]]
            found[above].body += f"\n{entry.marker} {item.title}\n{item.body}".rstrip()
            found[above].step_boxes += [(item.place.line, item.box)] if item.box else []
        elif not is_detail:
            latest[entry.section, entry.parent] = entry


def _is_introduced(document: Document, entry: Entry, above: Entry) -> bool:
    """Return True if `above` ends with a line like "It can:", and `entry` starts a new kind of list."""
    lines = document.lines[max([above.line, *above.lines]) + 1 : entry.line]
    label = entry.label or ""
    return (
        not document.boxes
        and entry.marker[-1:] != above.marker[-1:]
        and "\n".join(lines).rstrip() == f"{label}:"
        and label.partition(" ")[2].islower()  # not a name, such as "Backend" or "Phase 2"
        and not (headings.role_of(label) or marks.is_known(label) or marks.priority(label))
    )
