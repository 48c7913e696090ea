"""Lay out a review as rows of styled text, for `tessera review show` and the review screen."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing
from itertools import groupby, islice
from operator import itemgetter
from typing import Final, NamedTuple

from tessera.changes.git_history.diff_pages import DiffPage, Place
from tessera.changes.git_history.whole_diffs import WholeDiff
from tessera.changes.reviews import display
from tessera.changes.reviews.diffs import File, Line
from tessera.changes.reviews.verdicts import Comment, Review

LINES_PER_BATCH: Final = 2_000  # are highlighted together
_STYLES: Final = {"added": "green", "removed": "red", "hunk": "cyan", "note": "dim", "context": ""}
_ESCAPE_STYLE: Final = "bold reverse"
_NUMBER_WIDTH: Final = 5


class Row(NamedTuple):
    """A line of the review display. For a line of code, `file` and `line` give its source location."""

    parts: tuple[tuple[str, str], ...]  # each text with its style
    file: str = ""
    line: int | None = None
    starts_file: bool = False
    leads_to: Place | None = None  # what Enter shows on the review screen


def introduction(review: Review, whole: WholeDiff, shown: WholeDiff) -> Iterator[Row]:
    """Yield what precedes the diff. `shown` is `whole`, or the changes since a person's last review."""
    yield from _text(display.one_line(review.title), "bold")
    yield from _text(f"{review.branch} into {review.into}, commit {review.short_commit}, {whole.diff.size}")
    for label, fact in review.facts.items():
        yield from _text(f"{label}: {fact}")
    yield from gap(whole)
    includes = "\n".join(map(display.one_line, review.includes))
    for heading, text, style in (
        (review.why_person and f"You decide. {review.why_person}", "", "yellow"),
        (includes and "The diff includes unlanded work of other tasks:", includes, "yellow"),
        (review.description not in ("", review.title) and "The task:", review.description, "bold"),
        (review.earlier_comments and "Earlier comments:", "\n\n".join(review.earlier_comments), "bold"),
        (review.summary and "The author's summary:", review.summary, "bold"),
        *((f"{heading}:", output, "bold") for heading, output in review.proof_outputs.items()),
    ):
        if heading:
            yield from (Row(()), *_text(heading, style), *_text(text, indent="  | "))
    if verdict := review.verdict:
        yield Row(())
        yield from _text(f"The reviewer {review.reviewer} {verdict.verb}:", "bold")
        yield from _text(verdict.comment, indent="  | ")
        for comment in verdict.comments:
            yield from _text(f"{comment.place}: {comment.text}", indent="  | ")
    revision = None if shown is whole else review.revision
    if scope := f"{revision.explanation} ({shown.diff.size})" if revision else review.why_whole:
        yield from (Row(()), *_text(scope, "bold"))


def gap(whole: WholeDiff) -> Iterator[Row]:
    """Yield a warning if a part of the change cannot be shown."""
    if whole.gap:
        yield from (Row(()), *_text(f"{whole.gap} To see it there, use `{whole.command}`.", "bold yellow"))


def contents(whole: WholeDiff) -> Iterator[Row]:
    """Yield the list of all files."""
    yield from (Row(()), *_text("Files:", "bold"))
    for file in whole.diff.files:
        yield from _text(_described(file), indent="  ")


def of_files(review: Review, whole: WholeDiff, indexes: Sequence[int], *, is_revision: bool) -> Iterator[Row]:
    """Yield every line of some files. No time limit applies, because the rows may be read in a pager."""
    with closing(whole.lines(indexes, timeout=None)) as lines:
        groups = groupby(lines, itemgetter(0))
        group = next(groups, None)
        for index in indexes:
            file = whole.diff.files[index]
            yield from _heading(file)
            if group and group[0] == index:
                while batch := [line for _, line in islice(group[1], LINES_PER_BATCH)]:
                    yield from _code(file, batch, _comments(review, ()), is_revision=is_revision)
                group = next(groups, None)


def of_page(
    review: Review,
    page: DiffPage,
    drafts: Sequence[Comment] = (),
    *,
    is_revision: bool,
    has_links: bool = False,
) -> Iterator[Row]:
    """Yield a page's files. `drafts` are unsent comments, and `has_links` adds rows to press Enter on."""
    comments = _comments(review, drafts)
    place = page.place
    if has_links and place.page > 1:
        yield from (Row(()), _link("the previous files", Place(place.page - 1)))
    for shown in page.files:
        opened = Place(file=shown.number)
        yield from _heading(shown.file, opened if shown.is_folded else None)
        if shown.is_folded:
            yield _link("this file", opened, shown.file) if has_links else Row((("(not loaded)", "yellow"),))
        if shown.number == place.file and place.part > 1:
            yield _link("the previous part", opened._replace(part=place.part - 1), shown.file)
        yield from _code(shown.file, shown.lines, comments, is_revision=is_revision)
        if shown.has_more:
            yield _link("the next part", opened._replace(part=place.part + 1), shown.file)
    if has_links and place.page < page.page_count:
        later = len(page.whole.diff.files) - page.files[-1].number - 1
        yield from (Row(()), _link(f"the next files ({later:,} more)", Place(place.page + 1)))


def _link(what: str, place: Place, file: File | None = None) -> Row:
    return Row(((f"Press Enter here to show {what}.", "yellow"),), file.path if file else "", leads_to=place)


def _comments(review: Review, drafts: Sequence[Comment]) -> list[tuple[str, Comment]]:
    by_reviewer = review.verdict.comments if review.verdict else ()
    return [*((review.reviewer, each) for each in by_reviewer), *(("you", each) for each in drafts)]


def _described(file: File) -> str:
    remarks = "".join(f"  ({remark})" for remark in file.remarks)
    return display.one_line(f"{file.path}  +{file.added} -{file.removed}{remarks}")


def _heading(file: File, leads_to: Place | None = None) -> Iterator[Row]:
    yield Row(())
    yield Row(((f"=== {_described(file)}", "bold"),), file.path, starts_file=True, leads_to=leads_to)


def _code(
    file: File, lines: Iterable[Line], comments: Sequence[tuple[str, Comment]], *, is_revision: bool
) -> Iterator[Row]:
    own_comments = [(name, comment) for name, comment in comments if comment.file == file.path]
    for line, spans in display.highlighted(lines):
        old, number = (None, line.new) if is_revision else (line.old, line.number)
        numbers = f"{old or '':>{_NUMBER_WIDTH}} {line.new or '':>{_NUMBER_WIDTH}} "
        style = _STYLES[line.kind]
        code = (
            part
            for span in spans
            for part in _parts(span.text, f"{style} bold underline" if span.is_changed else style)
        )
        yield Row(((numbers, "dim"), (line.sign, style), *code), file.path, number)
        for name, comment in own_comments:
            if comment.line == number:
                yield from _text(f"{name}: {comment.text}", "yellow", " " * 2 * _NUMBER_WIDTH + "» ")


def _text(text: str, style: str = "", indent: str = "") -> Iterator[Row]:
    for line in text.split("\n") if text else ():
        yield Row(((indent, style), *_parts(line, style)))


def _parts(text: str, style: str) -> Iterator[tuple[str, str]]:
    for part, is_escape in display.segments(text):
        yield part.replace("\t", " " * display.TAB_WIDTH), _ESCAPE_STYLE if is_escape else style
