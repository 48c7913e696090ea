"""Describe the runs of a task's proof command: for its author, for whoever decides, and for the record."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple

import msgspec

from tessera.changes.assignments import Proof
from tessera.changes.evidence import ProofRun
from tessera.changes.proofs import DROP, NO_SANDBOX, PASS, REPLACE, RETRY
from tessera.core.text.safe_text import last_lines, shortened
from tessera.landing.lifecycle.prompt_text import quoted
from tessera.landing.lifecycle.work import fitted
from tessera.repository import transcript
from tessera.worker.program import CANNOT_RUN

RECORD_BYTES_MAX: Final = 2_300  # it shares the checkpoint with a review
# These keep a question within its limit.
SHOWN_CHARS: Final = 200  # of the command, the files and the author's reply
OUTPUT_CHARS: Final = 550
FILES_SHOWN_MAX: Final = 5
_CHOICES: Final = {
    REPLACE: f"`{REPLACE} COMMAND` to use another command",
    PASS: f"`{PASS}` to require only that it passes with the change",
    RETRY: f"`{RETRY}` to run it again",
    DROP: f"`{DROP}` to continue without a proof",
}


class Run(NamedTuple):
    """The outcome of one run of a proof."""

    code: int | None  # None if it has timed out, or never started
    output: str  # redacted
    in_setup: bool = False  # the setup before it has failed

    @property
    def has_passed(self) -> bool:
        """True if the command has succeeded."""
        return self.code == 0

    @property
    def shows_failure(self) -> bool:
        """True if the command has run to its end, and failed."""
        return self.code not in (0, None, *CANNOT_RUN)

    @property
    def predicate(self) -> str:
        """What the command does, such as "fails with exit code 1"."""
        if self.in_setup:
            return "cannot run, because setup fails"
        if self.code is None:
            return "does not finish within `timeout_seconds`"
        if self.code in CANNOT_RUN:
            return f"cannot find or start a program (exit code {self.code})"
        return f"fails (exit code {self.code})" if self.code else "already passes"


def for_author(proof: Proof, run: Run, *, has_change: bool) -> str:
    """Return why a change goes back to its agent."""
    where = "with your change, merged into the target branch" if has_change else "on the target branch"
    return "\n\n".join(
        [
            quoted(f"The task's proof {run.predicate} {where}. Its command:", proof.command),
            quoted("Its output:", run.output) if run.output.strip() else "It prints nothing.",
            "The task is done only when it passes. Fix the cause, and do not weaken what the command runs. If"
            " the command itself is wrong, change nothing and explain why: the task's sender then decides.",
        ]
    )


def still_fails(proof: Proof, run: Run, reply: str) -> str:
    """Return the question about a proof that its author has not made pass."""
    return _question(
        f"{_subject(proof)} {run.predicate} with the change, and its author has not fixed that.",
        (REPLACE, RETRY, DROP),
        f"The author's reply: {shortened(reply, 2 * SHOWN_CHARS) or '(none)'}",
        _output(run),
    )


def shows_nothing(proof: Proof, run: Run, carried: Sequence[str]) -> str:
    """Return the question about a `run` on the old code, which has the files `carried` from the change."""
    more = f" and {len(carried) - FILES_SHOWN_MAX:,} more" if len(carried) > FILES_SHOWN_MAX else ""
    files = shortened(", ".join(carried[:FILES_SHOWN_MAX]), SHOWN_CHARS) + more
    has_hung = run.code is None and not run.in_setup
    return _question(
        f"{_subject(proof)} does not show that the change works: without the change, it {run.predicate}.",
        (REPLACE, PASS, DROP) if run.has_passed else (REPLACE, PASS, RETRY, DROP),
        "If a hang is the bug, give the command its own limit, as in `timeout 60 COMMAND`." * has_hung,
        f"That run had the change's tests, and the files that the command runs: {files}"
        if carried
        else "That run had none of the change's files.",
        _output(run),
    )


def without_sandbox(proof: Proof) -> str:
    """Return the question about a proof that must not run."""
    return _question(f"{_subject(proof)} has not run: {NO_SANDBOX}.", (RETRY, DROP))


def record(proof: Proof, passing: Run, failing: Run | None = None) -> ProofRun:
    """Return what is stored about a proof that has passed, and failed without the change if it had to."""
    command = fitted(transcript.current().redact(proof.command), RECORD_BYTES_MAX // 2)
    room = (RECORD_BYTES_MAX - len(msgspec.json.encode(command))) // 2
    output_without = _end(failing.output, room) if failing else ""
    return ProofRun(command, failing is not None, _end(passing.output, room), output_without)


def _end(output: str, bytes_max: int) -> str:
    end = fitted(output[::-1], bytes_max)[::-1]
    return output if end == output else f"…{end}"


def _subject(proof: Proof) -> str:
    return f"The proof `{shortened(transcript.current().redact(proof.command), SHOWN_CHARS)}`"


def _output(run: Run) -> str:
    return (
        f"Its output:\n{last_lines(run.output, OUTPUT_CHARS)}"
        if run.output.strip()
        else "It printed nothing."
    )


def _question(problem: str, choices: Sequence[str], *details: str) -> str:
    *first, last = (_CHOICES[choice] for choice in choices)
    return "\n".join(filter(None, [problem, f"Answer {', '.join(first)}, or {last}.", *details]))
