"""Reading lists in Markdown and plain text."""

from __future__ import annotations

import os

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from markdown_it import MarkdownIt, rules_block
from markdown_it.rules_block import StateBlock

from tessera.core.errors import InvalidRequest
from tessera.plans import doubts, importer, markdown
from tessera.plans.model import Item, Plan


def read(text: str) -> Plan:
    return markdown.read(text, "plan.md")


def tasks(plan: Plan) -> list[Item]:
    return [item for item in plan.items if item.is_open]


def warnings(plan: Plan) -> list[int]:
    return [remark.place.line for remark in plan.remarks if remark.is_warning]


@pytest.mark.parametrize(
    ("text", "titles", "warned"),
    [
        # Plain text
        ("# Today\n\nFix it\nWrite docs\n---\nShip\n", ["Fix it", "Write docs", "Ship"], []),
        ("Write\nSpeed up\n- on phones\nFix\n", ["Write", "Speed up", "Fix"], []),
        ("Alpha\n\n* * *\n\n#12 Beta\n", ["Alpha", "#12 Beta"], []),
        ("Alpha\n[x] Beta\nGamma\n✅ Delta\n", ["Alpha", "Gamma"], []),
        ("Move the\nold files.\n", ["Move the", "old files."], [2]),
        ("Alpha\nBeta\n- [ ] Gamma\n", ["Gamma"], [1]),
        # Bullets
        ("# Today\n\nFor all:\n\n1. Fix\n  - a detail\n* Write\n", ["Fix", "Write"], []),
        ("- Alpha\n - Beta\n\nThat is all.\n", ["Alpha", "Beta"], [4]),
        ("- [A](#a)\n- A\n- ~~B~~\n- ✅ C\n## Done\n- D\n## Won't do\n- E\n## Notes\n- F", ["A"], []),
        ("<!--\n- [ ] Not now\n-->\nWords about it\n", [], [4]),
        (
            "# ✅ App\n- A\n## ✅ To do\n- Log DONE\n## V1 ✅\n### B\n- C\n## V2 [x]\n- D",
            ["A", "Log DONE"],
            [5, 8],
        ),
        # Checkboxes
        ("---\ntags:\n  - a\n---\n- [x] Model\n## Notes\n- Keep it small\n", [], []),
        ("1. Fix\n- [ ] Write\n- [x] Done\n* Ship\n", ["Write"], [1]),
        ("- [x] Done\n  - [x] So is this\n  - a note\n- Backend\n  - [X] Done\n", [], []),
        ("- [x] Login\n  - [ ] Test\n- [x] Search\n  - [ ] Test\n", ["Test", "Test"], []),
        ("[x] A\n- [v] B\n- [ x] C\n- [ ] ~~D~~\n  - [ ] E\n> - [x] F\n", [], []),
        ("- [ ] A\n-[ ] B\n> - [ ] C\n\n[ ] D\n- [] E\n", ["A", "B", "C", "D", "E"], []),
        (
            "- [ ] A\n- [-] B\n- [?] C\n## Done\n- [ ] D\n## Definition of done\n- [ ] E",
            ["A"],
            [2, 3, 5, 7],
        ),
        ("# A\n\n    - [ ] B\n\n<details>\n- [ ] C\n</details>\n", ["B", "C"], []),
        ("- [ ] A\n\n|Task|Status|\n|-|-|\n|B|To do|\n", ["A"], [3]),
        (
            "- [ ] A (depends on the vendor)\n- [ ] B (after lunch)",
            ["A (depends on the vendor)", "B (after lunch)"],
            [1],
        ),
        # Code
        ("```\ngrep '```' x\n```\n- [ ] A\n````\n```\n- [ ] B\n```\n````\n- [ ] C\n", ["A", "C"], []),
        ("Chores\n~~~~\n- [ ] A\n\nMore\n~~~~\n- [ ] B\n", ["A", "B"], []),
        ("- [ ] A\n```\n- [ ] B\n", ["A"], [2]),
        ("- [ ] A\n<!--\n- [ ] B\n", ["A"], [2]),
        ("```md\n```sh\nls\n```\n```\n- [ ] A\n```sh\nls\n```\n- [ ] B\n", ["A", "B"], []),
    ],
)
def test_tasks_and_warnings(text: str, titles: list[str], warned: list[int]) -> None:
    plan = read(text)
    assert ([item.title for item in tasks(plan)], warnings(plan)) == (titles, warned)


@pytest.mark.parametrize(
    ("text", "bodies"),
    [
        (
            "- [ ] Login\n  by mail\n\n  - and tests\n  - [ ] Docs\n- [x] Done\n  before",
            ["  by mail\n\n  - and tests", ""],
        ),
        ("<!--\n- [ ] Not now\n-->\n```\n- an example\n```\n- Fix the\nbuild\n## Later\n", ["build"]),
        (
            "- Add\n  ```\n  <!-- this\n  - [ ] too\n  ```\n- b --> c\nLater:\n- d\n",
            ["  ```\n  <!-- this\n  - [ ] too\n  ```", "", ""],
        ),
        ("- [ ] Rename\n\nRun git mv\n\nWeb:\n- [ ] A\n- [ ] B\n\nThat is all.\n", ["Run git mv", "", ""]),
        ("Speed up\n  - on phones\nFix\n", ["  - on phones", ""]),
    ],
)
def test_text_of_an_item(text: str, bodies: list[str]) -> None:
    assert [item.body for item in tasks(read(text))] == bodies


def test_headings_parents_and_boxes() -> None:
    text = "# App\n## API\n1. [ ] Login\n  - [ ] Form\n"
    text += "## Web\n**Later**\n- Pages\n\t* [ ] Form\n> - [ ] Quoted\n"
    login, form, pages, other, _ = items = read(text.replace("\n", "\r\n")).items
    assert (form.headings, other.headings) == (("App", "API"), ("App", "Web", "Later"))
    assert (form.parent, login.is_group, other.parent, pages.is_group) == (login, False, pages, True)
    assert [(item.place.line, item.box) for item in items] == [(3, 4), (4, 5), (7, None), (8, 4), (9, 5)]


def test_settings() -> None:
    plan = read(
        "Fix a id=a\n"
        "Fix b effect=write-repo alone=path:./src/,port:80 alone=db:x after=a,c\n"
        "Let x alone=path:c (small)\n"
        "Fix d `alone=path:d`\n"
        "Fix e alone=path:a,b\n"
        "Call page(after=3) for id=7 too\n"
    )
    first, named, inside, *_ = plan.items
    assert (first.title, first.key) == ("Fix a", "a")
    assert (named.title, named.effect_class, named.after) == ("Fix b", "write-repo", ["a", "c"])
    assert named.alone == ["path:src", "port:80", "db:x"]
    assert (inside.title, inside.alone) == ("Let x alone=path:c (small)", [])
    assert warnings(plan) == [3, 4, 5]
    assert warnings(read("- [ ] Fix\n  it effect=public\n- Group alone=path:a\n  - [ ] Part\n")) == [1, 3]


@pytest.mark.parametrize(
    "head", ["<!-- sequential -->", "---\nsequential: true\n---", "<!-- tessera: sequential -->"]
)
@pytest.mark.parametrize("text", ["- [ ] A\n- [ ] B", "- A\n- B", "A\nB"])
def test_any_list_can_be_sequential(head: str, text: str) -> None:
    plan = read(f"{head}\n{text}")
    assert ([item.title for item in plan.items], plan.is_sequential) == (["A", "B"], True)
    assert not read(text).is_sequential


def test_documents_are_refused() -> None:
    essay = "# Design\n\n" + "It is slow. We know why.\n\n" * 40
    for text in (essay, essay + "- a cause\n"):
        with pytest.raises(InvalidRequest, match=r"plan\.md:1: this looks like a document"):
            doubts.settled(importer.parse_plan(text, "plan.md"))
    assert len(markdown.read(essay + "- a cause\n", "plan.md", "bullets").items) == 1


def test_deep_nesting_is_read_or_refused() -> None:
    """markdown-it-py drops the rest of a file when it reaches its nesting limit."""
    lines = [f"{'  ' * depth}- [ ] Level\n" for depth in range(40)]
    assert len(read("".join(lines[:30]) + "- [ ] Last").items) == 31
    with pytest.raises(InvalidRequest, match=r"plan\.md:31: .* nested more than 30"):
        read("".join(lines))


def test_quotes_take_linear_time(monkeypatch: pytest.MonkeyPatch) -> None:
    scanned: list[int] = []
    original = rules_block.blockquote

    def counting(state: StateBlock, start: int, end: int, silent: bool) -> bool:
        scanned.append(end - start)
        return original(state, start, end, silent)

    monkeypatch.setattr(rules_block, "blockquote", counting)
    read("> # a\nb\n" * 200 + "- [ ] c")
    assert 0 < sum(scanned) < 200 * 30


_LINES = st.tuples(
    st.sampled_from(["", "", " ", "  ", "   ", "    ", "\t", "> ", ">   "]),
    st.sampled_from(
        ["- a", "* b", "1) c", "12) d", "- - e", "-", "text", "", "```", "# f", "***", "<!-- g -->"]
    ),
).map("".join)


@pytest.mark.costly
@settings(max_examples=2000 if os.environ.get("TESSERA_LONG") else 150, deadline=None, database=None)
@given(st.lists(_LINES, max_size=9))
def test_bullets_are_the_items_that_markdown_it_finds(lines: list[str]) -> None:
    text = "\n".join(lines) + "\n"
    expected = []
    depth = 0
    for token in MarkdownIt().parse(text):
        if token.type == "list_item_open" and not depth:
            expected.append(token.map[0] + 1)
        depth += token.nesting if token.type.startswith("list_item") else 0
    assert [item.place.line for item in markdown.read(text, "plan.md", "bullets").items] == expected
