"""Plans in which work could run although it should not, or too early."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tessera.plans import importer, preview, tasks

PHASES = (
    "## Phase 1\n### Low Priority\n- [ ] A\n### High Priority\n- [ ] B\n### Deferred\n- [ ] X\n"
    "## Phase 2\n- [x] Y\n## Phase 3\n### High Priority\n- [ ] C\n"
)
TABLES = """\
| Item | State |
|-|-|
| Oven | 🐝 |
| &nbsp;↳ Door | 🐝 |
| Sink | 🐌 |
| Tap | 💤 |

| Status | Description |
|-|-|
| 🐝 | In progress |
| 🐌 | Paused: no parts |

## Version history
| Version | Status | Summary |
|-|-|-|
| 2.0 | planned | Kitchen |
"""
BOARD = {
    "lists": [{"id": "1", "name": "Blocked by the supplier"}, {"id": "2", "name": "No longer blocked"}],
    "cards": [{"name": "A", "idList": "1"}, {"name": "B", "idList": "2"}],
}


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("- A\n# Not in the plan\n- B\n# Rejected ideas\n- C\n# Non-goals for v2\n- D\n", ["A"]),
        ("# Archive for logs\n- A\n", ["A"]),
        (PHASES, ["B", "A", "C<A<B"]),
        ("| # | Aim | Met |\n|-|-|-|\n| 1 | Quiet | [ ] |\n| 2 | Small | [x] |\n\n- A note\n", ["Quiet"]),
        ("| Aim | Who |\n|-|-|\n| [ ] Quiet | me |\n| [x] Small | me |\n\n- A note\n", ["Quiet"]),
        (TABLES, ["Door", "Oven<Door"]),
        ("## Legend\n| Feature | Status |\n|-|-|\n| A | todo |\n", ["A"]),
        (json.dumps(BOARD), ["B"]),
        ("- [ ] A after=x\n- [ ] B after=A\n- [ ] C\n## Deferred\n- [ ] X id=x\n", ["C"]),
        ("| Task | Status | After |\n|-|-|-|\n| A | blocked | |\n| B | todo | A |\n| C | todo | |\n", ["C"]),
    ],
)
def test_tasks_and_order(text: str, expected: list[str]) -> None:
    plan = importer.parse_plan(text, "plan")
    planned = tasks.of(plan, "q")
    titles = {task.task_id: task.item.title for task in planned}
    assert [
        "<".join([task.item.title, *sorted(titles[name] for name in task.request.get("needs", ()))])
        for task in planned
    ] == expected
    assert "End of" not in preview.tree(plan, planned)


@pytest.mark.parametrize(
    ("text", "sequential", "is_concurrent", "is_warned"),
    [
        ("- A\n- B\n", False, True, False),
        ("1. [ ] A\n2. [ ] B\n", False, True, True),
        ("## 1. Work\n- [ ] 1.1 A\n- [ ] 1.2 B\n", False, False, False),
        ("<!-- parallel -->\n1. A\n2. B\n", False, True, False),
        ("1. A\n2. B\n", True, False, False),
        ("1. A\n2. B after=A\n", False, False, False),
    ],
)
def test_concurrency_is_stated(text: str, sequential: bool, is_concurrent: bool, is_warned: bool) -> None:
    plan = importer.parse_plan(text, "plan.md")
    plan.is_sequential |= sequential
    planned = tasks.of(plan, "q")
    assert preview.summary("plan.md", plan, planned).endswith("2 may run at the same time") == is_concurrent
    assert ("--sequential" in preview.summary("plan.md", plan, planned, advise=True)) == is_concurrent
    assert bool(preview.warnings(plan)) == is_warned


def test_backlog_dependencies(tmp_path: Path) -> None:
    rows = [
        ("completed", "Done", ""),
        ("tasks", "To Do", "task-1"),
        ("tasks", "On hold", ""),
        ("tasks", "To Do", "task-3"),
    ]
    for number, (folder, status, after) in enumerate(rows, 1):
        (tmp_path / folder).mkdir(exist_ok=True)
        (tmp_path / folder / f"task-{number}.md").write_text(
            f"---\nid: task-{number}\ntitle: Job {number}\nstatus: {status}\ndependencies: [{after}]\n---\n"
        )
    plan = importer.read_plan(tmp_path)
    assert [task.item.title for task in tasks.of(plan, "q")] == ["Job 2"]
    assert preview.warnings(plan) == []
