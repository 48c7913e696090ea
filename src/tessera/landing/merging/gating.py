"""Hold a branch with findings of the gates: send it back to its agent once, and then ask a person."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Any, Final

from tessera.changes.stored import Refused
from tessera.core.text.safe_text import shortened, visible
from tessera.landing.gates import excerpts, verdicts
from tessera.landing.gates.findings import Finding, Rule, describe, fingerprint
from tessera.landing.gates.inspection import Inspection
from tessera.landing.lifecycle.outcomes import NeedsApproval, NeedsChanges, Outcome
from tessera.landing.lifecycle.work import Cause, stored_output, work_in
from tessera.landing.merging import judging
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.pipeline import QUESTION_CHARS_MAX
from tessera.queue.models import Question
from tessera.repository.checks.results import CheckResult
from tessera.repository.git.repository import Repository
from tessera.repository.permissions.rules import ALLOW
from tessera.repository.transcript import recording

PART_CHARS_MAX: Final = (
    450  # of the findings, and of their lines, in a question; an agent gets ten times as many
)


def hold_at_gates(
    repository: Repository, candidate: Candidate, tip: str, merged: str, pushed: str | None = None
) -> Outcome | None:
    """Apply the gates that need no check to the commits in `tip..merged`, and return None if they pass.

    Findings go back to the agent once unless it has justified them, and then to a person. Findings that a
    pull request already has at its commit `pushed` pass, because a person has pushed or approved them. No
    agent is asked to undo what a person has finished by hand.
    """
    if not repository.landing.gates:
        return None
    own = candidate.context.lease.task_id
    if any(q.answer != ALLOW for q in _gate_answers(candidate.context.handover.questions, own)[-1:]):
        return Refused(candidate.work.branch, "a person has refused it")
    gates = judging.inspection_of(repository, candidate)
    found = gates.findings(tip, merged)
    if Cause.PULL_REQUEST in candidate.causes:  # CI may have failed in tests that the check does not run
        unproven = set(gates.repairs(tip, merged)).intersection(excerpts.changes_of_tests(gates, tip, merged))
        found |= {edit.finding(Rule.EXPECTATION) for edit in unproven}
    found = _unapproved(repository, candidate, gates, found, gates.findings, tip, pushed)
    return _hold(repository, candidate, found, gates.changed_lines(found, tip, merged)) if found else None


def hold_for_tests(
    repository: Repository,
    candidate: Candidate,
    tip: str,
    merged: str,
    result: CheckResult,
    pushed: str | None = None,
) -> Outcome | None:
    """Return None unless `tip..merged` removes, skips or loosens tests without a person's approval.

    Call this once the check has passed with `result`, and the branch's verdict is saved.
    """
    if not repository.landing.gates:
        return None
    gates = judging.inspection_of(repository, candidate)
    verdict = verdicts.read_verdict(candidate.context)
    found = gates.disabled_tests(tip, merged, {test.file for test in result.tests})
    found |= {
        each for each in gates.possible_findings(tip, merged) if fingerprint([each]) in verdict.findings
    }
    shown = {(each.rule, each.path, each.detail) for each in found}
    found |= {each for each in verdict.lost if (each.rule, each.path, each.detail) not in shown}
    found = _unapproved(repository, candidate, gates, found, gates.disabled_tests, tip, pushed)
    return _hold(repository, candidate, found, gates.changed_lines(found, tip, merged)) if found else None


def _unapproved(
    repository: Repository,
    candidate: Candidate,
    gates: Inspection,
    found: set[Finding],
    find: Callable[[str, str], set[Finding]],
    tip: str,
    pushed: str | None,
) -> set[Finding]:
    """Return the findings that no person has allowed. `find` returns those between two other commits."""
    if not found:
        return found
    fingerprints, commits = _approved(repository, candidate)
    for commit in filter(None, (pushed, *commits)):
        fork = gates.fork(commit, tip)
        found = found - find(fork, commit) - gates.possible_findings(fork, commit)
    return set() if fingerprint(found) in fingerprints else found


def _hold(repository: Repository, candidate: Candidate, found: set[Finding], lines: str) -> Outcome:
    """Send findings and their changed `lines` back to the agent, or ask a person about them."""
    redactor = recording.of(candidate.context).redactor
    lines = visible(lines.expandtabs(4))
    cause = candidate.causes[-1:]
    earlier = (stored_output(candidate.context.store, task.task_id) for task, _ in judging._rounds(candidate))
    outputs = [*filter(work_in, earlier), candidate.output]
    reasons = list(filter(None, map(_justification, outputs)))
    is_deliberate = reasons or {*cause} & {Cause.TAKE_OVER, Cause.HAND_BACK}
    # Even a deliberate secret goes back, because that round also removes it from the history.
    if Cause.GATES not in cause and (not is_deliberate or any(each.rule is Rule.SECRET for each in found)):
        return NeedsChanges(
            f"The gates held back this change. {describe(found, 10 * PART_CHARS_MAX, redactor)}\n\n"
            f"{lines[: 10 * PART_CHARS_MAX]}\n\n"
            "Undo these changes in the files. Your earlier commits will be squashed. If the task needs one of"
            " them, keep it and give your justification: a person then decides.",
            Cause.GATES,
        )
    summaries = (str(output.get("answer") or "") for output in outputs)
    reason = " / ".join(dict.fromkeys(filter(None, reversed(reasons or [*summaries])))) or "(none)"
    target = repository.target
    work = candidate.work
    parts = (
        f'May "{shortened(candidate.title, 60)}" land in {target} despite these findings'
        f" ({fingerprint(found)})?",
        describe(found, PART_CHARS_MAX, redactor),
        lines[:PART_CHARS_MAX] + "…" * (len(lines) > PART_CHARS_MAX),
        f"See: git diff {target}...{work.branch}",
        f"The task's {'justification' if reasons else 'summary'}: "
        + shortened(redactor.redact(reason), QUESTION_CHARS_MAX),
    )
    subject = {"target": target, "findings": fingerprint(found), "commit": work.commit}
    return NeedsApproval("\n".join(filter(None, parts)), "landing", subject)


def _justification(output: dict[str, Any]) -> str:
    """Return the `justification` of an agent's report, or the marked line of its final message."""
    marked = re.findall(r"(?m)^[ *`]*JUSTIFICATION[*`]*:[ *`]*(.*)", str(output.get("answer")))
    return str(output.get("justification") or " ".join(marked)).strip()


def _approved(repository: Repository, candidate: Candidate) -> tuple[set[str], set[str]]:
    """Return the fingerprints of the findings, and the whole commits, that a person has allowed in any round.

    A subject without a commit is from a release with other rules, whose fingerprints cannot be reproduced.
    Its approval covers the commit of its round.
    """
    store = candidate.context.store
    fingerprints = set()
    commits = set()
    for task, landing in judging._rounds(candidate):
        for asked in _gate_answers(store.handover(landing).questions, landing):
            if asked.answer == ALLOW and asked.subject and asked.subject.get("target") == repository.target:
                fingerprints.add(asked.subject["findings"])
                if "commit" not in asked.subject and (work := work_in(stored_output(store, task.task_id))):
                    commits.add(work.commit)
    return fingerprints, set(filter(repository.obtain, commits))


def _gate_answers(questions: Sequence[Question], landing: str) -> list[Question]:
    """Return the answered questions that the task `landing` has asked about findings."""
    own = (asked for asked in questions if (asked.task_id, asked.purpose) == (landing, "landing"))
    return [asked for asked in own if "findings" in (asked.subject or {}) and asked.answer is not None]
