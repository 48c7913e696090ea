"""Format a review for the terminal: its summary, the reviewer agent's verdict and the diff."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from tessera.changes.reviews import display
from tessera.changes.reviews.diffs import Diff, File
from tessera.changes.reviews.verdicts import APPROVE, REJECT, REQUEST_CHANGES, Comment, Review
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Renderable, Text, view
from tessera.cli.review.lookup import Decided, Entries, Pending

_STYLES: Final = {"added": "green", "removed": "red", "hunk": "cyan", "note": "dim", "context": ""}
_ESCAPE_STYLE: Final = "bold reverse"
_NUMBER_WIDTH: Final = 5
_EFFECTS: Final = {
    APPROVE: "It lands once it passes the check.",
    REJECT: "It will not land.",
    REQUEST_CHANGES: "The task goes back to its agent.",
}


class Row(NamedTuple):
    """A line of the review display. For a line of code, `file` and `line` give its source location."""

    parts: tuple[tuple[str, str], ...]  # each text with its style
    file: str = ""
    line: int | None = None
    starts_file: bool = False


def display_rows(review: Review, drafts: Sequence[Comment] = (), *, whole: bool = False) -> Iterator[Row]:
    """Yield the lines that display `review`. `drafts` are the user's unsent line comments.

    Unless `whole` is set, the diff has only the changes since a person's last review, if these are known.
    """
    revision = None if whole else review.revision
    verdict = review.verdict
    diff = (revision or review).diff
    yield from _text(display.one_line(review.title), "bold")
    yield from _text(f"{review.branch} into {review.into}, commit {review.short_commit}, {review.diff.size}")
    for label, fact in review.facts.items():
        yield from _text(f"{label}: {fact}")
    warning = diff.truncation and f"{diff.truncation} In the repository, run: {review.git_command}"
    includes = "\n".join(map(display.one_line, review.includes))
    for heading, text, style in (
        (warning, "", "bold yellow"),
        (review.why_person and f"You decide. {review.why_person}", "", "yellow"),
        (includes and "The diff includes unlanded work of other tasks:", includes, "yellow"),
        (review.description not in ("", review.title) and "The task:", review.description, "bold"),
        (review.earlier_comments and "Earlier comments:", "\n\n".join(review.earlier_comments), "bold"),
        (review.summary and "The author's summary:", review.summary, "bold"),
    ):
        if heading:
            yield from (Row(()), *_text(heading, style), *_text(text, indent="  | "))
    comments = [(review.reviewer, comment) for comment in (verdict.comments if verdict else ())]
    if verdict is not None:
        yield Row(())
        yield from _text(f"The reviewer {review.reviewer} {verdict.verb}:", "bold")
        yield from _text(verdict.comment, indent="  | ")
        for comment in verdict.comments:
            yield from _text(f"{comment.place}: {comment.text}", indent="  | ")
    comments += [("you", comment) for comment in drafts]
    if scope := f"{revision.explanation} ({diff.size})" if revision else review.why_whole:
        yield from (Row(()), *_text(scope, "bold"))
    for file in diff.files:
        own = [(name, comment) for name, comment in comments if comment.file == file.path]
        yield from _file(file, own, is_whole=revision is None)
    if warning:
        yield from (Row(()), *_text(warning, "bold yellow"))


def json_document(pending: Pending) -> dict[str, Any]:
    """Return the output of `tessera review show --json`."""
    review = pending.review
    revision = pending.review.revision
    shown = (
        "title",
        "commit",
        "branch",
        "into",
        "onto",
        "author",
        "check",
        "attempt",
        "summary",
        "includes",
        "reviewer",
        "verdict",
        "escalation",
        "description",
        "earlier_comments",
    )
    return {
        "task_id": pending.task_id,
        "question_id": pending.question.question_id,
        **{name: getattr(review, name) for name in shown},
        **_diff_fields(review.diff),
        "changes": revision and {"since": revision.since, **_diff_fields(revision.diff)},
    }


def _diff_fields(diff: Diff) -> dict[str, Any]:
    fields = (
        "path",
        "old_path",
        "old_mode",
        "new_mode",
        "is_binary",
        "is_omitted",
        "added",
        "removed",
        "patch",
    )
    return {
        "is_truncated": bool(diff.truncation),
        "file_count": diff.file_count,
        "files": [{name: getattr(file, name) for name in fields} for file in diff.files],
    }


def _file(file: File, comments: Sequence[tuple[str, Comment]], *, is_whole: bool) -> Iterator[Row]:
    remarks = "".join(f"  ({remark})" for remark in file.remarks)
    yield Row(())
    heading = display.one_line(f"=== {file.path}  +{file.added} -{file.removed}{remarks}")
    yield Row(((heading, "bold"),), file.path, starts_file=True)
    for line, spans in display.highlighted(file, syntax=False):
        old, number = (line.old, line.number) if is_whole else (None, line.new)
        numbers = f"{old or '':>{_NUMBER_WIDTH}} {line.new or '':>{_NUMBER_WIDTH}} "
        style = _STYLES[line.kind]
        code = (
            part for span in spans for part in _parts(span.text, style + " bold underline" * span.is_changed)
        )
        yield Row(((numbers, "dim"), (line.sign, style), *code), file.path, number)
        for name, comment in comments:
            if comment.line == number:
                yield from _text(f"{name}: {comment.text}", "yellow", " " * 2 * _NUMBER_WIDTH + "» ")


def _text(text: str, style: str = "", indent: str = "") -> Iterator[Row]:
    for line in text.split("\n") if text else ():
        yield Row(((indent, style), *_parts(line, style)))


def _parts(text: str, style: str) -> Iterator[tuple[str, str]]:
    for part, is_escape in display.segments(text):
        yield part.replace("\t", " " * display.TAB_WIDTH), _ESCAPE_STYLE if is_escape else style


@view
def _render_pending(pending: Pending) -> Renderable:
    task = shlex.quote(pending.task_id)
    commit = f"--commit {pending.review.short_commit}"
    commands = (
        f"\nTo approve: tessera answer {task} approve {commit}"
        f"\nTo request changes: tessera answer {task} request-changes {commit} --comment FILE:LINE:TEXT"
        f"\nTo reject: tessera answer {task} reject {commit}"
    )
    if pending.review.revision and not pending.shows_whole:
        commands += f"\nTo see the whole diff: tessera review show {task} --whole"
    parts = [
        part
        for row in display_rows(pending.review, whole=pending.shows_whole)
        for part in (*row.parts, ("\n", ""))
    ]
    return Text.assemble(*parts, (commands, ""))


@view
def _render_entries(entries: Entries) -> Renderable:
    cells = (
        (each.task_id, each.queue, text_layout.moment(each.asked_at), each.summary)
        for each in entries.reviews
    )
    return text_layout.table("task, queue, since, change", cells, none="Nothing is waiting for a review.")


@view
def _render_decided(decided: Decided) -> Renderable:
    verdict = decided.verdict
    title = display.one_line(decided.title)
    return Text(f"{verdict.verb.capitalize()}: {title} ({decided.commit[:12]}). {_EFFECTS[verdict.decision]}")
