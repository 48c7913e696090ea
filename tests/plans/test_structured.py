"""Plans in JSON and CSV: what each format means, and which data is refused."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tessera.core.errors import InvalidRequest
from tessera.plans import structured, tasks
from tessera.plans.model import Plan


def read(data: Any, format: str) -> Plan:
    """Read a text, or a value as indented JSON, and check that its format is detected."""
    text = data if isinstance(data, str) else json.dumps(data, indent=1)
    plan = structured.read(text, "plan")
    assert plan is not None
    assert plan.format == structured.recognize(text) == format
    return plan


def order(plan: Plan) -> list[str]:
    """Return the titles in starting order, each followed by `<` and those that it waits for."""
    planned = tasks.of(plan, "q")
    titles = {task.task_id: task.item.title for task in planned}
    return [
        "<".join([task.item.title, *sorted(titles[other] for other in task.request.get("needs", ()))])
        for task in planned
    ]


def skipped(plan: Plan) -> dict[str, str]:
    """Return the reason for each skipped title."""
    return {item.title: item.skipped for item in plan.items if item.skipped}


def warnings(plan: Plan) -> str:
    """Return all warnings, one per line."""
    return "\n".join(f"{remark.place}: {remark.text}" for remark in plan.remarks if remark.is_warning)


def task(id: Any, title: str, status: str = "pending", **fields: Any) -> dict[str, Any]:
    """Return a Taskmaster task."""
    return {"id": id, "title": title, "status": status, "dependencies": [], **fields}


def bead(id: str, priority: float = 2, status: str = "open", type: str = "task", **links: str) -> str:
    """Return a line of beads. `links` maps an id to the type of the dependency on it."""
    dependencies = [{"issue_id": id, "depends_on_id": other, "type": kind} for other, kind in links.items()]
    fields = {"status": status, "priority": priority, "issue_type": type, "dependencies": dependencies}
    return json.dumps({"id": id, "title": id, **fields}) + "\n"


@pytest.mark.parametrize("is_tagged", [True, False])
def test_taskmaster(is_tagged: bool) -> None:
    """A subtask's number refers to a sibling, and `2.1` to a subtask of another task."""
    parts = [task(1, "form"), task(2, "route", dependencies=[1], details="Use {id}.")]
    listed = [
        task(1, "docs", priority="low", dependencies=["2.1", None]),
        task(2, "login", priority="high", subtasks=parts, dependencies=[3]),
        task(3, "setup", "done", subtasks=[task(1, "leftover")]),
        task(4, "fax", "cancelled"),
        task(5, "sso", "deferred"),
        task(6, "saml", dependencies=[5], subtasks=[task(1, "keys")]),
    ]
    plan = read({"master": {"tasks": listed}} if is_tagged else {"tasks": listed}, "taskmaster")

    assert order(plan) == ["form", "route<form", "login<route", "docs<form"]
    assert skipped(plan) == {
        "setup": "done",
        "leftover": "done",
        "fax": "dropped",
        "sso": "deferred",
        "saml": "held back by 'sso'",
        "keys": "held back by 'saml'",
    }
    assert "open under a done task" in warnings(plan)
    assert plan.items[3].body == "Details:\nUse {id}."


def test_taskmaster_ids_count_within_a_tag() -> None:
    """Two tags may use the same ids. Reading both is announced."""
    tags = {tag: {"tasks": [task(1, f"{tag}1"), task(2, f"{tag}2", dependencies=[1])]} for tag in "ab"}
    plan = read(tags, "taskmaster")

    assert order(plan) == ["a1", "a2<a1", "b1", "b2<b1"]
    assert "several tags have open tasks" in warnings(plan)


def test_unknown_reference_is_reported_with_its_line() -> None:
    """Braces inside strings do not shift the line."""
    plan = read({"tasks": [task(1, '{"\\{'), task(2, "b", dependencies=[9])]}, "taskmaster")

    with pytest.raises(InvalidRequest, match="plan:9: 'b' depends on '9'"):
        order(plan)


def test_beads() -> None:
    """Priority 0 comes first, only `blocks` makes an issue wait, and an epic is only a group."""
    lines = [
        bead("late", 4.0, first="related"),
        bead("part", epic="parent-child"),
        bead("epic", type="epic"),
        bead("next", 1, "blocked", epic="blocks", old="blocks"),
        bead("first", 0, "simmering"),
        bead("old"),
        bead("old", status="closed"),
        bead("gone", status="tombstone"),
    ]
    plan = read("".join(lines), "beads")

    assert order(plan) == ["first", "part", "next<part", "late"]
    assert skipped(plan) == {"old": "done", "gone": "dropped"}
    assert "plan:5: unknown status 'simmering'" in warnings(plan)
    with pytest.raises(InvalidRequest, match="plan:1: the parents of 'a' form a cycle"):
        read(bead("a", b="parent-child") + bead("b", a="parent-child"), "beads")


def test_ralph() -> None:
    """Stories run one after another from priority 1, unless they name their dependencies."""
    stories: list[dict[str, Any]] = [
        {"id": "A", "title": "ten", "priority": 10, "passes": False, "acceptanceCriteria": ["Fast"]},
        {"id": "B", "title": "two", "priority": 2, "passes": False},
        {"id": "C", "title": "one", "priority": 1, "passes": True},
    ]
    plan = read({"userStories": stories}, "ralph")

    assert order(plan) == ["two", "ten<two"]
    assert plan.items[-1].body == "Acceptance criteria:\n- Fast"
    stories[0]["dependsOn"] = ["C"]
    assert order(read({"userStories": stories}, "ralph")) == ["two", "ten"]


def test_github() -> None:
    """Labels give the priority, and the body names blockers."""
    issues = [
        {"number": 5, "title": "ship", "state": "OPEN", "body": "Blocked by #4 and #3. See #2."},
        {"number": 4, "title": "test", "state": "OPEN"},
        {"number": 3, "title": "fix", "state": "OPEN", "labels": [{"name": "priority: high"}]},
        {"number": 2, "title": "no", "state": "CLOSED", "stateReason": "NOT_PLANNED"},
        {"number": 1, "title": "patch", "state": "open", "pull_request": {}},
    ]
    plan = read(issues, "github")

    assert order(plan) == ["fix", "test", "ship<fix<test"]
    assert skipped(plan) == {"no": "dropped", "patch": "a pull request"}
    assert "have no state" in warnings(read([{"number": 1, "title": "a"}], "github"))


def test_trello() -> None:
    """The list's name is the state, and cards keep their position."""
    names = ["Doing", "Erledigt ✅", "Shipped in May", "Not done"]
    lists = [{"id": str(number), "name": name, "pos": number} for number, name in enumerate(names)]
    cards = [
        {"id": name, "name": name, "idList": column, "pos": -number, "closed": name == "f"}
        for number, (name, column) in enumerate(zip("abcdef", "001230", strict=True))
    ]
    checklist = {"idCard": "b", "name": "Steps", "checkItems": [{"name": "Glue", "state": "complete"}]}
    plan = read({"cards": cards, "lists": lists, "checklists": [checklist]}, "trello")

    assert order(plan) == ["b", "a", "e"]
    assert skipped(plan) == {"c": "done", "d": "done", "f": "archived"}
    assert plan.items[1].body == "Steps:\n- [x] Glue"
    assert "unknown list 'Shipped in May': its items are treated as done" in warnings(plan)
    moves = [{"data": {"listAfter": lists[1]}}]
    assert skipped(read({**cards[2], "actions": moves}, "trello")) == {"c": "done"}


@pytest.mark.parametrize("separator", ",;\t")
def test_jira(separator: str) -> None:
    """Repeated link columns all count, a parent is a numeric id, and the category overrides the status."""
    text = """# Sprint export

Summary,Issue key,Issue id,Issue Type,Status,Status Category,Priority,Resolution,Parent,\
Inward issue link (Blocks),Inward issue link (Blocks),Outward issue link (Blocks),Description
pack,P-1,11,Task,Waiting,To Do,Highest,,15,P-2,P-3,,"two
lines"
weigh,P-2,12,Task,To Do,To Do,Low,,,,,,
label,P-3,13,Task,To Do,To Do,Soonish,,,,,P-2,
paint,P-4,14,Task,Live,Done,High,Won't Do,,,,,
parcels,P-5,15,Epic,To Do,To Do,,,,,,,
"""
    plan = read(text.replace(",", separator), "jira")

    assert order(plan) == ["label", "weigh<label", "pack<label<weigh"]
    assert skipped(plan) == {"paint": "dropped"}
    assert plan.items[1].parent is plan.items[0]
    assert warnings(plan) == "plan:7: unknown priority 'Soonish': it is treated as medium"
    assert "unknown link type 'gantt'" in warnings(
        read(text.replace("(Blocks)", "\uff08Gantt\uff09"), "jira")
    )
    assert "without a status" in warnings(read("Summary,Issue key\na,P-1\n", "jira"))


def test_linear() -> None:
    """Dates decide whether an issue is finished, whatever its state is called."""
    text = """ID,Team,Title,Status,Priority,Completed,Canceled,Parent issue,Blocked by
Z-1,Z,feed,Todo,Urgent,,,,"Z-2, Z-9"
Z-2,Z,buy,Backlog,Low,,,,
Z-3,Z,count,Todo,1,,,Z-2,
Z-4,Z,wash,Live,,2026-01-02,,,
Z-5,Z,pet,In Review,,,,,
"""
    plan = read(text, "linear")

    assert order(plan) == ["count", "buy<count", "feed<buy"]
    assert skipped(plan) == {"wash": "done", "pet": "in review"}
    assert "'Z-9', which is not in this file" in warnings(plan)


def test_asana() -> None:
    """Parents and blockers may be names, which can contain commas."""
    text = """Task ID,Completed At,Name,Section/Column,Parent task,Blocked By (Dependencies)
1,,post,Mail,,"write, print"
2,,"write, print",Mail,,
3,,proofread,,"write, print",
4,2026-01-02,plan,Mail,,
5,,book,Done,,
"""
    plan = read(text, "asana")

    assert order(plan) == ["proofread", "write, print<proofread", "post<write, print"]
    assert skipped(plan) == {"plan": "done", "book": "done"}
    assert "section 'Done'" in warnings(plan)


def test_format_is_recognized_from_any_long_beginning() -> None:
    """The beginning may end anywhere, even inside a string."""
    text = json.dumps({"master": {"tasks": [task(1, "a"), task(2, 'b "}" c')]}})

    assert {structured.recognize(text[:end]) for end in range(text.index("}"), len(text))} == {"taskmaster"}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('{"data": {"jobs": [{"a": 1}]}}', r"this is JSON.*the array \.data\.jobs"),
        ('{"a": 1, "b": 2}\n{"a": 3}', "this is JSON.*fields are a, b"),
        ('["paint", "sand"]', "this is JSON"),
        ('{"tasks": [\n{"id": 1,}]}', "plan:2: invalid JSON"),
        ('{"a":' * 200_000, "nested too deeply"),
        ("Name;Due date\nPaint;May\nSand;June\n", "this is CSV.*columns are Name, Due date"),
        ("Summary,Issue key\na,P-1\nb,c,P-2\n", "plan:3: the row has more cells"),
        ('Summary,Issue key\n"a,P-1\n', "plan:2: invalid CSV"),
        ("tasks:\n  - title: Paint\n    done: false\n", "this is YAML"),
        ('[[task]]\ntitle = "Paint"\n', "this is TOML"),
        ("<tasks>\n<task>Paint</task>\n</tasks>\n", "this is XML"),
    ],
    ids=range(11),
)
def test_other_data_is_refused(text: str, message: str) -> None:
    """The error names the kind of data, and its array or columns."""
    with pytest.raises(InvalidRequest, match=message):
        structured.read(text, "plan")


@pytest.mark.parametrize(
    "text",
    [
        "Paint, then sand\nWash, then dry\n",
        "[ ] Paint\n[x] Sand\n",
        "[1] Paint\n[urgent] Sand\n",
        "{name} is not replaced\n",
        "Todo:\n- fix: the login\n- docs: the guide\n",
        "---\nmeta:\n  owner: me\n---\n",
        "| ID | Title | Status | Team | Estimate |\n|---|---|---|---|---|\n| 1 | a | Todo | b | 2 |\n",
        "- [ ] Import this\n\n```\nSummary,Issue key\na,P-1\n```\n",
        "<details>\n\n- [ ] Paint\n</details>\n",
    ],
)
def test_text_is_not_structured_data(text: str) -> None:
    """Lists and Markdown that resemble data are left to the Markdown reader."""
    assert structured.read(text, "plan") is None


@pytest.mark.parametrize("row", ["Total,,,8", "Summe,,,8", "Grand total,,,"])
def test_a_row_of_totals_gets_a_warning(row: str) -> None:
    export = "Summary,Issue key,Status,Story Points\nTotal,APP-1,To Do,3\nAdd a cart,APP-2,To Do,5\n"
    assert read(export, "jira").remarks == []
    remark = read(f"{export}{row}\n", "jira").remarks[-1]
    assert "looks like a row of totals" in remark.text
    assert (remark.place.line, remark.is_warning) == (4, True)
