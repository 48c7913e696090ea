"""Real errors are grouped by cause. `record_corpus.py` produces the corpus."""

from __future__ import annotations

import random
import string

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tessera.core.error_causes import (
    ERROR_SHOWN_CHARS_MAX,
    cause_of,
    codes,
    error_excerpt,
    error_summary,
    truncate_error,
)
from tessera.core.limits import ERROR_BYTES_MAX
from tests.monitoring.triage.error_corpus import CORPUS, LOG


@pytest.mark.parametrize("name", CORPUS)
def test_occurrences_of_one_failure_share_a_cause(name: str) -> None:
    """Ids, ports, paths, timings and pytest's output style do not matter, nor does a log around the error."""
    (cause,) = {cause_of(error) for error in CORPUS[name]}
    for keep_end in (False, True):
        assert cause_of(truncate_error(f"{LOG}{CORPUS[name][0]}{LOG}", keep_end=keep_end)) == cause


def test_different_failures_have_different_causes() -> None:
    """No two failures of the corpus are merged."""
    by_cause = {cause_of(errors[0]): name for name, errors in CORPUS.items()}
    assert list(by_cause.values()) == list(CORPUS)


@pytest.mark.parametrize(
    "name", [name for name in CORPUS if name.startswith(("anthropic", "openai", "httpx"))]
)
def test_a_traceback_has_the_cause_of_its_message(name: str) -> None:
    """A traceback has the same cause as its message, even if a client cut off its first line."""
    error = CORPUS[name][0]
    assert cause_of(error.split("\n", 3)[3]) == cause_of(error[20:]) == cause_of(error)


@pytest.mark.parametrize(
    ("name", "summary"),
    [
        ("httpx 429", "httpx.HTTPStatusError: Client error '429 Too Many Requests' for url"),
        ("python chained", "OSError: no config"),
        ("python task group", "ValueError: invalid literal"),
        ("python error at shutdown", "IndexError: list index out of range"),
        ("pytest test_1 and test_2", "FAILED test_job.py::test_1 - assert 0 (and 1 more)"),
        ("pytest collection a", "ERROR test_job.py - ModuleNotFoundError: No module named 'missing_a'"),
    ],
)
def test_the_summary_names_the_failure(name: str, summary: str) -> None:
    """The summary survives truncation for storage and for lists."""
    for error in (CORPUS[name][0], truncate_error(LOG + CORPUS[name][0])):
        assert error_summary(error).startswith(summary)
        assert error_summary(error_excerpt(error)) == error_summary(error)
        assert len(error_excerpt(error)) <= ERROR_SHOWN_CHARS_MAX


@pytest.mark.parametrize(
    ("template", "alphabet", "length"),
    [
        ("429 {{'request_id': 'req_011C{}'}}", string.ascii_letters + string.digits, 20),
        ("Rate limit reached in organization org-{}", string.ascii_letters + string.digits, 24),
        ("x-request-id: {} failed", string.ascii_lowercase + string.digits, 10),
        ("cannot merge branch fix-{} into main", "0123456789abcdef", 7),
        ("cannot write tmp{}", string.ascii_lowercase + string.digits + "_", 8),
        ("connect to 10.0.0.7:8{} failed", string.digits, 1),
        ("no such file: '{}.csv'", string.ascii_lowercase, 6),
        ("timed out after 0.0{} seconds", string.digits, 17),
        ("row {} failed after 500 ms", string.digits, 3),
        ("error: 1{} rows were rejected", string.digits, 3),
        ("ERROR 2026-01-08 12:00:0{}: no disk", string.digits, 1),
        ("ValueError: 1{}", string.digits, 3),
        ("error 1{} of 2000", string.digits, 3),
        ("PROJ-1{}: cannot be closed", string.digits, 3),
    ],
)  # fmt: skip
def test_random_ids_do_not_split_a_group(template: str, alphabet: str, length: int) -> None:
    """Random ids are ignored, even those that happen to contain only letters or only digits."""
    rng = random.Random(1)
    errors = [template.format("".join(rng.choices(alphabet, k=length))) for _ in range(500)]
    assert len(set(map(cause_of, errors))) == 1


@pytest.mark.parametrize(
    ("template", "first", "second"),
    [
        ("Error code: {} - see the response", "429", "500"),
        ("HTTP {} from https://example.org/v1", "500", "502"),
        ('API Error: {} {{"type":"error"}}', "401", "529"),
        ("request failed ({})", "401", "403"),
        ("the command ended with exit code {} and wrote nothing", "1", "137"),
        ("a.ts(3,1): error {}: see above", "TS2345", "TS2304"),
        ("ERROR {}", "1045", "1213"),
        ("ERROR {} (HY000): the query failed", "1045", "1213"),
        ("ERROR {} The query failed", "1045", "1213"),
        ("Error {}: the query failed", "1045", "1213"),
        ("OperationalError: ({}, 'the query failed')", "1045", "1213"),
        ("Msg {}, Level 16", "1205", "2627"),
        ("cannot open it (os error {})", "2", "13"),
        ("ORA-{}: see the manual", "00942", "01017"),
        ("SQLSTATE[{}]: the query failed", "23505", "40001"),
        ("failed with HRESULT {}", "0x80070005", "0x80070002"),
        ("error code {}", "100001", "100002"),
        ("KeyError: '{}'", "a", "A"),
        ("{}: bad input", "Base64DecodeError", "Utf16ToUtf8DecodeError"),
        ("cannot call {}", "getUserById", "getOrderById"),
        ('Error: 400 {{\n  "message": "{}"\n}}', "too long", "no such model"),
        ("warning: retrying after a timeout\nupload {}", "denied", "refused"),
        ("ERROR: retrying\nfatal: {}", "bad object", "not a repository"),
        ("RuntimeError: " + "x " * 300 + "{}", "left", "right"),
        ("RuntimeError: " + "x " * 9_000 + "{}" + " x" * 9_000, "left", "right"),
        ('  File "a.py", line 1\n{}: ' + "x\n" * 9_000, "KeyError", "TypeError"),
        ("".join(f"FAILED a.py::test_{n}\n" for n in range(900)).replace("450", "{}"), "a", "b"),
    ],
    ids=lambda value: value[:30],
)
@pytest.mark.parametrize("keep_end", [False, True])
def test_different_errors_stay_apart(template: str, first: str, second: str, keep_end: bool) -> None:
    """Different errors keep different causes, even if truncation removes the part in which they differ."""
    stored = [truncate_error(template.format(part), keep_end=keep_end) for part in (first, second)]
    assert cause_of(stored[0]) != cause_of(stored[1])


@given(
    st.lists(
        st.sampled_from(["é", "\ud800", "\n", "E   x", "FAILED a.py::b", "_ b _", "\x1b[", "7", " ", LOG])
    ),
    st.booleans(),
)
def test_truncation_keeps_the_cause(parts: list[str], keep_end: bool) -> None:
    """A truncated error keeps its cause, fits the store's limit and is valid Unicode."""
    error = "".join(parts[:12])
    stored = truncate_error(error, keep_end=keep_end)
    assert len(stored.encode()) <= ERROR_BYTES_MAX
    assert cause_of(stored) == cause_of(error.encode(errors="replace").decode())


def test_simple_errors_keep_the_ids_of_earlier_releases() -> None:
    """Cause ids are stable across releases, because scripts and open alerts refer to them."""
    errors = [None, "timeout after 7 s", "open /srv/a/b.txt: no such file", "KeyError: 'a'"]
    assert list(map(cause_of, errors)) == ["7c2a555a6133", "98c4b3a7e620", "bb4d549c1e9d", "6849036a9157"]
    assert codes("Error 500: exit code 2") == ["500", "2"]  # a repeated code would change the id


@pytest.mark.costly
@pytest.mark.parametrize(
    "unit", ["a", "1", "a.", "a/", "-", "aB", "_ ", "1.", "'/", "] ", "1h", "\x1b]", "timed ", "err 1"]
)
def test_long_repetitions_do_not_cause_backtracking(unit: str) -> None:
    """Repetitive input is processed quickly. A quadratic pattern would need about a minute per case."""
    for start in ("", "x\nFAILED a.py::b["):
        assert len(cause_of(start + unit * (60_000 // len(unit)))) == 12
