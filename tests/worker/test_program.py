"""How a command's exit code and output are turned into a task result."""

from __future__ import annotations

import os

import pytest

from tessera.core.limits import ERROR_BYTES_MAX
from tessera.core.text.safe_text import shortened, visible
from tessera.worker.program import KEPT_BYTES, STDOUT_BYTES_MAX, Program, Verdict, judge


def test_exit_0_with_json_is_the_output() -> None:
    """A single JSON document on stdout is the output, regardless of surrounding whitespace."""
    assert judge(0, b' {"n": 1}\n', b"noise") == Verdict(ok=True, output={"n": 1})


@pytest.mark.parametrize("stdout", [b"", b" \n"])
def test_exit_0_without_output_is_null(stdout) -> None:
    """A command that prints nothing submits null."""
    assert judge(0, stdout, b"") == Verdict(ok=True, output=None)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
@pytest.mark.parametrize("text", [False, True])
def test_byte_order_mark_is_stripped(encoding, text) -> None:
    """A byte order mark is stripped from both JSON and text output."""
    assert judge(0, '"grün"\r\n'.encode(encoding), b"", text=text).output == ('"grün"' if text else "grün")


@pytest.mark.parametrize(
    "stdout", [b"hello", b"{} {}", b"NaN", b"1e999", b"1" * 20, rb'"\ud800"', b"[" * 5_000]
)
def test_exit_0_with_anything_else_keeps_the_text(stdout) -> None:
    verdict = judge(0, stdout, b"")

    assert (verdict.ok, verdict.output) == (True, stdout.decode(errors="replace"))


@pytest.mark.parametrize(
    ("stdout", "output"),
    [
        (b"Looks fine.\n\n  Ship it.\r\n\n", "Looks fine.\n\n  Ship it."),
        (b"  indented", "  indented"),
        (b'{"n": 1}\n', '{"n": 1}'),
        (b"", ""),
        (b"\n", ""),
        ("\0 \x1b[1mgrün\x1b[0m 🎄\n".encode(), "\0 \x1b[1mgrün\x1b[0m 🎄"),
    ],
)
def test_text_output_is_stdout_without_trailing_newlines(stdout, output) -> None:
    """With `text`, the output is stdout as a string without trailing newlines."""
    assert judge(0, stdout, b"noise", text=True) == Verdict(ok=True, output=output)


@pytest.mark.parametrize("text", [True, False])
def test_output_that_is_not_text_fails_without_a_retry(text) -> None:
    verdict = judge(0, b'"gr\xfcn"\n', b"", text=text)

    assert (verdict.ok, verdict.retry, verdict.rejected) == (False, False, '"gr\\xfcn"\n')
    assert "not UTF-8 at byte 3" in verdict.error


def test_endless_output_fails() -> None:
    """Output far over the limit is not even parsed."""
    for text in (False, True):
        verdict = judge(0, b" " * (STDOUT_BYTES_MAX + 1), b"", text=text)
        assert (verdict.ok, verdict.retry) == (False, False)


def test_other_exit_codes_fail_with_stderr() -> None:
    """Any other exit code fails, whatever is on stdout, with the end of stderr as the error."""
    assert judge(3, b"{}", "böse".encode()) == Verdict(ok=False, error="böse")


@pytest.mark.parametrize("stderr", [("é" * 9_000 + "x").encode(), b"\xff" * 9_000])
def test_a_long_error_is_cut_at_a_character(stderr) -> None:
    """The last 8 KiB of a long stderr are kept, cut at a character boundary even in invalid UTF-8."""
    error = judge(1, b"", stderr).error

    assert ERROR_BYTES_MAX - 3 < len(error.encode()) <= ERROR_BYTES_MAX
    assert error[0] in "é\ufffd"


@pytest.mark.parametrize(
    ("code", "words"),
    [(3, "the command exited with code 3"), (-9, "the command was killed by SIGKILL")],
)
def test_a_silent_failure_says_how_it_ended(code, words) -> None:
    """A command that fails silently gets an error that says how it exited."""
    assert judge(code, b"", b"\n").error == f"{words} and printed nothing"


def test_stdout_is_the_error_if_stderr_is_empty() -> None:
    """If stderr is empty, stdout is the error, as with Claude Code."""
    assert judge(1, b"Credit balance is too low\n", b"\n").error == "Credit balance is too low\n"


def test_visible_and_shortened() -> None:
    """Control characters are escaped, lines are joined, and truncation is marked."""
    assert visible("a\x1b\u202e\nb") == "a\\x1b\\u202e\nb"
    assert shortened("a\n b", 9) == "a b"
    assert shortened("abcdef", 4) == "abc…"


@pytest.mark.parametrize(
    ("script", "is_cut"),
    [("seq 30000", False), ("seq 300000", True), ("seq 900000", True), ("head -c 200000 /dev/zero", True)],
)
def test_truncating_keeps_the_end_of_oversized_text(script: str, is_cut: bool) -> None:
    """The size that matters is that of the JSON string, in which a control character takes six bytes."""
    with Program(["/bin/sh", "-c", f"{script}; echo done"], b"", b"{}", {}) as program:
        assert program.start().wait(60)
        verdict = program.verdict(True, truncate=True)

    assert verdict.ok
    assert verdict.output.endswith("done")
    assert verdict.output.startswith("[earlier output omitted]\n" if is_cut else "1\n")
    assert (len(verdict.output) < KEPT_BYTES + 100) == is_cut


def test_heartbeats_are_harmless_after_the_files_are_removed() -> None:
    """A worker keeps sending heartbeats, and may renew the lease, while it submits the result."""
    with Program(["echo", "1"], b"", b"{}", os.environ) as program:
        program.start().reap()

    assert not program.has_printed()
    program.update_lease_file(b"{}")
