"""Print a review for `tessera review show` and `tessera answer`, as text or as JSON."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from itertools import chain, islice
from typing import Any, Final

from tessera.changes.git_history.diff_pages import Place, page_of
from tessera.changes.git_history.whole_diffs import WholeDiff
from tessera.changes.reviews import display
from tessera.changes.reviews.verdicts import Review
from tessera.cli import review_rows
from tessera.cli.common import text_layout
from tessera.cli.common.text_layout import Text
from tessera.cli.review_rows import Row
from tessera.core.errors import NotFound

ROWS_PER_WRITE: Final = 1_000
_FILE_FIELDS: Final = ("path", "old_path", "old_mode", "new_mode", "is_binary", "added", "removed")


def first_page(review: Review, whole: WholeDiff, shown: WholeDiff) -> Text:
    """Return a review with the lines of its first short files. `shown` is as for `print_in_full`."""
    page = page_of(shown, Place())
    is_revision = shown is not whole
    rows = chain(
        review_rows.introduction(review, whole, shown),
        review_rows.contents(shown) if page.is_partial else (),
        review_rows.of_page(review, page, is_revision=is_revision),
        _ending(review, whole, is_revision=is_revision, is_partial=page.is_partial),
    )
    return _joined(list(rows))


def print_in_full(review: Review, whole: WholeDiff, shown: WholeDiff, path: str | None) -> None:
    """Print a review with every line of its diff, or of the file at `path`, as the lines are read.

    `shown` is `whole`, or the changes since a person's last review.
    """
    if path is None:
        indexes = list(range(len(shown.diff.files)))
    else:
        shown = shown if shown.diff.file(path) else whole
        indexes = [_index_of(shown, path)]
    is_revision = shown is not whole
    rows = chain(
        review_rows.introduction(review, whole, shown),
        review_rows.contents(shown) if indexes[1:] else (),
        review_rows.of_files(review, shown, indexes, is_revision=is_revision),
        _ending(review, whole, is_revision=is_revision),
    )
    while batch := list(islice(rows, ROWS_PER_WRITE)):
        text_layout.write(_joined(batch))


def json_fields(whole: WholeDiff, path: str | None = None) -> dict[str, Any]:
    """Describe a diff with the patches that the store has, or only the file at `path`, in full."""
    diff = whole.diff
    files = diff.files if path is None else [whole.with_patch(_index_of(whole, path))]
    listed = [
        {name: getattr(file, name) for name in _FILE_FIELDS}
        | {"is_omitted": file.is_omitted or (whole.has_lines(file) and not file.patch), "patch": file.patch}
        for file in files
    ]
    return {
        "is_truncated": bool(whole.gap) or any(file["is_omitted"] for file in listed),
        "file_count": diff.file_count,
        "added": diff.added,
        "removed": diff.removed,
        "files": listed,
    }


def _index_of(whole: WholeDiff, path: str) -> int:
    for index, file in enumerate(whole.diff.files):
        if path in (file.path, display.one_line(file.path)):
            return index
    raise NotFound(f"the review lists no file {display.one_line(path)}: omit --file to see its files")


def _ending(
    review: Review, whole: WholeDiff, *, is_revision: bool, is_partial: bool = False
) -> Iterator[Row]:
    """Yield the commands with which the user can continue."""
    task = shlex.quote(review.authors[0])
    commit = f"--commit {review.short_commit}"
    approve = f"To approve: tessera answer {task} approve {commit}"
    if whole.gap:
        yield from review_rows.gap(whole)
        approve = "To approve it, use the checkout where its agents run."
    commands = (
        is_partial and f"To read every file: tessera review show {task}",
        approve,
        f"To request changes: tessera answer {task} request-changes {commit} --comment FILE:LINE:TEXT",
        f"To reject: tessera answer {task} reject {commit}",
        is_revision and f"To see the whole diff: tessera review show {task} --whole",
    )
    yield Row(())
    yield from (Row(((command, ""),)) for command in commands if command)


def _joined(rows: list[Row]) -> Text:
    return Text.assemble(*[part for row in rows for part in (("\n", ""), *row.parts)][1:])
