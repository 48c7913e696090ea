"""`enqueue-batch` on plans, and on files that only resemble one."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

RELEASED = json.loads((Path(__file__).parents[1] / "plans" / "tasks-ce57eb98.json").read_text())
QUEUE = ("--queue", "q")
DEFAULTS = (*QUEUE, "--kind", "k")
BEADS = """\
{"id": "a", "title": "Sand", "status": "open", "priority": 4, "issue_type": "task"}
{"id": "b", "title": "Buy", "status": "closed", "priority": 1, "issue_type": "task"}
{"id": "c", "title": "Paint", "status": "open", "priority": 0, "issue_type": "task", "dependencies": ["a"]}
"""


def test_plan_is_previewed_and_enqueued_once(cli, store) -> None:
    """Closed issues are skipped, and priorities and blockers keep their meaning."""
    assert "pass --queue" in cli("enqueue-batch", "-", input=BEADS, code=2).stderr
    assert "not a known format" in cli("enqueue-batch", "-", "--format", "x", input=BEADS, code=1).stderr
    assert "skipped: done" in cli("enqueue-batch", "-", *DEFAULTS, "--dry-run", input=BEADS).stdout
    assert len(cli.json("enqueue-batch", "-", *DEFAULTS, "--dry-run", input=BEADS)["tasks"]) == 2
    assert cli.json("tasks", "list")["tasks"] == []

    result = cli("enqueue-batch", "-", *DEFAULTS, "--effect", "write-repo", input=BEADS)

    sand, paint = map(store.task, result.stdout.split())
    assert (paint.kind, paint.effect_class, paint.depends_on) == ("k", "write-repo", [sand.task_id])
    assert paint.priority > sand.priority
    assert "2 new, 0 already done, 1 skipped" in result.stderr
    again = cli("enqueue-batch", "-", *DEFAULTS, "--effect", "write-repo", input=BEADS)
    assert again.stdout == result.stdout


def test_text_plans_are_detected(cli) -> None:
    """Markdown, lines and directories are plans, but a one-column table is not."""

    def titles(name: str, *flags: str, text: str = "") -> list[str | None]:
        found = cli.json("enqueue-batch", name, *DEFAULTS, "--dry-run", *flags, input=text)
        return [task.get("title") for task in found["tasks"]]

    Path("feature").mkdir()
    Path("feature/tasks.md").write_text("- [ ] Sand\n- [x] Buy\n")
    assert titles("feature") == titles("feature/tasks.md") == ["Sand"]
    assert titles("-", text="Before May\n\n- [ ] Sand\n") == ["Sand"]
    assert titles("-", text="Sand the door\nPaint it\n") == ["Sand the door", "Paint it"]
    assert titles("-", "--format", "lines", text="Sand\nPaint\n") == ["Sand", "Paint"]
    assert titles("-", text='text\n"Steps:\n- [ ] Sand"\n') == [None]


def test_records_keep_their_briefs(cli, store) -> None:
    """Objects that workers read as they are stay unchanged, with a warning if they look like a plan."""

    def briefs(text: str, *flags: str, warning: str = "") -> list[object]:
        result = cli("enqueue-batch", "-", *DEFAULTS, *flags, input=text)
        assert warning in result.stderr if warning else not result.stderr
        return [store.task(task_id).brief for task_id in result.stdout.split()]

    issues = [{"number": 2, "title": "a", "state": "OPEN"}, {"number": 1, "title": "b", "state": "CLOSED"}]
    assert briefs(json.dumps(issues), warning="pass --format github") == issues
    assert len(briefs(json.dumps(issues), "--format", "github", warning="1 skipped")) == 1
    assert len(briefs(BEADS, "--format", "records")) == 3
    assert [brief["issue_type"] for brief in briefs(BEADS, warning="1 skipped")] == ["task", "task"]
    linear = "ID,Team,Title,Status,Estimate\nA-1,Core,Sand,Todo,3\n"
    assert [brief["Estimate"] for brief in briefs(linear, warning="1 new")] == ["3"]
    assert briefs('{"jobs": [{"n": 1}]}', warning="jq '.jobs'") == [{"jobs": [{"n": 1}]}]
    assert briefs('{"brief": {}, "priority": "high"}') == [{}]


def test_repeated_columns_and_priority_words(cli, store) -> None:
    """Repeated columns become a list. An unknown priority stays in the brief."""
    text = "Summary,Labels,Labels,Priority\nA,x,y,High\nB,,z,Soonish\n"
    assert cli("enqueue-batch", "-", *DEFAULTS, "--dry-run", input=text).stdout.startswith("row 2: {")
    assert cli.json("tasks", "list")["tasks"] == []

    result = cli("enqueue-batch", "-", *DEFAULTS, input=text)

    assert [(task.priority, task.brief) for task in map(store.task, result.stdout.split())] == [
        (1, {"Summary": "A", "Labels": ["x", "y"]}),
        (0, {"Summary": "B", "Labels": ["", "z"], "Priority": "Soonish"}),
    ]
    assert "row 3: unknown priority 'Soonish'" in result.stderr


def test_a_doubtful_plan_stores_nothing_and_a_ticked_item_is_cancelled(cli, store) -> None:
    Path("plan.md").write_text("## Task 1\n## Task 2\n## Also\n- [ ] Sand\n")
    assert "--format checklist: 1 task (Sand)" in cli("enqueue-batch", "plan.md", *QUEUE, code=1).stderr
    assert cli.json("tasks", "list")["tasks"] == []
    (task_id,) = cli("enqueue-batch", "plan.md", *QUEUE, "--format", "checklist").stdout.split()
    Path("plan.md").write_text("## Also\n- [x] Sand\n")
    assert "1 cancelled" in cli("enqueue-batch", "plan.md", *QUEUE).stderr
    assert store.task(task_id).state == "cancelled"


def test_fenced_json_and_a_decimal_comma(cli) -> None:
    def tasks(text: str) -> list[dict]:
        return cli.json("enqueue-batch", "-", *DEFAULTS, "--dry-run", input=text)["tasks"]

    fenced = '```json\n{"userStories": [{"id": "1", "title": "Sand", "passes": false}]}\n```\n'
    assert [task["title"] for task in tasks(fenced)] == ["Sand"]
    assert tasks("name;delay_seconds\na;1,5\n")[0]["delay_seconds"] == 1.5
    refused = cli("enqueue-batch", "-", *DEFAULTS, input="name;delay_seconds\na;1,500\n", code=2)
    assert "the comma in '1,500' is ambiguous" in refused.stderr


@pytest.mark.costly
@pytest.mark.parametrize("finished", [0, 1, 9])
@pytest.mark.parametrize("name", RELEASED)
def test_a_plan_that_the_release_stored_is_neither_refused_nor_repeated(cli, store, name, finished) -> None:
    Path(".git").mkdir()
    Path(".git/HEAD").touch()
    Path("plan.md").write_text(RELEASED[name]["text"])
    for number, request in enumerate(RELEASED[name]["tasks"]):
        store.enqueue(request)
        if number < finished:
            lease = store.claim("q", worker="w")
            store.submit(lease.task_id, lease.fencing_token, {}, lease.task_id)
    assert ": 0 new" in cli("enqueue-batch", "plan.md", *QUEUE).stderr
    assert ": 0 new" in cli("up", "plan.md", "--dry-run").stdout
    texts = [task.brief["do"] for task in store.tasks("q").tasks if task.state != "cancelled"]
    assert sum("Lock a room" in text for text in texts) == 1


def test_a_large_phase_is_no_error(cli) -> None:
    text = "## Phase 1\n" + "- [ ] Sand\n" * 101 + "## Phase 2\n- [ ] Paint\n"
    assert "one at a time" in cli("enqueue-batch", "-", *QUEUE, "--dry-run", input=text).stderr
