"""Plans as coding agents write them: sections with steps, criteria and background."""

from __future__ import annotations

import pytest

from tessera.core.errors import InvalidRequest
from tessera.plans import importer, preview, tasks
from tests.plans.plan_reading import instructions, read

STEPS = "- [{0}] **Step 1: Add a failing test**\n- [{0}] **Step 2: Implement it**\n"
CURSOR = """\
---
name: Export
overview: Invalid: two colons
todos:
  - id: a
    content: Add the exporter
    status: completed
  - id: b
    content: Add an option: --csv
    status: pending
  - id: c
    content: Add XML
    status: cancelled
  - id: d
    content: "Document it"
    status: in_progress
    dependencies:
      - b
---
# Export
## Risks
- Large files
- Old browsers
"""
GSD = """\
<objective>Read settings.</objective>
<tasks>
<task type="auto">
  <name>Task 1: Add the parser</name>
  <action>Read INI files.</action>
</task>
<task type="checkpoint:human-verify">
  <what-built>The parser</what-built>
</task>
</tasks>

<verification>

- [ ] Tests pass

</verification>
"""
ROADMAP = """\
## Phases
- [ ] **Phase 1: Storage**
- [ ] **Phase 2: API**
## Details
### Phase 1: Storage
- [ ] Add the table
### Phase 2: API
**Depends on**: Phase 1
"""


@pytest.mark.parametrize(
    "heading",
    [
        *("Task {}", "Step {}", "Story 1.{}", "US-00{}", "Phase {}", "Tarea {}", "Шаг {}", "第{}步"),
        "Tehtävä {}",  # a word that Tessera does not know
    ],
)
def test_numbered_sections_are_ordered_tasks(heading):
    first = f"{heading.format(1)}: Cache"
    second = f"{heading.format(2)}: Use"
    text = (
        f"# Plan\n## Context\n- Startup is slow\n## Work\n### {first}\n- File: a\n### {second}\n- File: b\n"
    )
    assert read(text) == [first, f"{second}<{first}"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        # Steps and criteria are not tasks, and tell whether their section is finished.
        (f"### Task 1: A\n{STEPS.format('x')}### Task 2: B\n{STEPS.format(' ')}", ["Task 2: B"]),
        (f"## Sums\n{STEPS.format(' ')}## Totals\n{STEPS.format(' ')}", ["Sums", "Totals<Sums"]),
        ("### Task 1\n### Task 2\n## Verification\n- [ ] Tests pass", ["Task 1", "Task 2<Task 1"]),
        ("### US-001: Save\n**Acceptance Criteria:**\n- [ ] Lint is clean", ["US-001: Save"]),
        (
            "## Phase 1\n### Changes\n#### 1. a.py\n#### 2. b.py\n### Success Criteria\n- [x] Tests pass\n"
            "#### Manual Verification\n- [ ] It looks good\n## Phase 2\n### Success Criteria\n- [ ] It runs",
            ["Phase 2"],
        ),
        ("- [ ] A\n## Definition of done\n- [ ] Tests pass", ["A"]),
        ("- [ ] A\n## Testing\n- [ ] Test A", ["A", "Test A"]),
        # The series that holds the work
        ("## Task 1\n- File: a\n- File: b", ["Task 1"]),
        ("# Story 1.2: A\n## Tasks\n- [ ] B\n- [ ] C", ["B", "C"]),
        ("## Epic 1\n### Story 1.1\n## Epic 2\n### Story 2.1", ["Story 1.1", "Story 2.1<Story 1.1"]),
        ("## Task 1\n### Step 1\n### Step 2", ["Task 1"]),
        ("## Risks\n### 1. Slow\n### 2. Big\n## Changes\n### 1. A\n### 2. B", ["1. A", "2. B<1. A"]),
        ("## 1. Overview\n## 2. Implementation\n### 2.1 A\n### 2.2 B", ["2.1 A", "2.2 B<2.1 A"]),
        ("## Context\n- Slow\n## Steps\n1. A\n2. B\n## Risks\n- Bugs", ["A", "B<A"]),
        ("## Phase 1\n### 1.1 Add a\n- [ ] x\n### 1.2 Fix b\n- [ ] y", ["1.1 Add a", "1.2 Fix b<1.1 Add a"]),
        # Data
        ('[{"description": "A", "steps": [], "passes": false}]', ["A"]),
        (CURSOR, ["Add an option: --csv", "Document it<Add an option: --csv"]),
        ("\n" + CURSOR.replace("pending", "completed"), ["Document it"]),
        (GSD, ["Task 1: Add the parser", "The parser<Task 1: Add the parser"]),
        ("```\n<task>\n```\n- [ ] A", ["A"]),
        ('```json\n{"userStories": [{"id": "1", "title": "A", "passes": false}]}\n```\n', ["A"]),
        # Stated orders
        ("## Phase 1: Storage\n- [ ] A\n- [ ] B\n## Phase 2: API\n- [ ] C", ["A", "B", "C<A<B"]),
        ("<!-- parallel -->\n## Phase 1\n- [ ] A\n## Phase 2\n- [ ] B", ["A", "B"]),
        ("## Phase 1\n- [ ] A after=B\n## Phase 2\n- [ ] B", ["B", "A<B"]),
        (
            "- [ ] (2026-01-02) Milestone 1: A\n- [ ] Milestone 2: B",
            ["(2026-01-02) Milestone 1: A", "Milestone 2: B<(2026-01-02) Milestone 1: A"],
        ),
        ("- [ ] Task 1\n  - [ ] A step\n- [ ] Task 2", ["Task 1", "Task 2<Task 1"]),
        ("## v0.2\n- [ ] B\n## v0.1\n- [ ] A", ["A", "B<A"]),
        (ROADMAP.replace("[ ]", "[x]", 1), ["**Phase 2: API**"]),
        (ROADMAP, ["Add the table", "**Phase 2: API**<Add the table"]),
        (
            "## Progress\n- [x] Milestone 1\n- [ ] Milestone 2\n## Milestone 1\n## Milestone 2",
            ["Milestone 2"],
        ),
        ("|Phase|Status|\n|-|-|\n|Phase 1|Done|\n|Phase 2|Open|\n## Phase 1\n## Phase 2", ["Phase 2"]),
        ("- [ ] Add the table\n- [ ] B\n  - Depends on: Add the table", ["Add the table", "B<Add the table"]),
        ("# A\n**Status:** Completed\n## Step 1\n## Step 2", []),
        ("# A\n**Status:** ✅ Approved\n## Step 1", ["Step 1"]),
    ],
)
def test_tasks_and_order(text, expected):
    assert read(text) == expected


def test_the_phases_of_a_roadmap_group_its_bullets():
    assert read("## Phase 1\n- A\n- B\n## Phase 2\n- C", "ROADMAP.md") == ["A", "B", "C<A<B"]
    assert read("## Phase 1\n- [ ] A\n## Phase 2\n- [ ] B", "fix_plan.md") == ["A", "B<A"]


@pytest.mark.parametrize("phrase", ["abhängig von ", "dépend de ", "зависит от ", "依赖 ", "depende de "])
def test_dependencies_in_other_languages(phrase):
    assert read(f"- [ ] T1 A\n- [ ] T2 B ({phrase}T1)")[1] == f"T2 B ({phrase}T1)<T1 A"


@pytest.mark.parametrize(
    "heading", ["Blocked", "In review", "Icebox", "Verworfen", "Cancelado", "V2 (deferred)"]
)
def test_items_under_a_state_are_skipped(heading):
    assert read(f"- [ ] A\n## {heading}\n- [ ] Add SSO") == ["A"]


@pytest.mark.parametrize("layout", ["- [ ] {}", "## Task 1: {}"])
@pytest.mark.parametrize(
    ("title", "runs"),
    [
        ("Drop v1 (cancelled)", False),
        ("[DEFERRED] Add themes", False),
        ("Add the table ✅ COMPLETE", False),
        ("Query it [COMPLETE]", False),
        ("Query it — completed", False),
        ("Query it (DONE 2026-01-02)", False),
        ("Query it (80% complete)", True),
        ("Query it (in progress)", True),
        ("Show cancelled orders", True),
        ("Make the import complete", True),
        ("List tickets (closed)", True),
        ("Fix the parser (complete rewrite)", True),
    ],
)
def test_status_marks(layout, title, runs):
    assert len(read(layout.format(title))) == runs


def test_a_task_gets_its_steps_and_the_background_but_no_other_task():
    first, second = instructions(
        "# Shop\n**Goal:** sell.\n## Phase 1: Data\nUse SQLite.\n### Task 1: Sums\n"
        f"{STEPS.format(' ')}## Phase 2: Web\n### Task 2: Form\nUse htmx.\n"
        "## Verification\n- [ ] Tests pass\n"
    )
    assert first.startswith(f"Task 1: Sums\n\n{STEPS.format(' ')}")
    assert all("**Goal:** sell." in text and "- [ ] Tests pass" in text for text in (first, second))
    assert ("SQLite" in first, "SQLite" in second, "htmx" in first) == (True, False, False)
    assert all("Large files" in text for text in instructions(CURSOR))
    assert all("Read settings." in text for text in instructions(GSD))
    assert "Ask a person" in instructions(GSD)[1]
    assert "Keep it small." in instructions("# Shop\nKeep it small.\n- [ ] A\n- [ ] B")[1]


def test_a_long_background_leaves_room_for_that_of_the_phase():
    (text,) = instructions("# Shop\n" + "Words. " * 9_000 + "\n## Phase 1\nUse SQLite.\n### Task 1\n")
    assert text.endswith("…\n\nUse SQLite.")
    assert len(text) < 25_000


def test_an_unnumbered_section_between_tasks_is_named():
    (warning,) = preview.warnings(
        importer.parse_plan("## Task 1\n## Clean up\n## Task 2\n## Risks", "plan.md")
    )
    assert "plan.md:2: 'Clean up' is background" in warning
    plan = importer.parse_plan("## Phase 1\n- [ ] A\n## Phase 2\nLater.", "plan.md")
    assert "'Phase 2' has no checkbox" in preview.warnings(plan)[0]


@pytest.mark.parametrize(
    ("text", "cause", "readings"),
    [
        (
            "## Task 1\n## Task 2\n## Also\n- [ ] A",
            "plan.md:4: either these checkboxes or the numbered sections",
            {"task-headings": 2, "checklist": 1},
        ),
        (
            "## Old\n### Step 1\n### Step 2\n## New\n### Step 1\n### Step 2\n### Step 3",
            "the tasks could be these sections, or those from line 5",
            {"task-headings": 3, "task-headings:Old": 2},
        ),
        (
            "## 1. Data\nSo it is. Yes.\n## 2. Web\nSo it is. Yes.",
            "the chapters of a document",
            {"task-headings": 2},
        ),
        (
            "# Login\nIt fails.\n## Acceptance criteria\n- [ ] It works",
            "only checkboxes are criteria",
            {"checklist": 1},
        ),
        (
            "## Left over\n- [ ] A\n## Next steps\n1. B\n2. C\n3. D",
            "either this numbered list",
            {"checklist": 1},
        ),
        ("## Goal\n- Speed\n## Risks\n- Bugs", "looks like a document", {"bullets": 2}),
        (
            "## CSV\n- File: a\n- Size: S\n## XML\n- File: b",
            "details of their headings",
            {"task-headings": 2},
        ),
        ("- [ ] A\n- [ ] B\n  - Depends on: Z", "plan.md:2: 'B' depends on 'Z', but no", {"checklist": 2}),
        ("- [ ] T1 A\n- [ ] T2 B\n  It is blocked by T9.", "depends on 'T9'", {"checklist": 2}),
        (
            "## Phase 1\nDepends on: Phase 2\n- [ ] A\n## Phase 2\n- [ ] B",
            "in the file's order",
            {"checklist": 2},
        ),
    ],
)
def test_a_doubtful_reading_stops_and_names_its_flags(text, cause, readings):
    with pytest.raises(InvalidRequest, match=cause) as error:
        read(text)
    assert "tessera plan --from plan.md" in str(error.value)
    for format, count in {**readings, "whole": 1}.items():
        assert f"--format {format}: {count} task" in str(error.value)
        assert len(read(text, format=format)) == count


@pytest.mark.parametrize(
    "text",
    [
        "- [ ] A part that depends on it\n- [ ] B\n  Dependencies: httpx\n- [ ] C\n  Depends on: none",
        "# To do\n## Overview\nSoon.\n## Work\n- [ ] A\n## Notes\n### 1. Add X\n### 2. Add Y",
        "## Issue 12\n- [ ] A\n## Task 1\nNotes.\n## Later\n- [ ] B",
        "<!-- sequential -->\n- [ ] A\n- [ ] B\n  - Depends on: Z",
    ],
)
def test_a_plain_checklist_never_asks(text):
    assert read(text)[0].startswith("A")


def test_any_file_can_be_one_task():
    plan = importer.parse_plan(CURSOR, "plan.md", "whole")
    assert [(item.title, item.body) for item in plan.items] == [("Export", CURSOR.strip())]
    assert read('{"a": 1}', "a.json", "whole") == ['{"a": 1}']


@pytest.mark.parametrize(
    ("text", "format", "message"),
    [
        ("<task>\n<task>\n</task>", None, "plan.md:1: this <task> is never closed"),
        ("---\ntodos:\n  - id: a\n    status: [\n---", None, "plan.md:4: the front matter is not valid YAML"),
        ("---\ntodos:\n  - id: a\n---", None, "plan.md:3: this todo has no content"),
        ("## A\n- B", "bullets:C", "no list or section below a heading 'C'"),
    ],
)
def test_errors_name_the_line(text, format, message):
    with pytest.raises(InvalidRequest, match=message):
        read(text, format=format)


def test_the_preview_prints_emoji_but_no_hidden_joiner():
    plan = importer.parse_plan("- [ ] Greet 👩\u200d💻 a\u200db", "plan.md")
    assert "Greet 👩\u200d💻 a\\u200db" in preview.tree(plan, tasks.of(plan, "q"))
