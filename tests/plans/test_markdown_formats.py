"""The order and dependencies of each Markdown planning format."""

from __future__ import annotations

import pytest

from tessera.core.errors import InvalidRequest
from tessera.plans import graph, markdown
from tessera.plans.markdown.tool_formats import read_backlog_directory
from tessera.plans.model import Plan

SPEC_KIT = """\
# Tasks: Kilns
## Format
- [P] means parallel
## Phase 1: Setup
- [X] T001 Skeleton
- [ ] T002 Linter
## Phase 2: User Story 1 - Firing
**Goal**: fire a pot.
### Tests for User Story 1
- [ ] T003 [P] [US1] Test heat
### Implementation
- [ ] T004 [P] [US1] Kiln
- [ ] T005 [P] [US1] Pot
- [ ] T006 [US1] Service
## Phase 3: Glazing
- [ ] T007 [P] [US2] Glaze
- [ ] T008 [P] [US2] Brush *(depends on T004\u2013T005)*
- [ ] T009 [P] [US2] Dry
## Phase 4: User Story 3 - Selling
- [ ] T010 [US3] Shop (depends on T011)
- [ ] T011 [US3] Prices
## Phase 5: Polish
- [ ] T012 Docs
## Dependencies
- Or sequentially: US1 → US2 → US3
- **User Story 2**: Can start after Setup - May integrate with US1
- **User Story 3**: Can start after Setup - Depends on User Story 2 but not US1
- T007 blocks T009
## Review
- [ ] Every story has a test
"""


def waits(plan: Plan) -> dict[str | None, str]:
    """Return the ids that each task waits for directly, in the order in which the tasks start."""
    return {
        step.item.key: " ".join(sorted(str(earlier.item.key) for earlier in step.after))
        for step in graph.steps_of(plan)
    }


def warnings(plan: Plan) -> list[int]:
    return [remark.place.line for remark in plan.remarks if remark.is_warning]


def test_spec_kit() -> None:
    plan = markdown.read(SPEC_KIT, "tasks.md")
    assert (plan.format, warnings(plan)) == ("spec-kit", [30])
    after = {key: set(ids.split()) - {"T002"} for key, ids in waits(plan).items()}
    assert (waits(plan)["T003"], waits(plan)["T007"], len(after)) == ("T002", "T002", 11)
    assert after["T004"] == after["T005"] == {"T003"}
    assert after["T006"] == after["T008"] == {"T004", "T005"}
    assert (after["T009"], after["T011"]) == ({"T007"}, {"T008", "T009"})
    assert "T011" in after["T010"]
    assert after["T012"] >= {"T006", "T010"}
    assert next(item.parent for item in plan.items if item.key == "T004").body == "**Goal**: fire a pot."


def test_long_parallel_runs_have_few_dependencies() -> None:
    lines = [f"- [ ] T{number:03} [P] Work\n" for number in range(120)]
    plan = markdown.read(
        "".join(["## Phase 1\n### Tests\n", *lines[:60], "### Code\n", *lines[60:]]), "tasks.md"
    )
    assert sum(len(item.follows) for item in plan.items) == 120
    assert len(waits(plan)["T119"].split()) == 60


def test_stated_dependencies() -> None:
    text = "- [ ] T001 Model\n- [ ] T002 View\n- [ ] T003 Page (depends on T001 and T002)\n"
    assert waits(markdown.read(text, "a.md")) == {"T001": "", "T002": "", "T003": "T001 T002"}
    assert waits(markdown.read("1. Model\n2. View after=1\n", "a.md")) == {"1": "", "2": "1"}
    with pytest.raises(InvalidRequest, match=r"a\.md:4: .*T009"):
        waits(markdown.read(text + "- [ ] T004 Docs (depends on T009)", "a.md"))


def test_kiro() -> None:
    text = (
        "- [ ] 1. Oven\n- [x] 1.1 Door\n- [-] 1.2 Timer\n\n\n\n  - Beep\n  - _Requirements: 1.1_\n"
        "- [ ] 2. Lamp\n  - [ ] 2.1 Bulb\n  - [ ]* 2.2 Fuzz\n\n## Notes\n- Stars are optional\n"
    )
    plan = markdown.read(text, "tasks.md")
    assert (plan.format, waits(plan), warnings(plan)) == ("kiro", {"1.2": "", "2.1": "1.2"}, [3])
    assert (plan.items[2].parent, plan.items[2].body) == (plan.items[0], "  - Beep\n  - _Requirements: 1.1_")
    assert waits(markdown.read("<!-- parallel -->\n" + text, "tasks.md")) == {"1.2": "", "2.1": ""}


def test_openspec() -> None:
    plan = markdown.read("## 1. Data\n- [x] 1.1 A\n- [ ] 1.2 B\n## 2. Web\n- [ ] 2.1 C\n", "tasks.md")
    assert (plan.format, waits(plan)) == ("openspec", {"1.2": "", "2.1": "1.2"})


def test_ralph() -> None:
    plan = markdown.read("## Low Priority\n- [ ] 1. A\n## High Priority\n- [ ] 2. B\n## Notes\n- C\n", "a.md")
    assert (plan.format, list(waits(plan))) == ("ralph-fix-plan", ["2", "1"])


def test_steps() -> None:
    task = "**Files:**\n- a.py\n\n- [ ] **Step 1: Move**\n\nRun:\n```\nmv a b\n```\n- quietly\n"
    task += "\n- [ ] **Step 2: Commit**\n"
    plan = markdown.read(f"## Task 1\n{task}## Task 2\n{task}", "plan.md", "steps")
    steps = graph.steps_of(plan)
    assert (plan.format, [list(step.after) for step in steps]) == (
        "steps",
        [[], *([step] for step in steps[:3])],
    )
    move = steps[2].item
    assert (move.headings, move.parent.body) == (("Task 2",), "**Files:**\n- a.py")
    assert move.body == "Run:\n```\nmv a b\n```\n- quietly"


def test_task_headings() -> None:
    text = "## Task 1: A ✅\n## Task 2: B\n- a.py\n### How\nSo\n## Task 3: C\n"
    text += "## Task 4: D\n**Status:** Done\n## Risks\n- x"
    plan = markdown.read(text, "plan.md")
    assert (waits(plan), plan.items[1].body) == ({"2": "", "3": "2"}, "- a.py\n### How\nSo")


def test_table() -> None:
    text = """\
---
title: Roadmap
---
Some prose.

| ID | Feature | Status | Depends on | Priority |
|---|---|---|---|---|
| [F-1](a.md) | Import | ✅ Shipped in 1.2 | | |
| `F-2` | Scale alone=path:src | To do | F-1 | Low |
| F-3 | Print | Blocked | Scale, F-4 | |
| F-4 | Share | Simmering | - | 1 |
| F-5 | Fax | Won't do | | |
| F-6 | Mail | Not done | the vendor | |
"""
    plan = markdown.read(text, "plan.md")
    assert list(waits(plan).items()) == [("F-4", ""), ("F-6", ""), ("F-2", ""), ("F-3", "F-2 F-4")]
    assert (warnings(plan), plan.items[1].alone) == ([11, 13], ["path:src"])
    assert [doubt.place.line for doubt in plan.doubts] == [13]
    done, todo = markdown.read("| | Task |\n|-|-|\n| [x] | A |\n| [ ] | B |\n", "plan.md").items
    assert (done.skipped, todo.skipped, todo.box) == ("done", None, 3)


def backlog_task(number: str, fields: str = "status: To Do") -> tuple[str, str]:
    body = "## Acceptance Criteria\n<!-- AC:BEGIN -->\n- [ ] #1 It works\n<!-- AC:END -->\n"
    return (
        f"tasks/task-{number}.md",
        f"---\nid: TASK-{number}\ntitle: Job\nassignee: @me\n{fields}\n---\n{body}",
    )


def test_backlog() -> None:
    name, text = backlog_task("1")
    (item,) = markdown.read(text, name).items
    assert (item.title, item.body) == ("Job", "## Acceptance Criteria\n- [ ] #1 It works")
    plan = read_backlog_directory(
        [
            backlog_task("10", "status: To Do\ndependencies:\n  - task-2"),
            backlog_task("2.1", "status: In Progress\nparent_task_id: task-2"),
            backlog_task("2"),
            backlog_task("3", "status: Done"),
            backlog_task("4", "status: To Do\npriority: high"),
            ("tasks/notes.md", "Notes"),
        ]
    )
    assert list(waits(plan).items()) == [
        ("TASK-4", ""),
        ("TASK-2.1", ""),
        ("TASK-2", "TASK-2.1"),
        ("TASK-10", "TASK-2"),
    ]
    assert [remark.place.file for remark in plan.remarks] == ["tasks/notes.md"]
    with pytest.raises(InvalidRequest, match=r"task-5\.md:5: the front matter is not valid YAML"):
        read_backlog_directory([backlog_task("5", "status: a: b")])
