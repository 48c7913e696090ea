"""The judge of screens: what counts as an empty composer, as a draft, as a question, as a wake of ours."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.wake.endpoints.screen_analysis import REASONS, PromptStyle, Screen, cells, presence, why_not
from tessera.wake.message_text import frame, one_line

ID = "m_0123456789abcdef"
TEXT = frame(ID, "api", "hello")
RULE = "\u2500" * 60
TYPED = PromptStyle()


def screen(rows: str, cursor: tuple[int, int] | None = None, width: int = 120) -> Screen:
    """A screen of these rows; `cursor` as column and row, or hidden."""
    return Screen(rows=tuple(cells(row) for row in rows.split("\n")), cursor=cursor, width=width)


@pytest.mark.parametrize(
    ("rows", "cursor", "answer"),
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
def test_empty_or_not(rows: str, cursor: tuple[int, int] | None, answer: str | None) -> None:
    """A prompt mark with nothing but faint text after it is an empty composer; all else is not."""
    assert why_not(screen(rows, cursor), TYPED) == answer


CLAUDE_BEFORE = (
    f"\x1b[48;5;236m\u276f \x1b[38;5;231man earlier prompt\x1b[39m\x1b[49m\n\n\u25cf Done.\n\n{RULE}\n"
)
CLAUDE_AFTER = f"\n\x1b[0m\x1b[38;5;244m{RULE}\n\x1b[39m  \x1b[38;5;248m? for shortcuts\x1b[39m"
CODEX_BEFORE = f"\x1b[1;2m\u203a \x1b[0man earlier prompt\n\n\u2022 Done.\n\n\x1b[38;5;244m{RULE}\n"
CODEX_AFTER = f"\n\x1b[38;5;244m{RULE}\n\x1b[39m  model \u00b7 /folder"


@pytest.mark.parametrize(
    ("line", "answer"),
    [
        ("\x1b[39m\u276f\u00a0\x1b[7m \x1b[0m", None),
        ("\x1b[38;5;248m\u276f\u00a0\x1b[7m\x1b[39m \x1b[0m", None),  # while it works
        ("\x1b[39m\u276f\u00a0\x1b[7mr\x1b[0;2mun the tests\x1b[0m", None),
        ("\x1b[39m\u276f\u00a0half a draft\x1b[7m \x1b[0m", "draft"),
        ("\x1b[39m\u276f\u00a0\x1b[7mh\x1b[0malf a draft", "draft"),
        ("!\u00a0\x1b[7m\x1b[39m \x1b[0m", "not_at_prompt"),  # a line for its shell
    ],
)
def test_claude_code(line: str, answer: str | None) -> None:
    """The composer of Claude Code stands between two rules, with a drawn cursor and a no-break space."""
    assert why_not(screen(CLAUDE_BEFORE + line + CLAUDE_AFTER), TYPED) == answer


def test_claude_code_asks() -> None:
    """A question of Claude Code takes the composer's place, and an earlier prompt above it is none."""
    asks = " Do you want to proceed?\n \u276f 1. Yes\n   2. No\n\n esc to cancel"
    told = "  Auto mode cannot check this.\n\n  enter to stay \u00b7 esc to cancel"

    assert why_not(screen(CLAUDE_BEFORE + asks), TYPED) == "dialog"
    assert why_not(screen(CLAUDE_BEFORE + told), TYPED) == "no_prompt"


@pytest.mark.parametrize(
    ("line", "column", "answer"),
    [
        ("\x1b[1m\u203a\x1b[0m \x1b[2mAsk Codex to do anything\x1b[0m", 2, None),
        ("\x1b[1m\u203a\x1b[0m half a draft", 14, "draft"),
        ("\x1b[1m\u203a\x1b[0m half a draft", 2, "draft"),
        ("\x1b[1;38;5;9m!\x1b[0m", 2, "not_at_prompt"),
    ],
)
def test_codex(line: str, column: int, answer: str | None) -> None:
    """The composer of Codex, with the terminal's own cursor."""
    assert why_not(screen(CODEX_BEFORE + line + CODEX_AFTER, (column, 5)), TYPED) == answer


def test_codex_asks() -> None:
    """A question of Codex, with its choice reversed and no cursor."""
    asks = "\x1b[1;7m\u203a 1. Yes, proceed (y)\x1b[0m\n  2. No (esc)\n\n  Press enter to confirm"

    assert why_not(screen(CODEX_BEFORE + asks), TYPED) == "dialog"


def test_what_the_user_has_said() -> None:
    """A place without a prompt mark, one for plain lines, and a shell are places to type where that was asked
    for.
    """
    promptless, lines, shell = PromptStyle(promptless=True), PromptStyle(lines=True), PromptStyle(shell=True)

    assert why_not(screen("said before\n", (0, 1)), promptless) is None
    assert why_not(screen("half a li", (9, 0)), promptless) == "not_at_prompt"
    assert why_not(screen("Sure?", (0, 0)), promptless) == "not_at_prompt"
    assert why_not(screen("You: ", (5, 0)), lines) is None
    assert why_not(screen("Name: ", (6, 0)), lines) == "not_at_prompt"
    assert why_not(screen("(env) user@host:~/x$ ", (21, 0)), shell) is None
    assert why_not(screen("user@host:~/x$ rm", (17, 0)), shell) == "draft"


def standing(
    rows: str, cursor: tuple[int, int] | None, *, manner: PromptStyle = TYPED, width: int = 120
) -> str:
    return presence(screen(rows, cursor, width), manner, ID, (TEXT,))


def test_a_wake_in_the_composer() -> None:
    """A wake stands alone when it follows a prompt mark with nothing before or behind it, however it is
    wrapped and whatever its lines begin with; a line end that an Enter added changes nothing.
    """
    shown = TEXT.replace("\n", "\n  ")
    quoting = frame(ID, "api", "> quoted\n\n> twice").replace("\n", "\n  ")
    line = "> " + one_line(TEXT)
    wrapped = "\n".join(line[at : at + 50] for at in range(0, len(line), 50))

    assert standing(f"> {shown}", (85, 2)) == "alone"
    assert standing(f"> {shown}\n  ", (2, 3)) == "alone"
    assert standing(f"> {quoting}", (85, 4)) == "alone"
    assert standing(wrapped, (len(line) % 50, len(line) // 50), width=50) == "alone"
    assert standing(f"{RULE}\n\u276f\u00a0{shown}\x1b[7m \x1b[0m\n{RULE}\n  hints", None) == "alone"
    assert standing(f"> draft{shown}", (85, 2)) == "mixed"
    assert standing(f"> draft\n  {shown}", (85, 3)) == "mixed"
    assert standing(f"> {shown}abc", (88, 2)) == "mixed"
    assert standing(f"> {shown[:90]}", (60, 1)) == "mixed"
    assert standing("> ", (2, 0)) == "absent"
    other = frame("m_ffffffffffffffff", "api", "hello").replace("\n", "\n  ")
    assert standing(f"> {other}", (85, 2)) == "absent"


def test_a_wake_that_was_taken() -> None:
    """After Enter the wake has left the composer when that is empty, holds something else, or is no more."""
    shown = TEXT.replace("\n", "\n  ")

    assert standing(f"> {shown}\n\n> ", (2, 4)) == "absent"
    assert standing(f"> {shown}\n\n> next dra", (10, 4)) == "absent"
    assert standing(f"> {shown}\n\nworking", (7, 4)) == "absent"
    assert standing("working", (0, 0)) == "absent"


def test_a_wake_whose_beginning_has_left_the_screen() -> None:
    """Of a long wake the composer may show the end alone: that is enough if it is this wake's."""
    text = frame(ID, "api", "\n".join(f"line {number}" for number in range(100)))
    shown = "\n".join("  " + line for line in text.split("\n")[-30:])
    cursor = (85, 29)

    assert presence(screen(shown, cursor), TYPED, ID, (text,)) == "alone"
    assert presence(screen(shown.replace("line 90", "line x"), cursor), TYPED, ID, (text,)) == "absent"


def test_a_stand_in() -> None:
    """A stand-in counts when its numbers fit the text and it stands alone after the mark."""
    fitting = f"[Pasted Content {len(TEXT)} chars]"

    assert standing(f"> {fitting}", (9, 0)) == "alone"
    assert standing("> [Pasted text #1 +2 lines]", (9, 0)) == "alone"
    assert standing("> [Pasted Content 9999 chars]", (9, 0)) == "mixed"
    assert standing(f"> draft {fitting}", (9, 0)) == "mixed"


rows_of = st.lists(st.text(alphabet="> 1.abYes\u276f\x1b[2m7;0\u4f60", max_size=12), min_size=1, max_size=5)


@given(rows_of, st.none() | st.tuples(st.integers(0, 12), st.integers(0, 6)))
def test_any_screen_is_read(rows: list[str], cursor: tuple[int, int] | None) -> None:
    """Every screen gets an answer, and no screen without the wake's words holds a wake."""
    drawn = screen("\n".join(rows), cursor)

    assert why_not(drawn, TYPED) in (None, *REASONS)
    assert presence(drawn, TYPED, ID, (TEXT,)) == "absent"
