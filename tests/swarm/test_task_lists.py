"""Parsing the task list that `tessera up` is given."""

from __future__ import annotations

import pytest

from tessera.swarm.task_lists import tasks_in


@pytest.mark.parametrize(
    ("text", "tasks"),
    [
        ("# Today\n\nFix the build\nWrite docs\n---\nFix the build\n", ["Fix the build", "Write docs"]),
        (
            "# Today\n\nFor all of us:\n\n1. Fix the build\n- [ ] Write docs\n- [x] Done before\n"
            "* Fix the build\n\n---\nThat is all.\n",
            ["Fix the build", "Write docs"],
        ),
        (
            "- [ ] Add a login\n  with a password\n\n  - and tests\n"
            "  - [ ] Write docs\n- [x] Done\n  before\n",
            [
                "Add a login\n  with a password\n\n  - and tests",
                "Write docs\n\nIt is a part of: Add a login\n  with a password\n\n  - and tests",
            ],
        ),
        (
            "<!--\n- [ ] Not now\n-->\n```\n- an example\n```\n- Fix the\nbuild\n## Later\n",
            ["Fix the\nbuild"],
        ),
        ("<!--\n- [ ] Not now\n-->\nWords about it\n", []),
        (
            "- Add\n  ```\n  <!-- this\n  - [ ] too\n  ```\n- b --> c\nLater:\n- d\n",
            ["Add\n  ```\n  <!-- this\n  - [ ] too\n  ```", "b --> c", "d"],
        ),
        ("- [x] Done\n  - [x] So is this\n  - a note\n", []),
        (
            "- [x] Login\n  - [ ] Test it\n- [x] Search\n  - [ ] Test it\n",
            ["Test it\n\nIt is a part of: Login", "Test it\n\nIt is a part of: Search"],
        ),
    ],
)
def test_list_formats(text: str, tasks: list[str]) -> None:
    """Plain text gives a task per line. Markdown gives list items with their details, and no other text."""
    found = tasks_in(text, "tasks")
    assert [task["brief"]["do"] for task in found] == tasks
    assert found == tasks_in(text, "tasks")  # reading a list again gives the same ids


def test_task_settings() -> None:
    """Settings end the first line, and are not part of the text or the id."""
    plain, named, inside = tasks_in(
        "Fix a\nFix b effect=write-repo alone=path:src alone=port:80\nLet x alone=path be\n", "tasks"
    )
    assert (named["brief"], named["effect_class"]) == ({"do": "Fix b"}, "write-repo")
    assert named["alone"] == ["path:src", "port:80"]
    assert inside["brief"] == {"do": "Let x alone=path be"}
    assert "alone" not in plain
    assert "alone" not in inside
    assert tasks_in("Fix a effect=public", "tasks")[0]["task_id"] == plain["task_id"]
    assert tasks_in("Fix alone=path:./src/,port:80", "tasks")[0]["alone"] == ["path:src", "port:80"]


def test_ids_are_stable() -> None:
    """A changed id would run a finished task again."""
    ids = [task["task_id"] for task in tasks_in("- [ ] Login\n  - [ ] Test it\n", "tasks")]
    assert ids == ["do-9d6322c1f4d9", "do-9397ffdad8db"]
