"""Untidy plans: what is read, what stops with a question, and what an inferred order may do."""

from __future__ import annotations

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tessera.core.errors import InvalidRequest
from tessera.plans import graph, identity, importer, preview, tasks, ticking
from tests.plans.plan_reading import instructions, read
from tests.plans.sample_plans import item, plan_of

DATABASE = "- [ ] Choose a library\n- [ ] Design the schema\n- [ ] Implement it\n- [ ] Update the tests\n"
PANEL = "* Add a panel\nThe panel can:\n1. Rename a room\n2. Lock a room\n* Add sounds\n"
COMMIT = '## Phase 1\n- [ ] Index\n- [ ] Commit: "feat: index"\n## Phase 2\n- [ ] Query\n'
RELEASE = (
    "## Phases\n### {}\n- [x] **Phase 1: A**\n- [ ] **Phase 2: B**\n- [ ] **Phase 3: C**\n## Phase Details\n"
    "### Phase 1: A\n- [ ] Old\n### Phase 2: B\n- [ ] CSV\n### Phase 3: C\n- [ ] TBD (run the planner)\n"
)
SPRINT = (
    "# Sprint 2: Exports\n### Milestone 1: CSV\n### Milestone 2: Button\n"
    "## Progress\n- [ ] Milestone 1\n  - [ ] Quote\n- [ ] Milestone 2\n"
)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("Phase 1: Database\nPLAN:\nCreate the tables. This includes:\n", "a heading"),
        ("TODO:\nAdd sounds\n", r"(?s)a label.*lines: 1 task \(Add sounds\)"),
        ("It crashes\nKeyError: 'a'\n\n* Fix the\n  parser\n* Add sounds\n", "a program's output"),
        ("Move all\nold files.\n", "a part of a sentence"),
        ("TODO\n\nAdd sounds\n", "a heading"),
        ("Add sounds\nDone:\nAdd doors\n", "a label"),
        ("Add sounds\nIt is too quiet.\n", "an explanation"),
        ("## Add dark mode\n- [ ] Create the theme\n- [ ] Use it\n", "steps of one change"),
        ("Sounds\n  for doors\n", "a detail"),
        ("Ideas\n\nThe game is quiet. We could fix that.\n", "a paragraph"),
        ("* Add a panel that can:\n1. Rename\n2. Lock\n", "a label"),
        ("* Add a panel\n\nIt should:\n\n* Rename\n* Lock\n", "a detail"),
        ("* SERVER\n  * Add a cache\n  * Log errors\n", "a category"),
        ("- Add a cache\n- Notes on the benchmark\n", "a note"),
        (f"### Add a database\n{DATABASE}", "steps of one change"),
        ("## Datenbank\n- [ ] Schema entwerfen\n- [ ] Tests anpassen\n", "steps of one change"),
        ("---\ntodos: []\n---\n- [ ] a/model.py\n- [ ] a/view.py\n", "an agent's plan"),
        ("## Area\nSome words.\n- [ ] A\n- [ ] B\n" * 12, "much other text"),
    ],
)
def test_an_implausible_reading_stops(text, cause):
    with pytest.raises(InvalidRequest, match=cause):
        read(text, "TODO")


@pytest.mark.costly
@pytest.mark.parametrize("layout", ["Fix module {}. Keep its API.\n", "- test {}\n", "- [ ] Port {}.py\n"])
def test_a_long_tidy_list_runs_unasked(layout):
    plan = importer.parse_plan(
        "# Fix a lint rule\n" + "".join(map(layout.format, range(10_000))), "tasks.txt"
    )
    assert (len(plan.items), plan.doubts, plan.remarks) == (10_000, [], [])


def test_a_checklist_beside_phases_without_checkboxes_stops():
    with pytest.raises(InvalidRequest, match="these sections or the checkboxes"):
        read("## Phase 1\n## Phase 2\n## For each module\n" + "- [ ] Is it small?\n" * 5)


def test_a_rare_oddity_is_a_warning_and_a_stated_order_is_not_doubted():
    plan = importer.parse_plan("Fix it\n" * 30 + "KeyError: on start\n", "TODO")
    assert (plan.doubts, len(preview.warnings(plan))) == ([], 1)
    for order in ("parallel", "sequential"):
        assert len(read(f"<!-- {order} -->\n### Add a database\n{DATABASE}")) == 4


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (SPRINT, ["Quote", "Milestone 1<Quote", "Milestone 2<Milestone 1"]),
        (f"#{SPRINT}", ["Milestone 1: CSV", "Milestone 2: Button<Milestone 1: CSV"]),
        *((RELEASE.format(name), ["CSV", "**Phase 3: C**<CSV"]) for name in ("v1.1 Release", "Milestone 1")),
        ("## Phase 1\n- [ ] A after=C\n- [ ] B\n## Phase 2\n- [ ] C", ["B", "C<B", "A<C"]),
        (COMMIT, ["Index", "Query<Index"]),
        ("- A\n- `git commit -m a`\n- Commit the lockfile\n- Commit and push", ["A", "Commit the lockfile"]),
        ("- [ ] 02-01: TBD\n- [ ] TBD: pick a name", ["TBD: pick a name"]),
        *(
            (f"- [ ] A{tag}\n  - [ ] B", [])
            for tag in ("\uff08已跳过\uff09", " (übersprungen)", " (omitido)")
        ),
        (PANEL, ["Add a panel", "Add sounds"]),
        ("- A\nNext steps:\n1. B", ["A", "B"]),
    ],
)
def test_each_piece_of_work_runs_once(text, expected):
    assert read(text) == expected


def test_a_merged_item_is_in_the_instructions_and_is_ticked():
    panel, sounds = instructions(PANEL)
    assert (panel, sounds) == (
        "Add a panel\n\nThe panel can:\n1. Rename a room\n2. Lock a room",
        "Add sounds",
    )
    source = next(iter(identity.sources_of(importer.parse_plan(COMMIT, "plan.md"), "plan.md").values()))
    assert ticking.ticked(COMMIT.encode(), source, lambda _: True).decode() == COMMIT.replace("[ ]", "[x]", 2)


def test_a_section_whose_boxes_run_has_no_warning():
    plan = importer.parse_plan("### 1.1 Index\n- [ ] A\n### 1.2 Phase 1 Testing\n- [ ] B\n", "plan.md")
    assert (len(tasks.of(plan, "q")), preview.warnings(plan)) == (2, [])


def test_a_wrapped_title_is_joined():
    plan = importer.parse_plan(
        "- Export as\n  text and\n  CSV.\n  Soon.\n- Import\n  See the wiki\n", "plan.md"
    )
    assert [task.request["title"] for task in tasks.of(plan, "q")] == ["Export as text and CSV.", "Import"]


@pytest.mark.costly
@settings(max_examples=150, deadline=None, database=None)
@given(
    st.lists(st.tuples(st.sampled_from(["after", "parent", "follows", "follows"]), *[st.integers(0, 5)] * 2))
)
def test_inferred_edges_cause_no_error_and_override_no_stated_edge(edges):
    items = [item(str(number), is_group=number == 0) for number in range(6)]
    for kind, one, other in edges:
        if kind == "after":
            items[one].after.append(items[other])
        elif kind == "parent" and other < one:
            items[one].parent = items[other]
    try:
        stated = graph.steps_of(plan_of(*items))
    except InvalidRequest:
        return
    for kind, one, other in edges:
        items[one].follows += [items[other]] * (kind == "follows")
    awaited = {}
    for step in graph.steps_of(plan_of(*items)):
        awaited[step.item] = {each for other in step.after for each in (other.item, *awaited[other.item])}
    assert all(awaited[step.item] >= {other.item for other in step.after} for step in stated)


_LINES = st.tuples(
    st.sampled_from(["# ", "## ", "### ", "- [ ] ", "- [ ] ", "  - [ ] ", "- [x] ", "- "]),
    st.sampled_from(
        ["Sprint {}", "Phase {}", "Task {}", "v1.{}", "1.{} A", "T00{} [P] A", "Progress", "Commit"]
    ),
    st.integers(1, 3),
)


@pytest.mark.costly
@settings(max_examples=150, deadline=None, database=None)
@given(st.lists(_LINES, min_size=4, max_size=12))
def test_a_plan_that_states_no_dependency_has_no_cycle(lines):
    text = "\n".join(marker + title.format(number) for marker, title, number in lines)
    plan = importer.parse_plan(text, "plan.md")
    assert len(graph.steps_of(plan)) == sum(each.is_open for each in plan.items)
