"""Read the output of `gh issue list --json`. The user chooses the fields, so some may be absent."""

from __future__ import annotations

import re
from typing import Any, Final

from tessera.plans import vocabulary
from tessera.plans.formats.structured.builder import Builder, Entry, body
from tessera.plans.formats.structured.records import Record, objects
from tessera.plans.model import DONE, DROPPED, Item, Place, Plan

GITHUB: Final = "github"
_GITHUB_FIELDS: Final = frozenset(
    {"number", "title", "body", "state", "stateReason", "closed", "labels", "comments", "url", "milestone"}
)
_GITHUB_PRIORITY_LABEL: Final = re.compile(r"prio(?:rity)?\W*(.+)|(.+)priority|(p[0-4])\b.*", re.IGNORECASE)
_GITHUB_BLOCKERS: Final = re.compile(
    r"\b(?:blocked by|depends on)[:* ]++((?>(?:#\d++(?:,| |and|&)*)+))", re.IGNORECASE
)


def is_github(document: dict[str, Any]) -> bool:
    """Return True if a JSON object is a GitHub issue."""
    return "title" in document and (
        isinstance(document.get("number"), int)
        or document.get("state") in ("OPEN", "CLOSED")
        or "/issues/" in str(document.get("url"))
        or ("body" in document and document.keys() <= _GITHUB_FIELDS)
    )


def is_closed_issue(issue: dict[str, Any]) -> bool:
    """Return True if any of an issue's fields says that it is closed."""
    if state := issue.get("state"):
        return str(state).upper() in ("CLOSED", "MERGED")
    return issue.get("closed") is True or str(issue.get("closedAt") or "0001")[:4] != "0001"  # Go's zero time


def read_github(documents: list[Any], file: str) -> Plan:
    """Build a plan from GitHub issues.

    Labels such as `priority: high` set the priority, and phrases such as "blocked by #7" add dependencies.
    """
    builder = Builder(GITHUB, is_excerpt=True)
    for issue in objects(documents, Place(file, 1)):
        labels = [
            each.text("name") if isinstance(each, Record) else str(each)
            for each in _github_nodes(issue, "labels")
        ]
        comments = [
            ("Comment", each.text("body"))
            for each in _github_nodes(issue, "comments")
            if isinstance(each, Record)
        ]
        item = Item(
            issue.place,
            issue.text("title"),
            key=f"GH-{issue.text('number')}" if issue.text("number") else None,
            body=body(issue.text("body"), comments),
            skipped=_github_skipped(builder, issue),
            priority=_github_priority(labels),
        )
        mentioned = [
            f"GH-{number}"
            for number in re.findall(r"\d+", " ".join(_GITHUB_BLOCKERS.findall(issue.text("body"))))
        ]
        after = [key for key in (*_github_keys(issue, "blockedBy"), *mentioned) if key != item.key]
        builder.add(
            Entry(item, "".join(_github_keys(issue, "parent")), after, _github_keys(issue, "blocking"))
        )
    return builder.finish()


def _github_skipped(builder: Builder, issue: Record) -> str | None:
    if is_closed_issue(issue):
        return DROPPED if vocabulary.state_of(issue.text("stateReason", "state_reason")) == DROPPED else DONE
    if "pull_request" in issue:  # the REST API lists them among the issues
        return "a pull request"
    if issue.keys().isdisjoint({"state", "closed", "closedAt"}):
        builder.warn(issue.place, "the issues have no state and are treated as open: add state to --json")
    return builder.skipped(issue.place, issue.text("state"), "state")


def _github_priority(labels: list[str]) -> int:
    found = filter(None, map(_GITHUB_PRIORITY_LABEL.fullmatch, labels))
    return max((vocabulary.priority_of("".join(match.groups(""))) or 0 for match in found), default=0)


def _github_nodes(issue: Record, name: str) -> list[Any]:
    """Return the list in an issue's field, unwrapping GraphQL's `{"nodes": [...]}` if present."""
    value = issue.get(name)
    return (
        value.values_of("nodes") if isinstance(value, Record) and "nodes" in value else issue.values_of(name)
    )


def _github_keys(issue: Record, name: str) -> list[str]:
    return [
        f"GH-{other.text('number') if isinstance(other, Record) else other}"
        for other in _github_nodes(issue, name)
    ]
