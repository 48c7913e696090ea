"""The secrets in the lines that a task's page reads from git."""

import msgspec
import pytest

from tessera.changes.git_history import diff_pages, whole_diffs
from tessera.changes.git_history.diff_pages import Place
from tessera.changes.git_history.reader import Reader
from tessera.changes.reviews.diffs import PIECE_CHARS_MAX
from tessera.changes.work import work_in
from tessera.core.redaction import MARK
from tessera.server.pages import diff_views
from tests.support.git_repositories import git, new_repository
from tests.support.large_change import TOKEN

KEY = ["-----BEGIN PRIVATE KEY-----", "aB3/" * 16, "c2hvcnQ=", "-----END PRIVATE KEY-----"]
VALUES = ["8f3kQ0zLm2Xv", "Zr7pW1nB5tYc"]
CODE = "password = read_password(path)"
PADDING = " " * (PIECE_CHARS_MAX - 10)  # divides the token between two pieces of its line


@pytest.mark.parametrize("part_units", [diff_pages.PART_UNITS_MAX, 1], ids=["one part", "a part per line"])
def test_keys_and_known_values_are_redacted_across_lines_and_parts(tmp_path, monkeypatch, part_units):
    root = new_repository(tmp_path)
    reader = Reader(root / ".git")
    git(root, "commit", "--allow-empty", "-m", "Start")
    base = reader.head()[0]
    (root / "settings").write_text("\n".join([*KEY, *VALUES, CODE, PADDING + TOKEN, ""]))
    git(root, "add", "settings")
    git(root, "commit", "-m", "Change")
    (root / ".env").write_text(f"DATABASE_PASSWORD={VALUES[0]}\n")
    monkeypatch.setenv("DEPLOY_TOKEN", VALUES[1])
    monkeypatch.setattr(diff_pages, "PART_UNITS_MAX", part_units)
    diff = "\n[truncated: `git diff` shows everything: 1 file, +8 -0]"
    output = {"answer": "", "branch": "b", "base": base, "commit": reader.head()[0], "diff": diff}
    work = work_in(msgspec.json.encode(output))

    texts = []
    units = 0
    for line in whole_diffs.of_work(work, [reader]).with_patch(0).pieces():
        if units % part_units == 0:
            (shown,) = diff_views._page_of_work(work, reader, Place(file=0, part=units + 1)).files
            texts += [each.text for each in shown.lines]
        units += len(line.text) + diff_pages.LINE_UNITS

    assert texts[1:] == [*[MARK] * 6, CODE, PADDING + MARK, MARK]
