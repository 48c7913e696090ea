"""Read the `issues.jsonl` file of the beads issue tracker, which has one issue per line."""

from __future__ import annotations

from typing import Any, Final

from tessera.plans.formats.structured.builder import Builder, Entry, body
from tessera.plans.formats.structured.records import Record, objects
from tessera.plans.model import Item, Place, Plan

BEADS: Final = "beads"
_BEADS_PRIORITIES: Final = {"0": "highest", "1": "high", "2": "medium", "3": "low", "4": "lowest"}
_BEADS_BLOCKING: Final = frozenset({"blocks", "blocked-by", "waits-for", ""})
_BEADS_INFORMATIVE: Final = frozenset(
    {
        "related",
        "relates-to",
        "discovered-from",
        "replies-to",
        "duplicates",
        "supersedes",
        "tracks",
        "caused-by",
    }
)
_BEADS_NOT_WORK: Final = frozenset({"message", "event", "agent", "role", "rig", "gate", "convoy"})


def is_beads(document: dict[str, Any]) -> bool:
    """Return True if a JSON object is an issue from the beads issue tracker."""
    return document.keys() >= {"id", "title", "status", "issue_type"}


def read_beads(documents: list[Any], file: str) -> Plan:
    """Build a plan from the issues of the beads issue tracker.

    If an id occurs twice, as it can after a Git merge, the most recently updated issue is used.
    """
    builder = Builder(BEADS, is_excerpt=True)
    issues: dict[object, Record] = {}
    for issue in objects(documents, Place(file, 1)):
        key = issue.text("id") or id(issue)
        if earlier := issues.get(key):
            builder.warn(issue.place, f"{key} occurs more than once: the last update is used")
            issue = max(issue, earlier, key=lambda version: version.text("updated_at"))
        issues[key] = issue
    for issue in issues.values():
        builder.add(_beads_entry(builder, issue))
    return builder.finish()


def _beads_entry(builder: Builder, issue: Record) -> Entry:
    item = Item(
        issue.place,
        issue.text("title"),
        key=issue.text("id") or None,
        body=body(issue.text("description"), issue.sections("design", "acceptance_criteria", "notes")),
        skipped=_beads_skipped(builder, issue),
        record=dict(issue),
    )
    parent = issue.text("parent")
    after = []
    for link in issue.values_of("dependencies"):
        kind = ""
        other = str(link)
        if isinstance(link, Record):
            kind = link.text("type", "dependency_type").replace("_", "-")
            other = link.text("depends_on_id", "id")
        if kind in _BEADS_BLOCKING:
            after.append(other)
        elif kind in ("parent-child", "parent"):
            parent = other
        elif kind not in _BEADS_INFORMATIVE and not item.skipped:
            builder.warn(item.place, f"unknown dependency type {kind!r}: such links make no task wait")
    return Entry(
        item,
        parent,
        after,
        is_epic=issue.text("issue_type") == "epic",
        priority=_BEADS_PRIORITIES.get(issue.text("priority"), issue.text("priority")),
    )


def _beads_skipped(builder: Builder, issue: Record) -> str | None:
    status = issue.text("status")
    if status == "pinned" or issue.get("is_template") or issue.text("issue_type") in _BEADS_NOT_WORK:
        return "not a work item"
    return builder.skipped(issue.place, "in progress" if status == "hooked" else status)
