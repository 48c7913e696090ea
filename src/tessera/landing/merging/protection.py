"""Say what a passed check does not show, and ask the user before a change lands despite that.

Tests that already fail on the target branch give no protection, nor do those that never ran.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from tessera.changes.stored import Tested
from tessera.core.errors import TesseraError
from tessera.core.text.safe_text import shortened
from tessera.landing.lifecycle.outcomes import Outcome
from tessera.landing.merging import approvals, check_gaps
from tessera.landing.merging.candidate import Candidate
from tessera.repository import blockers, config
from tessera.repository.checks import known_failures
from tessera.repository.checks.results import CheckResult, Status, listed
from tessera.repository.git.repository import Repository
from tessera.repository.permissions.rules import ALLOW
from tessera.repository.transcript import recording

NAMES_CHARS_MAX: Final = 700
LIST_CHARS_MAX: Final = 400
NAMES_REPORTED_MAX: Final = 5


def hold_for_known_failures(
    repository: Repository, candidate: Candidate, commit: str, result: CheckResult
) -> Outcome | None:
    """Return None if the user has agreed to the failures in `result`, all of which the target has too."""
    state = repository.clone.state
    target = repository.target
    names = sorted(set(result.named(Status.FAILED)))
    steps = _stopped_steps(repository, commit, result)
    missing = sorted({*names, *steps} - known_failures.read(state).agreed)
    if not missing:
        return None
    lines = [
        f"May changes land in {target} while it fails {shortened(listed(names), NAMES_CHARS_MAX)}?",
        f'"{shortened(candidate.title, 60)}" makes no other test fail: {result.summary}.',
        "They give no protection until they are fixed. Your answer also covers later changes.",
    ]
    if steps:
        lines.insert(2, f"The runner stops at them, so no later step of this runs: {_shown(steps)}")
    facts = {"branch": candidate.work.branch, "target": target, "failing": "\n".join(missing)}
    held = approvals.ask(candidate, "\n".join(lines), facts)
    if held is None:
        known_failures.agree(state, missing)
        _pass_on_agreement(candidate)
    return held


def _stopped_steps(repository: Repository, commit: str, result: CheckResult) -> list[str]:
    """Return the commands, with their scripts, whose runner could not get past a known failure."""
    files = check_gaps.Files(repository.clone.git, commit)
    texts = (text for each in result.parts if each.code for text in files.commands_of(each.part))
    return [f"`{' '.join(text.split())}`" for text in texts]


def _pass_on_agreement(candidate: Candidate) -> None:
    """Give the user's answer to the other landings that ask about the same failures."""
    context = candidate.context
    with suppress(TesseraError):  # this API key may not answer, so the user has to
        for given in context.handover.questions:
            if given.purpose == "landing" and given.answer == ALLOW and "failing" in given.subject:
                for asked in list(blockers.all_open_questions(context.store, context.lease.queue)):
                    if (
                        asked.purpose == "landing"
                        and asked.subject.get("failing") == given.subject["failing"]
                    ):
                        context.store.answer(asked.question_id, ALLOW, worker=given.answered_by)


def hold_for_unchecked_projects(
    repository: Repository, candidate: Candidate, before: str, after: str, result: CheckResult
) -> Outcome | None:
    """Return None unless `before..after` changes a project that has tests, none of which has passed."""
    git = repository.clone.git
    found = check_gaps.unchecked_projects(
        check_gaps.Files(git, after), git.changed_files(before, after), repository.landing, result
    )
    if not found:
        return None
    names = _shown(each.label for each in found)
    directory = found[-1].directory
    table = f', as in check = {{ "." = "…", "{directory}" = "…" }}. "true" states that they need not run'
    example = "" if directory == "." else table
    question = (
        f'May "{shortened(candidate.title, 60)}" land in {repository.target} unchecked? It changes {names},'
        f" whose tests did not run. See: git diff {repository.branch}...{candidate.work.branch}\n"
        f"To run them for later changes, add their command to `check` in {config.FILE}{example}."
    )
    facts = {"branch": candidate.work.branch, "target": repository.target, "unchecked": names}
    return approvals.ask(candidate, question, facts)


def report(repository: Repository, before: str, after: str, result: CheckResult) -> Tested:
    """Return what the check has shown about the change `before..after`."""
    redact = recording.current().redact
    gaps = tuple(map(redact, _gaps(repository, before, after, result)))
    ending = " except for known failures" if result.named(Status.FAILED) else ""
    return Tested(redact(result.summary), gaps, f"passed{ending}")


def _gaps(repository: Repository, before: str, after: str, result: CheckResult) -> Iterator[str]:
    git = repository.clone.git
    if failed := result.named(Status.FAILED):
        yield f"No protection, because they already failed on {repository.target}, from {listed(failed)}"
    if steps := _stopped_steps(repository, after, result):
        yield f"Did not run past those failures: {_shown(steps)}"
    if skipped := result.named(Status.SKIPPED):
        yield f"Skipped {listed(skipped, NAMES_REPORTED_MAX)}"
    if result.flaky:
        yield f"Flaky, because the same files failed and then passed: {', '.join(result.flaky)}"
    files = check_gaps.Files(git, after)
    if found := check_gaps.unchecked_projects(
        files, git.changed_files(before, after), repository.landing, result
    ):
        yield f"Unchecked, because none of its tests ran: {_shown(each.label for each in found)}"


def _shown(items: Iterable[str]) -> str:
    return shortened(", ".join(items), LIST_CHARS_MAX)
