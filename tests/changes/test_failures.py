"""The part of a failure that people are shown first."""

from __future__ import annotations

import pytest

from tessera.changes.failures import failure_in
from tessera.repository.checks.results import CheckFailure


def described(output: str, tests: tuple[str, ...] = ()) -> str:
    return CheckFailure("`make test` fails", output, code=1, tests=tests).describe("the merged state")


@pytest.mark.parametrize(
    ("passing", "failing", "tests"),
    [
        ("t.py::test_error_{} PASSED", "FAILED t.py::test_sum - assert 1 == 2", ("t.py::test_sum",)),
        ("test_{} (t.T) ... ok", "FAIL: test_sum (t.T)", ("test_sum (t.T)",)),
        ("ok {} - reports an error", "not ok 31 - adds numbers", ("adds numbers",)),
        ("  ✓ fails politely {}", "  ✕ adds numbers (3 ms)", ("adds numbers",)),
        ("--- PASS: TestError{} (0.00s)", "--- FAIL: TestSum (0.01s)", ("TestSum",)),
        ("test sum::case_{} ... ok", "test sum::adds ... FAILED", ("sum::adds",)),
        ("compiling module {}", "sum.c:3: error: expected ';'", ()),
    ],
)
def test_the_failing_part_is_found_between_other_lines(passing: str, failing: str, tests: tuple[str]) -> None:
    others = [passing.format(number) for number in range(30)]
    failure = failure_in(described("\n".join([*others, failing, *others])))

    assert failure.headline == "`make test` fails on the merged state"
    assert (failure.excerpt.splitlines()[0], failure.tests) == (failing, tests)
    assert failure.output.startswith(others[0])


def test_the_tests_that_the_check_has_named_are_listed() -> None:
    names = ("t.py::test_sum[1, 2]", *(f"t.py::test_{number}" for number in range(11)))
    failure = failure_in(described("Two lines\nof output", names))

    assert (failure.tests, failure.test_count) == (names[:10], 12)
    assert (failure.excerpt, failure.output) == ("Two lines\nof output\n(exit code 1)", "")


def test_a_traceback_is_headed_by_its_exception() -> None:
    text = "Traceback (most recent call last):\n  File \"a.py\", line 1\n    run()\nKeyError: 'token'"
    assert failure_in(text).headline == "KeyError: 'token'"
    assert failure_in("It broke.") == ("It broke.", (), 0, "", "")


def test_only_times_and_addresses_may_differ_in_a_repetition() -> None:
    def identity(value: int, seconds: float) -> str:
        return failure_in(
            described(f"E  assert {value} == 3 at {hex(int(seconds * 100))}\nin {seconds}s")
        ).identity

    assert identity(1, 0.41) == identity(1, 1.2) != identity(2, 0.41)
