"""Completing a stored diff from git, and dividing it into pages."""

from __future__ import annotations

import msgspec
import pytest
from msgspec.structs import replace

from tessera.changes.git_history import diff_pages, git_diffs, whole_diffs
from tessera.changes.git_history.diff_pages import Place, page_of
from tessera.changes.git_history.reader import Unreadable
from tessera.changes.reviews.diffs import pack
from tessera.changes.reviews.verdicts import Review
from tessera.changes.work import work_in
from tessera.core.errors import InvalidState, NotFound
from tests.support.large_change import LONG_LINE, ODD_NAME, LargeChange


@pytest.fixture(scope="module")
def change(tmp_path_factory: pytest.TempPathFactory) -> LargeChange:
    return LargeChange(tmp_path_factory.mktemp("large"))


@pytest.fixture(scope="module")
def review(change: LargeChange) -> Review:
    return Review(branch="b", title="", into="main", digest="0", authors=("t",), **change.review_fields())


def test_every_file_and_line_is_read_as_git_has_it(change, review, monkeypatch):
    monkeypatch.setattr(git_diffs, "SKIPPED_LINES_MAX", 100)
    expected = change.diff()
    unlisted = replace(review.diff, files=())
    whole = whole_diffs.of_review(replace(review, packed_diff=pack(unlisted, 1_000)), [change.reader])

    assert (whole.diff.size, whole.gap) == (change.size, "")
    assert whole.diff.files == tuple(file.with_patch("") for file in expected.files)
    for indexes in (range(expected.file_count), [0, 4, 5, expected.file_count - 1]):
        lines = [(index, line) for index in indexes for line in expected.files[index].pieces()]
        assert list(whole.lines(indexes)) == lines
    for index, file in enumerate(expected.files):
        assert file.path.startswith("many/") or whole.with_patch(index) == file
    assert {file.path: file.remarks for file in whole.diff.files if file.remarks != ["new file"]} == {
        "image.png": ["new file", "binary, content not shown"],
        "link": ["mode changed from 100644 (file) to 120000 (symbolic link)"],
        "new name": ["renamed from old name"],
        "tool": ["mode changed from 100644 (file) to 100755 (executable)"],
        "vendor": ["new submodule"],
        "was_file": ["deleted file"],
    }
    assert whole.diff.file(ODD_NAME)
    assert whole.diff.file("z caf\\xe9.txt")


def test_pages_are_bounded_and_lead_to_every_line(change, review):
    whole = whole_diffs.of_review(review, [change.reader])
    first, second = (page_of(whole, Place(number)) for number in (1, 2))

    assert [each.file for each in first.files + second.files] == list(whole.diff.files)
    assert [each.file.path for each in first.files if each.is_folded] == ["a_long.py", "bundle.js"]
    assert page_of(whole, Place(file=2)).files[2].lines[-1][1:] == ("end_of_long = True", None, 3_001)
    parts = [page_of(whole, Place(file=3, part=part)).files[3] for part in (1, 2)]
    assert [part.has_more for part in parts] == [True, False]
    assert sum(len(line.text) for line in parts[0].lines) <= diff_pages.PART_UNITS_MAX
    assert "".join(line.text for part in parts for line in part.lines if line.kind == "added") == LONG_LINE
    for place in (Place(0), Place(3), Place(file=whole.diff.file_count), Place(file=3, part=3)):
        with pytest.raises(NotFound):
            page_of(whole, place)


def test_without_the_reviewed_change_in_git_there_is_a_gap(change, review):
    other_totals = pack(replace(review.diff, added=1), 50_000)
    for stored, repositories in (
        (review, []),
        (replace(review, commit="1" * 40), [change.reader]),
        (replace(review, commit="HEAD"), [change.reader]),
        (replace(review, packed_diff=other_totals), [change.reader]),
    ):
        whole = whole_diffs.of_review(stored, repositories)
        assert "only in its git repository" in whole.gap
        with pytest.raises(InvalidState, match="cannot be approved here"):
            whole.require_no_gap("t")


def test_the_totals_of_an_agents_work_never_come_from_a_cut_diff(change):
    output = change.output()
    work = work_in(msgspec.json.encode(output))
    without_totals = work_in(
        msgspec.json.encode(output | {"diff": output["diff"].replace(f": {change.size}]", "]")})
    )

    assert whole_diffs.of_work(work, []).diff.size == change.size
    assert work.diff.file("was_file/inside").is_omitted
    assert whole_diffs.of_work(without_totals, [change.reader]).diff.size == change.size
    unknown = whole_diffs.of_work(without_totals, [])
    assert (unknown.has_totals, unknown.diff.added) == (False, 0)
    assert whole_diffs.of_work(replace(work, base="HEAD~", commit="HEAD"), [change.reader]).source is None


def test_output_that_git_did_not_finish_is_an_error(change):
    with (
        pytest.raises(Unreadable, match="exited with code"),
        change.reader.stream("diff-tree", "none") as output,
    ):
        output.read()
    command = ("diff-tree", "--patch", change.base, change.commit)
    with pytest.raises(Unreadable, match="took too long"), change.reader.stream(*command, timeout=0.01):
        pass  # git blocks on the full pipe
