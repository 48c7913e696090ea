"""Apply the gates to a branch. A branch with findings goes back to its agent once, and then to a person.

The *gates* (`landing.gates`) find weakened tests, secrets and the like. A `Candidate` is the branch, `tip` is
the target branch's commit, and `merged` is the result of merging the two. Each time that work goes back to an
agent, it gets a new *round*. Approvals and verdicts are looked up in all rounds.
If the agent has merged the target's base, the gates start from `own_start`
instead of `tip`, so that they do not judge others' commits.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from msgspec.structs import replace

from tessera.changes.change import Cause
from tessera.changes.names import derived_id
from tessera.changes.stored import Refused
from tessera.core.text.safe_text import shortened, visible
from tessera.landing.gates import excerpts, findings
from tessera.landing.gates.experiments import Experiments, Judgement, OldCodeRun
from tessera.landing.gates.findings import Finding, Rule, describe, fingerprint, places
from tessera.landing.gates.inspection import Inspection
from tessera.landing.lifecycle import checkpoint, team_tasks
from tessera.landing.lifecycle.outcomes import NeedsApproval, NeedsChanges, Outcome
from tessera.landing.lifecycle.work import work_in
from tessera.landing.merging import evidence
from tessera.landing.merging.branch_check import BranchCheck
from tessera.landing.merging.candidate import Candidate
from tessera.landing.merging.merged_bases import own_start
from tessera.landing.merging.pipeline import QUESTION_CHARS_MAX
from tessera.landing.merging.tree_runs import TreeRuns
from tessera.queue.models import Question
from tessera.repository import transcript
from tessera.repository.checks.results import NAME_CHARS_MAX, CheckResult
from tessera.repository.git.repository import Repository
from tessera.repository.permissions.rules import ALLOW

# The limit for the findings in a question, and for their changed lines. An agent gets ten times as much.
PART_CHARS_MAX: Final = 450
FINDINGS_SAVED_MAX: Final = 50  # of each kind
BEHAVIOR_CHARS_MAX: Final = 300


class MustSplit(Exception):
    """The runs of a batch cannot show what each of its branches does, so they must be checked alone."""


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
    answered = _gate_answers(team_tasks.own_questions(candidate.context))
    if answered and answered[-1].answer != ALLOW:
        return Refused(candidate.work.branch, "a person has refused it")
    tip = own_start(repository, candidate, tip)
    gates = inspection_of(repository, candidate)
    gate_findings = gates.findings(tip, merged)
    if Cause.PULL_REQUEST in candidate.causes:  # CI may have failed in tests that the check does not run
        unproven = set(gates.repairs(tip, merged)).intersection(excerpts.changes_of_tests(gates, tip, merged))
        gate_findings |= {edit.finding(Rule.EXPECTATION) for edit in unproven}
    gate_findings = _unapproved(repository, candidate, gates, gate_findings, gates.findings, tip, pushed)
    return (
        _hold(repository, candidate, gate_findings, gates.changed_lines(gate_findings, tip, merged))
        if gate_findings
        else None
    )


def hold_for_tests(
    repository: Repository,
    candidate: Candidate,
    tip: str,
    merged: str,
    result: CheckResult,
    pushed: str | None = None,
) -> Outcome | None:
    """Return None unless `tip..merged` removes, skips or loosens tests without a person's approval.

    Tests that show nothing also go back to the agent, once. Call this when the check has passed with
    `result`, and the branch's verdict and evidence are saved.
    """
    if not repository.landing.gates:
        return None
    tip = own_start(repository, candidate, tip)
    gates = inspection_of(repository, candidate)
    verdict = findings.read_verdict(candidate.context)
    test_findings = gates.disabled_tests(tip, merged, {test.file for test in result.tests})
    test_findings |= {
        each for each in gates.possible_findings(tip, merged) if fingerprint([each]) in verdict.findings
    }
    shown = {(each.rule, each.path, each.detail) for each in test_findings}
    test_findings |= {each for each in verdict.lost if (each.rule, each.path, each.detail) not in shown}
    test_findings = _unapproved(
        repository, candidate, gates, test_findings, gates.disabled_tests, tip, pushed
    )
    if test_findings:
        return _hold(repository, candidate, test_findings, gates.changed_lines(test_findings, tip, merged))
    if verdict.fails_old_tests:  # so the change does something
        return None
    return evidence.question_tests(candidate, gates, tip, merged, candidate.evidence())


def judge(check: BranchCheck, merged: str, result: CheckResult) -> bool:
    """Save the verdict on a single branch, whose merge has passed the check with `result`, and its evidence.

    Return True if its commit needs a new message.
    """
    (candidate,) = check.group
    gates = inspection_of(check.repository, candidate)
    start = own_start(check.repository, candidate, check.base)
    verdict, shared = _experiment(check, gates, start, merged, result)
    span = evidence.Span(check, gates, start, merged, result)
    is_outdated = span.save(candidate, span.tests(candidate, shared))
    return _save_verdict(candidate, verdict) or is_outdated


def judge_batch(check: BranchCheck, tips: Mapping[Candidate, str], result: CheckResult) -> bool:
    """Save the verdicts and the evidence of a batch. Return True if a commit needs a new message.

    `tips` has the commit after each branch. Raise `MustSplit` if the branches have to be checked alone.
    """
    repository = check.repository
    *earlier, checked = tips.values()
    gates = Inspection(repository.clone.git, transcript.current().redactor, repository.landing.tests)
    runs = TreeRuns(check, result)
    if repository.landing.gates and not Experiments(gates, check.base, checked, result, runs).is_harmless():
        raise MustSplit
    is_outdated = False
    for (candidate, after), before in zip(tips.items(), [check.base, *earlier], strict=True):
        span = evidence.Span(check, gates, before, after, result)
        tests = span.tests_in_batch(checked)
        if tests is None:
            raise MustSplit
        is_outdated |= span.save(candidate, tests)
        is_outdated |= _save_verdict(candidate, findings.Verdict())
    return is_outdated


def _experiment(
    check: BranchCheck, gates: Inspection, start: str, merged: str, result: CheckResult
) -> tuple[findings.Verdict, OldCodeRun | None]:
    """Return the verdict on a single branch, and the run of its tests on the old code if that needed one.

    A verdict does not depend on the target's commit, so attempts and rounds with the same files reuse it.
    """
    (candidate,) = check.group
    repository = check.repository
    if not repository.landing.gates:
        return findings.Verdict(), None
    repairs = gates.repairs(start, merged)
    edits = [
        (edit.path, edit.old, edit.new, edit in repairs)
        for edit in gates.edits(start, merged)
        if not edit.is_product
    ]
    is_reviewed = candidate.saved_review() is not None
    settings = (repository.landing.tests, repository.landing.junit, is_reviewed)
    facts = (gates.tree_id(candidate.work.commit), settings, edits)
    inputs = hashlib.sha256(ascii(facts).encode()).hexdigest()
    if earlier := next((each for each in _verdicts(candidate) if each.inputs == inputs), None):
        return earlier, None
    judgement = Experiments(gates, start, merged, result, TreeRuns(check, result)).judge(
        is_reviewed=is_reviewed
    )
    verdict = _verdict(candidate, judgement, inputs) if edits or judgement.lost else findings.Verdict()
    return verdict, judgement.old_code


def fails_in_advance(check: BranchCheck, merged: str) -> bool:
    """Do the runs that a single branch will need, while it is reviewed. Return True if it will go back.

    This decides nothing. The results are stored, so the landing need not wait for the same runs.
    """
    check.is_in_background = True
    if check.failure(merged):
        return True
    (candidate,) = check.group
    gates = inspection_of(check.repository, candidate)
    start = own_start(check.repository, candidate, check.base)
    verdict, shared = _experiment(check, gates, start, merged, check.result)
    tests = evidence.Span(check, gates, start, merged, check.result).tests(candidate, shared)
    known = replace(candidate.evidence(), tests=tests)
    if not check.repository.landing.gates or verdict.fails_old_tests:
        return False
    return evidence.question_tests(candidate, gates, start, merged, known) is not None


def must_be_alone(repository: Repository, candidate: Candidate, tip: str, merged: str) -> bool:
    """Return True if a branch merges a base, or does more than add to the tests. Both need further runs."""
    if not (repository.landing.gates and repository.landing.tests):
        return False
    if own_start(repository, candidate, tip) != tip:
        return True
    gates = inspection_of(repository, candidate)
    edits = (edit for edit in gates.edits(tip, merged) if edit.is_relevant)
    return any(edit.is_setting or not edit.only_adds for edit in edits)


def _save_verdict(candidate: Candidate, verdict: findings.Verdict) -> bool:
    """Save a branch's verdict. Return True if its commit needs a new message."""
    saved = findings.read_verdict(candidate.context)
    if verdict != saved:
        checkpoint.save(candidate.context, findings.VERDICT_KEY, verdict)
    return verdict.behavior != saved.behavior


def inspection_of(repository: Repository, candidate: Candidate) -> Inspection:
    """Return the gates for a branch, which know the commits of its rounds that failed the check or CI."""
    returned = candidate.change.returned
    earlier = (returned, *(work_in(each.output) for each in candidate.rounds[:-1])) if returned else ()
    return Inspection(
        repository.clone.git,
        transcript.of(candidate.context).redactor,
        repository.landing.tests,
        ci=repository.uses_pull_requests,
        failed=list(filter(repository.obtain, returned.failed if returned else ())),
        starts=[base for work in earlier if work for base in work.bases],
    )


def _unapproved(
    repository: Repository,
    candidate: Candidate,
    gates: Inspection,
    remaining: set[Finding],
    find: Callable[[str, str], set[Finding]],
    tip: str,
    pushed: str | None,
) -> set[Finding]:
    """Return the findings that no person has allowed. `find` returns those between two other commits."""
    if not remaining:
        return remaining
    fingerprints, commits = _approved(repository, candidate)
    for commit in filter(None, (pushed, *commits)):
        fork = gates.fork(commit, tip)
        remaining = remaining - find(fork, commit) - gates.possible_findings(fork, commit)
    return set() if fingerprint(remaining) in fingerprints else remaining


def _hold(repository: Repository, candidate: Candidate, held_findings: set[Finding], lines: str) -> Outcome:
    """Send findings and their changed `lines` back to the agent, or ask a person about them."""
    redactor = transcript.of(candidate.context).redactor
    lines = visible(lines.expandtabs(4))
    last_cause = candidate.causes[-1] if candidate.causes else None
    outputs = [*filter(work_in, (each.output for each in candidate.rounds[:-1])), candidate.output]
    reasons = list(filter(None, map(_justification, outputs)))
    is_deliberate = bool(reasons) or last_cause in (Cause.TAKE_OVER, Cause.HAND_BACK)
    has_secret = any(each.rule is Rule.SECRET for each in held_findings)
    # Even a deliberate secret goes back, because that round also removes it from the history.
    if last_cause != Cause.GATES and (has_secret or not is_deliberate):
        return NeedsChanges(
            f"The gates held back this change. {describe(held_findings, 10 * PART_CHARS_MAX, redactor)}\n\n"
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
        f" ({fingerprint(held_findings)})?",
        describe(held_findings, PART_CHARS_MAX, redactor),
        lines[:PART_CHARS_MAX] + ("…" if len(lines) > PART_CHARS_MAX else ""),
        f"See: git diff {target}...{work.branch}",
        f"The task's {'justification' if reasons else 'summary'}: "
        + shortened(redactor.redact(reason), QUESTION_CHARS_MAX),
    )
    subject = {"target": target, "findings": fingerprint(held_findings), "commit": work.commit}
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
    answers = _gate_answers(candidate.all_questions())
    allowed = [
        each for each in answers if each.answer == ALLOW and each.subject.get("target") == repository.target
    ]
    old_tasks = {each.task_id for each in allowed if "commit" not in each.subject}
    rounds = (
        each for each in candidate.rounds if old_tasks & {each.task_id, derived_id("land", each.task_id)}
    )
    commits = (work.commit for each in rounds if (work := work_in(each.output)))
    return {each.subject["findings"] for each in allowed}, set(filter(repository.obtain, commits))


def _gate_answers(questions: Sequence[Question]) -> list[Question]:
    """Return the answered questions about findings."""
    # Other requests for approval have the same purpose. Only those from `_hold` have "findings".
    return [
        question
        for question in questions
        if question.purpose == "landing"
        and "findings" in (question.subject or {})
        and question.answer is not None
    ]


def _verdict(candidate: Candidate, judgement: Judgement, inputs: str) -> findings.Verdict:
    held = [fingerprint([edit.finding(rule)]) for edit, rule in judgement.held.items()]
    lost = [each._replace(detail=shortened(each.detail, NAME_CHARS_MAX)) for each in sorted(judgement.lost)]
    behavior = transcript.of(candidate.context).redact(", ".join(places(judgement.demanding)))
    return findings.Verdict(
        inputs,
        tuple(held[:FINDINGS_SAVED_MAX]),
        tuple(lost[:FINDINGS_SAVED_MAX]),
        shortened(behavior, BEHAVIOR_CHARS_MAX),
        judgement.fails_old_tests,
    )


def _verdicts(candidate: Candidate) -> list[findings.Verdict]:
    earlier = [findings.verdict_in(each.landing) for each in candidate.rounds[:-1]]
    return [*earlier, findings.read_verdict(candidate.context)]
