"""Read the JSON plans of five tools.

The JSON is parsed into `Record` objects, which know their line number and tolerate unexpected types. Each
format has a function that recognizes it, and one that reads it:

- Taskmaster's `tasks.json`: `{"TAG": {"tasks": […]}}`, where a tag is a named task list, or the legacy
  `{"tasks": […]}`.
- The `prd.json` of the Ralph agent loop: user stories, which run in order of priority, starting with 1.
- Trello's export of a board or of one card. A card's list name is used as its status.
- The `issues.jsonl` of the beads issue tracker: one issue per line.
- The output of `gh issue list --json`. The user chooses the fields, so some may be absent.
"""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Container, Iterator
from io import StringIO
from typing import Any, Final

from tessera.core.documents.exact_json import documents
from tessera.core.errors import InvalidRequest
from tessera.plans import numbering, vocabulary
from tessera.plans.model import DONE, DROPPED, Item, Place, Plan, Remark
from tessera.plans.structured.builder import Builder, Entry, body

TASKMASTER: Final = "taskmaster"
_TASKMASTER_OWN_FIELDS: Final = frozenset({"dependencies", "subtasks", "testStrategy", "details"})
RALPH: Final = "ralph"
_RALPH_STORIES: Final = ("userStories", "user_stories", "stories")
_RALPH_DEPENDENCIES: Final = ("dependsOn", "depends_on", "dependencies", "blockedBy")
_RALPH_NOT_TEXT: Final = frozenset(
    {"id", "title", "description", "priority", "passes", "status", *_RALPH_DEPENDENCIES}
)
TRELLO: Final = "trello"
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
GITHUB: Final = "github"
_GITHUB_FIELDS: Final = frozenset(
    {"number", "title", "body", "state", "stateReason", "closed", "labels", "comments", "url", "milestone"}
)
_GITHUB_PRIORITY_LABEL: Final = re.compile(r"prio(?:rity)?\W*(.+)|(.+)priority|(p[0-4])\b.*", re.IGNORECASE)
_GITHUB_BLOCKERS: Final = re.compile(
    r"\b(?:blocked by|depends on)[:* ]++((?>(?:#\d++(?:,| |and|&)*)+))", re.IGNORECASE
)
_STRING: Final = r'"(?>(?:[^"\\]++|\\.)*)"'
_OPENINGS: Final = re.compile(rf"{_STRING}|[{{\n]")
_BRACKETS: Final = re.compile(rf'{_STRING}|["{{}}\[\],]')
# What no line of a task list starts with, unlike `[ ]`, `[1]` or `{name}`.
_CERTAINLY_JSON: Final = re.compile(rf"(?>(?:\s*+//.*+)*)\s*+(?:\[\s*+)?\{{\s*+(?:{_STRING}\s*+:|//|'\w+':)")
_SUFFIXES: Final = (".json", ".jsonl", ".ndjson", ".jsonc", ".json5")


class Record(dict[str, Any]):
    """A parsed JSON object, with the file and line at which it starts."""

    place: Place

    def text(self, *names: str) -> str:
        """Return the value of the first non-empty field in `names` as text, or "" if all are empty."""
        return next(filter(None, (_as_text(self.get(name)) for name in names)), "")

    def values_of(self, *names: str) -> list[Any]:
        """Return the values of the fields in `names` as one flat list, leaving out nulls and "".

        Each field may hold an array or a single value.
        """
        arrays = (value if isinstance(value, list) else [value] for value in map(self.get, names))
        return [element for array in arrays for element in array if element not in (None, "")]

    def records(self, name: str) -> list[Record]:
        """Return the objects in an array field. Raise `InvalidRequest` if it contains anything else."""
        return objects(self.values_of(name), self.place, f"every element of {name!r}")

    def sections(self, *names: str) -> list[tuple[str, str]]:
        """Return a (label, text) pair for each field in `names`.

        The label is derived from the name. For example, `testStrategy` becomes "Test strategy".
        """
        return [(re.sub(r"_|(?<=[a-z])(?=[A-Z])", " ", name).capitalize(), self.text(name)) for name in names]


def objects(values: list[Any], place: Place, what: str = "every entry") -> list[Record]:
    """Return `values` unchanged, or raise `InvalidRequest` if any of them is not a JSON object."""
    if not all(isinstance(value, Record) for value in values):
        raise InvalidRequest(f"{place}: {what} must be a JSON object")
    return values


def parse_records(text: str, file: str, *, is_required: bool) -> list[Any] | None:
    """Parse JSON or JSON Lines into a list of values, in which every object is a `Record`.

    A top-level array is unpacked into its elements. Returns None if the text does not look like JSON and
    `is_required` is False. Raises `InvalidRequest` for invalid JSON.
    """
    is_required = is_required or bool(_CERTAINLY_JSON.match(text))
    if not is_required and not text.lstrip().startswith(("{", "[")):
        return None
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    try:
        places = _places(text, file)
        return [_located(value, places) for _, value in documents(StringIO(text).read)]
    except RecursionError:
        raise InvalidRequest(f"{file}:1: invalid JSON: nested too deeply") from None
    except ValueError as error:
        if not is_required and not file.lower().endswith(_SUFFIXES):
            return None
        line, _, problem = str(error).removeprefix("line ").partition(": ")
        raise InvalidRequest(f"{file}:{line}: invalid JSON: {problem}") from None


def beginning(head: str) -> list[Any]:
    """Parse the first JSON document or array element in `head`, the beginning of a file.

    A value that is cut off is completed by closing its open brackets. Return a list with that one value, or
    [] if it still cannot be parsed.
    """
    closers: list[str] = []
    end = 0
    for token in _BRACKETS.finditer(head):
        mark = token[0]
        if mark == '"':  # the text ends inside this string
            break
        if mark in ("{", "["):
            closers.append("}" if mark == "{" else "]")
        elif mark in ("}", "]"):
            del closers[-1:]
        elif mark != ",":
            continue
        end = token.start() if mark == "," else token.end()
        if mark == "}" and closers in ([], ["]"]):
            break
    try:
        return [next(documents(StringIO(head[:end] + "".join(reversed(closers))).read))[1]]
    except (ValueError, InvalidRequest, RecursionError, StopIteration):
        return []


def is_taskmaster(document: dict[str, Any]) -> bool:
    """Return True if a JSON object is a Taskmaster `tasks.json` file, with or without tags."""
    tasks = [
        task for tag in _taskmaster_tags(document).values() for task in tag["tasks"] if isinstance(task, dict)
    ]
    if not tasks:
        return "master" in _taskmaster_tags(document)
    return any(
        task.keys() >= {"id", "title", "status"} and task.keys() & _TASKMASTER_OWN_FIELDS for task in tasks
    )


def read_taskmaster(documents: list[Any], file: str) -> Plan:
    """Build a plan from the tasks and subtasks in all of the file's tags (named task lists)."""
    builder = Builder(TASKMASTER)
    tags = [
        tag for document in objects(documents, Place(file, 1)) for tag in _taskmaster_tags(document).items()
    ]
    if not tags:
        raise InvalidRequest(f"{file}:1: not a Taskmaster file: the array 'tasks' is missing")
    for name, tag in tags:
        for task in tag.records("tasks"):
            _add_taskmaster_task(builder, task, name)
    plan = builder.finish()
    in_use = list(dict.fromkeys(item.headings for item in plan.items if not item.skipped))
    if len(in_use) > 1:
        names = ", ".join(headings[0] if headings else "master" for headings in in_use)
        builder.warn(Place(file, 1), f"several tags have open tasks, and all of them are read: {names}")
    return plan


def _taskmaster_tags(document: dict[str, Any]) -> dict[str, Any]:
    tags = {"master": document} if isinstance(document.get("tasks"), list) else {}
    for name, tag in document.items():
        if isinstance(tag, dict) and isinstance(tag.get("tasks"), list):
            tags[f"{name} (tag)" if name in tags else name] = tag
    return tags


def _add_taskmaster_task(
    builder: Builder, task: Record, tag: str, parent: Item | None = None, siblings: Container[str] = ()
) -> None:
    """Add a task and its subtasks to `builder`.

    Task ids are unique only within a tag (a named task list), and subtask ids only within their parent. Keys
    are therefore qualified, as in "backend/3.1".
    """
    prefix = "" if tag == "master" else f"{tag}/"

    def key(reference: str) -> str:
        is_sibling = parent is not None and reference in siblings and "." not in reference
        return f"{parent.key}.{reference}" if parent and is_sibling else prefix + reference

    item = Item(
        task.place,
        task.text("title", "description"),
        key=key(task.text("id")) if task.text("id") else None,
        body=body(task.text("description"), task.sections("details", "acceptanceCriteria", "testStrategy")),
        headings=(tag,) if prefix else (),
        skipped=builder.skipped(task.place, task.text("status")),
        parent=parent,
        priority=parent.priority if parent else 0,
    )
    if parent and parent.skipped and not item.skipped:
        if parent.skipped == DONE:
            builder.warn(task.place, "subtasks that are open under a done task are skipped")
        item.skipped = parent.skipped
    builder.add(
        Entry(
            item,
            after=[key(str(other)) for other in task.values_of("dependencies")],
            priority=task.text("priority"),
        )
    )
    subtasks = task.records("subtasks")
    ids = {subtask.text("id") for subtask in subtasks}
    for subtask in subtasks:
        _add_taskmaster_task(builder, subtask, tag, item, ids)


def is_ralph(document: dict[str, Any]) -> bool:
    """Return True if a JSON object is the `prd.json` file of the Ralph agent loop."""
    return _is_story(document) or any(
        isinstance(stories := document.get(name), list)
        and (
            "branchName" in document
            or any(isinstance(story, dict) and "passes" in story for story in stories)
        )
        for name in _RALPH_STORIES
    )


def read_ralph(documents: list[Any], file: str) -> Plan:
    """Build a plan with one item for each user story in a `prd.json` file.

    The stories run one after another by priority, unless the file lists dependencies.
    """
    builder = Builder(RALPH)
    records = objects(documents, Place(file, 1))
    if records and _is_story(records[0]):
        records = [Record(stories=records)]
        records[0].place = Place(file, 1)
    for document in records:
        name = next((name for name in _RALPH_STORIES if name in document), None)
        if name is None:
            raise InvalidRequest(
                f"{document.place}: not a prd.json file of the Ralph agent loop: the array 'userStories' is "
                "missing"
            )
        headings = tuple(filter(None, [" ".join(document.text("project", "name").split())]))
        for story in sorted(document.records(name), key=lambda story: _story_rank(builder, story)):
            details = [field for field in story if field not in _RALPH_NOT_TEXT]
            item = Item(
                story.place,
                story.text("title", "name", "description"),
                key=story.text("id") or None,
                body=body(story.text("description"), story.sections(*details)),
                headings=headings,
                skipped=_ralph_skipped(builder, story),
            )
            builder.add(Entry(item, after=[str(other) for other in story.values_of(*_RALPH_DEPENDENCIES)]))
    plan = builder.finish()
    if not any(item.after for item in plan.items):
        plan.is_sequential = True
        plan.remarks.append(Remark(Place(file, 1), "the stories run one after another, by priority"))
    return plan


def _is_story(document: dict[str, Any]) -> bool:
    """Return True for an element of a file that is only the array of stories."""
    return isinstance(document.get("passes"), bool) and "description" in document and "steps" in document


def _story_rank(builder: Builder, story: Record) -> tuple[float, int]:
    """Return a sort key. Stories without a numeric priority come last."""
    priority = story.text("priority")
    if priority.replace(".", "", 1).isdecimal():
        return float(priority), 0
    return math.inf, -builder.priority(story.place, priority)


def _ralph_skipped(builder: Builder, story: Record) -> str | None:
    passes = story.text("passes").lower()
    status = story.text("status")
    if passes == "true":
        return DONE
    if passes == "false" and vocabulary.state_of(status) == DONE:
        builder.warn(story.place, f"{story.text('id')} is skipped: it is {status}, although it does not pass")
    return builder.skipped(story.place, status if passes in ("false", "") else passes)


def is_trello(document: dict[str, Any]) -> bool:
    """Return True if a JSON object is a Trello board or card."""
    cards = document.get("cards")
    if isinstance(cards, list) and any(isinstance(card, dict) and "idList" in card for card in cards):
        return True
    # A large board starts with its history, so its cards may lie beyond the part that is examined.
    return "name" in document and (
        "idList" in document or ("trello.com/b/" in str(document.get("url")) and "actions" in document)
    )


def read_trello(documents: list[Any], file: str) -> Plan:
    """Build a plan with one item for each Trello card, in board order.

    A card's checklists become part of the item's body.
    """
    builder = Builder(TRELLO)
    for board in objects(documents, Place(file, 1)):
        lists = {column.text("id"): column for column in _trello_lists(board)}
        cards = [board] if "idList" in board else board.records("cards")
        checklists = defaultdict(list)
        for checklist in board.records("checklists"):
            checklists[checklist.text("idCard")].append(checklist)
        for card in sorted(
            cards, key=lambda card: (_trello_position(lists.get(card.text("idList"))), _trello_position(card))
        ):
            column = lists.get(card.text("idList"))
            card_checklists = sorted(
                card.records("checklists") or checklists[card.text("id")], key=_trello_position
            )
            item = Item(
                card.place,
                card.text("name"),
                key=card.text("shortLink", "id") or None,
                body=body(
                    card.text("desc"),
                    [(boxes.text("name"), _trello_boxes(boxes)) for boxes in card_checklists],
                ),
                skipped=_trello_skipped(builder, card, column),
            )
            builder.add(Entry(item))
    return builder.finish()


def _trello_lists(board: Record) -> list[Record]:
    """Return the Trello lists (columns) that an export mentions.

    The export of a single card has no `lists` field, so its lists are collected from the card's activity log,
    oldest first.
    """
    if "idList" not in board:
        return board.records("lists")
    changes = [data for action in reversed(board.records("actions")) for data in action.records("data")]
    return [
        column
        for data in (*changes, board)
        for name in ("list", "listAfter")
        for column in data.records(name)
    ]


def _trello_skipped(builder: Builder, card: Record, column: Record | None) -> str | None:
    if card.get("closed") or (column and column.get("closed")):
        return "archived"
    if card.get("dueComplete"):
        return DONE
    if card.get("isTemplate") or card.get("cardRole") == "separator":
        return "not a work item"
    if column is None:
        builder.warn(card.place, "the export does not name the card's list, so the card is treated as open")
        return None
    return builder.skipped(column.place, column.text("name"), "list")


def _trello_position(record: Record | None) -> float:
    return numbering.position(record.text("pos") if record else "")


def _trello_boxes(checklist: Record) -> str:
    return "\n".join(
        f"- [{'x' if box.get('state') == 'complete' else ' '}] {box.text('name')}"
        for box in sorted(checklist.records("checkItems"), key=_trello_position)
    )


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
            node.text("name") if isinstance(node, Record) else str(node)
            for node in _github_nodes(issue, "labels")
        ]
        comments = [
            ("Comment", node.text("body"))
            for node in _github_nodes(issue, "comments")
            if isinstance(node, Record)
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
    matches = filter(None, map(_GITHUB_PRIORITY_LABEL.fullmatch, labels))
    return max((vocabulary.priority_of("".join(match.groups(""))) or 0 for match in matches), default=0)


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


def _places(text: str, file: str) -> Iterator[Place]:
    """Yield the file and line at which each JSON object in `text` starts."""
    line = 1
    for token in _OPENINGS.finditer(text):
        if token[0] == "\n":
            line += 1
        elif token[0] == "{":
            yield Place(file, line)


def _located(value: Any, places: Iterator[Place]) -> Any:
    """Return `value` with every dict in it converted to a `Record` that has a line number.

    `places` must yield the position of each JSON object, in source order.
    """
    if isinstance(value, list):
        return [_located(element, places) for element in value]
    if isinstance(value, float) and value.is_integer():
        return int(value)  # as tools such as pandas write ids and priorities
    if not isinstance(value, dict):
        return value
    record = Record()
    record.place = next(places)
    record.update({name: _located(field, places) for name, field in value.items()})
    return record


def _as_text(value: Any) -> str:
    if isinstance(value, list):
        return "\n".join(f"- {text}" for text in map(_as_text, value) if text)
    if isinstance(value, dict):
        return "; ".join(f"{name}: {text}" for name, field in value.items() if (text := _as_text(field)))
    return "" if value is None else str(value).replace("\r\n", "\n").strip()
