"""Screen analysis: recognising an empty input box, a draft, a dialog and a pasted wake."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.wake.message_text import frame, one_line
from tessera.wake.states import DRAFT
from tessera.wake.terminals.input_box import (
    DIALOG,
    NO_PROMPT,
    NOT_AT_PROMPT,
    PromptStyle,
    Screen,
    cells,
    presence_of,
    why_not,
)

ID = "m_0123456789abcdef"
TEXT = frame(ID, "api", "hello")
RULE = "\u2500" * 60
TYPED = PromptStyle()


def screen(rows: str, cursor: tuple[int, int] | None = None, width: int = 120) -> Screen:
    """Build a screen from text. `cursor` is (column, row), or None if hidden."""
    return Screen(rows=tuple(cells(row) for row in rows.split("\n")), cursor=cursor, width=width)


@pytest.mark.parametrize(
    ("rows", "cursor", "expected"),
    [
        ("> ", (2, 0), None),
        ("old text\n\n\u203a \x1b[2mAsk for anything\x1b[0m", (2, 2), None),
        ("\u2502 > \x1b[38;5;2mx\x1b[39m", (4, 0), "draft"),
        ("\u2502 >                  \u2502", (4, 0), None),
        ("ptk> ", (5, 0), None),
        ("user@host:~/x$ ", (15, 0), "not_at_prompt"),
        (">>> ", (4, 0), "not_at_prompt"),
        ("> typed", (7, 0), "draft"),
        ("> typed", (2, 0), "draft"),
        ("> typed\n  more", (6, 1), "draft"),
        ("> typed\n  ", (2, 1), "draft"),
        ("> typed\n\n  ", (2, 2), "draft"),
        ("> \n  second line", (2, 0), "draft"),
        (f"> \n{RULE}", (2, 0), None),
        ("> said before\nanswering\n", (0, 2), "no_prompt"),
        ("Proceed? [Y/n] ", (15, 0), "not_at_prompt"),
        ("Overwrite notes.txt?\n> ", (2, 1), "dialog"),
        ("Sure (y/n)\n> ", (2, 1), "dialog"),
        ("What shall I do next?\n> ", (2, 1), None),
        ("Allow?\n> 1. Yes\n  2. No", None, "dialog"),
        ("Allow?\n\u276f Yes\n  No", None, "dialog"),
        ("Allow?\n\u276f 1. Yes\n  2. No", (0, 1), "dialog"),
        ("\u276f \x1b[7m \x1b[27m\n\n  ? for shortcuts", None, None),
        ("\u276f \x1b[2mTry this\x1b[22m\x1b[7m \x1b[27m", None, None),
        ("\u276f hello\x1b[7m \x1b[27m", None, "draft"),
        ("\u276f \x1b[7mh\x1b[27mello", None, "draft"),
        ("\u276f \x1b[7mh\x1b[27m", None, "draft"),
        ("nothing here", None, "no_prompt"),
        ("", (0, 0), "no_prompt"),
        ("> \u4f60\u597d", (6, 0), "draft"),
        (":", (1, 0), "not_at_prompt"),
    ],
)
def test_empty_input_box_is_detected(rows: str, cursor: tuple[int, int] | None, expected: str | None) -> None:
    """An input box is empty only if nothing but dim text follows the prompt symbol."""
    assert why_not(screen(rows, cursor), TYPED) == expected


CLAUDE_BEFORE = (
    f"\x1b[48;5;236m\u276f \x1b[38;5;231man earlier prompt\x1b[39m\x1b[49m\n\n\u25cf Done.\n\n{RULE}\n"
)
CLAUDE_AFTER = f"\n\x1b[0m\x1b[38;5;244m{RULE}\n\x1b[39m  \x1b[38;5;248m? for shortcuts\x1b[39m"
CODEX_BEFORE = f"\x1b[1;2m\u203a \x1b[0man earlier prompt\n\n\u2022 Done.\n\n\x1b[38;5;244m{RULE}\n"
CODEX_AFTER = f"\n\x1b[38;5;244m{RULE}\n\x1b[39m  model \u00b7 /folder"


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("\x1b[39m\u276f\u00a0\x1b[7m \x1b[0m", None),
        ("\x1b[38;5;248m\u276f\u00a0\x1b[7m\x1b[39m \x1b[0m", None),  # while busy
        ("\x1b[39m\u276f\u00a0\x1b[7mr\x1b[0;2mun the tests\x1b[0m", None),
        ("\x1b[39m\u276f\u00a0half a draft\x1b[7m \x1b[0m", "draft"),
        ("\x1b[39m\u276f\u00a0\x1b[7mh\x1b[0malf a draft", "draft"),
        ("!\u00a0\x1b[7m\x1b[39m \x1b[0m", "not_at_prompt"),  # shell mode
    ],
)
def test_claude_code_input_box(line: str, expected: str | None) -> None:
    """Claude Code draws its input box between two rules, with its own cursor and a no-break space."""
    assert why_not(screen(CLAUDE_BEFORE + line + CLAUDE_AFTER), TYPED) == expected


def test_claude_code_dialog() -> None:
    """A Claude Code dialog replaces the input box, and an earlier prompt above it is ignored."""
    question = " Do you want to proceed?\n \u276f 1. Yes\n   2. No\n\n esc to cancel"
    notice = "  Auto mode cannot check this.\n\n  enter to stay \u00b7 esc to cancel"

    assert why_not(screen(CLAUDE_BEFORE + question), TYPED) == "dialog"
    assert why_not(screen(CLAUDE_BEFORE + notice), TYPED) == "no_prompt"


@pytest.mark.parametrize(
    ("line", "column", "expected"),
    [
        ("\x1b[1m\u203a\x1b[0m \x1b[2mAsk Codex to do anything\x1b[0m", 2, None),
        ("\x1b[1m\u203a\x1b[0m half a draft", 14, "draft"),
        ("\x1b[1m\u203a\x1b[0m half a draft", 2, "draft"),
        ("\x1b[1;38;5;9m!\x1b[0m", 2, "not_at_prompt"),
    ],
)
def test_codex_input_box(line: str, column: int, expected: str | None) -> None:
    """Codex uses the terminal's own cursor in its input box."""
    assert why_not(screen(CODEX_BEFORE + line + CODEX_AFTER, (column, 5)), TYPED) == expected


def test_codex_dialog() -> None:
    """A Codex dialog shows the selection in reverse video and hides the cursor."""
    question = "\x1b[1;7m\u203a 1. Yes, proceed (y)\x1b[0m\n  2. No (esc)\n\n  Press enter to confirm"

    assert why_not(screen(CODEX_BEFORE + question), TYPED) == "dialog"


def test_optional_prompt_styles() -> None:
    """Promptless, line-mode and shell prompts accept wakes when the user has opted in."""
    promptless = PromptStyle(promptless=True)
    lines = PromptStyle(lines=True)
    shell = PromptStyle(shell=True)

    assert why_not(screen("said before\n", (0, 1)), promptless) is None
    assert why_not(screen("half a li", (9, 0)), promptless) == "not_at_prompt"
    assert why_not(screen("Sure?", (0, 0)), promptless) == "not_at_prompt"
    assert why_not(screen("You: ", (5, 0)), lines) is None
    assert why_not(screen("Name: ", (6, 0)), lines) == "not_at_prompt"
    assert why_not(screen("(env) user@host:~/x$ ", (21, 0)), shell) is None
    assert why_not(screen("user@host:~/x$ rm", (17, 0)), shell) == "draft"


def presence_in(
    rows: str, cursor: tuple[int, int] | None, *, style: PromptStyle = TYPED, width: int = 120
) -> str:
    return presence_of(screen(rows, cursor, width), style, ID, (TEXT,))


def test_wake_is_detected_in_the_input_box() -> None:
    """A wake is `alone` if it is the only text after the prompt symbol.

    Wrapping, quoted lines and a newline added by Enter make no difference.
    """
    shown = TEXT.replace("\n", "\n  ")
    quoting = frame(ID, "api", "> quoted\n\n> twice").replace("\n", "\n  ")
    line = "> " + one_line(TEXT)
    wrapped = "\n".join(line[at : at + 50] for at in range(0, len(line), 50))

    assert presence_in(f"> {shown}", (85, 2)) == "alone"
    assert presence_in(f"> {shown}\n  ", (2, 3)) == "alone"
    assert presence_in(f"> {quoting}", (85, 4)) == "alone"
    assert presence_in(wrapped, (len(line) % 50, len(line) // 50), width=50) == "alone"
    assert presence_in(f"{RULE}\n\u276f\u00a0{shown}\x1b[7m \x1b[0m\n{RULE}\n  hints", None) == "alone"
    assert presence_in(f"> draft{shown}", (85, 2)) == "mixed"
    assert presence_in(f"> draft\n  {shown}", (85, 3)) == "mixed"
    assert presence_in(f"> {shown}abc", (88, 2)) == "mixed"
    assert presence_in(f"> {shown[:90]}", (60, 1)) == "mixed"
    assert presence_in("> ", (2, 0)) == "absent"
    other = frame("m_ffffffffffffffff", "api", "hello").replace("\n", "\n  ")
    assert presence_in(f"> {other}", (85, 2)) == "absent"


def test_submitted_wake_is_absent() -> None:
    """A wake is `absent` once the input box is empty, holds other text or has disappeared."""
    shown = TEXT.replace("\n", "\n  ")

    assert presence_in(f"> {shown}\n\n> ", (2, 4)) == "absent"
    assert presence_in(f"> {shown}\n\n> next dra", (10, 4)) == "absent"
    assert presence_in(f"> {shown}\n\nworking", (7, 4)) == "absent"
    assert presence_in("working", (0, 0)) == "absent"


def test_scrolled_wake_is_detected_by_its_end() -> None:
    """The visible end of a long wake is enough if it matches the wake's text."""
    text = frame(ID, "api", "\n".join(f"line {number}" for number in range(100)))
    shown = "\n".join("  " + line for line in text.split("\n")[-30:])
    cursor = (85, 29)

    assert presence_of(screen(shown, cursor), TYPED, ID, (text,)) == "alone"
    assert presence_of(screen(shown.replace("line 90", "line x"), cursor), TYPED, ID, (text,)) == "absent"


def test_paste_placeholder_counts_as_the_wake() -> None:
    """A placeholder counts if its size matches the text and nothing else follows the prompt symbol."""
    fitting = f"[Pasted Content {len(TEXT)} chars]"

    assert presence_in(f"> {fitting}", (9, 0)) == "alone"
    assert presence_in("> [Pasted text #1 +2 lines]", (9, 0)) == "alone"
    assert presence_in("> [Pasted Content 9999 chars]", (9, 0)) == "mixed"
    assert presence_in(f"> draft {fitting}", (9, 0)) == "mixed"


rows_of = st.lists(st.text(alphabet="> 1.abYes\u276f\x1b[2m7;0\u4f60", max_size=12), min_size=1, max_size=5)


@given(rows_of, st.none() | st.tuples(st.integers(0, 12), st.integers(0, 6)))
def test_any_screen_is_read(rows: list[str], cursor: tuple[int, int] | None) -> None:
    """Any screen can be analysed, and a screen without the wake's text never contains the wake."""
    drawn = screen("\n".join(rows), cursor)

    assert why_not(drawn, TYPED) in (None, NO_PROMPT, DIALOG, NOT_AT_PROMPT, DRAFT)
    assert presence_of(drawn, TYPED, ID, (TEXT,)) == "absent"
