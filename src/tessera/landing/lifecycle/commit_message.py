"""Compose the commit message for a task's work: its title, the agent's summary and trailers."""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable, Sequence
from typing import Final

from tessera.core.text.safe_text import visible

SUMMARY_CHARS_MAX: Final = 4_000
LINE_CHARS_MAX: Final = 72  # of a wrapped body
HINT: Final = (
    "The commit message is the task's title, followed by your final message. Correct the part that the hook"
    " objects to. To choose another subject, put a line such as `Subject: fix: handle empty input` in your"
    " final message. A line such as `Signed-off-by: NAME <ADDRESS>` or `Refs: ID` there becomes a trailer."
)
INTERIM_SUBJECTS: Final = ("Unfinished: ", "Unfinished work ")  # of Tessera's commits that only save work
_SUBJECT: Final = re.compile(r"^[ *`]*Subject:[ *]*(\S.{0,200}?)[ *`]*$\n?", re.MULTILINE)
# Such as [skip ci], [actions skip], [no ci], GitHub's trailer skip-checks, and Azure's ***NO_CI***.
_SERVICE: Final = r"(?:ci|actions|azp|azpipelines|azurepipelines|appveyor|netlify|travis(?:[ -]?ci)?)"
_CI_MARKER: Final = re.compile(
    rf"\[\s*(?:(?:skip|no)[\s_-]*{_SERVICE}|{_SERVICE}[\s_-]*skip)\s*\]|skip-checks\s*:|\*{{3}}NO_CI\*{{3}}",
    re.IGNORECASE,
)
# Other lines of a summary, such as "Tests: 3 passed", only look like trailers.
_STATED_TRAILER: Final = re.compile(
    r"^[ `]*((?!Continued|Repaired)[\w-]+-by|Change-Id|Refs|Ticket): +(\S.{0,200}?)[ `]*$\n?",
    re.MULTILINE | re.IGNORECASE,
)
_TRAILER_BLOCK: Final = re.compile(r"\n\n(?:[\w-]+: .*\n?)+\Z")


def compose(title: str, answers: Sequence[str], trailers: Iterable[tuple[str, str | None]]) -> str:
    """Build a commit message from the task's `title`, the agent's `answers` and `trailers`.

    There are several answers, oldest first, if the agent has revised its work. A trailer without a value is
    omitted.
    """
    subjects = [subject for text in answers for subject in subjects_in(text)]
    texts = [_SUBJECT.sub("", summary_of(text)) for text in answers]
    summaries = dict.fromkeys(_STATED_TRAILER.sub("", text).strip() for text in texts)
    stated = [trailer for text in texts for trailer in _STATED_TRAILER.findall(text)]
    paragraphs = [subjects[-1] if subjects else title, *filter(None, summaries)]
    # Tessera's trailers get their own paragraph, even if the summary ends in lines such as "Tests: 3 passed".
    return without_ci_markers(
        "\n\n".join([*paragraphs, "\n".join(dict.fromkeys(_lines([*trailers, *stated])))]).rstrip() + "\n"
    )


def subjects_in(answer: str) -> list[str]:
    """Return the subjects that an agent has chosen in its final answer."""
    return _SUBJECT.findall(answer)


def with_subject(message: str, subject: str) -> str:
    """Replace the first line of a commit message."""
    return without_ci_markers(subject) + "\n" + message.partition("\n")[2]


def wrapped(message: str) -> str:
    """Break the long lines of a commit message's body. Long words and trailers stay whole."""
    block = _TRAILER_BLOCK.search(message)
    subject, *body = message[: block.start() if block else None].split("\n")
    wrapper = textwrap.TextWrapper(LINE_CHARS_MAX, break_long_words=False, break_on_hyphens=False)
    return "\n".join([subject, *map(wrapper.fill, body)]) + (block[0] if block else "")


def body_of(message: str) -> str:
    """Return a commit message without its subject and trailers."""
    return _TRAILER_BLOCK.sub("", message.rstrip()).partition("\n")[2].strip()


def without_ci_markers(text: str) -> str:
    """Reword the markers with which a commit message switches CI off: "[skip ci]" becomes "(skip ci)"."""
    return _CI_MARKER.sub(lambda marker: f"({marker[0].strip('[]*:')})", text)


def summary_of(answer: str) -> str:
    """Return the part of an agent's final answer that belongs in a commit message."""
    earlier_lines, _, last_line = answer.rstrip().rpartition("\n")
    if last_line.lstrip(" *`_#").strip(" *`_.") == "DONE":  # the marker of success, perhaps in Markdown
        answer = earlier_lines
    text = "\n".join(visible(line.expandtabs()) for line in answer.strip().splitlines())
    return text if len(text) <= SUMMARY_CHARS_MAX else f"{text[:SUMMARY_CHARS_MAX]}…"


def with_trailers(message: str, trailers: Iterable[tuple[str, str | None]]) -> str:
    """Append `trailers` to a commit message, skipping any that it already has."""
    message = message.rstrip()
    block = _TRAILER_BLOCK.search(message)
    new = [line for line in dict.fromkeys(_lines(trailers)) if not block or line not in block[0].splitlines()]
    return "\n".join([message if block else f"{message}\n", *new]).rstrip() + "\n"


def trailers_of(message: str) -> list[tuple[str, str]]:
    """Return the keys and values of a message's trailers."""
    block = _TRAILER_BLOCK.search(message.rstrip())
    return (
        [(key, value) for key, _, value in (line.partition(": ") for line in block[0].split("\n")[2:])]
        if block
        else []
    )


def _lines(trailers: Iterable[tuple[str, str | None]]) -> list[str]:
    return [f"{key}: {' '.join(value.split())}" for key, value in trailers if value]
