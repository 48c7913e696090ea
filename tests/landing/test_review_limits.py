"""Reviews of very large changes, and the verdicts that are not accepted."""

from __future__ import annotations

import hashlib

import msgspec
import pytest

from tessera.changes.reviews import diffs
from tessera.changes.reviews.verdicts import Review, Revision
from tessera.landing.description.description import Description, Finding
from tessera.landing.review import preview
from tessera.landing.review.preview import CONTENT_CHARS_MAX
from tessera.team.agents import reviewer

pytestmark = pytest.mark.costly


APPROVAL = '{"review": "rv_1", "decision": "approve"}'


def test_a_diff_of_many_files_fits_and_counts_what_it_leaves_out() -> None:
    names = [hashlib.sha256(b"%d" % number).hexdigest() for number in range(10_000)]
    files = tuple(diffs.File(name, added=1, patch="@@ -0,0 +1 @@\n+x\n") for name in names)

    packed = diffs.pack(diffs.Diff(files, len(files), len(files), 0), CONTENT_CHARS_MAX)

    diff = diffs.unpack(packed)
    assert len(packed) <= CONTENT_CHARS_MAX
    assert diff.size == "10,000 files, +10,000 -0"
    assert f"and {10_000 - len(diff.files):,} of those are not even listed" in diff.truncation


def test_the_context_of_a_later_review_shares_the_room_of_the_diff() -> None:
    names = [hashlib.sha256(b"%d" % number).hexdigest() for number in range(2_000)]
    diff = diffs.Diff(tuple(map(diffs.File, names)), len(names), 0, 0)
    long = "\0" * 9_000
    described = Description(request=long, notes=("A note.",), findings=(Finding("person", long, long),) * 50)

    review = preview._with_context(Review(*[""] * 7, (), revision=Revision("", "")), described, diff, diff)

    assert review.description.endswith("- A note.")
    assert len(msgspec.json.encode(review)) < CONTENT_CHARS_MAX + 300
    assert review.earlier_comments[0] == "[Earlier comments are omitted.]"
    assert len(review.diff.files) > len(review.revision.diff.files) > 0


def test_only_the_verdict_at_the_end_counts() -> None:
    rejection = '{"review": "rv_1", "decision": "request-changes", "comment": "Use {\\"a\\": 1}."}'
    assert (
        reviewer.verdict_in("rv_1", f"{APPROVAL}\n```json\n{rejection}\n```\n").decision == "request-changes"
    )
    for message in (
        "",
        reviewer.correction_prompt("rv_1", "a command that repeats its prompt"),
        f'{{"quoted": {APPROVAL}}}',
        APPROVAL.replace("approve", "reject"),
        APPROVAL.replace("approve", "request-changes"),
        APPROVAL.replace("}", ', "comment": "\\ud800"}'),
        APPROVAL.replace("}", f', "comment": "{"x" * reviewer.VERDICT_BYTES_MAX}"}}'),
    ):
        with pytest.raises(ValueError, match=r"."):
            reviewer.verdict_in("rv_1", message)
