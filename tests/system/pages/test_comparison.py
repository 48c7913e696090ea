"""Only ids, times and marked omissions may differ from the manual."""

import pytest

from tests.system.pages.comparison import matches

SHOWN = "10:00:00Z done: t_01a2d918b5b6 (attempt 1, 0.1 s)\n...\n3 words in ...\n"
PRINTED = "23:59:01Z done:  t_ffa2d9180000 (attempt 1, 12 ms)\nnoise\n3 words in a.txt\n"


def test_ids_times_and_omissions_may_differ():
    assert matches(SHOWN, PRINTED)


def test_a_process_id_may_have_seven_digits():
    assert matches("done laptop:20178", "done laptop:4120178")


@pytest.mark.parametrize(
    ("old", "new"),
    [("done", "failed"), ("attempt 1", "attempt 2"), ("3 words", "4 words"), ("txt", "txt\nmore")],
)
def test_nothing_else_may_differ(old, new):
    assert not matches(SHOWN, PRINTED.replace(old, new))
